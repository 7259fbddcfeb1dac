//! A choice of versions, ciphers and curves, written as for OpenSSL (`openssl-ciphers(1)`). It can only narrow what
//! rustls has.

use std::sync::Arc;

use rustls::CipherSuite::{self, *};
use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

/// The ciphers of TLS 1.2, each with its name and the groups that it is in.
const CIPHERS: [(CipherSuite, &str); 6] = [
    (TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, "ECDHE-ECDSA-AES256-GCM-SHA384 ECDSA aECDSA AES AES256 AESGCM"),
    (TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, "ECDHE-RSA-AES256-GCM-SHA384 aRSA AES AES256 AESGCM"),
    (TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-ECDSA-CHACHA20-POLY1305 ECDSA aECDSA CHACHA20"),
    (TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, "ECDHE-RSA-CHACHA20-POLY1305 aRSA CHACHA20"),
    (TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, "ECDHE-ECDSA-AES128-GCM-SHA256 ECDSA aECDSA AES AES128 AESGCM"),
    (TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, "ECDHE-RSA-AES128-GCM-SHA256 aRSA AES AES128 AESGCM"),
];
const GROUPS_OF_ALL: &str = "ALL DEFAULT HIGH TLSv1.2 ECDH ECDHE EECDH kECDHE kEECDH";

/// An empty list means the default. The errors of the setters complete "… is not".
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Policy {
    versions: Vec<u16>,
    ciphers: Vec<u16>,
    curves: Vec<u16>,
    pub prefers_own_order: bool,
}

impl Policy {
    pub fn set_versions(&mut self, text: &str) -> Result<(), &'static str> {
        let known = [("TLSv1.2", 0x0303), ("TLSv1.3", 0x0304)];
        let named = known.into_iter().filter(|(name, _)| text.split_whitespace().any(|word| word == *name));
        self.versions = some(named.map(|(_, version)| version)).ok_or("a list with TLSv1.2 or TLSv1.3")?;
        Ok(())
    }

    pub fn set_ciphers(&mut self, text: &str) -> Result<(), &'static str> {
        let (mut chosen, mut banned) = (Vec::<CipherSuite>::new(), Vec::new());
        for word in text.split([':', ',', ' ', '@']) {
            let is_meant = |names: &str| {
                word.trim_start_matches(['!', '-', '+'])
                    .split('+')
                    .all(|part| names.split(' ').chain(GROUPS_OF_ALL.split(' ')).any(|name| name == part))
            };
            let mut meant: Vec<CipherSuite> =
                CIPHERS.iter().filter(|(_, names)| is_meant(names)).map(|(cipher, _)| *cipher).collect();
            match word.chars().next() {
                Some('!') => banned.extend(meant),
                Some('-') => chosen.retain(|cipher| !meant.contains(cipher)),
                Some('+') => chosen.sort_by_key(|cipher| meant.contains(cipher)),
                _ => {
                    meant.retain(|cipher| !chosen.contains(cipher));
                    chosen.extend(meant);
                }
            }
        }
        self.ciphers = some(chosen.into_iter().filter(|cipher| !banned.contains(cipher)).map(u16::from))
            .ok_or("a list with a cipher of ECDHE and AES-GCM or ChaCha20")?;
        Ok(())
    }

    pub fn set_curves(&mut self, text: &str) -> Result<(), &'static str> {
        let curve = |name: &str| match name {
            "X25519" | "x25519" => Some(NamedGroup::X25519),
            "prime256v1" | "secp256r1" | "P-256" => Some(NamedGroup::secp256r1),
            "secp384r1" | "P-384" => Some(NamedGroup::secp384r1),
            "secp521r1" | "P-521" => Some(NamedGroup::secp521r1),
            _ => None,
        };
        if text != "auto" {
            self.curves = some(text.split(':').filter_map(curve).map(u16::from))
                .ok_or("a list with X25519, prime256v1, secp384r1 or secp521r1")?;
        }
        Ok(())
    }

    /// rustls speaks a version only if the provider has a cipher for it.
    pub fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = CryptoProvider::clone(&crate::provider());
        let has = |list: &[u16], id: u16| list.is_empty() || list.contains(&id);
        provider.kx_groups.retain(|group| has(&self.curves, group.name().into()));
        provider.cipher_suites.retain(|one| {
            has(&self.versions, one.version().version.into())
                && (one.tls13().is_some() || has(&self.ciphers, one.suite().into()))
        });
        provider.cipher_suites.sort_by_key(|one| self.ciphers.iter().position(|id| *id == u16::from(one.suite())));
        Arc::new(provider)
    }
}

fn some(ids: impl Iterator<Item = u16>) -> Option<Vec<u16>> {
    Some(ids.collect::<Vec<u16>>()).filter(|ids| !ids.is_empty())
}
