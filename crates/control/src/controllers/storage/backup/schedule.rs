//! A SetBackup with a schedule creates others, and deletes the oldest of them.
//!
//! Guarantees: only a complete backup displaces a complete one. Backups outlive their schedule. Times that were missed
//! cause one backup, and one that fails is tried again. The condition Healthy says whether the newest has worked.

use std::sync::Arc;

use jiff::tz::TimeZone;
use stead_api::time::{is_future, unless_future};
use stead_api::{Key, Object};
use stead_apiserver::admission::MAY_COPY;
use stead_json::json;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::stead::condition::{Condition, HEALTHY, Truth};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_kinds::stead::{KeepRules, Phase};
use stead_planner::listing::Backup;
use stead_planner::retention::{Policy, Retention};

use super::{duties, on_refusal, show};
use crate::facts::backup::SCHEDULE;
use crate::facts::names::{REPOSITORY, SET_BACKUP, STATEFUL_SET};
use crate::facts::{self, cluster};
use crate::index::BackupState;
use crate::plan::{Plan, View};

pub const KEPT_DEFAULT: usize = 7;
/// A backup hangs if it has not begun after the first time, or not ended after the second.
const BEGINS_WITHIN_SECONDS: i64 = 60;
const ENDS_WITHIN_SECONDS: i64 = 3600;
const LOOK_AGAIN_SECONDS: i64 = 10;

pub fn reconcile(view: &View, object: &Object, state: SetBackup) -> Plan {
    let mut plan = Plan::none();
    let SetBackup { spec, mut status } = state;
    let key = &object.key;
    let schedule = Schedule::parse(spec.schedule.as_deref().unwrap_or_default()).ok();
    let Some(schedule) = schedule.filter(|_| !object.meta.is_deleting()) else { return plan };
    if spec.repository.is_some() && cluster::is_suspended(view.snapshot, object) {
        let message = format!("it is {}", cluster::SUSPENSION);
        status.conditions.set(Condition::new(HEALTHY, Truth::False, "Suspended", Some(message.clone())), view.now);
        show(view, object, status, Phase::Suspended, Some(message), &mut plan);
        return plan;
    }
    let made = |state| view.index.backups.made_by(object, state);
    let latest = |state| latest(view, object, state).map(|one| &one.key);
    // The server applies the rules to a repository, and deletes the objects of what it has removed there.
    let keep = if spec.repository.is_some() { usize::MAX } else { spec.rules.keep.unwrap_or(KEPT_DEFAULT) };
    let mut surplus = Vec::from_iter(made(BackupState::Failed).filter(|key| Some(*key) != latest(BackupState::Failed)));
    if made(BackupState::Ready).len() > keep {
        surplus.extend(expired(view, made(BackupState::Ready).collect(), keep));
    }
    let drill = &status.drill;
    surplus.retain(|key| !drill.is_running() || drill.backup.as_deref() != Some(&key.name));
    plan.add_for_each(view, surplus.into_iter().filter_map(|key| view.at(key)), |plan, one| plan.delete(one));
    let states = [BackupState::Unfinished, BackupState::Ready, BackupState::Unavailable, BackupState::Failed];
    let newest = states.into_iter().filter_map(latest).max().and_then(|key| view.at(key));
    let created = newest
        .and_then(|one| one.meta.creation_timestamp)
        .max(unless_future(object.meta.creation_timestamp.or(Some(view.now)), view.now));
    let last = unless_future(status.last_schedule_time, view.now).max(created).unwrap_or_default();
    let has_failed = newest.is_some_and(|one| Phase::of(one) == Phase::Failed);
    let retry = has_failed.then(|| duties::retry_at(last, status.retries));
    status.last_successful_time = unless_future(status.last_successful_time, view.now);
    let unfinished = made(BackupState::Unfinished).next();
    match schedule.next(last, &TimeZone::UTC).into_iter().chain(retry).min() {
        Some(at) if at > view.now => plan.wake(at),
        Some(_) if unfinished.is_none() => {
            plan.on_refusal = on_refusal(key, HEALTHY);
            let once = BackupSpec { schedule: None, rules: KeepRules::default(), drill: None, ..spec.clone() };
            let name = format!("{}-{}", key.name, view.now.strftime("%Y%m%d-%H%M%S"));
            let annotations = json!({SCHEDULE: &*key.name, MAY_COPY: object.meta.annotation(MAY_COPY).unwrap_or("")});
            let metadata = json!({"name": name, "namespace": &*key.namespace, "annotations": annotations});
            plan.create(SET_BACKUP, once.object(metadata));
            status.retries = has_failed.then(|| status.retries.unwrap_or(0).saturating_add(1));
            status.last_schedule_time = Some(facts::whole_seconds(view.now));
        }
        _ => {}
    }
    if let Some(ready) = latest(BackupState::Ready).and_then(|key| view.at(key)) {
        let started = BackupStatus::of(ready).start_time.map(facts::whole_seconds);
        status.last_successful_time = status.last_successful_time.max(started);
    }
    let ended = states[1..].iter().filter_map(|state| latest(*state)).max().and_then(|key| view.at(key));
    let hanging = unfinished.and_then(|key| view.at(key)).filter(|backup| hangs(view, backup, &mut plan));
    let mut health = health(hanging.or(ended).map(|backup| &**backup));
    if newest.is_none()
        && let Some(why) = missing_reference(view, &key.namespace, &spec)
    {
        health.status = Truth::False;
        health.message = Some(why);
        plan.wake(facts::after(view.now, LOOK_AGAIN_SECONDS));
    }
    status.conditions.set(health, view.now);
    let trouble = status.conditions.why_not(HEALTHY).map(str::to_owned);
    let message = trouble.or(unfinished.map(|one| format!("backup {} is not finished", one.name)));
    show(view, object, status, Phase::Scheduled, message, &mut plan);
    plan
}

/// The newest backup of a schedule in this state.
pub(super) fn latest<'a>(view: &View<'a>, schedule: &Object, state: BackupState) -> Option<&'a Arc<Object>> {
    let mut all = view.index.backups.made_by(schedule, state).filter_map(|key| view.at(key));
    all.rfind(|one| one.meta.creation_timestamp.is_none_or(|time| !is_future(time, view.now)))
}

/// Those of a schedule's local backups that its retention does not keep. The oldest comes first.
fn expired<'a>(view: &View, mut ready: Vec<&'a Key>, keep: usize) -> Vec<&'a Key> {
    let backups: Vec<Backup> = ready.iter().filter_map(|key| view.index.backups.summary(key)).cloned().collect();
    let Some(newest) = backups.iter().rfind(|one| !is_future(one.time, view.now)) else { return Vec::new() };
    let verdicts = Policy::plain(Retention { last: keep, ..Retention::default() }).judge(&backups, newest);
    ready.retain(|key| verdicts.get(&*key.name).is_some_and(Vec::is_empty));
    ready
}

/// A wrong name shows at once, and not only on the night of the first backup.
fn missing_reference(view: &View, namespace: &str, spec: &BackupSpec) -> Option<String> {
    if spec.application.is_none() && view.get(STATEFUL_SET, namespace, &spec.stateful_set).is_none() {
        return Some(format!("statefulset {:?} not found", spec.stateful_set));
    }
    let name = spec.repository.as_ref()?;
    view.get(REPOSITORY, "", name)
        .is_none()
        .then(|| format!("backuprepository {name:?} not found; `stead repository add` adds it"))
}

fn hangs(view: &View, backup: &Object, plan: &mut Plan) -> bool {
    let seconds = if BackupStatus::of(backup).has_begun() { ENDS_WITHIN_SECONDS } else { BEGINS_WITHIN_SECONDS };
    let deadline = facts::after(backup.meta.creation_timestamp.unwrap_or(view.now), seconds);
    if deadline > view.now {
        plan.wake(deadline);
    }
    deadline <= view.now
}

/// The condition of a schedule by a backup that hangs, or else by the last one that has ended.
fn health(backup: Option<&Object>) -> Condition {
    let (status, reason) = match backup.map(Phase::of) {
        None => (Truth::Unknown, "NoBackupYet"),
        Some(Phase::Ready) => (Truth::True, "BackupReady"),
        Some(Phase::Failed) => (Truth::False, "BackupFailed"),
        Some(Phase::Unavailable) => (Truth::False, "BackupUnavailable"),
        Some(_) => (Truth::False, "BackupOverdue"),
    };
    let message = backup.map(|backup| {
        let why = BackupStatus::of(backup).message.map(|why| format!(": {why}")).unwrap_or_default();
        format!("backup {} is {}{why}", backup.key.name, Phase::of(backup))
    });
    Condition::new(HEALTHY, status, reason, Some(message.unwrap_or_default()))
}
