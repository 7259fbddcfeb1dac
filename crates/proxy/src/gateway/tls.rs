//! Chooses a Gateway's certificate: that of the listener whose hostname matches the client's SNI name best.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use stead_net::gateway::{PortListeners, Served};
use stead_net::ingress::Certificate;

use crate::ingress::tls::certified;

/// The certificates of each listener, in the order of the listeners.
type Keys = Vec<Vec<Arc<CertifiedKey>>>;

#[derive(Debug, Default)]
pub struct Certificates(ArcSwap<Loaded>);

#[derive(Debug, Default)]
struct Loaded {
    group: Arc<PortListeners>,
    keys: Keys,
}

impl Certificates {
    pub fn show(&self, group: &Arc<PortListeners>) {
        let before = self.0.load();
        if Arc::ptr_eq(&before.group, group) {
            return;
        }
        // Listeners have only certificates that can be loaded.
        let read = |given: &Arc<Certificate>| certified(&given.chain, &given.key).ok().map(Arc::new);
        let of_listener = |listener: &Served| listener.certificates.iter().filter_map(read).collect();
        let keys = group.listeners.iter().map(of_listener).collect();
        self.0.store(Arc::new(Loaded { keys, group: Arc::clone(group) }));
    }
}

impl ResolvesServerCert for Certificates {
    /// None: no listener has the name, and the handshake ends.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let loaded = self.0.load();
        let name = hello.server_name().unwrap_or_default().to_ascii_lowercase();
        let listener = loaded.group.listener(&name)?;
        let place = loaded.group.listeners.iter().position(|one| one.name == listener.name)?;
        // Of several, such as one of each kind of key, the first that the client understands.
        let keys = &loaded.keys[place];
        let is_known = |key: &&Arc<CertifiedKey>| key.key.choose_scheme(hello.signature_schemes()).is_some();
        keys.iter().find(is_known).or(keys.first()).cloned()
    }
}
