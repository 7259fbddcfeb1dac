//! Validates resource requests and limits.

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};

use stead_api::Errors;
use stead_api::names::qualified_name;

use crate::pod::resource_list::{self, ResourceField, ResourceSpec};
use crate::validation::{NOT_NEGATIVE, Path, quantity};

/// The resource names without a domain that containers can use.
const STANDARD: &[&str] = &["cpu", "memory", "ephemeral-storage"];

pub fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.starts_with("kubernetes.io/") && !name.contains("kubernetes.io/")
}

pub fn validate(at: Path, resources: &ResourceRequirements, errors: &mut Errors) {
    let limits = resources.limits.as_ref();
    for (field, map) in [("limits", limits), ("requests", resources.requests.as_ref())] {
        let at = at.child(field);
        for (name, amount) in map.into_iter().flatten() {
            validate_name(at, name, errors);
            let Some(found) = quantity(at.key(name), amount, errors) else { continue };
            if found.sign() < 0 {
                at.key(name).invalid(errors, amount.0.as_str(), NOT_NEGATIVE);
            }
            let must_be_whole = is_extended(name) || name.starts_with("hugepages-");
            if must_be_whole && found.milli_value() % 1000 != 0 {
                at.key(name).invalid(errors, amount.0.as_str(), "must be an integer");
            }
        }
    }
    let at = at.child("requests");
    for (name, request) in resources.requests.iter().flatten() {
        let limit = limits.and_then(|limits| limits.get(name));
        let exact = is_extended(name) || name.starts_with("hugepages-");
        let Some(limit) = limit else {
            if exact {
                at.key(name).required(errors, "Limit must be set for non overcommitable resources");
            }
            continue;
        };
        let (Ok(asked), Ok(allowed)) =
            (request.0.parse::<stead_api::Quantity>(), limit.0.parse::<stead_api::Quantity>())
        else {
            continue;
        };
        if exact && asked != allowed {
            at.invalid(errors, request.0.as_str(), format!("must be equal to {name} limit of {}", limit.0));
        } else if asked > allowed {
            at.invalid(
                errors,
                request.0.as_str(),
                format!("must be less than or equal to {name} limit of {}", limit.0),
            );
        }
    }
}

/// Validates pod-level resources against those of the containers.
pub fn validate_pod(at: Path, spec: &PodSpec, errors: &mut Errors) {
    let Some(own) = &spec.resources else { return };
    let resources_at = at.child("resources");
    if own.claims.is_some() {
        resources_at.child("claims").forbidden(errors, "claims may not be set for Resources at pod-level");
    }
    validate(resources_at, own, errors);
    for (field, map) in [("limits", &own.limits), ("requests", &own.requests)] {
        let at = resources_at.child(field);
        for name in map.iter().flatten().map(|(name, _)| name).filter(|name| !resource_list::is_pod_level(name)) {
            at.key(name).not_supported(errors, name.as_str(), &["cpu", "hugepages-", "memory"]);
        }
    }
    let (asked, allowed) = (spec.pod_level(ResourceField::Requests), spec.pod_level(ResourceField::Limits));
    let at_requests = resources_at.child("requests");
    for (name, sum) in resource_list::of_containers(spec, ResourceField::Requests) {
        if let Some(of_pod) = asked.get(&name).filter(|of_pod| sum > **of_pod) {
            let detail = format!("must be greater than or equal to aggregate container requests of {sum}");
            at_requests.key(&name).invalid(errors, of_pod.to_string(), detail);
        }
    }
    let all = resources_at.child("containers");
    for (index, container) in spec.containers.iter().enumerate() {
        for (name, limit) in PodSpec::of_container(container, ResourceField::Limits) {
            if let Some(of_pod) = allowed.get(&name).filter(|of_pod| limit > **of_pod) {
                let detail = format!("must be less than or equal to pod limits of {of_pod}");
                all.index(index).key(&name).child("limits").invalid(errors, limit.to_string(), detail);
            }
        }
    }
}

fn validate_name(at: Path, name: &str, errors: &mut Errors) {
    for message in qualified_name(name) {
        at.key(name).invalid(errors, name, message);
    }
    if name.contains('/') {
        return;
    }
    let known = STANDARD.contains(&name) || name.starts_with("hugepages-");
    if !known {
        at.key(name).invalid(errors, name, "must be a standard resource type or fully qualified");
        at.key(name).invalid(errors, name, "must be a standard resource for containers");
    }
}
