//! The built-in Ingress controller's decisions: which request goes to which pod.
//!
//! Contract: after [`Router::follow`] its [`Table`] says what the head's Ingresses, Services, EndpointSlices and
//! Secrets say, as if it had been made from that head alone. A table never changes, so that many threads read it
//! without a lock; a pod that comes or goes makes a new one that shares all but its own backend. The proxy that serves
//! by it is the crate `proxy`.
//!
//! Only Ingresses of classes whose controller is `k8s.io/ingress-nginx` are in it. Hosts are chosen before paths: a
//! request that no path of its host matches does not fall back to a wildcard host.

mod affinity;
pub(crate) mod backend;
pub mod controller;
mod host;
pub mod path;
mod route;
mod router;
mod rules;
mod table;

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_store::Snapshot;

pub use affinity::{Choice, Ticket, same_site_is_understood, set_cookie};
pub use backend::{Backend, BackendKey, Endpoint, PortRef, digest};

pub use route::{BackendTls, ClientTrust, Goal, Matcher, Route, Settings, Variant};
pub use router::Router;
pub use table::{Certificate, Host, StreamRoute, Table};

/// The Secrets and ConfigMaps that the proxy needs for an Ingress.
pub fn references(
    ingress: &Arc<Object>,
    snapshot: &Snapshot,
    config: &stead_kinds::ingress::config::Config,
) -> Vec<Key> {
    rules::Rules::of(ingress, snapshot, config).into_iter().flat_map(|rules| rules.references).collect()
}

#[cfg(test)]
mod tests;
