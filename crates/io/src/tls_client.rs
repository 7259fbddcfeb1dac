//! The TLS client configuration of outgoing requests: which CAs are trusted.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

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

/// The CAs in `SSL_CERT_FILE`, or else in the distribution's bundle, or else in its directories and `SSL_CERT_DIR`.
pub fn machine_list() -> Vec<CertificateDer<'static>> {
    let places = openssl_probe::probe();
    let mut files = Vec::from_iter(places.cert_file);
    if files.is_empty() {
        for entries in places.cert_dir.iter().flat_map(std::fs::read_dir) {
            files.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    let mut authorities = Vec::new();
    for pem in files.iter().flat_map(std::fs::read) {
        authorities.extend(CertificateDer::pem_slice_iter(&pem).flatten());
    }
    authorities
}
