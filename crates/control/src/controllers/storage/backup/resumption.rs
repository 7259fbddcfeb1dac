//! Runs `after-snapshot` in a pod that starts on restored data. That data was copied between the two hooks, so it has
//! whatever the first has left on the volume, such as a file that keeps the database read-only.
//!
//! Guarantee: the hook does not run while a backup of the set is between its own hooks.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::stead::Phase;
use stead_planner::history::{History, RESTORED};

use super::is_under_way;
use crate::controllers::workloads::statefulset::set::Set;
use crate::facts;
use crate::facts::backup::set_of;
use crate::facts::names::{CLAIM, POD, SET_BACKUP, STATEFUL_SET};
use crate::plan::hook::{self, Outcome};
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

/// On a claim: the time of the last restore after which the hook has run, or [`DUE`].
pub const RESUMED: &str = "stead.local/resumed";
/// For data from a backup that the claim's history does not show.
pub const DUE: &str = "not yet";
pub const HOOK: &str = "stead.local/after-snapshot";
/// A restore replaces the pods, so each pod has only one such occasion.
pub(super) const OCCASION: &str = "restore";

/// A program may need this long to take the command, also if its pod is ready.
const PATIENCE_SECONDS: i64 = 300;
const RETRY_SECONDS: i64 = 3;
/// Earlier releases have marked no claim, and their restores are long over.
const RESTORE_AGE_SECONDS_MAX: i64 = 7 * 86_400;

pub const CONTROLLER: Controller = Controller {
    name: "restored-pod-controller",
    settles: Settles::Never,
    watches: &[Watch {
        kind: POD,
        keys: |view, event| Vec::from_iter(set_with_hook(view, &event.object).map(|_| event.key().clone())),
    }],
    group_watches: &[],
    reconcile,
};

fn set_with_hook<'a>(view: &View<'a>, pod: &Object) -> Option<&'a Arc<Object>> {
    let owner = pod.meta.controller().filter(|owner| owner.kind == "StatefulSet")?;
    let set = view.get(STATEFUL_SET, &pod.key.namespace, &owner.name)?;
    (set.meta.annotation(HOOK).is_some() && facts::is_controlled_by(pod, &set.meta.uid)).then_some(set)
}

fn last_restore(claim: &Object) -> Option<Timestamp> {
    History::parse(claim.meta.annotation(RESTORED)?).last_restore_of_backup()
}

fn is_waiting(claim: &Object, now: Timestamp) -> bool {
    let mark = claim.meta.annotation(RESUMED);
    let is_news = |at: Timestamp| mark != Some(&at.to_string()) && now < facts::after(at, RESTORE_AGE_SECONDS_MAX);
    mark == Some(DUE) || last_restore(claim).is_some_and(is_news)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let is_running = |pod: &&Arc<Object>| pod.field("status.phase") == Some("Running") && !pod.meta.is_deleting();
    let Some(pod) = view.at(key).filter(is_running) else { return plan };
    let Some(set) = set_with_hook(view, pod) else { return plan };
    let names = facts::state::claim_names(&key.name, &pod.view());
    let claims = names.iter().filter_map(|name| view.get(CLAIM, &key.namespace, name));
    let waiting = Vec::from_iter(claims.filter(|claim| is_waiting(claim, view.now)));
    if waiting.is_empty() {
        return plan;
    }
    let set = Set::of(*view, set);
    let Some(after) = &set.options.hooks.after_snapshot else { return plan };
    let created = pod.meta.creation_timestamp.unwrap_or(view.now);
    let next_attempt = match hook::outcome(view, pod, after, OCCASION, &mut plan) {
        Outcome::Running => return plan,
        Outcome::NotRequested => Some(view.now),
        Outcome::Succeeded => None,
        Outcome::Failed { why, requested_at, .. } => {
            let age = requested_at.duration_since(created).as_secs();
            let gives_up = age > PATIENCE_SECONDS && facts::is_ready(&pod.view());
            if gives_up {
                plan.note(Note::warning(&set.object.key, "RestoreHookFailed", why));
            }
            (!gives_up).then(|| facts::after(requested_at, (age / 10).clamp(RETRY_SECONDS, 60)))
        }
    };
    match next_attempt {
        None => waiting.iter().for_each(|claim| mark(claim, view.now, &mut plan)),
        Some(at) if at > view.now => plan.wake(at),
        Some(_) if is_in_backup(view, &set.object.key) => plan.wake(facts::after(view.now, RETRY_SECONDS)),
        Some(_) => hook::request(view, pod, after, OCCASION, &mut plan),
    }
    plan
}

fn is_in_backup(view: &View, set: &Key) -> bool {
    let mut unfinished = view.index.links.unfinished_in(SET_BACKUP, &set.namespace).filter_map(|key| view.at(key));
    // The backup of a namespace or of an operator's resource may have this set, too.
    let may_have_set = |backup: &Object| set_of(backup).is_none_or(|own| own == *set || view.at(&own).is_none());
    unfinished.any(|backup| is_under_way(Phase::of(backup)) && may_have_set(backup))
}

fn mark(claim: &Object, now: Timestamp, plan: &mut Plan) {
    let mut value = claim.value();
    value["metadata"]["annotations"][RESUMED] = json!(last_restore(claim).unwrap_or(now).to_string());
    plan.update(CLAIM, value);
}
