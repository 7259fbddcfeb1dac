//! The claims of replicas: their names, contents, sizes and owners.
//!
//! Rows B-06 … B-08 and B-35 (missing claims), B-29 … B-34 (retention policy).

use std::sync::Arc;

use stead_api::{Object, OwnerRef, Quantity};
use stead_json::{Value, json};
use stead_kinds::statefulset::{CLAIMS_FOLLOW, DATA_SOURCE, EMPTIED, PREDECESSOR, overrides};

use super::pods::Pods;
use super::set::{Member, Set, note};
use crate::controllers::storage::volume::directory;
use crate::facts::names::CLAIM;
use crate::facts::ordinal::ordinal_in;
use crate::facts::{self, matching};
use crate::index::{ClaimOwners, NumberSet, PodState, TemplateClaims};
use crate::plan::{Action, Plan};

pub fn name_of(set: &Set, template: &str, ordinal: i64) -> String {
    format!("{template}-{}-{ordinal}", set.name())
}

pub fn find<'a>(set: &Set<'a>, template: &str, ordinal: i64) -> Option<&'a Arc<Object>> {
    set.view.get(CLAIM, set.namespace(), &name_of(set, template, ordinal))
}

/// Creates the missing claims of an ordinal (B-06, B-07, B-35). Existing claims are used unchanged (B-08). Returns
/// `false` while they wait for the data to start with.
pub fn create_missing(set: &Set, ordinal: i64, plan: &mut Plan) -> bool {
    let Some(seeds) = super::seed::volumes(set, ordinal, plan) else { return false };
    let pod = set.pod_name(ordinal);
    for (template, value) in set.claim_templates() {
        if find(set, template, ordinal).is_some() {
            continue;
        }
        let name = name_of(set, template, ordinal);
        let what = |middle: &str| format!("Create Claim {name} {middle}Pod {pod} in StatefulSet {}", set.name());
        if let Some(source) = source(set, value, ordinal)
            && seeds.is_empty()
        {
            super::seed::warn_of_leader(set, source, ordinal, plan);
        }
        let mut claim = new(set, template, ordinal, value);
        for seed in seeds.iter().filter(|seed| seed.is_for(template)) {
            seed.apply(set, &mut claim);
        }
        let sources = ["dataSource", "dataSourceRef", "selector", "volumeName"];
        let has_source = sources.iter().any(|field| !claim["spec"][*field].is_null());
        if !has_source && super::conditions::had_all_claims(set) {
            claim["metadata"]["annotations"][EMPTIED] = facts::time(set.view.now);
            let text = format!("Pod {pod} starts on an empty volume, because its claim {name} was deleted");
            plan.note(note(set, false, "EmptyVolume", text));
        }
        plan.actions.push(Action::Create {
            kind: CLAIM,
            value: claim,
            on_success: Some(note(set, true, "SuccessfulCreate", format!("{} success", what("")))),
            on_failure: Some(note(set, false, "FailedCreate", format!("{} failed error: {{error}}", what("for ")))),
        });
    }
    true
}

fn new(set: &Set, name: &str, ordinal: i64, template: &Value) -> Value {
    let mut labels = template["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    for (key, value) in set.value["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten() {
        labels.insert(key.clone(), value.clone());
    }
    let claim = name_of(set, name, ordinal);
    let mut metadata = json!({"name": claim, "namespace": set.namespace(), "labels": labels});
    if template["metadata"]["annotations"].is_object() {
        metadata["annotations"] = template["metadata"]["annotations"].clone();
    }
    // Sets the owner at once, so that the retention policy always applies (B-30).
    if deletes_with_set(set) {
        metadata["ownerReferences"] = json!([set.owner_reference()]);
    }
    let mut spec = template["spec"].clone();
    if let Some(size) = overrides::of(&set.value["spec"]["template"])
        .iter()
        .find(|one| one.is_for(ordinal))
        .and_then(|one| one.claims.get(name))
    {
        spec["resources"]["requests"]["storage"] = size.clone();
    }
    if let Some(before) = source(set, template, ordinal) {
        spec["dataSource"] = json!({"kind": "PersistentVolumeClaim", "name": name_of(set, name, before)});
        if let Some(source) = find(set, name, before) {
            let capacity = directory::volume_of(&set.view, source).map(|volume| matching::capacity(volume));
            let size = capacity.unwrap_or(Quantity::ZERO).max(matching::requested(source));
            crate::controllers::storage::backup::request_at_least(&mut spec, &json!(size.to_string()));
        }
    }
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
}

/// The replica whose volume a new claim starts as a copy of: the one before it, or a follower if that leads.
/// A copy of a leader may take itself for one, never catch up, and win the next election.
pub fn source(set: &Set, template: &Value, ordinal: i64) -> Option<i64> {
    if !copies_predecessor(template) {
        return None;
    }
    let before = set.wanted.previous(ordinal - 1)?;
    if set.options.leader.is_none() {
        return Some(before);
    }
    let pods = Pods::of(set);
    let leaders = pods.leaders(set);
    if !leaders.contains(before) {
        return Some(before);
    }
    let name = template["metadata"]["name"].as_str()?;
    let can_serve = |peer: &i64| {
        set.wanted.contains(*peer)
            && !leaders.contains(*peer)
            && find(set, name, *peer).is_some_and(|claim| !claim.meta.is_deleting())
    };
    Some(pods.with(PodState::is_healthy).find(can_serve).unwrap_or(before))
}

pub fn copies_predecessor(template: &Value) -> bool {
    template["metadata"]["annotations"][DATA_SOURCE] == PREDECESSOR
}

/// The first claim that is smaller than its override says, or than its template if that was changed, with
/// that size.
fn first_too_small(set: &Set, (name, template): (&str, &Value), claims: &TemplateClaims) -> Option<(i64, Value)> {
    let smaller = |size: &Value| claims.smaller(Quantity::from_value(size).map_or(0, |size| size.value()));
    let mut overridden = NumberSet::default();
    for one in overrides::of(&set.value["spec"]["template"]) {
        let Some(size) = one.claims.get(name) else { continue };
        let ordinals: NumberSet = one.ordinals.iter().cloned().collect();
        if let Some(ordinal) = smaller(size).find_map(|small| small.next_common(&ordinals, 0)) {
            return Some((ordinal, size.clone()));
        }
        one.ordinals.into_iter().for_each(|range| overridden.insert_all(range));
    }
    set.object.meta.annotation(CLAIMS_FOLLOW)?;
    let size = &template["spec"]["resources"]["requests"]["storage"];
    Some((smaller(size).filter_map(|small| small.next_without(&overridden, 0)).min()?, size.clone()))
}

/// Grows the first claim that is too small. The next plan continues with the next one.
pub fn grow(set: &Set, pods: &Pods, plan: &mut Plan) {
    for (template, (_, claims)) in set.claim_templates().zip(pods.claims()) {
        let Some((ordinal, size)) = first_too_small(set, template, claims) else { continue };
        let Some(claim) = find(set, template.0, ordinal) else { continue };
        let name = &claim.key.name;
        let mut value = claim.value();
        value["spec"]["resources"]["requests"]["storage"] = size.clone();
        let size = size.as_str().unwrap_or_default();
        plan.actions.push(Action::Update {
            kind: CLAIM,
            value,
            on_success: Some(note(
                set,
                true,
                "SuccessfulResize",
                format!("Resize Claim {name} to {size} in StatefulSet {} success", set.name()),
            )),
            on_failure: Some(note(
                set,
                false,
                "FailedResize",
                format!("Resize Claim {name} to {size} in StatefulSet {} failed error: {{error}}", set.name()),
            )),
        });
        return;
    }
}

/// Sets the owners of a pod's claims as the retention policy requires.
pub fn retain_all(set: &Set, member: &Member, is_condemned: bool, plan: &mut Plan) {
    for (template, _) in set.claim_templates() {
        if let Some(claim) = find(set, template, member.ordinal) {
            retain(set, claim, Some(member.object), is_condemned, plan);
        }
    }
}

fn policy<'s>(set: &'s Set, field: &str) -> &'s str {
    set.value["spec"]["persistentVolumeClaimRetentionPolicy"][field].as_str().unwrap_or("Retain")
}

fn deletes_with_set(set: &Set) -> bool {
    policy(set, "whenDeleted") == "Delete"
}

fn deletes_with_scale(set: &Set) -> bool {
    policy(set, "whenScaled") == "Delete"
}

/// Whether a claim belongs to an earlier pod of the same name, so that the garbage collector will delete it (B-34).
pub fn is_stale(set: &Set, claim: &Object, pod: &str) -> bool {
    let of_pod = |owner: &OwnerRef| owner.kind == "Pod" && owner.name == pod;
    deletes_with_scale(set) && claim.meta.owner_references.iter().any(of_pod)
}

/// The same for all claims with these owners.
pub fn are_stale(set: &Set, owners: &ClaimOwners) -> bool {
    deletes_with_scale(set) && owners.pod_of.as_deref() == Some(set.name())
}

/// Whether another controller keeps the retention policy from claims with these owners.
pub fn have_conflict(set: &Set, owners: &ClaimOwners) -> bool {
    owners.others.iter().any(|(uid, controls)| *controls && *uid != set.object.meta.uid)
        && (deletes_with_set(set) || deletes_with_scale(set))
}

/// Whether claims with these owners already match the retention policy.
pub fn suits_policy(set: &Set, owners: &ClaimOwners, is_condemned: bool) -> bool {
    let wants_pod = deletes_with_scale(set) && is_condemned;
    let wants_set = deletes_with_set(set) && !wants_pod;
    let set_uid = &set.object.meta.uid;
    let has_set = |as_controller: bool| owners.others.iter().any(|(uid, c)| uid == set_uid && *c == as_controller);
    !have_conflict(set, owners) && has_set(true) == wants_set && !has_set(false) && owners.has_pod == wants_pod
}

/// B-30 … B-33: the set owns the claims of replicas if `whenDeleted` is Delete. A condemned pod owns its claims if
/// `whenScaled` is Delete.
pub fn retain(set: &Set, claim: &Object, pod: Option<&Object>, is_condemned: bool, plan: &mut Plan) {
    let wants_set = deletes_with_set(set) && !(deletes_with_scale(set) && is_condemned);
    let wants_pod = deletes_with_scale(set) && is_condemned && pod.is_some();
    let set_uid = &set.object.meta.uid;
    let is_pod = |owner: &OwnerRef| owner.kind == "Pod" && ordinal_in(set.name(), &owner.name).is_some();
    let owners = &claim.meta.owner_references;
    let is_other = |owner: &OwnerRef| owner.controller && owner.uid != *set_uid && !is_pod(owner);
    let retains_always = !deletes_with_set(set) && !deletes_with_scale(set);
    if !retains_always && owners.iter().any(is_other) {
        let message = format!(
            "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a managing controller, the retention policy is ignored for this claim",
            claim.key.name
        );
        plan.note(note(set, false, "ConflictingController", message));
        return;
    }
    let has_set = owners.iter().any(|owner| owner.uid == *set_uid && owner.controller);
    let has_pod = owners.iter().any(|owner| is_pod(owner) && pod.is_none_or(|p| p.meta.uid == owner.uid));
    let has_loose = owners.iter().any(|owner| owner.uid == *set_uid && !owner.controller);
    if has_set == wants_set && has_pod == wants_pod && !has_loose {
        return;
    }
    let mut value = claim.value();
    let mut list = value["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
    list.retain(|owner| {
        let of_pod =
            owner["kind"] == "Pod" && owner["name"].as_str().is_some_and(|n| ordinal_in(set.name(), n).is_some());
        owner["uid"] != **set_uid && !of_pod
    });
    if wants_set {
        list.push(set.owner_reference());
    }
    if let Some(pod) = pod.filter(|_| wants_pod) {
        list.push(facts::controller_reference("v1", "Pod", pod));
    }
    value["metadata"]["ownerReferences"] = Value::Array(list);
    plan.update(CLAIM, value);
}
