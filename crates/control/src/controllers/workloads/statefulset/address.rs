//! Gives each ordinal of a StatefulSet an address of its own, on whichever node its pod runs.
//!
//! The addresses come from the last sixteenth of the pod range. An IPAddress object holds each of them for a pod's
//! name, as long as the set exists and asks for stable addresses. An annotation tells the pod's node, which trusts it
//! only if the IPAddress agrees.
//!
//! An address that a restore has given back may be anywhere in the pod range, and stays as long as the set exists.

use std::net::Ipv4Addr;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::statefulset::addresses::{
    ADDRESS_CONTROLLER, RESTORED_FOR, held_by, holder, in_use_by, reservation, restored,
};
use stead_kinds::statefulset::options::{ADDRESS, STABLE_ADDRESS};
use stead_store::Event;

use crate::facts;
use crate::facts::names::{IP_ADDRESS, POD, STATEFUL_SET};
use crate::facts::ordinal::parent_and_ordinal;
use crate::index::NumberSet;
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

/// A restore reserves the addresses before it creates the claims and the set.
const AWAIT_SET_SECONDS: i64 = 3600;

/// Its keys are those of pods, which need not exist.
pub const CONTROLLER: Controller = Controller {
    name: ADDRESS_CONTROLLER,
    settles: Settles::Never,
    watches: &[
        Watch { kind: POD, keys: woken_by_pod },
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

fn is_restored(address: &Object) -> bool {
    address.meta.annotation(RESTORED_FOR).is_some()
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let pod = &event.object;
    let has_reservations =
        view.index.links.with(&Link::StableAddressIn(Arc::clone(&pod.key.namespace))).next().is_some();
    let is_concerned =
        asks(pod) || has_reservations && !held_by(view.snapshot, &pod.key).is_empty() || contested(view, pod).is_some();
    Vec::from_iter(is_concerned.then(|| pod.key.clone()))
}

fn woken_by_set(view: &View, event: &Event) -> Vec<Group> {
    let namespace = &event.key().namespace;
    if view.index.links.with(&Link::StableAddressIn(Arc::clone(namespace))).next().is_none() {
        return Vec::new();
    }
    let stops_asking = |old: &Arc<Object>| {
        old.meta.generation != event.object.meta.generation && set_asks(old) && !set_asks(&event.object)
    };
    let releases = event.deleted || event.old.as_ref().is_some_and(stops_asking);
    Vec::from_iter(releases.then(|| Group::AddressHolders(Arc::clone(namespace))))
}

/// What a restore has reserved for another pod just when this pod's node gave it the same address.
fn contested<'a>(view: &View<'a>, pod: &Object) -> Option<&'a Arc<Object>> {
    let ip = in_use_by(pod).filter(|ip| view.index.addresses.reserved.contains(ip.to_bits().into()))?;
    let address = view.get(IP_ADDRESS, "", &ip.to_string())?;
    (is_restored(address) && holder(address)? != pod.key).then_some(address)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let pod = view.at(key);
    if let Some(address) = pod.and_then(|pod| contested(view, pod)) {
        let message = format!("Another pod has its old address {}", address.key.name);
        let note = holder(address).map(|loser| Note::warning(&loser, "AddressTaken", message));
        plan.delete_noted(address, note, None);
        return plan;
    }
    let held = held_by(view.snapshot, key);
    for address in &held {
        sync(view, key, address, &mut plan);
    }
    let Some(pod) = pod.filter(|_| plan.actions.is_empty()) else { return plan };
    match held.iter().max_by_key(|address| is_restored(address)) {
        Some(address)
            if (asks(pod) || is_restored(address)) && pod.meta.annotation(ADDRESS) != Some(&address.key.name) =>
        {
            let mut value = pod.value();
            value["metadata"]["annotations"][ADDRESS] = json!(&*address.key.name);
            plan.update(POD, value);
        }
        None if asks(pod) => match free_address(view, pod) {
            Some(ip) => plan.create(IP_ADDRESS, reservation(key, ip)),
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

/// Releases an address that a pod no longer needs, or hands it over.
fn sync(view: &View, key: &Key, address: &Object, plan: &mut Plan) {
    let pod = view.at(key);
    let set = parent_and_ordinal(&key.name).and_then(|(set, _)| view.get(STATEFUL_SET, &key.namespace, set));
    // A copied cluster gets other ranges.
    let Some(ip) = address.key.name.parse().ok().filter(|ip| view.cluster.pod_cidr.contains(*ip)) else {
        return plan.delete(address);
    };
    match address.meta.annotation(RESTORED_FOR) {
        // In one plan, or the pod that loses the address would get it again as the highest free one.
        Some(heir) if *heir != *key.name => {
            plan.delete(address);
            plan.create(IP_ADDRESS, restored(&Key::new(POD, &key.namespace, heir), ip));
        }
        Some(_) if pod.is_none() && set.is_none() => {
            match address.meta.creation_timestamp.map(|created| facts::after(created, AWAIT_SET_SECONDS)) {
                Some(end) if end > view.now => plan.wake(end),
                _ => plan.delete(address),
            }
        }
        None if !pod.is_some_and(|pod| asks(pod)) && !set.is_some_and(|set| set_asks(set)) => plan.delete(address),
        _ => {}
    }
}

/// The highest free address, or the pod's own if its IPAddress was deleted.
fn free_address(view: &View, pod: &Object) -> Option<Ipv4Addr> {
    let (range, reserved) = (view.cluster.pod_cidr, &view.index.addresses.reserved);
    let number = |ip: Ipv4Addr| i64::from(ip.to_bits());
    let last = number(range.last()) - 1;
    let first = last + 2 - i64::from(range.size() / 16);
    let of_nodes = view.index.scheduling.nodes.pod_ranges_from(u32::try_from(first).ok()?.into());
    let of_nodes: NumberSet = of_nodes.map(|(end, start)| number(start).max(first)..=number(end)).collect();
    let all = NumberSet::from_iter(std::iter::once(first..=last));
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

#[cfg(test)]
mod tests {
    use stead_kinds::statefulset::addresses::Return;

    use super::*;
    use crate::fixture::World;
    use crate::plan::Action;

    fn pod(name: &str) -> Key {
        Key::new(POD, "default", name)
    }

    /// A restore has just reserved 10.244.0.7 for db-0.
    fn world(text: &str) -> World {
        let mut world = World::of(text);
        let mut address = restored(&pod("db-0"), Ipv4Addr::new(10, 244, 0, 7));
        address["metadata"]["uid"] = json!("address");
        address["metadata"]["creationTimestamp"] = json!(world.now);
        world.put(IP_ADDRESS, address);
        world
    }

    fn releases(world: &World, name: &str) -> bool {
        matches!(reconcile(&world.view(), &pod(name)).actions[..], [Action::Delete { .. }])
    }

    #[test]
    fn a_restored_address_awaits_its_set_and_lasts_as_long_as_that() {
        for (text, is_released) in [("sts db", false), ("sts other", true)] {
            let mut world = world(text);
            assert!(!releases(&world, "db-0"));
            world.now = facts::after(world.now, AWAIT_SET_SECONDS);
            assert_eq!(releases(&world, "db-0"), is_released);
        }
    }

    #[test]
    fn a_restored_address_gives_way_to_a_pod_that_has_it() {
        assert!(releases(&world("pod web running ip=10.244.0.7"), "web"));
        assert!(!releases(&world("pod web phase=Succeeded ip=10.244.0.7"), "web"));
        assert!(!releases(&world("pod db-0 running ip=10.244.0.7"), "db-0"));
    }

    #[test]
    fn only_free_addresses_return() {
        let world = world("pod web running ip=10.244.0.8\npod job phase=Failed ip=10.244.0.9");
        let view = world.view();
        for (ip, is_free) in [
            ("10.244.0.7", false),
            ("10.244.0.8", false),
            ("10.244.1.1", false),
            ("10.9.0.5", false),
            ("10.244.0.9", true),
        ] {
            let outcome =
                Return::plan(view.snapshot, view.cluster.pod_cidr, &[(pod("a-0"), ip.parse().unwrap())].into());
            assert_eq!([outcome.granted.len() == 1, outcome.refusals.is_empty()], [is_free; 2], "{ip}");
        }
    }
}
