//! Determines how to connect to a registry: by plain HTTP, or by HTTPS with which trusted certificates.
//!
//! As with Docker, a registry may have a directory `<data dir>/certs.d/HOST[:PORT]/` or
//! `/etc/docker/certs.d/HOST[:PORT]/`. Its `*.crt` files are trusted in addition to the system's CA certificates
//! (`SSL_CERT_FILE`, if set); `NAME.cert` with `NAME.key` is the client certificate. Loopback registries without such a
//! directory use HTTP, or HTTPS if they require it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use stead_io::tls_client::machine_list;
use ureq::Agent;

use super::mirrors::Endpoint;
use crate::image::ImageError;

const PROBE_WAIT: Duration = Duration::from_secs(5);
const DOCKER_CERTS: &str = "/etc/docker/certs.d";

/// The scheme, and the TLS configuration for the registry and its redirects.
pub struct Transport {
    pub scheme: &'static str,
    pub tls: Arc<ClientConfig>,
}

/// The certificates in a registry's directory.
#[derive(Default)]
struct RegistryCerts {
    authorities: Vec<CertificateDer<'static>>,
    client: Option<(Vec<u8>, Vec<u8>)>,
}

/// How to connect to a registry. `certs` is the `certs.d` of the data directory.
pub fn transport(endpoint: &Endpoint, certs: &Path) -> Result<Transport, ImageError> {
    let Endpoint { host, tls, .. } = endpoint;
    let own = registry_certs(host, certs)?;
    let has_certificates = own.is_some() || tls.ca_file.is_some() || tls.cert_file.is_some();
    let is_insecure = endpoint.is_insecure && !has_certificates;
    let is_plain = endpoint.is_plain.unwrap_or_else(|| match is_loopback(host) {
        true => !has_certificates && speaks_http(host) != Some(false),
        false => is_insecure && speaks_http(host) == Some(true),
    });
    let mut own = own.unwrap_or_default();
    own.authorities.extend(tls.ca_file.as_deref().map(certificates).transpose()?.unwrap_or_default());
    if let Some(path) = &tls.cert_file {
        own.client = Some((read(path)?, read(tls.key_file.as_ref().unwrap_or(path))?));
    }
    let scheme = if is_plain { "http" } else { "https" };
    if is_insecure || tls.insecure_skip_verify {
        let mut config = ClientConfig::clone(&crate::tls::unverified());
        config.client_auth_cert_resolver = client_config(Vec::new(), own.client)?.client_auth_cert_resolver;
        return Ok(Transport { scheme, tls: Arc::new(config) });
    }
    let known = [own.authorities, machine_list()].concat();
    if known.is_empty() && !is_plain {
        let why = "this machine has no list of trusted certificates: install the package ca-certificates";
        return Err(ImageError::Unreachable(why.into()));
    }
    Ok(Transport { scheme, tls: Arc::new(client_config(known, own.client)?) })
}

/// Trusts the machine's authorities, if it has any, and those of this PEM text.
pub fn trusting(pem: &[u8]) -> Result<ClientConfig, ImageError> {
    client_config([authorities(pem), machine_list()].concat(), None)
}

fn client_config(
    known: Vec<CertificateDer<'static>>,
    client: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, ImageError> {
    let own = client.as_ref().map(|(chain, key)| (&chain[..], &key[..]));
    stead_tls::client_config(stead_tls::provider(), Some(stead_tls::Authorities::new(known)), own)
        .map_err(|why| ImageError::Damaged(format!("the client certificate: {why}")))
}

/// Reads a registry's directory; `None` if it has none.
fn registry_certs(host: &str, certs: &Path) -> Result<Option<RegistryCerts>, ImageError> {
    let places = [certs.join(host), Path::new(DOCKER_CERTS).join(host)];
    let Some(place) = places.into_iter().find(|place| place.is_dir()) else { return Ok(None) };
    let entries = fs::read_dir(&place).map_err(ImageError::disk(format!("read {}", place.display())))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    let mut own = RegistryCerts::default();
    for path in files {
        match path.extension().and_then(|kind| kind.to_str()) {
            Some("crt") => own.authorities.extend(certificates(&path)?),
            Some("cert") if own.client.is_none() => {
                let key = path.with_extension("key");
                if !key.is_file() {
                    let (key, path) = (key.display(), path.display());
                    let why = "CA certificates must use the extension .crt";
                    return Err(ImageError::Damaged(format!("missing key {key} for client certificate {path}. {why}")));
                }
                own.client = Some((read(&path)?, read(&key)?));
            }
            _ => {}
        }
    }
    Ok(Some(own))
}

fn read(path: &Path) -> Result<Vec<u8>, ImageError> {
    fs::read(path).map_err(ImageError::disk(format!("read {}", path.display())))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ImageError> {
    let found = authorities(&read(path)?);
    match found.is_empty() {
        true => Err(ImageError::Damaged(format!("{} holds no certificate", path.display()))),
        false => Ok(found),
    }
}

fn authorities(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).flatten().collect()
}

/// TLS servers answer plain HTTP with 400 or a redirect. `None` if nothing answers.
fn speaks_http(host: &str) -> Option<bool> {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .timeout_global(Some(PROBE_WAIT));
    let status = Agent::new_with_config(config.build()).get(format!("http://{host}/v2/")).call().ok()?.status();
    Some(status != ureq::http::StatusCode::BAD_REQUEST && (is_loopback(host) || !status.is_redirection()))
}

fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    name == "localhost" || name.parse::<std::net::Ipv4Addr>().is_ok_and(|ip| ip.is_loopback())
}

/// Describes a failed request in the words of Go's HTTP client, which users will search for.
pub fn describe_error(error: &ureq::Error) -> String {
    let text = error.to_string();
    let known = [
        ("alert: BadCertificate", "remote error: tls: bad certificate"),
        ("alert: CertificateRequired", "remote error: tls: certificate required"),
        ("alert: HandshakeFailure", "remote error: tls: handshake failure"),
        ("Connection refused", "dial tcp: connect: connection refused"),
        ("No route to host", "dial tcp: connect: no route to host"),
        (
            "gave HTTP response",
            "http: server gave HTTP response to HTTPS client; `stead up --insecure-registry HOST:PORT` allows that",
        ),
        ("host not found", "dial tcp: lookup: no such host"),
    ];
    let found = known.into_iter().find(|(ours, _)| text.contains(ours));
    found.map_or(text, |(_, theirs)| theirs.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_registries_use_plain_http_by_default() {
        assert!(is_loopback("127.0.0.1:5000") && is_loopback("localhost:5000") && is_loopback("127.1.2.3"));
        assert!(!is_loopback("registry.k8s.io") && !is_loopback("10.0.0.1:5000"));
    }

    #[test]
    fn failed_requests_are_described_in_the_words_of_gos_client() {
        let refused = std::io::Error::from_raw_os_error(libc::ECONNREFUSED);
        assert_eq!(describe_error(&ureq::Error::Io(refused)), "dial tcp: connect: connection refused");
        assert_eq!(describe_error(&ureq::Error::HostNotFound), "dial tcp: lookup: no such host");
        assert_eq!(describe_error(&ureq::Error::TooManyRedirects), ureq::Error::TooManyRedirects.to_string());
    }

    #[test]
    fn invalid_certificate_files_are_named_in_the_error() {
        let endpoint = Endpoint { host: "registry.example:5000".into(), ..Endpoint::default() };
        let certs = std::env::temp_dir().join(format!("stead-certs-{}", std::process::id()));
        fs::create_dir_all(certs.join("registry.example:5000")).unwrap();
        fs::write(certs.join("registry.example:5000/ca.crt"), "rubbish").unwrap();
        let refused = transport(&endpoint, &certs).err().expect("a certificate was expected");
        assert!(refused.to_string().ends_with("ca.crt holds no certificate"), "{refused}");
        fs::remove_file(certs.join("registry.example:5000/ca.crt")).unwrap();
        fs::write(certs.join("registry.example:5000/client.cert"), "rubbish").unwrap();
        let refused = transport(&endpoint, &certs).err().expect("a key was expected").to_string();
        assert!(
            refused.starts_with("missing key ") && refused.contains("client.key for client certificate"),
            "{refused}"
        );
        fs::remove_dir_all(&certs).unwrap();
    }
}
