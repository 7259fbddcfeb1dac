//! Warnings of the proxies, for instance about Services and pods whose ports cannot be served as they ask.

use std::sync::Arc;

use stead_api::{Object, Request, Resource, User, Verb};
use stead_io::clock;
use stead_kinds::event::record::{NewEvent, reference};
use stead_net::proxy::PortUser;

use crate::plane_thread::PlaneHandle;

const SOURCE: &str = "service-proxy";

/// Creates a warning; best effort, as an Event is.
pub fn warn_of(plane: &PlaneHandle, about: &PortUser, reason: &str, message: &str) {
    let PortUser { kind, namespace, name } = about;
    let (version, plural) = match *kind {
        "Pod" => ("v1", "pods"),
        "Gateway" => ("gateway.networking.k8s.io/v1", stead_kinds::gateway::GATEWAYS),
        _ => ("v1", "services"),
    };
    let head = plane.head();
    let Some(object) = head.store.snapshot.find(plural, namespace, name) else { return };
    plane.ask_leader(warning(SOURCE, (version, kind), object, reason, message), Box::new(drop));
}

/// The request that records a warning about an object with this apiVersion and kind.
pub fn warning(component: &'static str, kind: (&str, &str), object: &Object, reason: &str, message: &str) -> Request {
    let (now, namespace) = (clock::now(), object.key.namespace.to_string());
    let about = reference(kind, &namespace, &object.key.name, &object.meta.uid);
    let event = NewEvent { about, r#type: "Warning", reason, message, component, host: "" };
    let body = event.body(now.as_nanosecond().unsigned_abs() as u64, now);
    let namespace = if namespace.is_empty() { "default" } else { &namespace };
    let resource =
        Resource { version: "v1".into(), plural: "events".into(), namespace: namespace.into(), ..Resource::default() };
    Request::of(Arc::new(User::controller(component)), Verb::Create, resource, body)
}

/// Events about nodes are in the namespace `default`. On a machine that has joined, the node records it.
pub fn warn_of_node(plane: &PlaneHandle, node: &str, reason: &str, message: &str) {
    if let Some(object) = plane.head().store.snapshot.find("nodes", "", node) {
        plane.ask_leader(warning("node-controller", ("v1", "Node"), object, reason, message), Box::new(drop));
    }
}
