//! The Endpoints controller, for clients that do not use EndpointSlices (N-16).
//!
//! Endpoints are deprecated upstream but still written and tested there. They list ready and other addresses, grouped by ports, at most
//! 1000.
//! Upstream: pkg/controller/endpoint.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Service, ServiceSpec};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting;

use crate::endpointslice::{
    HEADLESS_LABEL, addresses, hostname, is_managed, services_of_pod, target_port, target_reference,
};
use crate::facts;
use crate::memory::{Address, Addresses, Memory};
use crate::names::{ENDPOINTS, POD, SERVICE};
use crate::plan::{Controller, Plan, Settles, View, Watch};

const ADDRESSES_MAX: usize = 1000;
/// Objects with more addresses than this are written at most once a second, because each change of a pod rewrites the whole object.
const ADDRESSES_AT_ONCE_MAX: usize = 50;
/// How many pods one plan decodes at least. Those of a large Service take several slices.
const DECODED_AT_ONCE: usize = 100;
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
    if view.derived.needs_recount(key) {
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
    let publishes = spec.publish_not_ready_addresses == Some(true);
    let pods = view.derived.service_endpoints.pods_of(key).filter(|pod| publishes || !pod.meta.is_deleting());
    let mut left = view.writes_max.max(DECODED_AT_ONCE);
    let address_of = |pod: &Arc<Object>| {
        let same = known.and_then(|known| known.of_pods.get(&pod.revision()).cloned());
        left = left.checked_sub(usize::from(same.is_none()))?;
        Some((pod.revision(), same.unwrap_or_else(|| address(service, spec, pod).map(Arc::new))))
    };
    let of_pods: Vec<_> = pods.take(ADDRESSES_MAX).filter_map(address_of).collect();
    let memory = |looked_at, of_pods| Memory::Endpoints(Addresses { looked_at, service: service.revision(), of_pods });
    if left == 0 {
        plan.remember = Some(memory(Timestamp::MIN, of_pods.into_iter().collect()));
        plan.wake(view.now);
        return plan;
    }
    let subsets = subsets(of_pods.iter().filter_map(|(_, address)| address.as_deref()));
    if of_pods.len() > ADDRESSES_AT_ONCE_MAX || view.memory.is_some() {
        plan.remember = Some(memory(view.now, of_pods.into_iter().collect()));
    }
    let mut labels: BTreeMap<&str, &str> = service.meta.labels.iter().collect();
    labels.insert(MANAGED_BY_LABEL, "endpoint-controller");
    if spec.cluster_ip.as_deref() == Some("None") {
        labels.insert(HEADLESS_LABEL, "");
    }
    match existing {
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
fn address(service: &Object, spec: &ServiceSpec, object: &Object) -> Option<Address> {
    let pod = object.view::<Pod>();
    let is_v6 = spec.ip_families.iter().flatten().next().is_some_and(|family| family == "IPv6");
    let ip = addresses(&pod).into_iter().find(|ip| ip.is_ipv6() == is_v6)?;
    let ports = spec.ports.iter().flatten().filter_map(|port| {
        let mut value =
            json!({"port": target_port(port, &pod)?, "protocol": port.protocol.as_deref().unwrap_or("TCP")});
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            value["name"] = json!(name);
        }
        Some(value)
    });
    let ports: Vec<Value> = ports.collect();
    if ports.is_empty() && spec.ports.iter().flatten().next().is_some() {
        return None;
    }
    let is_ready = spec.publish_not_ready_addresses == Some(true) || facts::is_ready(&pod);
    Some(Address {
        ip,
        is_ready,
        ports: Value::from(ports).to_string(),
        entry: entry(service, object, &pod, &ip.to_string()),
    })
}

fn entry(service: &Object, object: &Object, pod: &Pod, address: &str) -> Value {
    let mut value = json!({"ip": address});
    if let Some(hostname) = hostname(service, pod) {
        value["hostname"] = json!(hostname);
    }
    if let Some(node) = pod.spec.as_ref().and_then(|s| s.node_name.as_deref()).filter(|n| !n.is_empty()) {
        value["nodeName"] = json!(node);
    }
    value["targetRef"] = target_reference(object);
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
