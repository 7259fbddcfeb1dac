//! A SetBackup that copies nothing, and keeps a set between its hooks while a backup of the cluster copies the volumes.
//!
//! The phases are Pending, Preparing, Copying, Resuming and Resumed. The message has the first failure.
//!
//! Guarantee: the second hook runs and the object goes also if the job that has made it is lost, which is so after a
//! restart, under another leader and in a restored cluster.

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};

use super::hooks::{self, Moment};
use super::{RESUME, contents, is_under_way, show};
use crate::controllers::workloads::statefulset::set::Set;
use crate::facts::backup::{HOOKS_ONLY, RELEASED};
use crate::facts::names::{POD, SET_BACKUP, STATEFUL_SET};
use crate::facts::{self, finalizers};
use crate::plan::hook::{self, Outcome};
use crate::plan::{Note, Plan, View};

const HELD_SECONDS_MAX: i64 = 3600;
/// After a start of the server, containers get so long to come back for their second hook.
const RETURN_SECONDS: i64 = 300;
const RETRY_SECONDS: i64 = 3;

pub fn reconcile(view: &View, backup: &Object, state: SetBackup) -> Plan {
    let SetBackup { spec, mut status } = state;
    let mut plan = Plan::none();
    let phase = status.phase;
    let asked = backup.meta.annotation(HOOKS_ONLY).unwrap_or_default();
    let created = backup.meta.creation_timestamp.unwrap_or(view.now);
    let is_older_than_server = asked.parse::<Timestamp>().unwrap_or(facts::after(created, 1)) < view.started;
    // The clock of a process never goes back, so an object from the future was also made by an earlier one.
    let is_inherited = is_older_than_server || view.now < created;
    let deadline = facts::after(created, HELD_SECONDS_MAX);
    let is_abandoned = is_inherited || backup.meta.is_deleting() || deadline <= view.now;
    if !is_abandoned {
        plan.wake(deadline);
    }
    let is_wanted = !is_abandoned && asked != RELEASED;
    let is_active = is_under_way(phase) || phase == Phase::Pending && is_wanted;
    match (is_active, finalizers::has(backup, RESUME)) {
        (false, true) => plan.update(SET_BACKUP, finalizers::without(backup, RESUME)),
        (false, false) if is_abandoned && !backup.meta.is_deleting() => plan.delete(backup),
        (false, false) => {}
        (true, false) if !backup.meta.is_deleting() => plan.update(SET_BACKUP, finalizers::with(backup, RESUME)),
        (true, _) => {
            let set_key = Key::new(STATEFUL_SET, &backup.key.namespace, &spec.stateful_set);
            // The note on a pod that was down must not hide a later failure.
            let mut message = status.message.clone().filter(|text| !status.missed_hooks.contains(text));
            let outcome = match view.at(&set_key).map(|set| Set::of(*view, set)) {
                None => Ok(Phase::Resumed),
                Some(_) if !is_wanted && phase != Phase::Resuming => Ok(Phase::Resuming),
                Some(set) if is_inherited && awaits_containers(&set, backup, &mut plan) => Ok(Phase::Resuming),
                Some(set) => advance(&set, backup, &mut status, &mut plan),
            };
            let next = outcome.unwrap_or_else(|why| {
                plan.note(Note::warning(&set_key, "BackupHookFailed", &why));
                message.get_or_insert(why);
                if phase == Phase::Resuming { Phase::Resumed } else { Phase::Resuming }
            });
            let message = message.or_else(|| status.missed_hooks.first().cloned());
            show(view, backup, status, next, message, &mut plan);
        }
    }
    plan
}

/// Does the work of a phase, and returns the next.
fn advance(set: &Set, backup: &Object, status: &mut BackupStatus, plan: &mut Plan) -> Result<Phase, String> {
    let sets = std::slice::from_ref(set);
    let phase = status.phase;
    Ok(match phase {
        Phase::Pending if contents::check_rivals(&set.view, backup, &[]).is_err() => Phase::Pending,
        Phase::Pending => {
            let pods = set.view.owned(&set.object.meta.uid).filter(|owned| owned.key.kind == POD);
            let ordinals = pods.filter_map(|pod| facts::ordinal::ordinal_in(set.name(), &pod.key.name));
            status.ordinals = ordinals.collect();
            Phase::Preparing
        }
        Phase::Preparing if !hooks::run(sets, backup, Moment::BeforeSnapshot, status, plan)? => Phase::Preparing,
        Phase::Preparing | Phase::Copying => Phase::Copying,
        _ if hooks::run(sets, backup, Moment::AfterSnapshot, status, plan)? => Phase::Resumed,
        _ => Phase::Resuming,
    })
}

/// Repeats a second hook that has failed, because the first may have left something on the volume.
fn awaits_containers(set: &Set, backup: &Object, plan: &mut Plan) -> bool {
    let view = &set.view;
    let is_early = view.now < facts::after(view.started, RETURN_SECONDS);
    let Some(after) = set.options.hooks.after_snapshot.as_ref().filter(|_| is_early) else { return false };
    let mut waits = false;
    for ordinal in BackupStatus::of(backup).replicas() {
        let pod = view.get(POD, set.namespace(), &set.pod_name(ordinal));
        if let Some(pod) = pod.filter(|pod| facts::is_controlled_by(pod, &set.object.meta.uid)) {
            match hook::outcome(view, pod, after, &backup.meta.uid, plan) {
                Outcome::Succeeded => continue,
                Outcome::Running => {}
                Outcome::Failed { requested_at, .. } if view.now < facts::after(requested_at, RETRY_SECONDS) => {}
                Outcome::Failed { .. } | Outcome::NotRequested => {
                    hook::request(view, pod, after, &backup.meta.uid, plan)
                }
            }
        }
        plan.wake(facts::after(view.now, RETRY_SECONDS));
        waits = true;
    }
    waits
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;
    use crate::fixture::{World, show};

    #[test]
    fn a_set_is_resumed_if_it_was_held_before_the_clock_was_set_back() {
        let plan_if_created_in = |seconds: i64| {
            let mut world = World::of("sts db");
            let created = facts::after(world.now, seconds).to_string();
            let metadata = json!({"name": "held", "namespace": "default", "uid": "b", "creationTimestamp": created,
                "annotations": {HOOKS_ONLY: created}, "finalizers": [RESUME]});
            let status = json!({"phase": "Copying"});
            world.put(SET_BACKUP, json!({"metadata": metadata, "spec": {"statefulSet": "db"}, "status": status}));
            show(&world, &super::super::reconcile(&world.view(), &Key::new(SET_BACKUP, "default", "held")))
        };
        assert!(!plan_if_created_in(0).contains("Resuming"));
        assert!(plan_if_created_in(86_400).contains("Resuming"));
    }
}
