//! Loads a certificate with its private key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use ring::digest::{SHA256, digest};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::messages::short_key;
use crate::{Authorities, Verifier};

const VERDICTS_MAX: usize = 1024;

/// Both are PEM. The error names the cause.
pub fn certified(chain: &[u8], key: &[u8]) -> Result<CertifiedKey, String> {
    let chain: Vec<CertificateDer> =
        CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().unwrap_or_default();
    let own = chain.first().ok_or("there is no certificate in PEM form")?;
    let (_, parsed) = X509Certificate::from_der(own).map_err(|_| "the certificate is malformed")?;
    short_key(own).map_or(Ok(()), Err)?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "there is no private key in PEM form and without a passphrase")?;
    let key = crate::provider().key_provider.load_private_key(key).map_err(
        |_| "the private key is not RSA of 2048, 3072 or 4096 bits, ECDSA on P-256, P-384 or P-521, or Ed25519",
    )?;
    if key.public_key().is_some_and(|public| *public != *parsed.public_key().raw) {
        return Err("private key does not match public key".into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The same for a configuration with one certificate.
pub fn identity(chain: &[u8], key: &[u8]) -> Result<Arc<SingleCertAndKey>, String> {
    Ok(Arc::new(certified(chain, key)?.into()))
}

/// Whether [`certified`] succeeds. Verdicts are remembered, because controllers ask often and a key can take a
/// millisecond.
pub fn check_identity(chain: &[u8], key: &[u8]) -> Result<(), String> {
    type Digests = [Vec<u8>; 2];
    static VERDICTS: Mutex<BTreeMap<Digests, Result<(), String>>> = Mutex::new(BTreeMap::new());
    let mut verdicts = VERDICTS.lock().unwrap_or_else(PoisonError::into_inner);
    if verdicts.len() >= VERDICTS_MAX {
        verdicts.pop_first();
    }
    let digests = [chain, key].map(|pem| digest(&SHA256, pem).as_ref().to_vec());
    verdicts.entry(digests).or_insert_with(|| certified(chain, key).map(drop)).clone()
}

/// A client that trusts these authorities, or anyone, and shows this certificate and key.
pub fn client_config(
    provider: Arc<CryptoProvider>,
    authorities: Option<Authorities>,
    own: Option<(&[u8], &[u8])>,
) -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier(authorities)));
    Ok(match own {
        Some((chain, key)) => builder.with_client_cert_resolver(identity(chain, key)?),
        None => builder.with_no_client_auth(),
    })
}
