//! Events about Services and pods whose ports cannot be served as they ask.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Object, Request, Resource, User, Verb};
use stead_json::{Value, json};
use stead_net::proxy::PortUser;

use crate::clock;
use crate::plane_thread::PlaneHandle;

const SOURCE: &str = "service-proxy";

/// Creates a warning; best effort, as an Event is.
pub fn warn_of(plane: &PlaneHandle, about: &PortUser, reason: &str, message: &str) {
    let PortUser { kind, namespace, name } = about;
    let plural = if *kind == "Pod" { "pods" } else { "services" };
    let head = plane.head();
    let Some(object) = head.store.snapshot.find(plural, namespace, name) else { return };
    let resource =
        Resource { version: "v1".into(), plural: "events".into(), namespace: namespace.clone(), ..Resource::default() };
    let user = Arc::new(User::controller(SOURCE));
    let event = event(object, kind, reason, message, clock::now());
    plane.ask_leader(Request::of(user, Verb::Create, resource, event), Box::new(drop));
}

fn event(about: &Object, kind: &str, reason: &str, message: &str, now: Timestamp) -> Value {
    let name: String = about.key.name.chars().take(236).collect();
    let unique = now.as_nanosecond().unsigned_abs() as u64;
    let at = stead_control::facts::time(now);
    let namespace = &*about.key.namespace;
    json!({"apiVersion": "v1", "kind": "Event",
        "metadata": {"name": format!("{name}.{unique:016x}"), "namespace": namespace},
        "involvedObject": {"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": &*about.key.name,
            "uid": about.meta.uid},
        "reason": reason, "message": message, "type": "Warning", "count": 1,
        "source": {"component": SOURCE}, "firstTimestamp": at, "lastTimestamp": at,
        "reportingComponent": SOURCE, "reportingInstance": ""})
}
