//! Whether a policy matches a request: rules, selectors and equivalent versions.

use k8s_openapi::api::admissionregistration::v1::{MatchResources, NamedRuleWithOperations};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as TypedSelector;
use stead_api::LabelSelector;
use stead_json::Value;
use stead_kinds::Kind;

use crate::admission::attributes::Attributes;
use crate::context::ReadContext;

/// The version in which a policy and its binding see the request. `None` if one of them does not match.
pub(crate) fn matches_both(
    place: ReadContext,
    attributes: &Attributes,
    policy: Option<&MatchResources>,
    binding: Option<&MatchResources>,
) -> Option<Kind> {
    matches(place, attributes, policy).filter(|_| matches(place, attributes, binding).is_some())
}

/// The version in which the request is evaluated. `None` if the constraints do not match. No constraints match
/// everything.
pub(crate) fn matches(
    place: ReadContext,
    attributes: &Attributes,
    constraints: Option<&MatchResources>,
) -> Option<Kind> {
    let Some(constraints) = constraints else { return Some(attributes.kind) };
    if !selects_namespace(place, attributes, constraints.namespace_selector.as_ref())
        || !selects_object(attributes, constraints.object_selector.as_ref())
    {
        return None;
    }
    let is_exact = constraints.match_policy.as_deref() == Some("Exact");
    let versions = versions(place, attributes, is_exact);
    let excluded = constraints.exclude_resource_rules.as_deref().unwrap_or_default();
    if versions.iter().any(|kind| excluded.iter().any(|rule| covers(rule, attributes, kind))) {
        return None;
    }
    match constraints.resource_rules.as_deref().unwrap_or_default() {
        // A binding may have selectors without rules.
        [] => versions.first().copied(),
        rules => versions.into_iter().find(|kind| rules.iter().any(|rule| covers(rule, attributes, kind))),
    }
}

/// The version of the request, then all other versions of the same resource.
fn versions(place: ReadContext, attributes: &Attributes, is_exact: bool) -> Vec<Kind> {
    let asked = attributes.request.resource().and_then(|resource| {
        let kind = place.registry.find(&resource.group, &resource.version, &resource.plural)?;
        (kind.storage == attributes.kind.storage).then_some(*kind)
    });
    let first = asked.unwrap_or(attributes.kind);
    let others = place.registry.all().filter(|kind| {
        !is_exact && kind.storage == first.storage && (kind.group, kind.version) != (first.group, first.version)
    });
    std::iter::once(first).chain(others.copied()).collect()
}

fn covers(rule: &NamedRuleWithOperations, attributes: &Attributes, kind: &Kind) -> bool {
    let has = |list: &Option<Vec<String>>, wanted: &str| {
        list.as_deref().unwrap_or_default().iter().any(|one| one == "*" || one == wanted)
    };
    let resources = rule.resources.as_deref().unwrap_or_default();
    let is_named = resources.iter().any(|one| match one.split_once('/') {
        None => (one == "*" || one == kind.plural) && attributes.subresource.is_empty(),
        Some((resource, subresource)) => {
            (resource == "*" || resource == kind.plural)
                && (subresource == "*" || subresource == attributes.subresource)
        }
    });
    let in_scope = match rule.scope.as_deref() {
        Some("Cluster") => !kind.namespaced,
        Some("Namespaced") => kind.namespaced,
        _ => true,
    };
    let names = rule.resource_names.as_deref().unwrap_or_default();
    let is_meant = names.is_empty() || names.iter().any(|name| name == attributes.name);
    has(&rule.operations, attributes.operation)
        && has(&rule.api_groups, kind.group)
        && has(&rule.api_versions, kind.version)
        && is_named
        && in_scope
        && is_meant
}

fn labels(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get("labels")
}

fn selector(typed: Option<&TypedSelector>) -> Option<LabelSelector> {
    let selector = LabelSelector::from_typed(Some(typed?)).ok()?;
    (!selector.is_everything()).then_some(selector)
}

fn selects_object(attributes: &Attributes, typed: Option<&TypedSelector>) -> bool {
    let Some(selector) = selector(typed) else { return true };
    let is_selected = |object: &Value| object.is_object() && selector.matches_value(labels(object));
    is_selected(&attributes.new) || is_selected(&attributes.old)
}

/// The namespace of the object, or the object itself if it is one; others of the cluster are always selected.
fn selects_namespace(place: ReadContext, attributes: &Attributes, typed: Option<&TypedSelector>) -> bool {
    let Some(selector) = selector(typed) else { return true };
    if attributes.kind.storage == "namespaces" {
        let object = if attributes.new.is_object() { &attributes.new } else { &attributes.old };
        return selector.matches_value(labels(object));
    }
    if !attributes.kind.namespaced {
        return true;
    }
    let namespace = place.snapshot.find("namespaces", "", attributes.namespace);
    namespace.is_some_and(|namespace| selector.matches_value(labels(&namespace.value())))
}
