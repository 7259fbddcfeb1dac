//! SetBackups: snapshots of the volumes of a StatefulSet, taken between its hooks.
//!
//! The phases are Pending, Preparing (`before-snapshot` runs), Copying, Resuming (`after-snapshot` runs), with a
//! repository Uploading (`stored.rs`), and Ready or Failed. A complete backup is Unavailable while one of its snapshots
//! cannot be restored.
//!
//! Guarantees: a set has one backup under way at a time. Nothing is copied unless the first hook has succeeded in every
//! pod that is up. The second hook runs whatever has failed, also if the backup is deleted meanwhile. A failed backup
//! keeps no snapshots. An object that does not decode is left alone, and its condition Ready says why.

mod addresses;
mod apart;
mod companions;
pub mod configuration;
mod contents;
pub mod drill;
pub mod duties;
mod hooks;
mod hooks_only;
mod renaming;
pub mod repository;
pub mod restore;
pub mod resumption;
pub mod retained;
pub mod schedule;
mod snapshots;
pub mod stored;
#[cfg(test)]
mod tests;

use stead_api::{Key, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::identity::NOTICE;
use stead_kinds::stead::condition::{Condition, READY, REFUSED, UNREADABLE};
use stead_kinds::stead::repository::RepositoryStatus;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, SetBackup};
use stead_kinds::stead::{Phase, Phased};
use stead_store::Event;

use self::hooks::Moment;
use crate::facts::backup::schedule_of;
use crate::facts::matching::NEEDS_SOURCE;
use crate::facts::names::{
    CLAIM, GROUP_SNAPSHOT, NAMESPACE, POD, REPOSITORY, SET_BACKUP, SNAPSHOT, STATEFUL_SET, VOLUME,
};
use crate::facts::{self, finalizers};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, RefusalCondition, Settles, View, Watch};

/// Keeps a backup until the pods are resumed.
const RESUME: &str = "stead.local/resume-pods";

pub const CONTROLLER: Controller = Controller {
    name: "set-backup-controller",
    settles: Settles::Never,
    watches: &[
        Watch {
            kind: SET_BACKUP,
            keys: |view, event| {
                [vec![event.key().clone()], schedule_of(&event.object), unfinished(view, event)].concat()
            },
        },
        Watch { kind: POD, keys: unfinished },
        Watch { kind: CLAIM, keys: unfinished },
        Watch { kind: CLAIM, keys: |view, event| stored::woken_by_claim(view, event, SET_BACKUP) },
        Watch { kind: VOLUME, keys: woken_by_notice },
        Watch { kind: STATEFUL_SET, keys: unfinished },
        Watch { kind: SNAPSHOT, keys: unfinished },
        Watch {
            kind: SNAPSHOT,
            keys: |view, event| view.index.links.with(&Link::To(event.key().clone())).cloned().collect(),
        },
        Watch { kind: GROUP_SNAPSHOT, keys: unfinished },
        Watch { kind: GROUP_SNAPSHOT, keys: of_deleted_group },
        Watch {
            kind: NAMESPACE,
            keys: |view, event| facts::cluster::woken_by_take_over(view.snapshot, event, SET_BACKUP),
        },
    ],
    group_watches: &[Watch { kind: REPOSITORY, keys: woken_by_repository }],
    reconcile,
};

fn unfinished(view: &View, event: &Event) -> Vec<Key> {
    view.index.links.unfinished_in(SET_BACKUP, &event.key().namespace).cloned().collect()
}

fn woken_by_notice(view: &View, event: &Event) -> Vec<Key> {
    let is_news =
        event.old.as_ref().is_some_and(|old| old.meta.annotation(NOTICE) != event.object.meta.annotation(NOTICE));
    let claim = is_news.then(|| facts::volume::claim_of(&event.object)).flatten();
    claim.iter().flat_map(|claim| view.index.links.unfinished_in(SET_BACKUP, &claim.namespace)).cloned().collect()
}

fn woken_by_repository(_: &View, event: &Event) -> Vec<Group> {
    let state = |one: &Object| {
        let status = RepositoryStatus::of(one);
        (one.meta.generation, status.id, status.open_error)
    };
    let is_news = event.deleted || event.old.as_ref().is_none_or(|old| state(old) != state(&event.object));
    Vec::from_iter(is_news.then(|| Group::Linked(Link::To(event.key().clone()))))
}

/// A member that was deleted earlier does not change when its group lets it go.
fn of_deleted_group(view: &View, event: &Event) -> Vec<Key> {
    let members = view.owned(&event.object.meta.uid).take_while(|_| event.object.meta.is_deleting());
    members.flat_map(|member| view.index.links.with(&Link::To(member.key.clone()))).cloned().collect()
}

/// Whether the pods are between the two hooks.
fn is_under_way(phase: Phase) -> bool {
    matches!(phase, Phase::Preparing | Phase::Copying | Phase::Resuming)
}

/// Writes the status of a backup or a restore, if it has changed.
fn show(view: &View, object: &Object, mut status: impl Phased, phase: Phase, message: Option<String>, plan: &mut Plan) {
    status.set_phase(phase, message, view.now);
    plan.set_status(object, &status);
}

/// Shows a refused write of the plan, as by a quota, in a condition.
fn on_refusal(key: &Key, condition: &'static str) -> Option<RefusalCondition> {
    Some(RefusalCondition {
        about: key.clone(),
        condition,
        status: "False",
        reason: REFUSED,
        prefix: "",
        replaces: true,
    })
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(backup) = view.at(key) else { return plan };
    let mut state = match SetBackup::of(backup) {
        Ok(state) => state,
        Err(why) => {
            // The phase and its message stay, so that the backup goes on from there once it can be read.
            let mut status = BackupStatus::of(backup);
            status.conditions.set(Condition::unreadable(&why), view.now);
            plan.set_status(backup, &status);
            return plan;
        }
    };
    let phase = state.status.phase;
    if state.status.conditions.get(READY).is_some_and(|ready| ready.reason == UNREADABLE) {
        state.status.conditions.set(Condition::of_phase(phase), view.now);
        plan.set_status(backup, &state.status);
        return plan;
    }
    if state.spec.schedule.is_some() {
        return schedule::reconcile(view, backup, state);
    }
    if backup.meta.annotation(facts::backup::HOOKS_ONLY).is_some() {
        return hooks_only::reconcile(view, backup, state);
    }
    let has_repository = state.spec.repository.is_some();
    if stored::protect(view, backup, has_repository, &mut plan) {
        return plan;
    }
    let is_active = is_under_way(phase) || phase == Phase::Pending && !backup.meta.is_deleting();
    match (is_active, finalizers::has(backup, RESUME)) {
        (false, true) => plan.update(SET_BACKUP, finalizers::without(backup, RESUME)),
        (false, false) if backup.meta.is_deleting() => {}
        (false, false) if phase == Phase::Failed => {
            snapshots::discard(view, backup, &mut plan);
            configuration::discard(view, backup, &mut plan);
        }
        (false, false) if has_repository => stored::sync_backup(view, backup, state, &mut plan),
        (false, false) => {
            let trouble = snapshots::trouble(view, backup, &state.status);
            let next = if trouble.is_some() { Phase::Unavailable } else { Phase::Ready };
            let refusal = retained::mark(view, backup, &state, &mut plan).err();
            let message = trouble.or(refusal).or_else(|| contents::left_out(&state.status));
            show(view, backup, state.status, next, message, &mut plan);
        }
        (true, false) if !backup.meta.is_deleting() => plan.update(SET_BACKUP, finalizers::with(backup, RESUME)),
        (true, _) => {
            plan.on_refusal = on_refusal(key, READY);
            let (next, message) = advance(view, backup, &mut state, &mut plan);
            match (next, &message) {
                (Phase::Ready, Some(left_out)) => plan.note(Note::warning(key, "BackupReady", left_out)),
                (Phase::Ready, None) => plan.note(Note::normal(key, "BackupReady", "All volumes are copied")),
                (Phase::Failed, Some(why)) => plan.note(Note::warning(key, "BackupFailed", why)),
                _ => {}
            }
            show(view, backup, state.status, next, message, &mut plan);
        }
    }
    plan
}

/// Does the work of a phase. Returns the phase after that, and its message.
fn advance(view: &View, backup: &Object, state: &mut SetBackup, plan: &mut Plan) -> (Phase, Option<String>) {
    let phase = state.status.phase;
    if state.spec.retained_from.is_some() {
        return retained::adopt(view, backup, state, plan)
            .map_or_else(|why| (Phase::Pending, Some(why)), |()| (Phase::Unavailable, None));
    }
    let sets = match contents::sets_of(view, backup, state) {
        Ok(sets) => sets,
        Err(why) => return (if phase == Phase::Pending { Phase::Pending } else { Phase::Failed }, Some(why)),
    };
    let refusal = state.status.conditions.refusal();
    let (same, next, outcome) = match phase {
        Phase::Pending => {
            if let Some(why) = state.status.repository_error.clone() {
                return (Phase::Failed, Some(why));
            }
            let waiting = state.status.clone();
            let recorded = match sets.first() {
                Some(set) if state.spec.application.is_none() => contents::record(set, backup, state),
                _ => contents::record_application(view, backup, state),
            };
            if let Err(why) = recorded {
                return (Phase::Pending, Some(why));
            }
            if let Some(claims) = stored::preload(view, backup, state, &waiting, plan) {
                state.status = BackupStatus { preloading: Some(claims), ..waiting };
                return (Phase::Pending, None);
            }
            if facts::backup::made_for(backup).is_none() {
                if let Err(why) = companions::record_coordination(view, backup, state) {
                    return (Phase::Failed, Some(why));
                }
                configuration::take(view, backup, &mut state.status, plan);
                companions::record(view, backup, state);
            }
            return (Phase::Preparing, None);
        }
        Phase::Resuming => {
            let failure = state.status.message.clone();
            return match hooks::run(&sets, backup, Moment::AfterSnapshot, &mut state.status, plan) {
                Ok(false) => (Phase::Resuming, failure),
                Ok(true) if failure.is_none() && state.spec.repository.is_some() => (Phase::Uploading, None),
                outcome => failure
                    .or(outcome.err())
                    .map_or((Phase::Ready, contents::left_out(&state.status)), |why| (Phase::Failed, Some(why))),
            };
        }
        _ if backup.meta.is_deleting() => return (Phase::Resuming, Some("the backup was deleted".into())),
        // The pods must not wait between their hooks until a quota allows the snapshots.
        _ if refusal.is_some() => return (Phase::Resuming, refusal),
        Phase::Preparing => (
            Phase::Preparing,
            Phase::Copying,
            hooks::run(&sets, backup, Moment::BeforeSnapshot, &mut state.status, plan),
        ),
        _ => (Phase::Copying, Phase::Resuming, snapshots::take(view, backup, state, plan)),
    };
    outcome.map_or_else(|why| (Phase::Resuming, Some(why)), |is_done| (if is_done { next } else { same }, None))
}

/// Makes a new claim start with a volume of a backup's status, and at least as large.
pub fn restore_into(claim: &mut Value, volume: &CopiedClaim) {
    claim["metadata"]["annotations"][NEEDS_SOURCE] = json!("true");
    ["dataSource", "dataSourceRef", "volumeName", "selector"]
        .iter()
        .for_each(|field| put(&mut claim["spec"], field, None));
    if let Some(source) = &volume.source {
        claim["metadata"]["annotations"][stored::RESTORED_CLAIM] = json!(volume.claim);
        claim["spec"]["dataSourceRef"] = source.clone();
    } else {
        claim["spec"]["dataSource"] =
            json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": volume.snapshot});
    }
    request_at_least(&mut claim["spec"], &json!(volume.size));
}

/// A copy cannot be smaller than its source.
pub fn request_at_least(claim_spec: &mut Value, least: &Value) {
    let size = &mut claim_spec["resources"]["requests"]["storage"];
    if Quantity::from_value(size).ok() < Quantity::from_value(least).ok() {
        *size = least.clone();
    }
}
