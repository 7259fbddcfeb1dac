//! An index of the cluster's Services and their EndpointSlices, updated from the history of the store.
//!
//! Contract: after [`Catalog::follow`] the catalog matches the head's snapshot, and the result names every Service and
//! namespace that may have changed. The cost is proportional to the changes; only if the history does not reach back
//! far enough is the whole snapshot read. A slice belongs to the Service in its label `kubernetes.io/service-name`
//! (N-16).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use stead_api::{IpFamily, Key, KindName, Object, Revision};
use stead_store::{Event, Expired, Head};

const SERVICES: KindName = "services";
const SLICES: KindName = "endpointslices.discovery.k8s.io";
const NAMESPACES: KindName = "namespaces";
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Labels of Services and slices that the nodes' own proxy leaves to another one, or to nobody.
const NOT_PROXIED: [&str; 2] = ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"];

/// Namespace and name of a Service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceKey {
    pub namespace: Arc<str>,
    pub name: Arc<str>,
}

/// A Service and its EndpointSlices. Either may exist without the other.
#[derive(Default)]
pub struct Entry {
    service: Option<Arc<Object>>,
    slices: BTreeMap<Key, Arc<Object>>,
}

#[derive(Default)]
pub struct Catalog {
    /// The revision of the last head; `None` before the first.
    seen: Option<Revision>,
    entries: BTreeMap<ServiceKey, Entry>,
    namespaces: BTreeSet<Arc<str>>,
}

/// The Services and namespaces that may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Changes {
    pub services: BTreeSet<ServiceKey>,
    pub namespaces: BTreeSet<Arc<str>>,
}

/// One endpoint of a slice.
pub struct Endpoint<'a> {
    pub address: &'a str,
    pub hostname: Option<&'a str>,
    pub node: Option<&'a str>,
    pub ready: bool,
    pub serving: bool,
    pub terminating: bool,
    /// The zones and nodes that should use it.
    pub hints: Option<&'a discovery::EndpointHints>,
}

impl Catalog {
    /// Whether the catalog is at this revision or a later one.
    pub fn is_at(&self, revision: Revision) -> bool {
        self.seen.is_some_and(|seen| seen >= revision)
    }

    /// Updates the catalog. An older head than the last one changes nothing.
    pub fn follow(&mut self, head: &Head) -> Changes {
        let revision = head.snapshot.revision();
        if self.is_at(revision) {
            return Changes::default();
        }
        let changes = match self.seen.map(|seen| self.replay(head, seen)) {
            Some(Ok(changes)) => changes,
            _ => self.read_whole(head),
        };
        self.seen = Some(revision);
        changes
    }

    pub fn get(&self, key: &ServiceKey) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.contains(name)
    }

    fn replay(&mut self, head: &Head, seen: Revision) -> Result<Changes, Expired> {
        // Read all three before applying any: if one has expired, nothing must be half applied.
        let services = head.history.since(SERVICES, seen)?;
        let slices = head.history.since(SLICES, seen)?;
        let namespaces = head.history.since(NAMESPACES, seen)?;
        let mut changes = Changes::default();
        for event in services.chain(slices).chain(namespaces) {
            self.apply(&event, &mut changes);
        }
        Ok(changes)
    }

    fn apply(&mut self, event: &Event, changes: &mut Changes) {
        let now = (!event.deleted).then_some(&event.object);
        let last = event.old.as_ref();
        match event.key().kind {
            SERVICES => self.set_service(&event.object, now.is_some(), changes),
            SLICES => {
                if let Some(old) = last {
                    self.set_slice(old, false, changes);
                }
                if let Some(new) = now {
                    self.set_slice(new, true, changes);
                }
            }
            _ => {
                let name = Arc::clone(&event.key().name);
                match now {
                    Some(_) => self.namespaces.insert(Arc::clone(&name)),
                    None => self.namespaces.remove(&name),
                };
                changes.namespaces.insert(name);
            }
        }
    }

    fn read_whole(&mut self, head: &Head) -> Changes {
        let mut changes = Changes {
            services: std::mem::take(&mut self.entries).into_keys().collect(),
            namespaces: std::mem::take(&mut self.namespaces),
        };
        for service in head.snapshot.list(SERVICES, "") {
            self.set_service(service, true, &mut changes);
        }
        for slice in head.snapshot.list(SLICES, "") {
            self.set_slice(slice, true, &mut changes);
        }
        for namespace in head.snapshot.list(NAMESPACES, "") {
            self.namespaces.insert(Arc::clone(&namespace.key.name));
            changes.namespaces.insert(Arc::clone(&namespace.key.name));
        }
        changes
    }

    fn set_service(&mut self, object: &Arc<Object>, is_there: bool, changes: &mut Changes) {
        let key = ServiceKey { namespace: Arc::clone(&object.key.namespace), name: Arc::clone(&object.key.name) };
        let entry = self.entries.entry(key.clone()).or_default();
        entry.service = is_there.then(|| Arc::clone(object));
        self.touched(key, changes);
    }

    fn set_slice(&mut self, object: &Arc<Object>, is_there: bool, changes: &mut Changes) {
        let Some(service) = object.meta.label(SERVICE_NAME) else { return };
        let key = ServiceKey { namespace: Arc::clone(&object.key.namespace), name: service.into() };
        let entry = self.entries.entry(key.clone()).or_default();
        if is_there {
            entry.slices.insert(object.key.clone(), Arc::clone(object));
        } else {
            entry.slices.remove(&object.key);
        }
        self.touched(key, changes);
    }

    fn touched(&mut self, key: ServiceKey, changes: &mut Changes) {
        if self.entries.get(&key).is_some_and(|e| e.service.is_none() && e.slices.is_empty()) {
            self.entries.remove(&key);
        }
        changes.services.insert(key);
    }
}

impl Entry {
    pub fn service(&self) -> Option<Arc<core::Service>> {
        self.service.as_ref().map(|object| object.view())
    }

    pub fn slices(&self) -> Vec<Arc<discovery::EndpointSlice>> {
        self.slices.values().map(|object| object.view()).collect()
    }

    /// The Service, if the nodes are to forward its traffic.
    pub fn proxied_service(&self) -> Option<Arc<core::Service>> {
        self.service.as_ref().filter(|object| is_proxied(object)).map(|object| object.view())
    }

    /// The slices that this traffic may go to.
    pub fn proxied_slices(&self) -> Vec<Arc<discovery::EndpointSlice>> {
        self.slices.values().filter(|object| is_proxied(object)).map(|object| object.view()).collect()
    }
}

fn is_proxied(object: &Object) -> bool {
    NOT_PROXIED.iter().all(|label| object.meta.label(label).is_none())
}

/// The endpoints of a slice. Without conditions an endpoint is ready and serving, and not terminating (D-13).
pub fn endpoints(slice: &discovery::EndpointSlice) -> impl Iterator<Item = Endpoint<'_>> {
    slice.endpoints.iter().flatten().filter_map(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        let ready = conditions.and_then(|c| c.ready).unwrap_or(true);
        Some(Endpoint {
            address: endpoint.addresses.first()?,
            hostname: endpoint.hostname.as_deref().filter(|h| !h.is_empty()),
            node: endpoint.node_name.as_deref(),
            ready,
            serving: conditions.and_then(|c| c.serving).unwrap_or(ready),
            terminating: conditions.and_then(|c| c.terminating).unwrap_or(false),
            hints: endpoint.hints.as_ref(),
        })
    })
}

/// A pod's address of a family.
pub fn pod_ip(status: &core::PodStatus, family: IpFamily) -> Option<IpAddr> {
    let all = status.pod_ip.iter().chain(status.pod_ips.iter().flatten().map(|one| &one.ip));
    all.into_iter().find_map(|ip| family.address(ip))
}

/// The `addressType` of the slices that have each pod of a Service once.
pub fn first_family(spec: &core::ServiceSpec) -> &str {
    spec.ip_families.iter().flatten().next().map_or(IpFamily::V4.name(), String::as_str)
}

/// The Service's cluster IPs, from `clusterIPs` or the older `clusterIP`. None for headless Services (N-02) and
/// ExternalNames.
pub fn cluster_ips(spec: &core::ServiceSpec) -> (Vec<Ipv4Addr>, Vec<Ipv6Addr>) {
    let one = spec.cluster_ip.iter();
    let all: Vec<&String> = match &spec.cluster_ips {
        Some(ips) if !ips.is_empty() => ips.iter().collect(),
        _ => one.collect(),
    };
    if spec.type_.as_deref() == Some("ExternalName") {
        return Default::default();
    }
    (all.iter().filter_map(|ip| ip.parse().ok()).collect(), all.iter().filter_map(|ip| ip.parse().ok()).collect())
}

/// Whether the Service has `clusterIP: None` (N-02).
pub fn is_headless(spec: &core::ServiceSpec) -> bool {
    spec.cluster_ip.as_deref() == Some("None") && spec.type_.as_deref() != Some("ExternalName")
}
