//! The certificates of a CA. After a renewal there are several.
//!
//! Guarantees: a renewal keeps the key and the name. So everything that the CA has signed is valid under each of its
//! certificates, and clients with only an old certificate trust new signatures. Nobody loses access, and clients can be
//! updated in any order.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use jiff::Timestamp;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, KeyUsagePurpose, SerialNumber};
use ring::rand::{SecureRandom, SystemRandom};
use stead_io::files::write_private;
use stead_io::logging::warn;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::validity::Validity;

/// The validity of a CA certificate.
const VALID_DAYS: i32 = 3650;
/// The current certificate and the earlier ones that clients may still have.
const CERTIFICATES_MAX: usize = 3;
const NAME: &str = "stead-ca";
const END: &str = "-----END CERTIFICATE-----";

/// Reads the certificates of a file, the current one first. Creates the first one, or the next one if it is time.
///
/// # Errors
/// When the file cannot be read, written or understood.
pub fn certificates(path: &Path, key: &KeyPair, now: Timestamp) -> Result<String> {
    if !path.exists() {
        let first = certificate(key, None, now)?;
        write_private(path, first.as_bytes())?;
        return Ok(first);
    }
    let text = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    if !is_ours(&text) {
        // The user provided this CA, so only the user can renew it.
        return Ok(text);
    }
    let parts = text.split_inclusive(END).filter(|one| one.ends_with(END));
    let mut all: Vec<String> = parts.map(|one| format!("{}\n", one.trim())).collect();
    let is_good = |one: &String| Validity::of_pem(one.as_bytes()).is_some_and(|validity| !validity.is_due(now));
    match all.iter().position(is_good) {
        Some(0) => return Ok(text),
        // The clock was wrong for a while.
        Some(earlier) => all[..=earlier].rotate_right(1),
        None => all.insert(0, certificate(key, unit(&text).as_deref(), now)?),
    }
    all.truncate(CERTIFICATES_MAX);
    let renewed = all.concat();
    if let Err(error) = write_private(path, renewed.as_bytes()) {
        // The certificate is valid for years, so the server can start.
        warn(format_args!("{error:#}; the authority's certificate is not renewed yet"));
        return Ok(text);
    }
    tracing::info!("the authority in {} has a new certificate; earlier ones stay good", path.display());
    Ok(renewed)
}

fn is_ours(pem: &str) -> bool {
    let Ok((_, block)) = x509_parser::pem::parse_x509_pem(pem.as_bytes()) else { return false };
    let Ok((_, certificate)) = X509Certificate::from_der(&block.contents) else { return false };
    certificate.issuer().as_raw() == certificate.subject().as_raw()
        && certificate.subject().iter_common_name().any(|name| name.as_str() == Ok(NAME))
}

fn unit(pem: &str) -> Option<String> {
    crate::client_trust::unit_of(&x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?.1.contents)
}

/// A new CA, all in PEM.
pub struct Successor {
    pub key: String,
    pub certificate: String,
    /// Its certificate as signed by the old CA.
    pub bridge: String,
}

/// Makes the next CA. It has another name, by which clients find the chain.
pub fn successor(old_key: &str, old: &str, now: Timestamp) -> Result<Successor> {
    anyhow::ensure!(is_ours(old), "you have provided the CA in pki/, so only you can replace it");
    let key = crate::new_key()?;
    let unit = format!("{:016x}", stead_io::random::number()?);
    let mut bridge = parameters(Some(&unit), now)?;
    bridge.use_authority_key_identifier_extension = true;
    let bridge = bridge.signed_by(&key, &rcgen::Issuer::from_ca_cert_pem(old, KeyPair::from_pem(old_key)?)?)?;
    Ok(Successor { key: key.serialize_pem(), certificate: certificate(&key, Some(&unit), now)?, bridge: bridge.pem() })
}

fn certificate(key: &KeyPair, unit: Option<&str>, now: Timestamp) -> Result<String> {
    Ok(parameters(unit, now)?
        .self_signed(key)
        .context("make the cluster's certificate authority")?
        .pem()
        .replace("\r\n", "\n"))
}

fn parameters(unit: Option<&str>, now: Timestamp) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, NAME);
    if let Some(unit) = unit {
        params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    }
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    // Otherwise the serial number would follow from the key, and two certificates of one issuer must have different
    // ones.
    let mut serial = [0; 16];
    SystemRandom::new().fill(&mut serial).map_err(|_| anyhow!("the system gives no random numbers"))?;
    serial[0] = serial[0] & 0x7f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Validity::of_days(now, VALID_DAYS).enter(&mut params);
    Ok(params)
}

/// The hash of the public key of the first certificate, as kubeadm writes it.
pub fn hash(pem: &str) -> Option<String> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let digest = ring::digest::digest(&ring::digest::SHA256, block.parse_x509().ok()?.public_key().raw);
    Some(digest.as_ref().iter().fold("sha256:".into(), |text, byte| format!("{text}{byte:02x}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewed_authority_is_known_beside_the_old_one() {
        let dir = std::env::temp_dir().join(format!("stead-authority-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let path = dir.join("ca.crt");
        let key = crate::new_key().unwrap();
        let at = |text: &str| certificates(&path, &key, text.parse().unwrap()).unwrap();
        let first = at("2026-01-01T00:00:00Z");
        assert_eq!(at("2031-01-01T00:00:00Z"), first);
        let both = at("2033-06-01T00:00:00Z");
        assert!(both.ends_with(&first) && both.matches(END).count() == 2);
        assert_eq!(at("2033-06-02T00:00:00Z"), both);
        // A clock that was wrong for a while changes which one counts, and then nothing more.
        let far = at("2077-01-01T00:00:00Z");
        assert_eq!((far.matches(END).count(), at("2077-01-01T00:00:00Z")), (3, far));
        let back = at("2033-06-03T00:00:00Z");
        assert!(back.starts_with(&both[..both.len() - first.len()]));
        assert_eq!(at("2033-06-04T00:00:00Z"), back);
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn an_authority_that_somebody_brought_stays_as_it_is() {
        let dir = std::env::temp_dir().join(format!("stead-foreign-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let path = dir.join("ca.crt");
        let key = crate::new_key().unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "The company");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let theirs = params.self_signed(&key).unwrap().pem();
        fs::write(&path, &theirs).unwrap();
        assert_eq!(certificates(&path, &key, "2100-01-01T00:00:00Z".parse().unwrap()).unwrap(), theirs);
        fs::remove_dir_all(&dir).unwrap();
    }
}
