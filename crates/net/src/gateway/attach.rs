//! Which listeners a route is attached to, for each of its parents, and for which hosts.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, KindName, Object};
use stead_kinds::gateway as kinds;
use stead_kinds::gateway::{
    GATEWAYS, GROUP, GRPC_ROUTES, HTTP_ROUTES, ParentRef, RouteSpec, TCP_ROUTES, TLS_ROUTES, UDP_ROUTES,
};
use stead_kinds::ingress::options::POD;
use stead_store::Snapshot;

use super::listener::{Fault, Gateway, Listener};

/// A listener of the Gateway, by its place, and the hosts of the route there. An empty host stands for all.
pub type Attached = Vec<(usize, Vec<String>)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteKind {
    Http,
    Grpc,
    Tcp,
    Tls,
    Udp,
}

impl RouteKind {
    pub const ALL: [RouteKind; 5] = [RouteKind::Http, RouteKind::Grpc, RouteKind::Tcp, RouteKind::Tls, RouteKind::Udp];

    pub fn name(self) -> &'static str {
        match self {
            RouteKind::Http => "HTTPRoute",
            RouteKind::Grpc => "GRPCRoute",
            RouteKind::Tcp => "TCPRoute",
            RouteKind::Tls => "TLSRoute",
            RouteKind::Udp => "UDPRoute",
        }
    }

    pub fn storage(self) -> KindName {
        match self {
            RouteKind::Http => HTTP_ROUTES,
            RouteKind::Grpc => GRPC_ROUTES,
            RouteKind::Tcp => TCP_ROUTES,
            RouteKind::Tls => TLS_ROUTES,
            RouteKind::Udp => UDP_ROUTES,
        }
    }
}

/// A route of any kind.
#[derive(Clone, Debug)]
pub struct Route {
    pub kind: RouteKind,
    pub key: Key,
    pub created: Option<Timestamp>,
    /// See [`POD`].
    pub pod: Option<String>,
    typed: Arc<kinds::Route>,
}

impl Route {
    /// None: an object of another kind, or a route that is being deleted.
    pub fn of(object: &Object) -> Option<Route> {
        let kind = RouteKind::ALL.into_iter().find(|kind| kind.storage() == object.key.kind)?;
        let (key, created) = (object.key.clone(), object.meta.creation_timestamp);
        (!object.meta.is_deleting()).then(|| Route {
            kind,
            key,
            created,
            pod: object.meta.annotation(POD).map(str::to_owned),
            typed: object.view(),
        })
    }

    pub fn spec(&self) -> &RouteSpec {
        &self.typed.spec
    }
}

/// The Gateway that a route of a namespace names as its parent. None: a parent of another kind.
pub fn parent(reference: &ParentRef, namespace: &str) -> Option<Key> {
    let to = &reference.to;
    let is_gateway = to.group.as_deref().is_none_or(|group| group == GROUP)
        && to.kind.as_deref().is_none_or(|kind| kind == "Gateway");
    is_gateway.then(|| Key::new(GATEWAYS, to.namespace.as_deref().unwrap_or(namespace), &to.name))
}

/// # Errors
/// Why no listener takes the route.
pub fn attach(route: &Route, parent: &ParentRef, gateway: &Gateway, snapshot: &Snapshot) -> Result<Attached, Fault> {
    let is_meant = |listener: &Listener| {
        parent.section_name.as_ref().is_none_or(|name| *name == listener.spec.name)
            && parent.to.port.is_none_or(|port| port == listener.spec.port)
    };
    let mut meant = gateway.listeners.iter().enumerate().filter(|(_, listener)| is_meant(listener)).peekable();
    if meant.peek().is_none() {
        let message = format!("Gateway {} has no listener of this name and port", gateway.key.name);
        return Err(Fault::new("NoMatchingParent", message));
    }
    let is_open = |listener: &Listener| {
        listener.kinds.contains(&route.kind) && listener.admits(&gateway.key, &route.key.namespace, snapshot)
    };
    let mut open = meant.filter(|(_, listener)| is_open(listener)).peekable();
    if open.peek().is_none() {
        let message = format!("no listener takes a {} of namespace {}", route.kind.name(), route.key.namespace);
        return Err(Fault::new("NotAllowedByListeners", message));
    }
    let shared =
        open.map(|(place, listener)| (place, hosts(&route.spec().hostnames, listener.spec.hostname.as_deref())));
    let attached: Attached = shared.filter(|(_, hosts)| !hosts.is_empty()).collect();
    if attached.is_empty() {
        return Err(Fault::new("NoMatchingListenerHostname", "no listener has one of the route's hostnames"));
    }
    Ok(attached)
}

/// What the hostnames of a route and of a listener have in common.
fn hosts(wanted: &[String], listener: Option<&str>) -> Vec<String> {
    let own = listener.unwrap_or_default();
    match wanted {
        [] => vec![own.to_ascii_lowercase()],
        _ => wanted.iter().filter_map(|host| common(&host.to_ascii_lowercase(), &own.to_ascii_lowercase())).collect(),
    }
}

/// The narrower of two hosts, if it lies in the other.
fn common(one: &str, other: &str) -> Option<String> {
    if covers(other, one) { Some(one.to_owned()) } else { covers(one, other).then(|| other.to_owned()) }
}

/// Whether a host, or all hosts of a pattern, belong to a pattern. A star stands for one label or more.
pub fn covers(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix('*') {
        Some(suffix) => host.strip_suffix(suffix).is_some_and(|rest| !rest.is_empty()),
        None => pattern.is_empty() || pattern == host,
    }
}
