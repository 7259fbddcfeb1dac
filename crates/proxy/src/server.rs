//! The contract between the proxies and the server that runs them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use stead_api::{KindName, Object};
use stead_apiserver::Head;
use stead_io::client::Outbound;

use crate::redirects::Redirects;

pub trait Server: Send + Sync {
    fn head(&self) -> Arc<Head>;

    /// The client for authentication servers.
    fn outbound(&self) -> &Outbound;

    fn redirects(&self) -> Arc<Redirects>;

    /// Whether an address belongs to the cluster itself, so that no tenant's rule may lead there.
    fn is_reserved(&self, address: SocketAddr) -> bool;

    /// Records a warning Event about an object with this apiVersion and kind, as best effort.
    fn warn(&self, source: &'static str, kind: (&str, &str), object: &Object, reason: &str, message: &str);
}

/// A proxy that follows the published heads, on a thread that the server provides.
pub trait Service {
    /// Serves what the newest head says.
    fn follow(&mut self, server: &Arc<dyn Server>) -> Next;
}

/// When a proxy wants to look again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// At the next change.
    Change,
    /// At the next change, or after this time.
    Within(Duration),
    /// There is nothing to serve any more.
    End,
}

/// Which objects a service is about.
pub struct Kinds {
    /// Whether a change of this object can give a service work that had none.
    pub decides: fn(&stead_api::Key) -> bool,
    pub has_work: fn(&Head) -> bool,
    /// The other kinds that the proxy reads.
    pub more: &'static [KindName],
}
