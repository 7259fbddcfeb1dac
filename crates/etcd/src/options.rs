//! How a server reaches etcd: the flags `--etcd`, `--etcd-cafile`, `--etcd-certfile` and `--etcd-keyfile`, which
//! `cluster.json` keeps.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use http::Uri;
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::{Value, json};

const ENDPOINTS_MAX: usize = 32;
const PORT: u16 = 2379;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct EtcdOptions {
    /// Each has a scheme, a port and no path.
    pub endpoints: Vec<Uri>,
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

/// Parses URLs with commas between them. The port is 2379 if there is none.
///
/// # Errors
/// The URL that is wrong, and why.
pub fn parse_endpoints(text: &str) -> Result<Vec<Uri>> {
    let parse = |word: &str| {
        let url: Uri = word.to_lowercase().parse().ok()?;
        let scheme = url.scheme_str()?;
        let authority = url.authority()?;
        let is_plain = url.path() == "/" && url.query().is_none() && !authority.as_str().contains('@');
        let has_no_port = authority.as_str() == authority.host();
        let port = url
            .port_u16()
            .or(has_no_port.then_some(PORT))
            .filter(|_| is_plain && ["http", "https"].contains(&scheme))?;
        format!("{scheme}://{}:{port}/", authority.host()).parse().ok()
    };
    let words = text.split([',', ' ']).filter(|word| !word.is_empty());
    let endpoints: Vec<Uri> = words
        .map(|word| parse(word).with_context(|| format!("{word} is no URL of etcd such as https://HOST:2379")))
        .collect::<Result<_>>()?;
    ensure!((1..=ENDPOINTS_MAX).contains(&endpoints.len()), "name 1 to {ENDPOINTS_MAX} members of etcd");
    Ok(endpoints)
}

/// `HOST:PORT` of an endpoint.
pub fn address(endpoint: &Uri) -> &str {
    endpoint.authority().map_or("", |authority| authority.as_str())
}

impl EtcdOptions {
    /// These flags over the kept options. `None` without etcd.
    ///
    /// # Errors
    /// The result is incomplete, or has files that no endpoint would use.
    pub fn over(&self, kept: Option<&EtcdOptions>) -> Result<Option<EtcdOptions>> {
        let given = self.clone();
        let kept = kept.cloned().unwrap_or_default();
        let merged = EtcdOptions {
            endpoints: if given.endpoints.is_empty() { kept.endpoints } else { given.endpoints },
            ca_file: given.ca_file.or(kept.ca_file),
            cert_file: given.cert_file.or(kept.cert_file),
            key_file: given.key_file.or(kept.key_file),
        };
        let has_files = self.ca_file.is_some() || self.cert_file.is_some() || self.key_file.is_some();
        if has_files && !merged.endpoints.iter().any(|url| url.scheme_str() == Some("https")) {
            bail!("--etcd-cafile, --etcd-certfile and --etcd-keyfile need --etcd with https:// URLs");
        }
        ensure!(
            merged.cert_file.is_some() == merged.key_file.is_some(),
            "--etcd-certfile and --etcd-keyfile go together"
        );
        Ok(Some(merged).filter(|merged| !merged.endpoints.is_empty()))
    }

    /// The value of `--etcd`.
    pub fn endpoints_text(&self) -> String {
        let urls: Vec<String> = self.endpoints.iter().map(|url| url.to_string().trim_end_matches('/').into()).collect();
        urls.join(",")
    }

    pub(crate) fn credentials(&self) -> Result<(Trust, Option<Arc<ClientIdentity>>)> {
        let read = |path: &Path| {
            let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
            ensure!(text.contains("-----BEGIN "), "{} is not in PEM format", path.display());
            Ok(text.trim_start_matches('\u{feff}').to_owned())
        };
        let authority = self.ca_file.as_deref().map(read).transpose()?;
        let identity = match (&self.cert_file, &self.key_file) {
            (Some(certificate), Some(key)) => {
                Some(Arc::new(ClientIdentity { certificate: read(certificate)?, key: read(key)? }))
            }
            _ => None,
        };
        Ok((Trust::bundle(authority.unwrap_or_default().as_bytes()), identity))
    }

    pub fn to_json(&self) -> Value {
        json!({"endpoints": self.endpoints_text(), "caFile": self.ca_file, "certFile": self.cert_file, "keyFile": self.key_file})
    }

    pub fn of_json(value: &Value) -> Option<EtcdOptions> {
        let path = |name: &str| value[name].as_str().map(PathBuf::from);
        let endpoints = parse_endpoints(value["endpoints"].as_str()?).ok()?;
        Some(EtcdOptions { endpoints, ca_file: path("caFile"), cert_file: path("certFile"), key_file: path("keyFile") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(endpoints: &str) -> EtcdOptions {
        EtcdOptions { endpoints: parse_endpoints(endpoints).unwrap(), ..EtcdOptions::default() }
    }

    #[test]
    fn endpoints_are_read_as_people_type_them() {
        let typed = options("HTTPS://A:1, https://b/,http://[::1]:2,");
        assert_eq!(typed.endpoints_text(), "https://a:1,https://b:2379,http://[::1]:2");
        assert_eq!(EtcdOptions::of_json(&typed.to_json()), Some(typed));
        for wrong in ["", "a:2379", "ftp://a", "https://a/v3", "https://me:secret@a", "https://a:99999"] {
            assert!(parse_endpoints(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn flags_replace_what_is_kept_and_must_fit_each_other() {
        let ca = EtcdOptions { ca_file: Some("ca.crt".into()), ..EtcdOptions::default() };
        assert_eq!(EtcdOptions::default().over(None).unwrap(), None);
        let merged = ca.over(Some(&options("https://a"))).unwrap().unwrap();
        assert_eq!((merged.endpoints_text(), merged.ca_file), ("https://a:2379".into(), ca.ca_file.clone()));
        assert!(ca.over(None).is_err() && ca.over(Some(&options("http://a"))).is_err());
        assert!(EtcdOptions { key_file: Some("key".into()), ..options("https://a") }.over(None).is_err());
    }
}
