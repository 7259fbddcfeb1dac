//! The conditions of a StatefulSet, its progress deadline, and the rollback after that.

use jiff::Timestamp;
use stead_json::{Value, json};
use stead_kinds::statefulset::options::ROLLED_BACK;

use super::claims;
use super::pods::Pods;
use super::revision::Revisions;
use super::set::{Set, note};
use crate::controllers::workloads::dependencies;
use crate::facts::names::STATEFUL_SET;
use crate::facts::{self, matching};
use crate::plan::Plan;

/// The types of conditions that this controller writes.
pub const TYPES: [&str; 5] = ["Available", "Progressing", "RolloutComplete", "VolumesReady", "RolledBack"];

const REPLACED: &str = "ClaimsReplaced";
const EXCEEDED: &str = "ProgressDeadlineExceeded";

/// `waits_for` is the dependency that holds back the start.
pub fn of(set: &Set, pods: &Pods, revisions: &Revisions, waits_for: Option<&str>, plan: &mut Plan) -> Vec<Value> {
    let replicas = set.replicas() as usize;
    let is_available =
        pods.available().saturating_sub(pods.count(|state| state.is_terminating && state.is_running_and_ready()))
            >= replicas;
    let is_updated = pods.outdated(set, revisions, 1, &set.wanted, |_| true).is_empty();
    // A pod that fails later does not open the rollout again.
    let was_complete = stored(set, "RolloutComplete")["status"] == "True"
        && set.value["status"]["observedGeneration"] == set.object.meta.generation;
    let is_complete = is_updated && pods.all().next_without(&set.wanted, 0).is_none() && (is_available || was_complete);
    let progress = match waits_for {
        Some(what) => condition(set, "Progressing", "Unknown", dependencies::WAITING, Some(what)),
        None if is_complete => condition(set, "Progressing", "True", "RolloutComplete", None),
        None if set.options.is_paused => condition(set, "Progressing", "Unknown", "Paused", None),
        None if set.is_on_delete() && !is_updated => {
            condition(set, "Progressing", "Unknown", "WaitingForDeletion", None)
        }
        None => progressing(set, pods, revisions, plan),
    };
    let (status, reason) =
        if is_available { ("True", "AllReplicasAvailable") } else { ("False", "ReplicasUnavailable") };
    let complete = condition(
        set,
        "RolloutComplete",
        if is_complete { "True" } else { "False" },
        progress["reason"].as_str().unwrap_or_default(),
        None,
    );
    let mut all = vec![condition(set, "Available", status, reason, None), progress, complete, volumes(set, pods)];
    if let Some((generation, revision)) = set.object.meta.annotation(ROLLED_BACK).and_then(|text| text.split_once('/'))
        && generation.parse() == Ok(set.object.meta.generation)
    {
        all.push(condition(set, "RolledBack", "True", EXCEEDED, Some(&format!("Revision {revision} was withdrawn"))));
    }
    all
}

fn stored<'s>(set: &'s Set, name: &str) -> &'s Value {
    facts::list(&set.value["status"]["conditions"]).iter().find(|one| one["type"] == name).unwrap_or(&Value::Null)
}

/// The stored condition if it says the same, otherwise a new one.
fn condition(set: &Set, name: &str, status: &str, reason: &str, message: Option<&str>) -> Value {
    let old = stored(set, name);
    if old["status"] == status && old["reason"] == reason && old["message"].as_str() == message {
        return old.clone();
    }
    // The time of Progressing is that of the last progress.
    let since = old.get("lastTransitionTime").filter(|_| old["status"] == status && name != "Progressing").cloned();
    let mut new = json!({"type": name, "status": status, "reason": reason, "lastTransitionTime": since.unwrap_or_else(|| facts::time(set.view.now))});
    stead_kinds::defaulting::put(&mut new, "message", message.map(Value::from));
    new
}

/// Progress is a change in the number of pods or of updated pods. Readiness is none: a pod that keeps crashing is ready
/// again and again.
fn progressing(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) -> Value {
    let Some(seconds) = set.options.progress_deadline_seconds else {
        return condition(set, "Progressing", "True", "RollingOut", None);
    };
    let updated = pods.count(|state| state.revision == revisions.update);
    let message = format!("{updated} of {} pods have revision {}", pods.all().len(), revisions.update);
    let old = stored(set, "Progressing");
    if old["reason"] == EXCEEDED && old["message"] == *message {
        return old.clone();
    }
    let going = condition(set, "Progressing", "True", "RollingOut", Some(&message));
    let since =
        going["lastTransitionTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok()).unwrap_or(set.view.now);
    // Nothing could progress while the server was down.
    let deadline = facts::after(since.max(set.view.started), i64::from(seconds) + 1);
    plan.wake(deadline.max(set.view.now));
    if deadline > set.view.now {
        return going;
    }
    plan.note(note(set, false, EXCEEDED, format!("No progress for {seconds} seconds: {message}")));
    condition(set, "Progressing", "False", EXCEEDED, Some(&message))
}

/// Whether each replica has had its claims since the last change of the spec, so that a missing one was deleted.
pub fn had_all_claims(set: &Set) -> bool {
    let last = stored(set, "VolumesReady");
    (last["status"] == "True" || last["reason"] == REPLACED)
        && set.value["status"]["observedGeneration"] == set.object.meta.generation
}

fn volumes(set: &Set, pods: &Pods) -> Value {
    for (template, claims) in pods.claims() {
        // A pod that is older than the template has no such claim.
        let mut unready = std::iter::successors(set.wanted.next_without(claims.ready(), 0), |last| {
            let next_claim = claims.all().next(last + 1).unwrap_or(i64::MAX);
            set.wanted.next_without(claims.ready(), next_claim.min(pods.all().next_gap(last + 1)))
        });
        let Some(ordinal) = unready.find(|ordinal| claims.all().contains(*ordinal) || !pods.all().contains(*ordinal))
        else {
            continue;
        };
        let growing = claims::find(set, template, ordinal).filter(|claim| claim.value()["status"]["phase"] == "Bound");
        return match growing {
            Some(claim) => condition(
                set,
                "VolumesReady",
                "False",
                "ClaimsResizing",
                Some(&format!("Claim {} grows to {}", claim.key.name, matching::requested(claim))),
            ),
            None if had_all_claims(set) => condition(set, "VolumesReady", "False", REPLACED, None),
            None => condition(set, "VolumesReady", "False", "ClaimsNotBound", None),
        };
    }
    condition(set, "VolumesReady", "True", "ClaimsBound", None)
}

/// Puts the template of the current revision back if the stored status says that the deadline is exceeded.
pub fn roll_back(set: &Set, revisions: &Revisions, plan: &mut Plan) -> bool {
    let is_due = set.options.rolls_back && stored(set, "Progressing")["reason"] == EXCEEDED;
    let Some(template) = revisions.current_template.as_ref().filter(|_| is_due) else { return false };
    if !plan.is_empty() {
        // The status has to be up to date first, and its write does not wake the set.
        plan.wake(set.view.now);
        return false;
    }
    let mut value = set.value.clone();
    value["spec"]["template"] = template.clone();
    value["metadata"]["annotations"][ROLLED_BACK] =
        json!(format!("{}/{}", set.object.meta.generation + 1, revisions.update));
    plan.update(STATEFUL_SET, value);
    plan.note(note(
        set,
        false,
        "RolledBack",
        format!("Rolling back from revision {} to {}", revisions.update, revisions.current),
    ));
    true
}
