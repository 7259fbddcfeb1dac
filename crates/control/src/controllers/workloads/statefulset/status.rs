//! The status of a StatefulSet: a function of the set, its pods and its revisions (Level).
//!
//! Rows ST-01 … ST-09. Unlike Kubernetes (ST-07), `currentRevision` also advances with OnDelete once every pod has the
//! newest revision.

use stead_json::json;

use super::pods::Pods;
use super::revision::Revisions;
use super::set::Set;
use crate::facts::names::STATEFUL_SET;
use crate::facts::status::list;
use crate::index::{Phase, PodState};
use crate::plan::Plan;

/// Writes the status if it has changed. Advances `revisions.current` when the rollout is complete (ST-06).
pub fn write(set: &Set, pods: &Pods, revisions: &mut Revisions, waits_for: Option<&str>, plan: &mut Plan) {
    let exists = |state: &PodState| state.phase != Phase::New;
    let is_at = |state: &PodState, name: &str| exists(state) && !state.is_terminating && state.revision == name;
    let replicas = pods.count(exists) as i64;
    let ready = pods.count(PodState::is_running_and_ready) as i64;
    let available = pods.available() as i64;
    let mut current = pods.count(|state| is_at(state, &revisions.current)) as i64;
    let updated = pods.count(|state| is_at(state, &revisions.update)) as i64;
    if let Some(at) = pods.next_available() {
        plan.wake(at);
    }

    // With a deadline, a revision whose pods never stay ready must not become the one to roll back to.
    let proven = if set.options.progress_deadline_seconds.is_some() { available } else { ready };
    if [updated, proven, replicas].iter().all(|n| *n == set.replicas()) {
        current = updated;
        revisions.complete();
    }
    let mut status = json!({"observedGeneration": set.object.meta.generation, "replicas": replicas});
    for (field, n) in [("readyReplicas", ready), ("currentReplicas", current), ("updatedReplicas", updated)] {
        if n > 0 {
            status[field] = json!(n);
        }
    }
    status["availableReplicas"] = json!(available);
    status["currentRevision"] = json!(revisions.current);
    status["updateRevision"] = json!(revisions.update);
    status["collisionCount"] = json!(revisions.collision_count);
    let own = super::conditions::of(set, pods, revisions, waits_for, plan);
    let of_others = list(&set.value["status"]["conditions"])
        .iter()
        .filter(|one| !super::conditions::TYPES.iter().any(|own| one["type"] == *own));
    status["conditions"] = of_others.cloned().chain(own).collect();
    if !is_same(&set.value["status"], &status) {
        let mut value = set.value.clone();
        value["status"] = status;
        plan.update_status(STATEFUL_SET, value);
    }
}

/// Whether two statuses are equal. A missing count equals zero. Conditions of others do not cause a write (ST-09).
fn is_same(old: &stead_json::Value, new: &stead_json::Value) -> bool {
    let counts =
        ["replicas", "readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas", "collisionCount"];
    counts.iter().all(|f| old[*f].as_i64().unwrap_or(0) == new[*f].as_i64().unwrap_or(0))
        && ["observedGeneration", "currentRevision", "updateRevision"].iter().all(|f| old[*f] == new[*f])
        && list(&new["conditions"]).iter().all(|own| list(&old["conditions"]).contains(own))
}
