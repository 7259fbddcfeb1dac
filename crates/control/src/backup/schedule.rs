//! A SetBackup with a schedule creates others, and deletes the oldest of them.
//!
//! Guarantees: only a complete backup displaces a complete one. Backups outlive their schedule. Times that were missed cause one backup.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::defaulting::put;

use super::{API_VERSION, show};
use crate::derived::BackupState;
use crate::facts;
use crate::names::SET_BACKUP;
use crate::plan::{Plan, View};

/// On a backup: the name of its schedule.
const SCHEDULE: &str = "stead.local/schedule";
const KEPT_DEFAULT: u64 = 7;
const FAILED_KEPT: u64 = 1;

/// The schedule that has made a backup, if any.
pub fn of(backup: &Object) -> Vec<Key> {
    backup.meta.annotation(SCHEDULE).map(|name| Key::new(SET_BACKUP, &backup.key.namespace, name)).into_iter().collect()
}

pub fn reconcile(view: &View, object: &Object) -> Plan {
    let (mut plan, mut value, key) = (Plan::none(), object.value(), &object.key);
    let spec = value["spec"].clone();
    let schedule = Schedule::parse(spec["schedule"].as_str().unwrap_or_default()).ok();
    let Some(schedule) = schedule.filter(|_| !object.meta.is_deleting()) else { return plan };
    let made = |state| view.derived.backups.made_by(object, state);
    let keep = spec["keep"].as_u64().unwrap_or(KEPT_DEFAULT);
    for (backups, kept) in [(made(BackupState::Ready), keep), (made(BackupState::Failed), FAILED_KEPT)] {
        let surplus = backups.len().saturating_sub(kept as usize);
        plan.add_for_each(view, backups.take(surplus).filter_map(|key| view.at(key)), |plan, one| plan.delete(one));
    }
    let states = [BackupState::Unfinished, BackupState::Ready, BackupState::Failed];
    let newest = states.into_iter().filter_map(|state| made(state).next_back()).max().and_then(|key| view.at(key));
    let last = value["status"]["lastScheduleTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let last = last.max(newest.and_then(|one| one.meta.creation_timestamp)).max(object.meta.creation_timestamp);
    let unfinished = made(BackupState::Unfinished).next();
    match schedule.next(last.unwrap_or(view.now), &TimeZone::UTC) {
        Some(at) if at > view.now => plan.wake(at),
        Some(_) if unfinished.is_none() => {
            let mut once = spec.clone();
            ["schedule", "keep"].iter().for_each(|field| put(&mut once, field, None));
            let name = format!("{}-{}", key.name, view.now.strftime("%Y%m%d-%H%M%S"));
            plan.create(
                SET_BACKUP,
                json!({"apiVersion": API_VERSION, "kind": "SetBackup", "spec": once,
                "metadata": {"name": name, "namespace": &*key.namespace, "annotations": {SCHEDULE: &*key.name}}}),
            );
            value["status"]["lastScheduleTime"] = facts::time(view.now);
        }
        _ => {}
    }
    show(
        view,
        object,
        value,
        "Scheduled",
        unfinished.map(|one| format!("backup {} is not finished", one.name)),
        &mut plan,
    );
    plan
}
