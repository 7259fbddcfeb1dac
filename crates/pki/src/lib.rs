//! The cluster's keys: its CA, the certificates of the server and the administrator, and the key that signs service
//! account tokens.
//!
//! Guarantees: the CA's key and the token key are stored in `pki/` (mode 0600). The caller passes the
//! current time, so nothing here depends on the clock.

pub mod authority;
mod ca;
pub mod client_trust;
pub mod front_proxy;
pub mod key_files;
pub mod own_kubeconfig;
pub mod token;
pub mod validity;

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use arc_swap::ArcSwap;
use jiff::Timestamp;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose, SanType};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use stead_api::User;
use stead_control::CertificateOrder;
use stead_io::files::{make_dirs, write_private};
use tokio::sync::watch;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::ca::Authority;
use crate::client_trust::{ADMINISTRATOR, ClientTrust};
use crate::key_files::KeyState;
use crate::validity::Validity;

/// The validity of server and client certificates.
const LEAF_VALID_DAYS: i32 = 365;

/// Cheap to clone. All clones use a renewed CA.
#[derive(Clone)]
pub struct Pki {
    dir: Arc<Path>,
    signing: Arc<ArcSwap<Signing>>,
    pub clients: watch::Sender<ClientTrust>,
    /// PKCS#8 of the P-256 key that signs service account tokens.
    pub token_key: Arc<[u8]>,
}

/// The CA's key with its current certificate.
struct Signing {
    ca: Issuer<'static, KeyPair>,
    ca_pem: Arc<str>,
    requests: Authority,
    state: KeyState,
    clients: ClientTrust,
}

/// A certificate and its key, both PEM.
pub struct Identity {
    pub certificate: String,
    pub key: String,
}

impl Signing {
    fn open(dir: &Path, now: Timestamp) -> Result<Signing> {
        crate::key_files::finish_writing(dir)?;
        let key = key_file(&dir.join("ca.key"))?;
        let state = KeyState::read(dir)?;
        let path = dir.join("ca.crt");
        let ca_pem = authority::certificates(&path, &key, now)?;
        let understand = || format!("understand {}", path.display());
        let requests = Authority::new(&ca_pem, &key.serialize_der()).with_context(understand)?;
        let ca = Issuer::from_ca_cert_pem(&ca_pem, key).with_context(understand)?;
        let clients = ClientTrust {
            authority: ca_pem,
            retiring: state.retiring.clone(),
            administrator: Some(state.administrator.clone()),
        };
        Ok(Signing { ca, ca_pem: clients.authorities().into(), requests, state, clients })
    }
}

impl Pki {
    /// Reads the keys in `dir`. Creates missing ones and renews certificates that are about to expire.
    ///
    /// # Errors
    /// When a file cannot be read, written or understood.
    pub fn open(dir: &Path) -> Result<Pki> {
        Pki::open_at(dir, Timestamp::now())
    }

    /// The same at a given time.
    ///
    /// # Errors
    /// As [`Pki::open`].
    pub fn open_at(dir: &Path, now: Timestamp) -> Result<Pki> {
        make_dirs(dir, 0o755).with_context(|| format!("make {}", dir.display()))?;
        let signing = Arc::new(ArcSwap::from_pointee(Signing::open(dir, now)?));
        let token_key = key_file(&dir.join("sa.key"))?.serialize_der().into();
        let clients = watch::Sender::new(signing.load().clients.clone());
        Ok(Pki { dir: dir.into(), signing, clients, token_key })
    }

    /// Renews the CA's certificate if it is time. Returns whether [`Pki::ca_pem`] has changed.
    ///
    /// # Errors
    /// As [`Pki::open`]. The CA is unchanged then.
    pub fn renew(&self, now: Timestamp) -> Result<bool> {
        let before = self.ca_pem();
        if Validity::of_pem(before.as_bytes()).is_some_and(|validity| !validity.is_due(now)) {
            return Ok(false);
        }
        self.reload(now).map(|()| self.ca_pem() != before)
    }

    /// Reads the files again.
    pub fn reload(&self, now: Timestamp) -> Result<()> {
        self.signing.store(Arc::new(Signing::open(&self.dir, now)?));
        self.clients.send_replace(self.signing.load().clients.clone());
        Ok(())
    }

    pub fn state(&self) -> KeyState {
        self.signing.load().state.clone()
    }

    /// Adds the certificates with which the holders of an earlier CA accept an identity.
    pub fn bridged(&self, identity: Identity) -> Identity {
        Identity { certificate: identity.certificate + &self.state().bridges.concat(), ..identity }
    }

    /// A member of etcd is server and client to the others.
    pub fn etcd_member(&self, addresses: impl IntoIterator<Item = IpAddr>, now: Timestamp) -> Result<Identity> {
        let mut params = leaf_params(ExtendedKeyUsagePurpose::ServerAuth, now);
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        params.distinguished_name.push(DnType::CommonName, "stead-etcd");
        params.subject_alt_names.extend(addresses.into_iter().map(SanType::IpAddress));
        self.issue(params)
    }

    /// The CA's certificates, the current one first.
    pub fn ca_pem(&self) -> Arc<str> {
        Arc::clone(&self.signing.load().ca_pem)
    }

    /// Signs a certificate request.
    ///
    /// # Errors
    /// When the request cannot be read, or has usages that certificates do not know.
    pub fn sign(&self, order: &CertificateOrder) -> Result<String> {
        self.signing.load().requests.issue(order)
    }

    /// A client certificate for a user and groups.
    ///
    /// # Errors
    /// When a name cannot stand in a certificate.
    pub fn client(&self, name: &str, groups: &[&str], now: Timestamp) -> Result<Identity> {
        let mut params = leaf_params(ExtendedKeyUsagePurpose::ClientAuth, now);
        params.distinguished_name.push(DnType::CommonName, name);
        let mark = self.state().administrator;
        if name == ADMINISTRATOR && !mark.is_empty() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, mark);
        }
        for group in groups {
            params.distinguished_name.push(DnType::OrganizationName, *group);
        }
        self.issue(params)
    }

    /// A certificate for a server under these names and addresses.
    ///
    /// # Errors
    /// When a name cannot stand in a certificate.
    pub fn server(&self, names: &[&str], addresses: &[IpAddr], now: Timestamp) -> Result<Identity> {
        let mut params = leaf_params(ExtendedKeyUsagePurpose::ServerAuth, now);
        params.distinguished_name.push(DnType::CommonName, "stead-apiserver");
        for name in names {
            params.subject_alt_names.push(SanType::DnsName((*name).try_into()?));
        }
        params.subject_alt_names.extend(addresses.iter().map(|address| SanType::IpAddress(*address)));
        self.issue(params).map(|identity| self.bridged(identity))
    }

    fn issue(&self, params: CertificateParams) -> Result<Identity> {
        let key = new_key()?;
        let certificate = params.signed_by(&key, &self.signing.load().ca)?.pem();
        Ok(Identity { certificate, key: key.serialize_pem() })
    }

    /// The TLS configuration of the API. Client certificates are optional, because clients can use tokens instead.
    ///
    /// # Errors
    /// When the identity is not one of ours.
    pub fn tls(&self, identity: &Identity) -> Result<Arc<ServerConfig>> {
        Pki::tls_for_clients_of(&self.ca_pem(), identity)
    }

    /// The same for the clients of another CA.
    pub fn tls_for_clients_of(ca_pem: &str, identity: &Identity) -> Result<Arc<ServerConfig>> {
        let own = stead_tls::identity(identity.certificate.as_bytes(), identity.key.as_bytes())
            .map_err(anyhow::Error::msg)?;
        let mut config = ServerConfig::builder_with_provider(stead_tls::provider())
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(crate::client_trust::verifier(ca_pem)?)
            .with_cert_resolver(own);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

/// The user of a verified client certificate: CommonName is the name, Organizations are the groups.
pub fn user_of(certificate: &CertificateDer<'_>) -> Option<User> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let name = parsed.subject().iter_common_name().next()?.as_str().ok()?.to_owned();
    let mut groups: Vec<String> =
        parsed.subject().iter_organization().filter_map(|o| o.as_str().ok().map(str::to_owned)).collect();
    groups.push("system:authenticated".into());
    Some(User { name, groups, ..User::default() })
}

fn leaf_params(usage: ExtendedKeyUsagePurpose, now: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![usage];
    params.use_authority_key_identifier_extension = true;
    Validity::of_days(now, LEAF_VALID_DAYS).enter(&mut params);
    params
}

/// A key on P-256, the curve with which the authority and the issuer of tokens sign.
pub fn new_key() -> Result<KeyPair> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

fn key_file(path: &PathBuf) -> Result<KeyPair> {
    if !path.exists() {
        write_private(path, new_key()?.serialize_pem().as_bytes())?;
    }
    let pem = fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    KeyPair::from_pem(&pem).with_context(|| format!("understand {}", path.display()))
}

#[cfg(test)]
mod tests {
    use rustls::client::WebPkiServerVerifier;
    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{ServerName, UnixTime};

    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn keys_are_kept_and_name_their_user() {
        let dir = std::env::temp_dir().join(format!("stead-pki-{}", std::process::id()));
        let first = Pki::open(&dir).unwrap();
        let again = Pki::open(&dir).unwrap();
        assert_eq!((first.ca_pem(), &first.token_key), (again.ca_pem(), &again.token_key));
        let now = Timestamp::now();
        let admin = again.client("kubernetes-admin", &["system:masters"], now).unwrap();
        let user = user_of(&CertificateDer::from_pem_slice(admin.certificate.as_bytes()).unwrap()).unwrap();
        assert_eq!(user.name, "kubernetes-admin");
        assert_eq!(user.groups, ["system:masters", "system:authenticated"]);
        let server = again.server(&["localhost"], &["127.0.0.1".parse().unwrap()], now).unwrap();
        again.tls(&server).unwrap();
        fs::remove_dir_all(&dir).unwrap();
    }

    /// Whether a client that has these CAs trusts a server.
    fn is_believed(ca_pem: &str, identity: &Identity, now: Timestamp) -> bool {
        let mut roots = rustls::RootCertStore::empty();
        for one in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
            roots.add(one.unwrap()).unwrap();
        }
        let provider = stead_tls::provider();
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let shown = CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(now.as_second().unsigned_abs()));
        verifier.verify_server_cert(&shown, &[], &name, &[], now).is_ok()
    }

    #[test]
    fn nobody_is_cut_off_by_a_renewed_authority() {
        let dir = std::env::temp_dir().join(format!("stead-renewed-{}", std::process::id()));
        let made = at("2026-01-01T00:00:00Z");
        let later = at("2034-01-01T00:00:00Z");
        let pki = Pki::open_at(&dir, made).unwrap();
        let clone = pki.clone();
        let old = pki.ca_pem();
        assert!(!pki.renew(at("2027-01-01T00:00:00Z")).unwrap());
        let before = pki.server(&["localhost"], &[], later).unwrap();
        assert!(pki.renew(later).unwrap());
        assert!(!pki.renew(later).unwrap(), "once is enough");
        assert_ne!(pki.ca_pem(), old);
        assert_eq!(clone.ca_pem(), pki.ca_pem());
        let after = pki.server(&["localhost"], &[], later).unwrap();
        for (ca_pem, identity) in [(&*old, &after), (&*pki.ca_pem(), &after), (&*pki.ca_pem(), &before)] {
            assert!(is_believed(ca_pem, identity, later));
        }
        assert!(!is_believed(&old, &after, at("2036-01-01T00:00:00Z")), "a certificate ends");
        fs::remove_dir_all(&dir).unwrap();
    }
}
