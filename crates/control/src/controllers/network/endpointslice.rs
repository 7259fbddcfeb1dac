//! The EndpointSlice controller.
//!
//! Rows D-11 (hostnames), D-12 and D-13 (conditions), D-14 (which pods are endpoints), D-18 (no ports), N-12 (hints),
//! N-16 (100 per slice). It ignores Services without a selector, such as `kubernetes`, and ExternalName Services.
//!
//! Guarantees: an endpoint stays in its slice as long as it exists, so a change of one pod writes one slice. The names
//! of slices are a function of the Service and a number. A Service with a selector always has a slice per address
//! family, even if it is empty.
//! Upstream: pkg/controller/endpointslice and staging endpointslice/reconciler.go.

pub mod mirror;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_store::Event;

use crate::controllers::workloads::statefulset::Fnv32;
use crate::facts;
use crate::facts::names::{ENDPOINT_SLICE, NODE, POD, SERVICE};
use crate::facts::service::{
    ENDPOINTS_PER_SLICE_MAX, MANAGED_BY, MANAGED_BY_LABEL, SERVICE_NAME_LABEL, ZONE_LABEL, is_managed, ports_text,
    service_of_slice,
};
use crate::index::endpoint::{self, Endpoint};
use crate::index::serving_pod::ServingPod;
use crate::index::{ServiceEndpoints, SliceProperties};
use crate::plan::{Controller, Plan, Settles, View, Watch, lookup};

/// The most slices that one plan fills or corrects, about.
const SLICES_PER_PLAN_MAX: usize = 4;
/// A plan writes one slice for this many ordinary writes that it has room for.
const WRITES_PER_SLICE: usize = 32;
pub const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

pub const CONTROLLER: Controller = Controller {
    name: "endpointslice-controller",
    settles: Settles::Always,
    watches: &[
        Watch { kind: SERVICE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: services_of_pod },
        Watch { kind: ENDPOINT_SLICE, keys: |_, event| service_of_slice(&event.object).into_iter().collect() },
        Watch { kind: NODE, keys: services_of_node },
    ],
    group_watches: &[],
    reconcile,
};

/// The Services that select a pod, before or after a change that affects its endpoint.
pub fn services_of_pod(view: &View, event: &Event) -> Vec<Key> {
    let old = event.old.as_ref().and_then(ServingPod::of);
    let new = if event.deleted { None } else { ServingPod::of(&event.object) };
    if old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| old.serves_like(new)) {
        return Vec::new();
    }
    let mut versions = Vec::from_iter([&old, &new].into_iter().flatten().map(ServingPod::object));
    versions.dedup_by(|a, b| a.meta.labels == b.meta.labels);
    versions.into_iter().flat_map(|pod| lookup::selecting(view, SERVICE, pod)).collect()
}

/// Wakes the Services of a node's pods if its zone changes, because endpoints contain the zone.
fn services_of_node(view: &View, event: &Event) -> Vec<Key> {
    let zone = |node: &Object| node.meta.label(ZONE_LABEL).map(str::to_owned);
    let before = event.old.as_ref().and_then(|old| zone(old));
    let after = zone(&event.object).filter(|_| !event.deleted);
    if before == after { Vec::new() } else { view.index.service_endpoints.outdated().cloned().collect() }
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let current = view.index.service_endpoints.of(key);
    let find = |name: &Arc<str>| view.get(ENDPOINT_SLICE, &key.namespace, name);
    let service = view.at(key).filter(|service| !service.meta.is_deleting());
    let typed = service.map(|service| service.view::<Service>());
    let spec = typed.as_ref().and_then(|t| t.spec.as_ref()).filter(|spec| is_managed(spec));
    let (Some(service), Some(spec)) = (service, spec) else {
        // If a Service loses its selector, the user manages its slices from then on.
        if service.is_none() {
            plan.add_for_each(view, current.slices().filter_map(|(name, _)| find(name)), |plan, slice| {
                plan.delete(slice)
            });
        }
        return plan;
    };
    if view.index.needs_recount(key) {
        plan.wake(view.now);
        return plan;
    }
    let labels = labels(service, spec);
    let families = endpoint::families(spec);
    let slices_max = (view.writes_max / WRITES_PER_SLICE).clamp(1, SLICES_PER_PLAN_MAX);
    let mut pods: EndpointsByPod =
        next_pods(current, slices_max).map(|pod| (Arc::clone(pod), endpoints_of(view, service, pod))).collect();
    let mut slices = to_write(current, &pods, &labels);
    let mut odd = empty_or_mislabelled(current, &families, &labels);
    slices.extend(odd.by_ref().take(slices_max).cloned());
    let mut endpoints = Vec::new();
    for (slice, properties) in slices.iter().filter_map(|name| find(name).zip(current.properties(name))) {
        for value in facts::list(&slice.value()["endpoints"]) {
            let pod = endpoint::pod_name(value);
            // Other endpoints stay as they are.
            if current.is_outdated(pod) && current.slices_of(pod).all(|slice| slices.contains(slice)) {
                pods.entry(pod.into()).or_insert_with_key(|pod| endpoints_of(view, service, pod));
            } else {
                endpoints.push(Endpoint {
                    family: properties.family.clone(),
                    ports: properties.ports.clone(),
                    value: value.clone(),
                });
            }
        }
    }
    if pods.len() < current.outdated_pods().len() || odd.next().is_some() {
        plan.wake(view.now);
    }
    endpoints.extend(pods.into_values().flatten());
    let mut groups: BTreeMap<&str, Groups> = families.iter().map(|family| (family.as_str(), Groups::new())).collect();
    for endpoint in endpoints {
        let uid = endpoint.value["targetRef"]["uid"].as_str().unwrap_or_default().to_owned();
        if let Some(groups) = groups.get_mut(endpoint.family.as_str()) {
            groups.entry(endpoint.ports).or_default().insert(uid, endpoint.value);
        }
    }
    for (family, groups) in groups {
        let existing =
            slices.iter().filter(|name| current.properties(name).is_some_and(|properties| properties.family == family));
        let existing: Vec<_> = existing.filter_map(find).map(Existing::of).collect();
        Writer { view, service, labels: &labels, family, plan: &mut plan }.write(
            groups,
            existing,
            current.count(family),
        );
    }
    let others = current.by_properties().filter(|(properties, _)| !families.contains(&properties.family));
    let others = others.flat_map(|(_, slices)| slices).filter_map(|(_, name)| find(name));
    plan.add_for_each(view, others, |plan, slice| plan.delete(slice));
    plan
}

/// The outdated pods that one plan handles.
fn next_pods(current: &ServiceEndpoints, slices_max: usize) -> impl Iterator<Item = &Arc<str>> {
    let mut slices = BTreeSet::new();
    let fits = move |pod: &&Arc<str>| {
        let has_room = slices.len() < slices_max;
        slices.extend(current.slices_of(pod));
        has_room
    };
    current.outdated_pods().take(slices_max * ENDPOINTS_PER_SLICE_MAX).take_while(fits)
}

/// The endpoints that outdated pods should have.
type EndpointsByPod = BTreeMap<Arc<str>, Vec<Endpoint>>;

fn endpoints_of(view: &View, service: &Object, pod: &Arc<str>) -> Vec<Endpoint> {
    let Some(pod) = view.index.service_endpoints.pod(&service.key.namespace, pod) else { return Vec::new() };
    let node = view.get(NODE, "", pod.node());
    endpoint::all(service, pod, node.and_then(|node| node.meta.label(ZONE_LABEL)))
}

/// The slices that have to be changed or can take new endpoints.
fn to_write(
    current: &ServiceEndpoints,
    outdated: &EndpointsByPod,
    labels: &BTreeMap<String, String>,
) -> BTreeSet<Arc<str>> {
    let mut slices: BTreeSet<Arc<str>> = BTreeSet::new();
    let mut new: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (pod, endpoints) in outdated {
        let mut places = current.slices_of(pod).peekable();
        if places.peek().is_none() {
            endpoints.iter().for_each(|one| *new.entry((&one.family, &one.ports)).or_default() += 1);
        }
        slices.extend(places.cloned());
    }
    for ((family, ports), mut missing) in new {
        let properties = SliceProperties { family: family.into(), ports: ports.into(), labels: labels.clone() };
        for (endpoints, slice) in current.not_full(&properties) {
            if missing == 0 {
                break;
            }
            missing = missing.saturating_sub(ENDPOINTS_PER_SLICE_MAX - endpoints);
            slices.insert(Arc::clone(slice));
        }
    }
    slices
}

/// The slices to change whatever their pods do. An empty slice stays only if it is the only one.
fn empty_or_mislabelled<'c>(
    current: &'c ServiceEndpoints,
    families: &[String],
    labels: &BTreeMap<String, String>,
) -> impl Iterator<Item = &'c Arc<str>> {
    let groups = current.by_properties().filter(|(properties, _)| families.contains(&properties.family));
    groups.flat_map(move |(properties, slices)| {
        let is_mislabelled = properties.labels != *labels;
        let may_be_empty = current.count(&properties.family) == 1 && !current.has_outdated_pods();
        let odd = slices.iter().take_while(move |(endpoints, _)| is_mislabelled || *endpoints == 0 && !may_be_empty);
        odd.map(|(_, name)| name)
    })
}

/// The labels of a Service's slices.
fn labels(service: &Object, spec: &ServiceSpec) -> BTreeMap<String, String> {
    let mut labels = service.meta.labels.to_map();
    labels.insert(SERVICE_NAME_LABEL.to_owned(), service.key.name.to_string());
    labels.insert(MANAGED_BY_LABEL.to_owned(), MANAGED_BY.to_owned());
    if spec.cluster_ip.as_deref() == Some("None") {
        labels.insert(HEADLESS_LABEL.to_owned(), String::new());
    }
    labels
}

/// Endpoints by the uid of their pod, grouped by port numbers, which differ between pods if ports are named.
type Groups = BTreeMap<String, BTreeMap<String, Value>>;

/// An existing slice, with its JSON.
struct Existing<'a> {
    object: &'a Arc<Object>,
    value: Value,
}

impl<'a> Existing<'a> {
    fn of(object: &'a Arc<Object>) -> Existing<'a> {
        Existing { object, value: object.value() }
    }

    fn ports(&self) -> String {
        ports_text(&self.value["ports"])
    }

    fn is_empty(&self) -> bool {
        facts::list(&self.value["endpoints"]).is_empty()
    }
}

struct Writer<'w, 'v> {
    view: &'w View<'v>,
    service: &'w Object,
    labels: &'w BTreeMap<String, String>,
    family: &'w str,
    plan: &'w mut Plan,
}

impl Writer<'_, '_> {
    /// Distributes endpoints over slices. `existing` are some of the `count` slices that the family has.
    fn write(&mut self, groups: Groups, mut existing: Vec<Existing>, count: usize) {
        // The names for lower numbers are mostly taken.
        let mut created = count;
        if groups.is_empty() && existing.len() == count {
            // An empty slice shows that the Service has no endpoints.
            match existing.is_empty() {
                true => self.create("[]", Vec::new(), &mut created),
                false => self.update(&existing.swap_remove(0), None, Vec::new()),
            }
        }
        for (ports, mut endpoints) in groups {
            // Slices with the same ports first, then empty ones, which any group can use.
            let (mut mine, rest): (Vec<_>, Vec<_>) = existing.into_iter().partition(|s| s.ports() == ports);
            let (spare, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(Existing::is_empty);
            existing = others;
            mine.extend(spare);
            let mut kept: Vec<Vec<Value>> = mine
                .iter()
                .map(|slice| {
                    let uids =
                        facts::list(&slice.value["endpoints"]).iter().filter_map(|e| e["targetRef"]["uid"].as_str());
                    uids.filter_map(|uid| endpoints.remove(uid)).collect()
                })
                .collect();
            let mut new = endpoints.into_values();
            for list in &mut kept {
                let room = ENDPOINTS_PER_SLICE_MAX.saturating_sub(list.len());
                list.extend(new.by_ref().take(room));
            }
            for (slice, list) in mine.into_iter().zip(kept) {
                match list.is_empty() {
                    true => existing.push(slice),
                    false => self.update(&slice, Some(&ports), list),
                }
            }
            let mut rest: Vec<Value> = new.collect();
            while !rest.is_empty() {
                let tail = rest.split_off(rest.len().min(ENDPOINTS_PER_SLICE_MAX));
                self.create(&ports, std::mem::replace(&mut rest, tail), &mut created);
            }
        }
        for slice in existing {
            self.plan.delete(slice.object);
        }
    }

    fn create(&mut self, ports: &str, endpoints: Vec<Value>, created: &mut usize) {
        let name = loop {
            let name = slice_name(self.service, self.family, *created);
            *created += 1;
            if self.view.get(ENDPOINT_SLICE, &self.service.key.namespace, &name).is_none() {
                break name;
            }
        };
        let ports: Value = serde_json::from_str(ports).unwrap_or_default();
        let value = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {"name": name, "namespace": &*self.service.key.namespace, "labels": self.labels,
                "ownerReferences": [facts::controller_reference("v1", "Service", self.service)]},
            "addressType": self.family, "endpoints": endpoints, "ports": ports});
        self.plan.create(ENDPOINT_SLICE, value);
    }

    fn update(&mut self, slice: &Existing, ports: Option<&str>, endpoints: Vec<Value>) {
        let mut value = slice.value.clone();
        value["metadata"]["labels"] = json!(self.labels);
        value["endpoints"] = json!(endpoints);
        if let Some(ports) = ports.filter(|ports| slice.ports() != **ports) {
            value["ports"] = serde_json::from_str(ports).unwrap_or_default();
        }
        let same = facts::list(&slice.value["endpoints"]) == endpoints
            && value["ports"] == slice.value["ports"]
            && value["metadata"]["labels"] == slice.value["metadata"]["labels"];
        if !same {
            self.plan.update(ENDPOINT_SLICE, value);
        }
    }
}

/// `web-` and five letters that follow from the Service, the family and a number.
fn slice_name(service: &Object, family: &str, number: usize) -> String {
    let mut hash = Fnv32::default();
    for part in [service.meta.uid.as_str(), family, &number.to_string()] {
        hash.write(part.as_bytes());
    }
    let letters: String = hash.safe().chars().rev().take(5).collect();
    format!("{}-{letters}", service.key.name)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};
    use crate::plan::Action;

    fn plan(world: &World) -> Plan {
        reconcile(&world.view(), &Key::new(SERVICE, "default", "web"))
    }

    /// The endpoints of the first slice written.
    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        let value = plan(&world).actions.into_iter().find_map(|action| match action {
            Action::Create { value, .. } | Action::Update { value, .. } => Some(value),
            _ => None,
        });
        let lines = |value: Value| -> String {
            let endpoints = facts::list(&value["endpoints"]).iter().map(|e| format!("{e}\n"));
            endpoints.chain([format!("ports {}\n", value["ports"])]).collect()
        };
        expected.assert_eq(&value.map(lines).unwrap_or_default());
    }

    const HEADLESS: &str = r#"svc web {"spec":{"clusterIP":"None"}}"#;

    #[test]
    fn a_ready_pod_is_an_endpoint_with_its_hostname_d11_d13() {
        check(
            &format!(
                r#"{HEADLESS}
                   node n label=topology.kubernetes.io/zone:z1
                   pod web-0 ready node=n ip=10.244.0.5 {{"spec":{{"hostname":"web-0","subdomain":"web"}}}}
                   pod web-1 running ip=10.244.0.6
                   pod web-2 ready deleting ip=10.244.0.7
                   pod web-3 phase=Failed ip=10.244.0.8
                   pod web-4 ready"#
            ),
            expect![[r#"
                {"addresses":["10.244.0.5"],"conditions":{"ready":true,"serving":true,"terminating":false},"targetRef":{"kind":"Pod","namespace":"default","name":"web-0","uid":"pod-web-0"},"hostname":"web-0","nodeName":"n","zone":"z1"}
                {"addresses":["10.244.0.6"],"conditions":{"ready":false,"serving":false,"terminating":false},"targetRef":{"kind":"Pod","namespace":"default","name":"web-1","uid":"pod-web-1"}}
                {"addresses":["10.244.0.7"],"conditions":{"ready":false,"serving":true,"terminating":true},"targetRef":{"kind":"Pod","namespace":"default","name":"web-2","uid":"pod-web-2"}}
                ports [{"name":"http","protocol":"TCP","port":8080}]
            "#]],
        );
    }

    #[test]
    fn publish_not_ready_makes_every_endpoint_ready_d12() {
        check(
            r#"svc web {"spec":{"publishNotReadyAddresses":true}}
               pod web-0 running deleting ip=10.244.0.5"#,
            expect![[r#"
                {"addresses":["10.244.0.5"],"conditions":{"ready":true,"serving":false,"terminating":true},"targetRef":{"kind":"Pod","namespace":"default","name":"web-0","uid":"pod-web-0"}}
                ports [{"name":"http","protocol":"TCP","port":8080}]
            "#]],
        );
    }

    #[test]
    fn a_service_without_pods_has_an_empty_slice_and_one_without_selector_none() {
        check(
            HEADLESS,
            expect![[r#"
            ports []
        "#]],
        );
        check(r#"svc web {"spec":{"selector":null}}"#, expect![""]);
        check(r#"svc web {"spec":{"type":"ExternalName"}}"#, expect![""]);
    }

    #[test]
    fn a_slice_has_at_most_a_hundred_endpoints_and_one_change_writes_one_slice_n16() {
        let pods: String = (0..150).map(|n| format!("pod web-{n} ready ip=10.244.1.{n}\n")).collect();
        let mut world = World::of(&format!("{HEADLESS}\n{pods}"));
        let sizes: Vec<usize> = plan(&world)
            .actions
            .iter()
            .map(|action| match action {
                Action::Create { value, .. } => facts::list(&value["endpoints"]).len(),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(sizes, [100, 50]);
        for action in plan(&world).actions {
            if let Action::Create { kind, mut value, .. } = action {
                value["metadata"]["uid"] = value["metadata"]["name"].clone();
                world.put(kind, value);
            }
        }
        assert!(plan(&world).is_empty(), "a fixpoint plans nothing: {}", show(&world, &plan(&world)));
        let mut pod = world.view().get(POD, "default", "web-3").expect("a pod").value();
        pod["status"]["conditions"][0]["status"] = json!("False");
        world.put(POD, pod);
        assert_eq!(plan(&world).actions.len(), 1);
    }

    #[test]
    fn named_ports_are_resolved_per_pod_n03() {
        let port = |n: u32| {
            format!(r#"{{"spec":{{"containers":[{{"name":"c","ports":[{{"name":"web","containerPort":{n}}}]}}]}}}}"#)
        };
        let world = World::of(&format!(
            "svc web {{\"spec\":{{\"ports\":[{{\"name\":\"http\",\"port\":80,\"targetPort\":\"web\",\"protocol\":\"TCP\"}}]}}}}\n pod web-0 ready ip=10.244.0.1 {}\n pod web-1 ready ip=10.244.0.2 {}",
            port(81),
            port(82)
        ));
        assert_eq!(plan(&world).actions.len(), 2, "{}", show(&world, &plan(&world)));
    }
}
