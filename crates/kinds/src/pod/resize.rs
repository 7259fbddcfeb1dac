//! The subresource `resize`: changes cpu and memory of a running pod and its containers, but not the pod's QoS class.
//!
//! Upstream: `ValidatePodResize`.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use stead_api::Errors;
use stead_json::Value;

use super::containers::is_sidecar;
use super::qos;
use crate::defaulting::put;
use crate::validation::{Path, list};

const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// Takes resources and resize policies from the body, and everything else from the old pod. Other containers than the
/// pod's are kept for validation to refuse.
pub fn merged(old: &Value, body: &Value) -> Value {
    let mut new = old.clone();
    let take = |into: &mut Value, from: &Value, part: &'static str| {
        put(into, part, from.get(part).filter(|value| !value.is_null()).cloned())
    };
    let names =
        |list: &Value| Vec::from_iter(list.as_array().into_iter().flatten().map(|container| container["name"].clone()));
    take(&mut new["spec"], &body["spec"], "resources");
    for field in ["containers", "initContainers"] {
        let given = &body["spec"][field];
        if names(given) != names(&old["spec"][field]) {
            take(&mut new["spec"], &body["spec"], field);
        }
        let stored = new["spec"].get_mut(field).and_then(Value::as_array_mut);
        for (container, given) in stored.into_iter().flatten().zip(given.as_array().into_iter().flatten()) {
            ["resources", "resizePolicy"].into_iter().for_each(|part| take(container, given, part));
        }
    }
    new
}

pub fn validate(at: Path, new: (&Pod, &PodSpec), old: &PodSpec, errors: &mut Errors) {
    let (pod, spec) = new;
    let before = qos::class(old);
    let after = qos::class(spec);
    if before != after {
        let shown = pod.status.as_ref().and_then(|s| s.qos_class.clone()).unwrap_or_default();
        at.invalid(errors, shown, "Pod QOS Class may not change as a result of resizing");
    }
    match (&spec.resources, &old.resources) {
        (None, Some(_)) => at.child("resources").forbidden(errors, "pod-level resources cannot be removed"),
        (now, before) => of_resources(at.child("resources"), "pod-level resource", now, before, errors),
    }
    let groups = [
        ("containers", &spec.containers[..], &old.containers[..]),
        ("initContainers", list(&spec.init_containers), list(&old.init_containers)),
    ];
    for (field, containers, before) in groups {
        let all = at.child(field);
        if containers.len() != before.len() {
            return all.forbidden(errors, format!("{field} may not be added or removed on resize"));
        }
        for (index, (container, before)) in containers.iter().zip(before).enumerate() {
            of_container(all.index(index), field, container, before, errors);
        }
    }
}

fn of_container(at: Path, field: &str, new: &Container, old: &Container, errors: &mut Errors) {
    if new.name != old.name {
        return at.child("name").forbidden(errors, format!("{field} may not be renamed or reordered on resize"));
    }
    let restarts = list(&new.resize_policy).iter().any(|policy| policy.restart_policy == "RestartContainer");
    if field == "initContainers" && !is_sidecar(new) && restarts && new != old {
        at.forbidden(errors, "non-sidecar init containers with a resize policy of RestartContainer cannot be resized");
    }
    of_resources(at.child("resources"), "resource", &new.resources, &old.resources, errors);
}

fn of_resources(
    at: Path,
    noun: &str,
    new: &Option<ResourceRequirements>,
    old: &Option<ResourceRequirements>,
    errors: &mut Errors,
) {
    let (now, before) = (new.clone().unwrap_or_default(), old.clone().unwrap_or_default());
    for side in ["requests", "limits"] {
        let (kept, had) = (amounts(&now, side), amounts(&before, side));
        let is_gone = |name: &&str| had.contains_key(*name) && !kept.contains_key(*name);
        if RESIZABLE.iter().any(is_gone) {
            at.child(side).forbidden(errors, format!("{noun} {side} cannot be removed"));
        }
        let others = |all: &std::collections::BTreeMap<String, Quantity>| {
            let mut all = all.clone();
            all.retain(|name, _| !RESIZABLE.contains(&name.as_str()));
            all
        };
        if others(&kept) != others(&had) {
            at.child(side).forbidden(errors, "only cpu and memory resources are mutable");
        }
    }
    if now.claims != before.claims {
        at.child("claims").forbidden(errors, "only cpu and memory resources are mutable");
    }
}

fn amounts(of: &ResourceRequirements, side: &str) -> std::collections::BTreeMap<String, Quantity> {
    let side = if side == "limits" { &of.limits } else { &of.requests };
    side.clone().unwrap_or_default()
}
