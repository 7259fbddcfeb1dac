//! Writes the status of GatewayClasses, Gateways and their routes, and gives each Gateway an address.
//!
//! Statuses are decided in `stead_net::gateway`, by which the proxy serves, too. An address is of the range that
//! Services of type LoadBalancer have theirs from, and stays until the Gateway is deleted. Only Gateways of classes
//! whose controller is this server are looked at; in the status of a route, the entries of other controllers stay as
//! they are.
//! Source: the specification of the Gateway API, version 1.6.
//!
//! When one of a Gateway's routes changes, all of them are counted again, in parts.

mod status;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::gateway as kinds;
use stead_kinds::gateway::{
    BACKEND_TLS, CLASSES, CONTROLLER as OWN, GATEWAYS, GRANTS, GRPC_ROUTES, HTTP_ROUTES, ROUTES, TCP_ROUTES,
    TLS_ROUTES, UDP_ROUTES,
};
use stead_net::gateway::{Fault, Gateway, Listener, Route, Rules, attach, is_own_class, parent};
use stead_store::Event;

use self::status::{condition, settle, verdict};
use crate::controllers::network::load_balancer_ips::{Range, displaced_by_ingress, if_site_changed};
use crate::facts;
use crate::facts::cost::DECODE_COST;
use crate::facts::names::{CUSTOM_RESOURCE, INGRESS, NAMESPACE, SECRET, SERVICE};
use crate::facts::service::of_gateway as addresses;
use crate::index::links::{Link, parents};
use crate::plan::group::Group;
use crate::plan::memory::{Memory, RouteCounts};
use crate::plan::{Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "gateway-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: CLASSES, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: GATEWAYS, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: HTTP_ROUTES, keys: of_route },
        Watch { kind: GRPC_ROUTES, keys: of_route },
        Watch { kind: TCP_ROUTES, keys: of_route },
        Watch { kind: TLS_ROUTES, keys: of_route },
        Watch { kind: UDP_ROUTES, keys: of_route },
        Watch { kind: CUSTOM_RESOURCE, keys: of_definition },
        Watch { kind: INGRESS, keys: |view, event| displaced_by_ingress(view, event, GATEWAYS) },
    ],
    group_watches: &[
        Watch { kind: CLASSES, keys: |_, _| EVERYTHING.into() },
        Watch { kind: GRANTS, keys: |_, _| EVERYTHING.into() },
        Watch { kind: BACKEND_TLS, keys: |_, _| EVERYTHING.into() },
        Watch {
            kind: NAMESPACE,
            keys: |view, event| [of_namespace(view, event), if_site_changed(event, GATEWAYS)].concat(),
        },
        Watch {
            kind: GATEWAYS,
            keys: |_, event| if event.changes_spec() { routes_and_waiting(event) } else { Vec::new() },
        },
        Watch { kind: SERVICE, keys: |_, event| routes_and_waiting(event) },
        Watch { kind: SECRET, keys: |_, event| vec![Group::Linked(Link::To(event.key().clone()))] },
    ],
    reconcile,
};

const EVERYTHING: [Group; 6] = [
    Group::All(GATEWAYS),
    Group::All(HTTP_ROUTES),
    Group::All(GRPC_ROUTES),
    Group::All(TCP_ROUTES),
    Group::All(TLS_ROUTES),
    Group::All(UDP_ROUTES),
];

/// The routes that name a Gateway or a Service and, if that is deleted, the Gateways that wait for an address.
fn routes_and_waiting(event: &Event) -> Vec<Group> {
    let waiting = event.deleted.then_some(Link::WithoutAddress(GATEWAYS));
    waiting.into_iter().chain([Link::To(event.key().clone())]).map(Group::Linked).collect()
}

/// The route, and the Gateways that it names or has named.
fn of_route(_: &View, event: &Event) -> Vec<Key> {
    let versions = [Some(&event.object), event.old.as_ref()].into_iter().flatten();
    let gateways = versions.filter(|_| event.changes_spec()).flat_map(|route| parents(route));
    std::iter::once(event.key().clone()).chain(gateways).collect()
}

/// Listeners may choose namespaces by their labels.
fn of_namespace(view: &View, event: &Event) -> Vec<Group> {
    let is_same = event.old.as_ref().is_some_and(|old| old.meta.labels == event.object.meta.labels);
    let has_routes = || view.index.namespace_contents.of(&event.key().name).any(|(kind, _)| ROUTES.contains(&kind));
    if !is_same && has_routes() { EVERYTHING.into() } else { Vec::new() }
}

/// An installed definition of GatewayClasses takes all of them with it when it goes. The built-in kind needs its own
/// again.
fn of_definition(_: &View, event: &Event) -> Vec<Key> {
    let is_it = event.deleted && *event.key().name == *CLASSES;
    is_it.then(|| event.key().clone()).into_iter().collect()
}

fn restore_classes(view: &View) -> Plan {
    let mut plan = Plan::none();
    if view.get(CUSTOM_RESOURCE, "", CLASSES).is_none() && view.list(CLASSES, "").next().is_none() {
        kinds::classes().into_iter().for_each(|class| plan.create(CLASSES, class));
    }
    plan
}

fn reconcile(view: &View, key: &Key) -> Plan {
    if key.kind == CUSTOM_RESOURCE {
        return restore_classes(view);
    }
    let Some(object) = view.at(key).filter(|object| !object.meta.is_deleting()) else { return Plan::none() };
    let wanted = match key.kind {
        CLASSES => class(view, object),
        GATEWAYS => {
            let Some(judged) = Gateway::of(object, view.snapshot) else { return Plan::none() };
            let counts = count_routes(view, object, &judged);
            if counts.last.is_some() {
                return Plan::unfinished(Memory::RouteCounts(counts), view.budget());
            }
            Some(gateway(view, object, &judged, counts.by_listener))
        }
        kind if ROUTES.contains(&kind) => route(view, object),
        _ => None,
    };
    let mut plan = Plan::none();
    let mut value = object.value();
    if let Some(wanted) = wanted.filter(|wanted| *wanted != value["status"]) {
        value["status"] = wanted;
        plan.update_status(key.kind, value);
    }
    plan
}

/// The status of a class of this server.
fn class(view: &View, object: &Object) -> Option<Value> {
    if !is_own_class(object) {
        return None;
    }
    let typed = object.view::<kinds::GatewayClass>();
    let message = "spec.parametersRef is not supported";
    let fault = typed.spec.parameters_ref.as_ref().map(|_| Fault::new("InvalidParameters", message));
    let mut status = object.value()["status"].take();
    let wanted = [verdict("Accepted", fault.as_ref(), "The class is served by the cluster itself")];
    settle(view, object, &mut status["conditions"], wanted.to_vec());
    Some(status)
}

/// Those that the Gateway is to have, and what is wrong with those that it asks for.
fn choose(view: &View, object: &Object) -> (Vec<Ipv4Addr>, Option<Fault>) {
    let Some(range) = Range::for_object(view, object) else {
        return (
            Vec::new(),
            Some(Fault::new("AddressNotAssigned", "the cluster has no range of addresses for Gateways")),
        );
    };
    let is_free = |ip: &Ipv4Addr| range.is_free(ip);
    let typed = object.view::<kinds::Gateway>();
    let asked: Vec<&str> = typed.spec.addresses.iter().filter_map(|one| one.value.as_deref()).collect();
    if asked.is_empty() {
        let found = range.choose(addresses(object).first().copied());
        let fault = Fault::new("AddressNotAssigned", format!("no address is free in {}", range));
        return (found.clone(), found.is_empty().then_some(fault));
    }
    let given = |text: &&str| text.parse().ok().filter(is_free);
    let bad = asked.iter().find(|text| given(text).is_none());
    let fault = bad.map(|text| Fault::new("AddressNotUsable", format!("{text} is taken or not in {}", range)));
    (asked.iter().filter_map(given).collect(), fault)
}

fn gateway(view: &View, object: &Object, judged: &Gateway, attached: Vec<usize>) -> Value {
    let mut status = object.value()["status"].take();
    let (given, address_fault) = choose(view, object);
    let (given, address_fault) = if judged.fault.is_some() { (Vec::new(), None) } else { (given, address_fault) };
    status["addresses"] = given.iter().map(|ip| json!({"type": "IPAddress", "value": ip})).collect();

    let is_good = |one: &Listener| one.refused.is_none() && one.conflict.is_none();
    let bad: Vec<&str> = judged.listeners.iter().filter(|one| !is_good(one)).map(|one| &*one.spec.name).collect();
    let invalid = Fault::new("ListenersNotValid", format!("listeners that are not valid: {}", bad.join(", ")));
    let accepted = match &judged.fault {
        Some(fault) => verdict("Accepted", Some(fault), ""),
        None if bad.is_empty() => verdict("Accepted", None, "The Gateway is served by the cluster itself"),
        None if bad.len() == judged.listeners.len() => verdict("Accepted", Some(&invalid), ""),
        None => condition("Accepted", true, invalid.reason, &invalid.message),
    };
    let unready = || Fault::new("Invalid", "no listener can be served");
    let fault = judged.fault.as_ref().map(|fault| Fault::new("Invalid", fault.message.clone())).or(address_fault);
    let fault = fault.or_else(|| (!judged.listeners.iter().any(|one| one.is_ready())).then(unready));
    let programmed = verdict("Programmed", fault.as_ref(), "Requests to the address are served");
    settle(view, object, &mut status["conditions"], vec![accepted, programmed]);

    let before = facts::list(&status["listeners"]).to_vec();
    let listeners = judged.listeners.iter().zip(attached).map(|(listener, count)| {
        let known = before.iter().find(|one| one["name"] == listener.spec.name.as_str());
        let mut conditions = known.map(|one| one["conditions"].clone()).unwrap_or_default();
        settle(view, object, &mut conditions, status::of_listener(listener, judged.fault.as_ref()));
        let kinds: Vec<Value> =
            listener.kinds.iter().map(|kind| json!({"group": kinds::GROUP, "kind": kind.name()})).collect();
        json!({"name": listener.spec.name, "supportedKinds": kinds, "attachedRoutes": count, "conditions": conditions})
    });
    status["listeners"] = listeners.collect();
    status
}

/// Counts the routes of each listener, as many as the slice has room for.
fn count_routes(view: &View, object: &Object, gateway: &Gateway) -> RouteCounts {
    let mut counts = match view.memory {
        Some(Memory::RouteCounts(counts))
            if (counts.generation, counts.by_listener.len()) == (object.meta.generation, gateway.listeners.len()) =>
        {
            counts.clone()
        }
        _ => RouteCounts {
            generation: object.meta.generation,
            last: None,
            by_listener: vec![0; gateway.listeners.len()],
        },
    };
    let most = usize::try_from(view.budget() / DECODE_COST).unwrap_or(usize::MAX);
    let part: Vec<&Key> =
        view.index.links.after(&Link::To(object.key.clone()), counts.last.as_ref()).take(most).collect();
    counts.last = part.get(most - 1).copied().cloned();
    for object in part.into_iter().filter_map(|key| view.at(key)) {
        let Some(route) = Route::of(object).filter(|route| refusal(&Rules::of(route, view.snapshot)).is_none()) else {
            continue;
        };
        let references = route.spec().parent_refs.iter();
        let own = references.filter(|one| parent(one, &route.key.namespace).as_ref() == Some(&gateway.key));
        let places = own.filter_map(|one| attach(&route, one, gateway, view.snapshot).ok()).flatten();
        for place in places.map(|(place, _)| place).collect::<BTreeSet<usize>>() {
            counts.by_listener[place] += 1;
        }
    }
    counts
}

/// Why a route has no rule left.
fn refusal(rules: &Rules) -> Option<&Fault> {
    rules.dropped.first().filter(|_| rules.dropped.len() == rules.rules.len())
}

fn route(view: &View, object: &Object) -> Option<Value> {
    let route = Route::of(object)?;
    let rules = Rules::of(&route, view.snapshot);
    let mut status = object.value()["status"].take();
    let before = facts::list(&status["parents"]).to_vec();
    let mut parents: Vec<Value> = before.iter().filter(|one| one["controllerName"] != OWN).cloned().collect();
    let specs = object.value()["spec"]["parentRefs"].take();
    for (reference, spec) in route.spec().parent_refs.iter().zip(facts::list(&specs)) {
        let gateway = parent(reference, &route.key.namespace).and_then(|key| view.at(&key));
        let Some(gateway) = gateway.and_then(|gateway| Gateway::of(gateway, view.snapshot)) else { continue };
        let refused = attach(&route, reference, &gateway, view.snapshot).err();
        let refused = refused.as_ref().or(refusal(&rules));
        let mut wanted = vec![
            verdict("Accepted", refused, "The route is attached to the Gateway"),
            verdict("ResolvedRefs", rules.unresolved.as_ref(), "All references are resolved"),
        ];
        if let Some(fault) = rules.dropped.first().filter(|_| refusal(&rules).is_none()) {
            wanted.push(condition("PartiallyInvalid", true, fault.reason, &format!("Dropped Rule: {}", fault.message)));
        }
        let known = before.iter().find(|one| one["controllerName"] == OWN && one["parentRef"] == *spec);
        let mut conditions = known.map(|one| one["conditions"].clone()).unwrap_or_default();
        settle(view, object, &mut conditions, wanted);
        parents.push(json!({"parentRef": spec, "controllerName": OWN, "conditions": conditions}));
    }
    // A route whose parents belong to other controllers gets no status.
    if parents.is_empty() && before.is_empty() {
        return None;
    }
    status["parents"] = parents.into();
    Some(status)
}

#[cfg(test)]
mod tests;
