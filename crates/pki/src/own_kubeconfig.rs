//! The administrator's kubeconfig in the data directory. `stead up` copies it into the users' kubeconfigs.

use std::fs;
use std::path::Path;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use stead_io::files::write_private;
use stead_json::{Value, json};

use crate::Pki;
use crate::client_trust::ADMINISTRATOR;
use crate::validity::Validity;

/// Its name in the data directory.
const FILE: &str = "kubeconfig";

/// Writes it if it is missing, revoked, about to expire, or has another URL or CA. Returns whether it was written.
///
/// # Errors
/// When it cannot be written.
pub fn keep(dir: &Path, pki: &Pki, url: &str, now: Timestamp) -> Result<bool> {
    let path = dir.join(FILE);
    let ca_data = BASE64.encode(pki.ca_pem().as_bytes());
    if fs::read_to_string(&path).is_ok_and(|text| is_good(&text, pki, &ca_data, url, now)) {
        return Ok(false);
    }
    let identity = pki.client(ADMINISTRATOR, &["system:masters"], now)?;
    // JSON is YAML, too.
    let config = json!({"apiVersion": "v1", "kind": "Config", "preferences": {}, "current-context": "stead",
        "clusters": [{"name": "stead", "cluster": {"server": url, "certificate-authority-data": ca_data}}],
        "users": [{"name": "stead", "user": {"client-certificate-data": BASE64.encode(identity.certificate),
            "client-key-data": BASE64.encode(identity.key)}}],
        "contexts": [{"name": "stead", "context": {"cluster": "stead", "user": "stead"}}]});
    write_private(&path, format!("{config:#}\n").as_bytes())?;
    Ok(true)
}

fn is_good(text: &str, pki: &Pki, ca_data: &str, url: &str, now: Timestamp) -> bool {
    let config: Value = serde_json::from_str(text).unwrap_or_default();
    let cluster = &config["clusters"][0]["cluster"];
    let shown = &config["users"][0]["user"]["client-certificate-data"];
    let pem = BASE64.decode(shown.as_str().unwrap_or_default()).unwrap_or_default();
    let validity = Validity::of_pem(&pem);
    cluster["server"] == url
        && cluster["certificate-authority-data"] == ca_data
        && CertificateDer::from_pem_slice(&pem).is_ok_and(|own| !pki.clients.borrow().is_revoked(&own))
        && validity.is_some_and(|validity| !validity.is_due(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_written_when_something_in_it_is_no_longer_so() {
        let dir = std::env::temp_dir().join(format!("stead-own-kubeconfig-{}", std::process::id()));
        let at = |text: &str| text.parse().unwrap();
        let pki = Pki::open_at(&dir.join("pki"), at("2026-01-01T00:00:00Z")).unwrap();
        let keep = |url: &str, now: &str| keep(&dir, &pki, url, at(now)).unwrap();
        let here = "https://127.0.0.1:6443";
        let there = "https://127.0.0.1:7443";
        assert!(keep(here, "2026-01-01T00:00:00Z"));
        assert!(!keep(here, "2026-07-01T00:00:00Z"));
        assert!(keep(there, "2026-07-01T00:00:00Z"), "another port");
        assert!(keep(there, "2027-04-01T00:00:00Z"), "it is about to end");
        assert!(!keep(there, "2027-04-02T00:00:00Z"));
        assert!(pki.renew(at("2034-01-01T00:00:00Z")).unwrap());
        assert!(keep(there, "2034-01-01T00:00:00Z"), "the authority is renewed");
        fs::write(dir.join(FILE), "torn").unwrap();
        assert!(keep(there, "2034-01-01T00:00:00Z"));
        fs::remove_dir_all(&dir).unwrap();
    }
}
