//! Chooses the certificate of the Ingress proxy: that for the client's SNI name, else a self-signed one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use arc_swap::ArcSwap;
use rcgen::{CertificateParams, DnType, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::ring as provider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use stead_api::Key;
use stead_kinds::ingress::config::Tls;
use stead_net::ingress::Certificate;
use stead_tls::policy::Policy;

type CertificatesByHost = BTreeMap<String, Arc<CertifiedKey>>;

#[derive(Debug)]
pub struct Certificates {
    /// By host, `*.` for one label, empty for the default.
    by_host: ArcSwap<CertificatesByHost>,
    default: Arc<CertifiedKey>,
}

impl Certificates {
    /// # Errors
    /// When the system gives no random numbers for a key.
    pub fn new() -> Result<Certificates> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(vec!["ingress.local".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, "Kubernetes Ingress Controller Fake Certificate");
        let certificate = params.self_signed(&key)?;
        let default = certified(certificate.pem().as_bytes(), key.serialize_pem().as_bytes())?;
        Ok(Certificates { by_host: ArcSwap::default(), default: Arc::new(default) })
    }

    /// Shows these from now on. Returns the Secrets that hold no certificate with its key, and why.
    pub fn set(&self, wanted: &BTreeMap<String, Arc<Certificate>>) -> BTreeMap<Key, String> {
        let (mut by_host, mut bad) = (CertificatesByHost::new(), BTreeMap::new());
        for (host, given) in wanted {
            match certified(&given.chain, &given.key) {
                Ok(key) => drop(by_host.insert(host.clone(), Arc::new(key))),
                Err(why) => drop(bad.insert(given.secret.clone(), format!("{why:#}"))),
            }
        }
        self.by_host.store(Arc::new(by_host));
        bad
    }

    fn of_name(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let by_host = self.by_host.load();
        let parent = || by_host.get(&format!("*{}", &name[name.find('.')?..]));
        by_host.get(name).or_else(parent).or_else(|| by_host.get("")).cloned()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = self.of_name(&hello.server_name().unwrap_or_default().to_ascii_lowercase());
        Some(named.unwrap_or_else(|| Arc::clone(&self.default)))
    }
}

pub fn certified(chain: &[u8], key: &[u8]) -> Result<CertifiedKey> {
    stead_tls::certified(chain, key).map_err(anyhow::Error::msg)
}

/// A policy, and whether clients are asked for a certificate.
type Variant = (Policy, bool);

/// The configurations that hosts have needed under the controller's present settings.
pub struct Configurations {
    pub certificates: Arc<Certificates>,
    made: Mutex<(Tls, BTreeMap<Variant, Arc<ServerConfig>>)>,
}

impl Configurations {
    pub fn new() -> Result<Configurations> {
        Ok(Configurations { certificates: Arc::new(Certificates::new()?), made: Mutex::default() })
    }

    pub fn get(&self, settings: &Tls, variant: Variant) -> Result<Arc<ServerConfig>> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        if made.0 != *settings {
            *made = (settings.clone(), BTreeMap::new());
        }
        if let Some(known) = made.1.get(&variant) {
            return Ok(Arc::clone(known));
        }
        let config = Arc::new(server_config(Arc::clone(&self.certificates) as _, settings, &variant)?);
        made.1.insert(variant, Arc::clone(&config));
        Ok(config)
    }
}

/// # Errors
/// When no key for session tickets can be made.
pub fn server_config(
    certificates: Arc<dyn ResolvesServerCert>,
    settings: &Tls,
    (policy, wants_certificate): &Variant,
) -> Result<ServerConfig> {
    let provider = policy.provider();
    let versions: Vec<_> = provider.cipher_suites.iter().map(|suite| suite.version()).collect();
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;
    let builder = match wants_certificate {
        true => builder.with_client_cert_verifier(Arc::new(stead_tls::Verifier(None))),
        false => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(certificates);
    config.alpn_protocols =
        ["h2", "http/1.1", "http/1.0"].into_iter().skip(settings.omits_http2.into()).map(Vec::from).collect();
    (config.ignore_client_order, config.max_fragment_size) = (policy.prefers_own_order, settings.record_bytes);
    if !settings.omits_tickets {
        // Clients that come back are spared the handshake's sums, without a memory that all workers would lock.
        config.ticketer = provider::Ticketer::new()?;
    }
    if settings.omits_cache {
        config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    }
    Ok(config)
}
