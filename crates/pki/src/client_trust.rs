//! Which client certificates count. Open connections are judged again when that changes.

use std::sync::Arc;

use anyhow::Result;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::danger::ClientCertVerifier;
use serde::{Deserialize, Serialize};
use stead_api::User;
use x509_parser::prelude::{FromDer, X509Certificate};

pub const ADMINISTRATOR: &str = "kubernetes-admin";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientTrust {
    pub authority: String,
    /// The CA that is being replaced.
    pub retiring: String,
    /// The mark of the administrator's current certificates. `None` on a machine that has not heard of it yet.
    pub administrator: Option<String>,
}

/// Certificates are optional, because clients can use tokens instead.
pub fn verifier(authorities: &str) -> Result<Arc<dyn ClientCertVerifier>> {
    Ok(Arc::new(stead_tls::Verifier(Some(
        stead_tls::Authorities::from_pem(authorities.as_bytes()).map_err(anyhow::Error::msg)?,
    ))))
}

fn is_signed_by(authorities: &str, chain: &[CertificateDer]) -> bool {
    let now = rustls::pki_types::UnixTime::now();
    let Some((own, rest)) = chain.split_first() else { return false };
    verifier(authorities).is_ok_and(|verifier| verifier.verify_client_cert(own, rest, now).is_ok())
}

impl ClientTrust {
    pub fn of(authority: &str) -> ClientTrust {
        ClientTrust { authority: authority.into(), ..ClientTrust::default() }
    }

    pub fn authorities(&self) -> String {
        format!("{}{}", self.authority, self.retiring)
    }

    pub fn is_revoked(&self, certificate: &CertificateDer) -> bool {
        let is_administrator =
            |user: User| user.name == ADMINISTRATOR && user.groups.iter().any(|group| group == "system:masters");
        crate::user_of(certificate).is_some_and(is_administrator)
            && self.administrator != Some(unit_of(certificate).unwrap_or_default())
    }

    pub fn admits(&self, chain: &[CertificateDer]) -> bool {
        chain.first().is_none_or(|own| !self.is_revoked(own) && is_signed_by(&self.authorities(), chain))
    }

    /// Whether a certificate outlives the rotation in progress.
    pub fn is_current(&self, pem: &str) -> bool {
        CertificateDer::from_pem_slice(pem.as_bytes()).is_ok_and(|own| is_signed_by(&self.authority, &[own]))
    }
}

/// The organizational unit of a certificate's subject.
pub(crate) fn unit_of(der: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(der).ok()?;
    parsed.subject().iter_organizational_unit().next()?.as_str().ok().map(str::to_owned)
}
