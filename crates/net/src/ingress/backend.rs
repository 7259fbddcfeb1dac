//! The pods behind one port of a Service, and which of them a request without a cookie gets.
//!
//! A pod is known by its namespace and name. A StatefulSet's pod that is replaced is therefore the same as before, at
//! whatever address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use stead_api::{fnv1a, mix};
use stead_store::Snapshot;

use crate::catalog::{Catalog, Entry, ServiceKey};

/// The label that a StatefulSet gives its pods.
const ORDINAL: &str = "apps.kubernetes.io/pod-index";

/// A Service's port as an Ingress names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendKey {
    pub service: ServiceKey,
    pub port: PortRef,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortRef {
    Number(i32),
    Name(String),
    /// A Service may have the same number for TCP and UDP.
    Udp(i32),
    First,
}

impl BackendKey {
    pub(crate) fn new(namespace: &str, name: &str, port: PortRef) -> BackendKey {
        BackendKey { service: ServiceKey { namespace: namespace.into(), name: name.into() }, port }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Backend {
    /// What cookies know it by.
    pub id: u64,
    /// Sorted by pod.
    pub ready: Vec<Endpoint>,
    /// Terminating pods that still serve: they keep their clients and get no new ones, unless nobody else is there.
    pub draining: Vec<Endpoint>,
    /// The server that a Service of type ExternalName stands for.
    pub external: Option<(String, u16)>,
    /// The Service's cluster IP and port.
    pub own_address: Option<SocketAddr>,
    /// The names for logs and metrics.
    pub service: String,
    pub port: String,
    pub label: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The pod's name, or the address of an endpoint without a pod.
    pub pod: Box<str>,
    pub address: SocketAddr,
    /// A digest of the pod's namespace and name. Odd: a pod of this name comes back when it is deleted.
    pub identity: u64,
}

impl Backend {
    pub(crate) fn of(key: &BackendKey, entry: Option<&Entry>, snapshot: &Snapshot) -> Backend {
        let port = match &key.port {
            PortRef::Number(number) | PortRef::Udp(number) => number.to_string(),
            PortRef::First => String::new(),
            PortRef::Name(name) => name.clone(),
        };
        let ServiceKey { namespace, name } = &key.service;
        let mut backend = Backend {
            id: digest(&format!("{namespace}/{name}:{port}")),
            service: name.to_string(),
            label: format!("{namespace}-{name}-{port}"),
            port,
            ..Backend::default()
        };
        let Some(entry) = entry else { return backend };
        let Some(service) = entry.service() else { return backend };
        backend.external = external(&service, &key.port);
        let Some(port) = find_port(&service, &key.port) else { return backend };
        let own_ip = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_ref()?.parse::<IpAddr>().ok());
        backend.own_address = own_ip.zip(u16::try_from(port.port).ok()).map(SocketAddr::from);
        let port = port.name.clone().unwrap_or_default();
        // With a selector, each pod is in the slices of both families.
        let family = service.spec.as_ref().filter(|spec| spec.selector.is_some()).map(crate::catalog::first_family);
        for slice in entry.slices().into_iter().filter(|slice| family.is_none_or(|family| slice.address_type == family))
        {
            backend.add(&slice, &port, namespace, snapshot);
        }
        for endpoints in [&mut backend.ready, &mut backend.draining] {
            endpoints.sort();
            endpoints.dedup();
        }
        backend
    }

    fn add(&mut self, slice: &discovery::EndpointSlice, port: &str, namespace: &str, snapshot: &Snapshot) {
        let is_it = |one: &&discovery::EndpointPort| one.name.as_deref().unwrap_or_default() == port;
        let number = slice.ports.iter().flatten().find(is_it).and_then(|port| port.port);
        let Some(number) = number.and_then(|number| u16::try_from(number).ok()) else { return };
        for endpoint in slice.endpoints.iter().flatten() {
            let Some(ip) = endpoint.addresses.first().and_then(|address| address.parse::<IpAddr>().ok()) else {
                continue;
            };
            let pod = endpoint.target_ref.as_ref().filter(|target| target.kind.as_deref() == Some("Pod"));
            let pod = pod.and_then(|target| target.name.as_deref());
            let returns = pod.and_then(|name| snapshot.find("pods", namespace, name)).is_some_and(|pod| {
                pod.meta.label(ORDINAL).is_some()
                    && pod.meta.controller().is_some_and(|owner| owner.kind == "StatefulSet")
            });
            let name = pod.map_or_else(|| ip.to_string(), str::to_owned);
            let identity = digest(&format!("{namespace}/{name}")) & !1 | u64::from(returns);
            let found = Endpoint { pod: name.into(), address: SocketAddr::new(ip, number), identity };
            let conditions = endpoint.conditions.as_ref();
            let ready = conditions.and_then(|c| c.ready).unwrap_or(true);
            let serves = conditions.and_then(|c| c.serving).unwrap_or(ready);
            let terminates = conditions.and_then(|c| c.terminating).unwrap_or(false);
            match (ready, serves && terminates) {
                (true, _) => self.ready.push(found),
                (false, true) => self.draining.push(found),
                (false, false) => {}
            }
        }
    }

    /// Those that a new client may get.
    pub fn open(&self) -> &[Endpoint] {
        if self.ready.is_empty() { &self.draining } else { &self.ready }
    }

    pub fn all(&self) -> impl Iterator<Item = &Endpoint> {
        self.ready.iter().chain(&self.draining)
    }

    pub fn has(&self, address: SocketAddr) -> bool {
        self.external.is_some() || self.all().any(|endpoint| endpoint.address == address)
    }

    /// The next one in turn that has not failed.
    pub fn next(&self, turn: usize, failed: &[u64]) -> Option<&Endpoint> {
        let open = self.open();
        let in_turn = (0..open.len()).map(|step| &open[turn.wrapping_add(step) % open.len()]);
        in_turn.into_iter().find(|endpoint| !failed.contains(&endpoint.identity))
    }

    /// The one that requests with this key share; when endpoints come or go, few keys get another.
    pub fn of_key(&self, key: u64, failed: &[u64]) -> Option<&Endpoint> {
        highest(self.open().iter().filter(|endpoint| !failed.contains(&endpoint.identity)), key)
    }

    /// One of the `size` endpoints that a key ranks first.
    pub fn of_subset(&self, key: u64, size: usize, turn: usize, failed: &[u64]) -> Option<&Endpoint> {
        let mut ranked: Vec<&Endpoint> =
            self.open().iter().filter(|endpoint| !failed.contains(&endpoint.identity)).collect();
        ranked.sort_by_key(|endpoint| mix(key ^ endpoint.identity));
        ranked.get(turn.checked_rem(size.min(ranked.len()))?).copied()
    }

    /// `*` in the name stands for the first label of the host.
    pub fn of_pod(&self, name: &str, host: &str) -> Option<&Endpoint> {
        let name = name.replace('*', host.split('.').next().unwrap_or_default());
        self.all().find(|endpoint| *endpoint.pod == name)
    }
}

/// The backends of a table with those of changed Services made anew. `None`: they are all as before.
pub(crate) fn refreshed(
    backends: &[Arc<Backend>],
    places: &BTreeMap<BackendKey, usize>,
    services: &BTreeSet<ServiceKey>,
    catalog: &Catalog,
    snapshot: &Snapshot,
) -> Option<Vec<Arc<Backend>>> {
    let mut all: Option<Vec<Arc<Backend>>> = None;
    for service in services {
        let first = BackendKey { service: service.clone(), port: PortRef::Number(i32::MIN) };
        for (key, place) in places.range(first..).take_while(|(key, _)| key.service == *service) {
            let fresh = Backend::of(key, catalog.get(service), snapshot);
            if *backends[*place] != fresh {
                all.get_or_insert_with(|| backends.to_vec())[*place] = Arc::new(fresh);
            }
        }
    }
    all
}

/// The host and port of an ExternalName Service. One without ports accepts any port number.
fn external(service: &core::Service, wanted: &PortRef) -> Option<(String, u16)> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() == Some("ExternalName"))?;
    let port = match wanted {
        PortRef::Number(number) => *number,
        other => find_port(service, other)?.port,
    };
    Some((spec.external_name.clone()?, u16::try_from(port).ok()?))
}

pub(crate) fn find_port<'a>(service: &'a core::Service, wanted: &PortRef) -> Option<&'a core::ServicePort> {
    let is_udp = |port: &core::ServicePort| port.protocol.as_deref() == Some("UDP");
    service.spec.as_ref()?.ports.iter().flatten().find(|port| match wanted {
        PortRef::Number(number) => port.port == *number && !is_udp(port),
        PortRef::Udp(number) => port.port == *number && is_udp(port),
        PortRef::Name(name) => port.name.as_ref() == Some(name),
        PortRef::First => true,
    })
}

/// Rendezvous hashing: each key ranks all endpoints in an order of its own.
pub(super) fn highest<'a>(endpoints: impl Iterator<Item = &'a Endpoint>, key: u64) -> Option<&'a Endpoint> {
    endpoints.max_by_key(|endpoint| mix(key ^ endpoint.identity))
}

/// A digest that stays the same from one start to the next (FNV-1a, mixed).
pub fn digest(text: &str) -> u64 {
    mix(fnv1a(text.as_bytes()))
}
