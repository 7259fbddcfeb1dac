//! Gives each ordinal of a StatefulSet an address of its own, on whichever node its pod runs.
//!
//! The addresses come from the last sixteenth of the pod range. An IPAddress object holds each of them for a pod's
//! name, as long as the set exists and asks for stable addresses. An annotation tells the pod's node, which trusts it
//! only if the IPAddress agrees.

use std::net::Ipv4Addr;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::statefulset::options::{ADDRESS, STABLE_ADDRESS};
use stead_store::Event;

use crate::facts::names::{IP_ADDRESS, POD, STATEFUL_SET};
use crate::facts::ordinal::parent_and_ordinal;
use crate::facts::statefulset::{ADDRESS_CONTROLLER, MANAGED_BY, holder};
use crate::index::NumberSet;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

/// Its keys are those of pods, which need not exist.
pub const CONTROLLER: Controller = Controller {
    name: ADDRESS_CONTROLLER,
    settles: Settles::Never,
    watches: &[
        Watch { kind: POD, keys: |_, event| if asks(&event.object) { vec![event.key().clone()] } else { Vec::new() } },
        Watch { kind: IP_ADDRESS, keys: |_, event| holder(&event.object).into_iter().collect() },
    ],
    group_watches: &[Watch { kind: STATEFUL_SET, keys: woken_by_set }],
    reconcile,
};

fn asks(pod: &Object) -> bool {
    pod.meta.annotation(STABLE_ADDRESS) == Some("true")
}

fn set_asks(set: &Object) -> bool {
    set.value()["spec"]["template"]["metadata"]["annotations"][STABLE_ADDRESS] == "true"
}

fn woken_by_set(_: &View, event: &Event) -> Vec<Group> {
    let has_changed = |old: &&Arc<Object>| event.deleted || old.meta.generation != event.object.meta.generation;
    if !event
        .old
        .as_ref()
        .filter(has_changed)
        .is_some_and(|old| set_asks(old) && (event.deleted || !set_asks(&event.object)))
    {
        return Vec::new();
    }
    vec![Group::AddressHolders(Arc::clone(&event.key().namespace))]
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let pod = view.at(key).filter(|pod| asks(pod));
    let set = parent_and_ordinal(&key.name).and_then(|(set, _)| view.get(STATEFUL_SET, &key.namespace, set));
    let held = lookup::with_field(view, IP_ADDRESS, "spec.parentRef.name", &key.name)
        .into_iter()
        .find(|one| holder(one).as_ref() == Some(key));
    // A copied cluster gets other ranges.
    let is_in_range = |address: &Object| address.key.name.parse().is_ok_and(|ip| view.cluster.pod_cidr.contains(ip));
    match (held, pod) {
        (Some(address), _) if !is_in_range(address) || pod.is_none() && !set.is_some_and(|set| set_asks(set)) => {
            plan.delete(address)
        }
        (Some(address), Some(pod)) if pod.meta.annotation(ADDRESS) != Some(&address.key.name) => {
            let mut value = pod.value();
            value["metadata"]["annotations"][ADDRESS] = json!(&*address.key.name);
            plan.update(POD, value);
        }
        (None, Some(pod)) => match free_address(view, pod) {
            Some(ip) => plan.create(
                IP_ADDRESS,
                json!({"apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
                "metadata": {"name": ip.to_string(), "labels": {MANAGED_BY: ADDRESS_CONTROLLER}},
                "spec": {"parentRef": {"resource": "pods", "namespace": &*key.namespace, "name": &*key.name}}}),
            ),
            None => {
                plan.note(Note::warning(
                    key,
                    "NoStableAddress",
                    format!("The last sixteenth of the pod range {} is used up", view.cluster.pod_cidr),
                ));
                plan.retry = true;
            }
        },
        _ => {}
    }
    plan
}

/// The highest free address, or the pod's own if its IPAddress was deleted.
fn free_address(view: &View, pod: &Object) -> Option<Ipv4Addr> {
    let (range, reserved) = (view.cluster.pod_cidr, &view.index.addresses.reserved);
    let number = |ip: Ipv4Addr| i64::from(ip.to_bits());
    let last = number(range.last()) - 1;
    let first = last + 2 - i64::from(range.size() / 16);
    let of_nodes = view.index.scheduling.nodes.pod_ranges_from(u32::try_from(first).ok()?.into());
    let of_nodes: NumberSet = of_nodes.map(|(end, start)| number(start).max(first)..=number(end)).collect();
    let all = NumberSet::from_iter([first..=last]);
    let free_up_to = |mut from: i64| loop {
        let unreserved = all.previous_without(reserved, from)?;
        from = all.previous_without(&of_nodes, unreserved)?;
        if from == unreserved {
            return u32::try_from(from).ok().map(Ipv4Addr::from);
        }
    };
    let own = pod.field("status.podIP").and_then(|ip| ip.parse().ok());
    own.filter(|own| free_up_to(number(*own)) == Some(*own)).or_else(|| free_up_to(last))
}
