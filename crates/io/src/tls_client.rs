//! The TLS client configuration of outgoing requests: which CAs are trusted.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The machine's CA bundle in the locations of different distributions. `SSL_CERT_FILE` overrides them.
const MACHINE_LISTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Which certificates are trusted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// The CAs of this machine.
    Machine,
    /// Those of a PEM bundle.
    Bundle(Arc<[u8]>),
    /// Any certificate: `insecureSkipTLSVerify`.
    Anyone,
}

impl Trust {
    /// The CAs of a decoded `caBundle`. If it is empty, those of this machine.
    pub fn bundle(pem: &[u8]) -> Trust {
        if pem.is_empty() { Trust::Machine } else { Trust::Bundle(pem.into()) }
    }
}

/// A client certificate and its key, both PEM.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientIdentity {
    pub certificate: String,
    pub key: String,
}

/// # Errors
/// When a bundle, or what we show, is not understood.
pub fn client_config(trust: &Trust, identity: Option<&ClientIdentity>) -> Result<ClientConfig, String> {
    let authorities = match trust {
        Trust::Anyone => None,
        Trust::Bundle(pem) => Some(stead_tls::Authorities::from_pem(pem)?),
        Trust::Machine => Some(stead_tls::Authorities::new(machine_list())),
    };
    stead_tls::client_config(
        stead_tls::provider(),
        authorities,
        identity.map(|own| (own.certificate.as_bytes(), own.key.as_bytes())),
    )
}

fn machine_list() -> Vec<CertificateDer<'static>> {
    let named = std::env::var_os("SSL_CERT_FILE").map(std::path::PathBuf::from);
    let mut places = named.into_iter().chain(MACHINE_LISTS.map(Into::into));
    let pem = places.find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
    CertificateDer::pem_slice_iter(&pem).flatten().collect()
}
