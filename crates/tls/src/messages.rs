//! Why a handshake has failed, in the words of Go's client, because users search for them.

use std::io;

use rustls::{AlertDescription, CertificateError, PeerIncompatible};
use x509_parser::oid_registry::{OID_PKCS1_MD5WITHRSAENC, OID_PKCS1_SHA1WITHRSA};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

const RSA_BITS_MIN: usize = 2048;
/// The alert does not tell its cause.
const NO_COMMON_CIPHER: &str = "handshake failure (the server wants a client certificate, or lacks ECDHE with AES-GCM or ChaCha20: CBC ciphers are not supported)";

/// The error message of Go's client for a failed handshake.
pub fn describe(error: &rustls::Error, server_name: &str) -> String {
    let x509 = |text: &str| format!("tls: failed to verify certificate: x509: {text}");
    match error {
        rustls::Error::InvalidCertificate(why) => match why {
            // A CA with the same name but another key is unknown.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                x509("certificate signed by unknown authority")
            }
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => x509("certificate has expired or is not yet valid"),
            CertificateError::NotValidForName => x509(&format!("certificate is not valid for {server_name}")),
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                x509(&format!("certificate is not valid for any names, but wanted to match {server_name}"))
            }
            CertificateError::NotValidForNameContext { presented, .. } => {
                let names: Vec<&str> = presented.iter().map(|name| plain_name(name)).collect();
                x509(&format!("certificate is valid for {}, not {server_name}", names.join(", ")))
            }
            CertificateError::Revoked => x509("certificate is revoked"),
            CertificateError::InvalidPurpose => x509("certificate specifies an incompatible key usage"),
            other => x509(&other.to_string()),
        },
        rustls::Error::InvalidMessage(_) => "http: server gave HTTP response to HTTPS client".into(),
        rustls::Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)),
        rustls::Error::General(cause) => x509(cause),
        rustls::Error::PeerIncompatible(PeerIncompatible::ServerDoesNotSupportTls12Or13) => {
            "tls: the server has neither TLS 1.2 nor 1.3".into()
        }
        other => format!("tls: {other}"),
    }
}

fn alert_text(alert: AlertDescription) -> String {
    match alert {
        AlertDescription::CertificateRequired => "certificate required".into(),
        AlertDescription::BadCertificate => "bad certificate".into(),
        AlertDescription::UnknownCA => "unknown certificate authority".into(),
        AlertDescription::HandshakeFailure => NO_COMMON_CIPHER.into(),
        AlertDescription::ProtocolVersion => "protocol version not supported (TLS 1.2 or 1.3 is needed)".into(),
        other => format!("alert({})", u8::from(other)),
    }
}

/// `DnsName("a")` is a.
fn plain_name(shown: &str) -> &str {
    shown.split_once('(').map_or(shown, |(_, rest)| rest.trim_end_matches(')')).trim_matches('"')
}

/// Replaces the message of a TLS error by [`describe`]'s.
pub fn explained(error: io::Error, server_name: &str) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(cause) => io::Error::new(error.kind(), describe(cause, server_name)),
        None => error,
    }
}

pub fn short_key(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let PublicKey::RSA(key) = parsed.public_key().parsed().ok()? else { return None };
    let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
    (bits < RSA_BITS_MIN).then(|| {
        format!(
            "the RSA key of {:?} has {bits} bits, and at least {RSA_BITS_MIN} are needed",
            parsed.subject().to_string()
        )
    })
}

pub fn weak_signature(certificate: &[u8]) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let is_weak = [OID_PKCS1_SHA1WITHRSA, OID_PKCS1_MD5WITHRSAENC].contains(&parsed.signature_algorithm.algorithm);
    is_weak.then(|| format!("insecure algorithm: {:?} is signed with SHA-1 or MD5", parsed.subject().to_string()))
}
