//! The Endpoints controller, for clients that do not use EndpointSlices (N-16).
//!
//! Endpoints are deprecated upstream but still written and tested there. They list ready and other addresses, grouped
//! by ports, at most 1000.
//! Upstream: pkg/controller/endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting;

use crate::controllers::network::endpointslice::{HEADLESS_LABEL, services_of_pod};
use crate::facts;
use crate::facts::cost::DECODE_COST;
use crate::facts::names::{ENDPOINTS, POD, SERVICE};
use crate::facts::service::is_managed;
use crate::index::serving_pod::ServingPod;
use crate::plan::memory::{Address, AddressPass, Addresses, Memory};
use crate::plan::{Controller, Plan, Settles, View, Watch};

const ADDRESSES_MAX: usize = 1000;
/// Objects with more addresses than this are written at most once a second, because each change of a pod rewrites the
/// whole object.
const ADDRESSES_AT_ONCE_MAX: usize = 50;
/// A plan may cost this much however little is left of its slice. The pods of a large Service take several slices.
const BUDGET_MIN: u64 = 16 * DECODE_COST;
/// For making the address of a pod, and for a pod whose address is known.
const ADDRESS_COST: u64 = DECODE_COST / 2;
const LOOK_UP_COST: u64 = 8;
const WRITE_SECONDS: i64 = 1;
const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
const MANAGED_BY_LABEL: &str = "endpoints.kubernetes.io/managed-by";

pub const CONTROLLER: Controller = Controller {
    name: "endpoint-controller",
    settles: Settles::Always,
    watches: &[
        Watch { kind: SERVICE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: services_of_pod },
        Watch { kind: ENDPOINTS, keys: |_, event| vec![Key::new(SERVICE, &event.key().namespace, &event.key().name)] },
    ],
    group_watches: &[],
    reconcile,
};

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let existing = view.get(ENDPOINTS, &key.namespace, &key.name);
    let service = view.at(key).filter(|service| !service.meta.is_deleting());
    let typed = service.map(|service| service.view::<Service>());
    let spec = typed.as_ref().and_then(|t| t.spec.as_ref()).filter(|spec| is_managed(spec));
    let (Some(service), Some(spec)) = (service, spec) else {
        if let Some(existing) = existing.filter(|e| service.is_none() && e.meta.label(MANAGED_BY_LABEL).is_some()) {
            plan.delete(existing);
        }
        return plan;
    };
    if view.index.needs_recount(key) {
        plan.wake(view.now);
        return plan;
    }
    let written = existing.and_then(|existing| existing.meta.annotation(TRIGGER_TIME)?.parse::<Timestamp>().ok());
    let known = match view.memory {
        Some(Memory::Endpoints(known)) if known.service == service.revision() => Some(known),
        _ => None,
    };
    let looked = known.filter(|known| known.of_pods.len() > ADDRESSES_AT_ONCE_MAX).map(|known| known.looked_at);
    if let Some(due) = written.max(looked).map(|at| facts::after(at, WRITE_SECONDS)).filter(|due| *due > view.now) {
        // Until then the pods need not be read either.
        plan.wake(due);
        return plan;
    }
    let mut pass = match view.memory {
        Some(Memory::AddressPass(pass)) if pass.service == service.revision() => pass.clone(),
        _ => AddressPass {
            service: service.revision(),
            known: known.map(|known| Arc::clone(&known.of_pods)).unwrap_or_default(),
            ..AddressPass::default()
        },
    };
    let budget = view.budget().max(BUDGET_MIN);
    let cost = read_part(view, service, spec, &mut pass, budget);
    if cost >= budget {
        return Plan::unfinished(Memory::AddressPass(pass), cost);
    }
    let all = || pass.parts.iter().flat_map(|part| part.iter());
    let subsets = subsets(all().filter_map(|(_, address)| address.as_deref()));
    let addresses =
        || Addresses { looked_at: view.now, service: pass.service, of_pods: Arc::new(all().cloned().collect()) };
    let is_remembered = all().count() > ADDRESSES_AT_ONCE_MAX || view.memory.is_some();
    Plan { remember: is_remembered.then(|| Memory::Endpoints(addresses())), ..write(view, service, spec, subsets) }
}

/// Creates or updates the object, unless it has these subsets and the Service's labels already.
fn write(view: &View, service: &Object, spec: &ServiceSpec, subsets: Vec<Value>) -> Plan {
    let (mut plan, key) = (Plan::none(), &service.key);
    let mut labels: BTreeMap<&str, &str> = service.meta.labels.iter().collect();
    labels.insert(MANAGED_BY_LABEL, "endpoint-controller");
    if spec.cluster_ip.as_deref() == Some("None") {
        labels.insert(HEADLESS_LABEL, "");
    }
    match view.get(ENDPOINTS, &key.namespace, &key.name) {
        None => {
            let metadata = json!({"name": &*key.name, "namespace": &*key.namespace, "labels": labels});
            let mut value = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata});
            if count(&subsets) > ADDRESSES_AT_ONCE_MAX {
                value["metadata"]["annotations"][TRIGGER_TIME] = json!(view.now.to_string());
            }
            defaulting::put_list(&mut value, "subsets", subsets);
            plan.create(ENDPOINTS, value);
        }
        Some(existing) => {
            let mut value = existing.value();
            let is_same = facts::list(&value["subsets"]) == subsets && value["metadata"]["labels"] == json!(labels);
            if !is_same {
                if count(&subsets) > ADDRESSES_AT_ONCE_MAX {
                    value["metadata"]["annotations"][TRIGGER_TIME] = json!(view.now.to_string());
                }
                value["metadata"]["labels"] = json!(labels);
                defaulting::put_list(&mut value, "subsets", subsets);
                plan.update(ENDPOINTS, value);
            }
        }
    }
    plan
}

/// Reads the next pods until none is left or their cost, which it returns, has reached the budget. A pod that changes
/// after it was read wakes the key for another pass.
fn read_part(view: &View, service: &Object, spec: &ServiceSpec, pass: &mut AddressPass, budget: u64) -> u64 {
    let room = ADDRESSES_MAX - pass.parts.iter().map(|part| part.len()).sum::<usize>();
    let mut pods = view.index.service_endpoints.pods_of(&service.key, &pass.last);
    let (mut part, mut cost) = (Vec::new(), 0);
    while cost < budget
        && part.len() < room
        && let Some(serving) = pods.next()
    {
        let pod = serving.object();
        pass.last = Arc::clone(&pod.key.name);
        cost += LOOK_UP_COST;
        if spec.publish_not_ready_addresses == Some(true) || !pod.meta.is_deleting() {
            let known = pass.known.get(&pod.revision()).cloned();
            cost += if known.is_some() { 0 } else { ADDRESS_COST };
            part.push((pod.revision(), known.unwrap_or_else(|| address(service, spec, serving).map(Arc::new))));
        }
    }
    pass.parts.extend((!part.is_empty()).then(|| part.into()));
    cost
}

fn count(subsets: &[Value]) -> usize {
    let lists = subsets.iter().flat_map(|subset| [&subset["addresses"], &subset["notReadyAddresses"]]);
    lists.map(|list| facts::list(list).len()).sum()
}

#[derive(Default)]
struct Subset {
    ready: BTreeMap<std::net::IpAddr, Value>,
    not_ready: BTreeMap<std::net::IpAddr, Value>,
}

fn subsets<'a>(addresses: impl Iterator<Item = &'a Address>) -> Vec<Value> {
    let mut groups: BTreeMap<&str, Subset> = BTreeMap::new();
    for address in addresses {
        let subset = groups.entry(&address.ports).or_default();
        let list = if address.is_ready { &mut subset.ready } else { &mut subset.not_ready };
        list.insert(address.ip, address.entry.clone());
    }
    groups.into_iter().map(|(ports, subset)| subset.into_value(ports)).collect()
}

/// `None` if the pod has no address of the Service's first family, or none of its ports.
fn address(service: &Object, spec: &ServiceSpec, pod: &ServingPod) -> Option<Address> {
    let ip = pod.address(spec.ip_families.iter().flatten().next().map_or("IPv4", String::as_str))?;
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        let mut value = json!({"port": pod.target_port(port)?, "protocol": port.protocol.as_deref().unwrap_or("TCP")});
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            value["name"] = json!(name);
        }
        Some(value)
    });
    let ports: Vec<Value> = ports.collect();
    if ports.is_empty() && spec.ports.iter().flatten().next().is_some() {
        return None;
    }
    let is_ready = spec.publish_not_ready_addresses == Some(true) || pod.is_ready;
    Some(Address { ip, is_ready, ports: Value::from(ports).to_string(), entry: entry(service, pod, &ip.to_string()) })
}

fn entry(service: &Object, pod: &ServingPod, address: &str) -> Value {
    let mut value = json!({"ip": address});
    if let Some(hostname) = pod.hostname(service) {
        value["hostname"] = json!(hostname);
    }
    if !pod.node().is_empty() {
        value["nodeName"] = json!(pod.node());
    }
    value["targetRef"] = pod.target_reference();
    value
}

impl Subset {
    fn into_value(self, ports: &str) -> Value {
        let mut value = json!({});
        for (field, list) in [("addresses", self.ready), ("notReadyAddresses", self.not_ready)] {
            if !list.is_empty() {
                value[field] = list.into_values().collect();
            }
        }
        if ports != "[]" {
            value["ports"] = Value::parse(ports.as_bytes()).unwrap_or_default();
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::World;
    use crate::plan::Action;

    #[test]
    fn ready_and_unready_addresses_are_listed_separately() {
        let world = World::of(
            "svc web\n pod web-0 ready ip=10.244.0.9\n pod web-1 running ip=10.244.0.8\n pod web-2 ready deleting ip=10.244.0.7",
        );
        let plan = reconcile(&world.view(), &Key::new(SERVICE, "default", "web"));
        let Some(Action::Create { value, .. }) = plan.actions.into_iter().next() else { panic!("no endpoints") };
        expect![[r#"[{"addresses":[{"ip":"10.244.0.9","targetRef":{"kind":"Pod","namespace":"default","name":"web-0","uid":"pod-web-0"}}],"notReadyAddresses":[{"ip":"10.244.0.8","targetRef":{"kind":"Pod","namespace":"default","name":"web-1","uid":"pod-web-1"}}],"ports":[{"port":8080,"protocol":"TCP","name":"http"}]}]"#]]
        .assert_eq(&value["subsets"].to_string());
    }
}
