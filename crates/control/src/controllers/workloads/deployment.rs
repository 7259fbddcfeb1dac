//! The Deployment controller: rolls out pod templates with ReplicaSets.
//!
//! It adopts ReplicaSets, finds the one with the current template, and decides the size of each by the strategy
//! (`rollout.rs`). Then it writes each changed ReplicaSet once, deletes old ones, and updates the status (`status.rs`).
//!
//! A rollback reuses the ReplicaSet that has the earlier template and gives it a new revision number.
//! Upstream: pkg/controller/deployment.

mod rollout;
mod sets;
mod status;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::Deployment;
use sets::{DESIRED, Desired, MAX, Set, Sets};
use stead_api::{Key, LabelSelector, Object};
use stead_json::{Value, json};
use stead_store::Event;

use crate::controllers::workloads::dependencies;
use crate::controllers::workloads::statefulset::Fnv32;
use crate::facts::names::{DEPLOYMENT, DEPLOYMENT_REVISION, POD, REPLICA_SET, TEMPLATE_HASH_LABEL};
use crate::facts::selector::selector_of;
use crate::facts::{self, template};
use crate::index::Adoptable;
use crate::plan::{ANY, Action, Controller, Note, Plan, Settles, View, Watch, lookup};

const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Annotations of a Deployment that are not copied to its ReplicaSets.
const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    DEPLOYMENT_REVISION,
    REVISION_HISTORY,
    DESIRED,
    MAX,
    "deprecated.deployment.rollback.to",
];

pub const CONTROLLER: Controller = Controller {
    name: "deployment-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: DEPLOYMENT, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: REPLICA_SET, keys: deployments_of_set },
        Watch { kind: ANY, keys: |view, event| dependencies::dependents(view, event, DEPLOYMENT) },
        Watch { kind: POD, keys: deployments_of_pod },
    ],
    group_watches: &[],
    reconcile,
};

fn deployments_of_set(view: &View, event: &Event) -> Vec<Key> {
    let set = &event.object;
    match set.meta.controller() {
        Some(owner) if owner.kind == "Deployment" => vec![Key::new(DEPLOYMENT, &set.key.namespace, &owner.name)],
        Some(_) => Vec::new(),
        None if event.deleted => Vec::new(),
        None => lookup::selecting(view, DEPLOYMENT, set),
    }
}

/// Wakes the Deployment when a pod finishes or is deleted, because the Recreate strategy waits for the last old pod.
fn deployments_of_pod(view: &View, event: &Event) -> Vec<Key> {
    let pod = &event.object;
    let finished = |pod: &Arc<Object>| facts::is_finished(&pod.view::<k8s_openapi::api::core::v1::Pod>());
    if !event.deleted && !finished(pod) {
        return Vec::new();
    }
    let owner = pod.meta.controller().filter(|owner| owner.kind == "ReplicaSet");
    let set = owner.and_then(|owner| view.get(REPLICA_SET, &pod.key.namespace, &owner.name));
    let deployment = set.and_then(|set| set.meta.controller()).filter(|owner| owner.kind == "Deployment");
    deployment.map(|owner| Key::new(DEPLOYMENT, &pod.key.namespace, &owner.name)).into_iter().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.at(key) else { return Plan::none() };
    if let Some(waiting) = dependencies::hold(view, object) {
        return waiting;
    }
    let typed = object.view::<Deployment>();
    let mut plan = Plan::none();
    let selector = selector_of(object);
    if typed.spec.is_none() || selector.is_everything() || selector == LabelSelector::Nothing {
        return plan;
    }
    let desired = Desired { view: *view, object, typed, value: object.value() };
    if adopt(&desired, &selector, &mut plan) {
        return plan;
    }
    let mut sets = find(&desired);
    if object.meta.is_deleting() {
        status::write(&desired, &sets, None, &mut plan);
        return plan;
    }
    if !desired.is_paused() && number_new(&desired, &sets, &mut plan) {
        return plan;
    }
    let created = rollout::decide(&desired, &mut sets);
    write_sets(&desired, &sets, &mut plan);
    let created = created.map(|replicas| create(&desired, &sets, replicas, &mut plan));
    let is_settled = sets.all().all(|set| set.replicas == set.before()) && created.is_none();
    if is_settled && (desired.is_paused() || status::is_complete(&desired, &status::counts(&desired, &sets))) {
        clean_up(&desired, &sets, &mut plan);
    }
    status::write(&desired, &sets, created.as_ref(), &mut plan);
    plan
}

fn adopt(desired: &Desired, selector: &LabelSelector, plan: &mut Plan) -> bool {
    let (object, view, history) = (desired.object, &desired.view, desired.history());
    let strays = history.unselected(selector).filter_map(|key| view.at(key));
    plan.add_for_each(view, strays, |plan, set| plan.update(REPLICA_SET, facts::released(set, &object.meta.uid)));
    if !object.meta.is_deleting() {
        let orphans = lookup::orphans(view, (REPLICA_SET, &object.key.namespace), selector, Adoptable::All);
        plan.add_for_each(view, orphans, |plan, set| {
            let reference = facts::controller_reference("apps/v1", "Deployment", object);
            plan.update(REPLICA_SET, facts::adopted(set, reference));
        });
    }
    !plan.actions.is_empty()
}

/// Finds the Deployment's ReplicaSets. The new one is the oldest that has the Deployment's template.
fn find<'a>(desired: &Desired<'a>) -> Sets<'a> {
    let (history, template) = (desired.history(), &desired.value["spec"]["template"]);
    // The two highest numbers decide that of the new one. While it is paused, a Deployment without a new one scales the
    // latest.
    let latest = history.newest_first().take(2).chain(history.last_created());
    let keys = BTreeSet::from_iter(history.active().chain(history.resembling(template)).chain(latest));
    let mut all = Vec::from_iter(keys.into_iter().filter_map(|key| desired.view.at(key)).map(Set::of));
    all.sort_by_key(|set| set.object.meta.creation_timestamp);
    let new = all.iter().position(|set| is_same_template(&set.object.value()["spec"]["template"], template));
    let new = new.map(|index| all.remove(index));
    Sets { new, old: all }
}

/// Whether two templates are equal apart from the hash label of the ReplicaSet's template.
fn is_same_template(of_set: &Value, of_deployment: &Value) -> bool {
    let mut template = of_set.clone();
    if let Some(labels) = template["metadata"]["labels"].as_object_mut() {
        labels.remove(TEMPLATE_HASH_LABEL);
    }
    template::is_same(&template, of_deployment)
}

/// Gives the new ReplicaSet the highest revision number, and copies it to the Deployment. Returns whether the plan has
/// to be applied first.
fn number_new(desired: &Desired, sets: &Sets, plan: &mut Plan) -> bool {
    let Some(new) = &sets.new else { return false };
    let newest = sets.old.iter().map(Set::revision).max().unwrap_or(0) + 1;
    let mut value = new.object.value();
    let before = value.clone();
    copy_annotations(desired, &mut value);
    if new.revision() < newest {
        if new.revision() > 0 {
            let history = new.object.meta.annotation(REVISION_HISTORY).filter(|h| !h.is_empty());
            let all = history.map_or_else(|| new.revision().to_string(), |h| format!("{h},{}", new.revision()));
            value["metadata"]["annotations"][REVISION_HISTORY] = json!(all);
        }
        value["metadata"]["annotations"][DEPLOYMENT_REVISION] = json!(newest.to_string());
    }
    if desired.spec().min_ready_seconds.unwrap_or(0) != value["spec"]["minReadySeconds"].as_i64().unwrap_or(0) as i32 {
        value["spec"]["minReadySeconds"] = json!(desired.spec().min_ready_seconds.unwrap_or(0));
    }
    if value != before {
        plan.update(REPLICA_SET, value);
        return true;
    }
    let revision = new.revision().to_string();
    if desired.object.meta.annotation(DEPLOYMENT_REVISION) != Some(&revision) {
        let mut value = desired.value.clone();
        value["metadata"]["annotations"][DEPLOYMENT_REVISION] = json!(revision);
        plan.update(DEPLOYMENT, value);
        return true;
    }
    false
}

fn copy_annotations(desired: &Desired, set: &mut Value) {
    for (name, text) in desired.object.meta.annotations.iter().filter(|(n, _)| !NOT_COPIED.contains(n)) {
        if set["metadata"]["annotations"][name] != *text {
            set["metadata"]["annotations"][name] = json!(text);
        }
    }
}

fn sizes(desired: &Desired) -> (Value, Value) {
    (json!(desired.replicas().to_string()), json!((desired.replicas() + desired.limits().0).to_string()))
}

/// Updates the ReplicaSets whose size or size annotations change.
fn write_sets(desired: &Desired, sets: &Sets, plan: &mut Plan) {
    let (wanted, max) = sizes(desired);
    for set in sets.all() {
        let (before, after) = (set.before(), set.replicas);
        let is_active = after > 0 || before > 0 || sets.is_new(set.object);
        let mut value = set.object.value();
        let annotations = &value["metadata"]["annotations"];
        let same = before == after && (!is_active || (annotations[DESIRED] == wanted && annotations[MAX] == max));
        if same {
            continue;
        }
        value["spec"]["replicas"] = json!(after);
        value["metadata"]["annotations"][DESIRED] = wanted.clone();
        value["metadata"]["annotations"][MAX] = max.clone();
        let name = &set.object.key.name;
        let how = if after > before { "up" } else { "down" };
        let message = format!("Scaled {how} replica set {name} from {before} to {after}");
        let note = Note::normal(&desired.object.key, "ScalingReplicaSet", message);
        plan.actions.push(Action::Update {
            kind: REPLICA_SET,
            value,
            on_success: (before != after).then_some(note),
            on_failure: None,
        });
    }
}

/// A ReplicaSet that this plan creates.
pub struct CreatedReplicaSet {
    pub name: String,
    /// The number of hash collisions, for `status.collisionCount`.
    pub collisions: i32,
}

/// Creates the ReplicaSet of the current template.
fn create(desired: &Desired, sets: &Sets, replicas: i64, plan: &mut Plan) -> CreatedReplicaSet {
    let mut template = desired.value["spec"]["template"].clone();
    let mut collisions = desired.typed.status.as_ref().and_then(|s| s.collision_count).unwrap_or(0);
    let (name, hash) = loop {
        let mut hash = Fnv32::default();
        hash.write(template.to_string().as_bytes());
        hash.write(collisions.to_string().as_bytes());
        let hash = hash.safe();
        let name = format!("{}-{hash}", desired.name());
        if desired.view.get(REPLICA_SET, &desired.object.key.namespace, &name).is_none() {
            break (name, hash);
        }
        collisions += 1;
    };
    template["metadata"]["labels"][TEMPLATE_HASH_LABEL] = json!(hash);
    let mut selector = desired.value["spec"]["selector"].clone();
    selector["matchLabels"][TEMPLATE_HASH_LABEL] = json!(hash);
    let (wanted, max) = sizes(desired);
    let revision = sets.old.iter().map(Set::revision).max().unwrap_or(0) + 1;
    let mut value = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"name": name, "namespace": &*desired.object.key.namespace,
            "labels": template["metadata"]["labels"],
            "annotations": {DEPLOYMENT_REVISION: revision.to_string(), DESIRED: wanted, MAX: max},
            "ownerReferences": [facts::controller_reference("apps/v1", "Deployment", desired.object)]},
        "spec": {"replicas": replicas, "selector": selector, "template": template}});
    copy_annotations(desired, &mut value);
    if let Some(seconds) = desired.spec().min_ready_seconds.filter(|s| *s > 0) {
        value["spec"]["minReadySeconds"] = json!(seconds);
    }
    let message = format!("Scaled up replica set {name} from 0 to {replicas}");
    plan.actions.push(Action::Create {
        kind: REPLICA_SET,
        value,
        on_success: (replicas > 0).then(|| Note::normal(&desired.object.key, "ScalingReplicaSet", message)),
        on_failure: Some(Note::warning(
            &desired.object.key,
            "ReplicaSetCreateError",
            format!("Failed to create new replica set \"{name}\": {{error}}"),
        )),
    });
    CreatedReplicaSet { name, collisions }
}

/// Deletes the oldest ReplicaSets without pods beyond the history limit.
fn clean_up(desired: &Desired, sets: &Sets, plan: &mut Plan) {
    let Ok(limit) = usize::try_from(desired.spec().revision_history_limit.unwrap_or(10)) else { return };
    let (view, kept) = (&desired.view, desired.history().kept());
    let surplus =
        kept.len().saturating_sub(limit + sets.new.iter().filter(|new| !new.object.meta.is_deleting()).count());
    let old = kept.filter_map(|key| view.at(key)).filter(|set| !sets.is_new(set));
    plan.add_for_each(view, old.take(surplus).map(Set::of), |plan, set| {
        let pods = set.typed.status.as_ref().map_or(0, |s| s.replicas);
        let observed = set.typed.status.as_ref().and_then(|s| s.observed_generation).unwrap_or(0);
        if pods == 0 && set.replicas == 0 && observed >= set.object.meta.generation {
            plan.delete(set.object);
        }
    });
}

#[cfg(test)]
mod tests;
