//! The EndpointSlices of each Service and the pods whose endpoints in them are outdated, so that the cost of a change
//! of one pod does not depend on the number of pods of the Service.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use stead_api::{Key, Object};
use stead_json::Value;
use stead_store::Snapshot;

use super::object_version::ObjectVersion;
use super::selectors::Selectors;
use crate::facts::hashed::{Hashed, hashed};
use crate::facts::names::{ENDPOINT_SLICE, NODE, POD, SERVICE};
use crate::facts::service::{ENDPOINTS_PER_SLICE_MAX, ZONE_LABEL, is_managed, ports_text, service_of_slice};
use crate::facts::{selector, status};
use crate::index::endpoint;
use crate::index::serving_pod::ServingPod;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointsByService {
    services: BTreeMap<Key, ServiceEndpoints>,
    /// The pods that can be endpoints, by namespace.
    pods: BTreeMap<Arc<str>, BTreeMap<Hashed<Arc<str>>, ServingPod>>,
    /// The zones of nodes.
    zones: BTreeMap<Arc<str>, String>,
    /// The nodes whose zone has changed since the last `follow_zones`.
    rezoned: Vec<Arc<str>>,
}

/// The steps after a change of a Service that concerns its endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Recount {
    /// The wanted endpoints of the earlier version are being dropped.
    Clearing,
    /// The pods are being read. This was the last one.
    Reading(Option<Key>),
}

/// The slices and the endpoints of one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceEndpoints {
    /// `None` if the Service does not exist or this controller does not manage its slices.
    service: Option<ObjectVersion>,
    recount: Option<Recount>,
    /// The endpoints that each pod should have, as digests.
    wanted: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// The endpoints that each pod has, as digests, with their slices.
    actual: BTreeMap<Arc<str>, BTreeSet<(u64, Arc<str>)>>,
    /// The pods for which the two differ.
    outdated_pods: BTreeSet<Arc<str>>,
    slices: BTreeMap<Arc<str>, SliceProperties>,
    by_properties: BTreeMap<SliceProperties, BTreeSet<(usize, Arc<str>)>>,
}

static NONE: ServiceEndpoints = ServiceEndpoints {
    service: None,
    recount: None,
    wanted: BTreeMap::new(),
    actual: BTreeMap::new(),
    outdated_pods: BTreeSet::new(),
    slices: BTreeMap::new(),
    by_properties: BTreeMap::new(),
};

/// The properties that all endpoints of a slice share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SliceProperties {
    pub family: String,
    pub ports: String,
    pub labels: BTreeMap<String, String>,
}

fn digest(family: &str, ports: &str, endpoint: &Value) -> u64 {
    stead_api::digest((family, ports, endpoint))
}

impl EndpointsByService {
    pub fn of(&self, service: &Key) -> &ServiceEndpoints {
        self.services.get(service).unwrap_or(&NONE)
    }

    /// The pods that are endpoints of a Service (D-14), by name, starting after a name.
    pub fn pods_of(&self, service: &Key, after: &str) -> impl Iterator<Item = &ServingPod> + use<'_> {
        let pods = self.pods.get(&service.namespace);
        let names = self.of(service).wanted.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        names.inspect(|_| super::read_count::add(1)).filter_map(move |(name, _)| pods?.get(&hashed(Arc::clone(name))))
    }

    pub fn pod(&self, namespace: &str, name: &Arc<str>) -> Option<&ServingPod> {
        self.pods.get(namespace)?.get(&hashed(Arc::clone(name))).inspect(|_| super::read_count::add(1))
    }

    /// The Services with outdated endpoints.
    pub fn outdated(&self) -> impl Iterator<Item = &Key> {
        self.services.iter().filter(|(_, state)| !state.outdated_pods.is_empty()).map(|(key, _)| key)
    }

    /// `selectors` has to contain the same write already.
    pub(super) fn follow(&mut self, selectors: &Selectors, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(either) = new.or(old) else { return };
        match either.key.kind {
            POD => self.follow_pod(selectors, old, new),
            SERVICE => self.follow_service(&either.key, old, new),
            ENDPOINT_SLICE => {
                let (mut old, mut new) = (old.and_then(SliceContent::of), new.and_then(SliceContent::of));
                if let (Some(old), Some(new)) = (&mut old, &mut new) {
                    old.leave_out_common(new);
                }
                old.into_iter().for_each(|slice| self.remove_slice(&either.key.name, &slice));
                new.into_iter().for_each(|slice| self.add_slice(&either.key.name, &slice));
            }
            NODE => self.follow_node(&either.key, new),
            _ => {}
        }
    }

    fn follow_pod(&mut self, selectors: &Selectors, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(either) = new.or(old) else { return };
        let (namespace, name) = (&either.key.namespace, &either.key.name);
        match new.and_then(ServingPod::of) {
            Some(pod) => match self.pods.entry(Arc::clone(namespace)).or_default().entry(hashed(Arc::clone(name))) {
                Entry::Occupied(mut known) => {
                    if known.insert(pod).serves_like(known.get()) {
                        return;
                    }
                }
                Entry::Vacant(place) => drop(place.insert(pod)),
            },
            None => {
                let Some(pods) = self.pods.get_mut(namespace) else { return };
                if pods.remove(&hashed(Arc::clone(name))).is_none() {
                    return;
                }
                if pods.is_empty() {
                    self.pods.remove(namespace);
                }
            }
        }
        let relabelled = old.filter(|old| old.meta.labels != either.meta.labels);
        let versions = relabelled.into_iter().chain([either]);
        let services = BTreeSet::from_iter(versions.flat_map(|pod| selectors.of(SERVICE, namespace, &pod.meta.labels)));
        services.iter().for_each(|service| self.update_wanted(service, name));
    }

    fn follow_service(&mut self, key: &Key, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let is_managed_service = |service: &&Arc<Object>| {
            !service.meta.is_deleting() && service.view::<Service>().spec.as_ref().is_some_and(is_managed)
        };
        let new = new.filter(is_managed_service);
        if new.is_none() && !self.services.contains_key(key) {
            return;
        }
        let state = self.services.entry(key.clone()).or_default();
        let is_known = state.service.is_some();
        state.service = new.map(|service| ObjectVersion(Arc::clone(service)));
        if is_known && old.zip(new).is_some_and(|(old, new)| endpoint::are_the_same_for(old, new)) {
            return;
        }
        if self.pods.contains_key(&key.namespace) || state.needs_recount() {
            state.recount = Some(Recount::Clearing);
        }
        self.remove_if_empty(key);
    }

    /// Continues the recount of a Service for up to this many pods. Returns their number.
    pub(super) fn recount(&mut self, key: &Key, snapshot: &Snapshot, most: usize) -> usize {
        let Some(state) = self.services.get_mut(key) else { return 0 };
        let pods: Vec<Arc<str>> = match (state.recount.take(), &state.service) {
            (Some(Recount::Clearing), _) => {
                let cleared: Vec<_> = std::iter::from_fn(|| state.wanted.pop_first()).take(most).collect();
                cleared.iter().for_each(|(pod, _)| state.update_outdated(pod));
                state.recount = Some(if state.wanted.is_empty() { Recount::Reading(None) } else { Recount::Clearing });
                // No endpoint was made, so all of them cost as much as one.
                return 1;
            }
            (Some(Recount::Reading(last)), Some(service)) => {
                let selector = selector::selector_of(&service.0);
                let pods: Vec<_> =
                    snapshot.candidates((POD, &key.namespace), &selector, last.as_ref()).take(most).collect();
                state.recount = pods.get(most - 1).map(|last| Recount::Reading(Some(last.key.clone())));
                pods.iter().map(|pod| Arc::clone(&pod.key.name)).collect()
            }
            _ => Vec::new(),
        };
        pods.iter().for_each(|pod| self.update_wanted(key, pod));
        self.remove_if_empty(key);
        pods.len()
    }

    fn follow_node(&mut self, key: &Key, new: Option<&Arc<Object>>) {
        let zone = new.and_then(|node| node.meta.label(ZONE_LABEL));
        if self.zones.get(&key.name).map(String::as_str) == zone {
            return;
        }
        match zone {
            Some(zone) => self.zones.insert(Arc::clone(&key.name), zone.to_owned()),
            None => self.zones.remove(&key.name),
        };
        if !self.pods.is_empty() {
            self.rezoned.push(Arc::clone(&key.name));
        }
    }

    /// Updates the endpoints on the nodes whose zone has changed.
    pub(super) fn follow_zones(&mut self, selectors: &Selectors, snapshot: &Snapshot) {
        while let Some(node) = self.rezoned.pop() {
            for pod in snapshot.indexed(POD, &format!("spec.nodeName={node}")) {
                let services = selectors.of(SERVICE, &pod.key.namespace, &pod.meta.labels);
                services.into_iter().for_each(|service| self.update_wanted(service, &pod.key.name));
            }
        }
    }

    /// Updates the endpoints that a pod should have in a Service.
    fn update_wanted(&mut self, service: &Key, pod: &Arc<str>) {
        let Some(state) = self.services.get_mut(service) else { return };
        let object = self.pods.get(&service.namespace).and_then(|pods| pods.get(&hashed(Arc::clone(pod))));
        let wanted = match (&state.service, object) {
            (Some(service), Some(object)) => {
                let zone = self.zones.get(object.node()).map(String::as_str);
                let all = endpoint::all(&service.0, object, zone);
                all.iter().map(|one| digest(&one.family, &one.ports, &one.value)).collect()
            }
            _ => BTreeSet::new(),
        };
        match wanted.is_empty() {
            true => drop(state.wanted.remove(pod)),
            false => drop(state.wanted.insert(Arc::clone(pod), wanted)),
        }
        state.update_outdated(pod);
    }

    fn add_slice(&mut self, name: &Arc<str>, slice: &SliceContent) {
        let state = self.services.entry(slice.service.clone()).or_default();
        state.by_properties.entry(slice.properties.clone()).or_default().insert((slice.count, Arc::clone(name)));
        state.slices.insert(Arc::clone(name), slice.properties.clone());
        for (pod, digest) in slice.digests() {
            state.actual.entry(Arc::clone(&pod)).or_default().insert((digest, Arc::clone(name)));
            state.update_outdated(&pod);
        }
    }

    fn remove_slice(&mut self, name: &Arc<str>, slice: &SliceContent) {
        let Some(state) = self.services.get_mut(&slice.service) else { return };
        if let Some(slices) = state.by_properties.get_mut(&slice.properties) {
            slices.remove(&(slice.count, Arc::clone(name)));
            if slices.is_empty() {
                state.by_properties.remove(&slice.properties);
            }
        }
        state.slices.remove(name);
        for (pod, digest) in slice.digests() {
            if let Some(slices) = state.actual.get_mut(&pod) {
                slices.remove(&(digest, Arc::clone(name)));
                if slices.is_empty() {
                    state.actual.remove(&pod);
                }
            }
            state.update_outdated(&pod);
        }
        self.remove_if_empty(&slice.service);
    }

    fn remove_if_empty(&mut self, service: &Key) {
        if self.services.get(service) == Some(&NONE) {
            self.services.remove(service);
        }
    }
}

/// One version of a managed slice.
struct SliceContent {
    service: Key,
    properties: SliceProperties,
    count: usize,
    endpoints: Vec<Value>,
}

impl SliceContent {
    fn of(slice: &Arc<Object>) -> Option<SliceContent> {
        let (service, value) = (service_of_slice(slice)?, slice.value());
        let properties = SliceProperties {
            family: value["addressType"].as_str().unwrap_or_default().to_owned(),
            ports: ports_text(&value["ports"]),
            labels: slice.meta.labels.to_map(),
        };
        let endpoints = status::list(&value["endpoints"]).to_vec();
        Some(SliceContent { service, properties, count: endpoints.len(), endpoints })
    }

    /// Leaves only the endpoints that differ in the next version.
    fn leave_out_common(&mut self, next: &mut SliceContent) {
        if (&self.service, &self.properties) != (&next.service, &next.properties) {
            return;
        }
        if next.endpoints.starts_with(&self.endpoints) {
            next.endpoints.drain(..self.endpoints.len());
            return self.endpoints.clear();
        }
        // Each pod has one endpoint, unless a user has edited the slice.
        let mut by_pod: BTreeMap<&str, [Vec<&Value>; 2]> = BTreeMap::new();
        for (version, endpoints) in [&self.endpoints, &next.endpoints].into_iter().enumerate() {
            endpoints.iter().for_each(|one| by_pod.entry(endpoint::pod_name(one)).or_default()[version].push(one));
        }
        by_pod.retain(|_, [before, after]| before != after);
        [self.endpoints, next.endpoints] =
            [0, 1].map(|version| by_pod.values().flat_map(|both| &both[version]).copied().cloned().collect());
    }

    fn digests(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let SliceProperties { family, ports, .. } = &self.properties;
        self.endpoints.iter().map(|one| (endpoint::pod_name(one).into(), digest(family, ports, one)))
    }
}

impl ServiceEndpoints {
    pub(super) fn needs_recount(&self) -> bool {
        self.recount.is_some()
    }

    fn update_outdated(&mut self, pod: &Arc<str>) {
        let wanted = self.wanted.get(pod).into_iter().flatten();
        let state = self.actual.get(pod).into_iter().flatten().map(|(digest, _)| digest);
        match wanted.eq(state) {
            true => drop(self.outdated_pods.remove(pod)),
            false => drop(self.outdated_pods.insert(Arc::clone(pod))),
        }
    }

    /// The pods whose endpoints are missing, outdated or to be removed.
    pub fn outdated_pods(&self) -> impl ExactSizeIterator<Item = &Arc<str>> {
        self.outdated_pods.iter()
    }

    pub fn is_outdated(&self, pod: &str) -> bool {
        self.outdated_pods.contains(pod)
    }

    /// The slices with endpoints of a pod.
    pub fn slices_of(&self, pod: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.actual.get(pod).into_iter().flatten().map(|(_, slice)| slice)
    }

    /// All slices with the shared properties of their endpoints.
    pub fn slices(&self) -> impl Iterator<Item = (&Arc<str>, &SliceProperties)> {
        self.slices.iter()
    }

    pub fn properties(&self, slice: &str) -> Option<&SliceProperties> {
        self.slices.get(slice)
    }

    pub fn has_outdated_pods(&self) -> bool {
        !self.outdated_pods.is_empty()
    }

    /// The number of slices of an address family.
    pub fn count(&self, family: &str) -> usize {
        let by_properties = self.by_properties.iter().filter(|(properties, _)| properties.family == family);
        by_properties.map(|(_, slices)| slices.len()).sum()
    }

    /// The slices by the shared properties of their endpoints, with the number of endpoints of each.
    pub fn by_properties(&self) -> impl Iterator<Item = (&SliceProperties, &BTreeSet<(usize, Arc<str>)>)> {
        self.by_properties.iter()
    }

    /// The slices with these properties that are not full, the fullest ones first.
    pub fn not_full(&self, properties: &SliceProperties) -> impl Iterator<Item = &(usize, Arc<str>)> {
        let slices = self.by_properties.get(properties).into_iter();
        slices.flat_map(|slices| slices.range(..(ENDPOINTS_PER_SLICE_MAX, Arc::from(""))).rev())
    }
}
