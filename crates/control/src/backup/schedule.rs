//! A SetBackup with a schedule creates others, and deletes the oldest of them.
//!
//! Guarantees: only a complete backup displaces a complete one. Backups outlive their schedule. Times that were missed cause one backup.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::defaulting::put;

use super::{API_VERSION, phase, show};
use crate::derived::links::Link;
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
    let is_own = |one: &Object| one.value()["spec"]["statefulSet"] == spec["statefulSet"];
    // Their names sort by time.
    let made: Vec<_> =
        view.linked(&Link::To(key.clone())).filter(|one| is_own(one) && !one.meta.is_deleting()).collect();
    for (state, kept) in [("Ready", spec["keep"].as_u64().unwrap_or(KEPT_DEFAULT)), ("Failed", FAILED_KEPT)] {
        made.iter().rev().filter(|one| phase(one) == state).skip(kept as usize).for_each(|one| plan.delete(one));
    }
    let last = value["status"]["lastScheduleTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let last = last.max(made.last().and_then(|one| one.meta.creation_timestamp)).max(object.meta.creation_timestamp);
    let unfinished = made.iter().find(|one| !matches!(&*phase(one), "Ready" | "Failed"));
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
        unfinished.map(|one| format!("backup {} is not finished", one.key.name)),
        &mut plan,
    );
    plan
}
