//! A SetBackup with a schedule creates others, and deletes the oldest of them.
//!
//! Guarantees: only a complete backup displaces a complete one. Backups outlive their schedule. Times that were missed
//! cause one backup. The condition Healthy says whether the newest backup has worked.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use stead_api::Object;
use stead_apiserver::admission::MAY_COPY;
use stead_json::{Value, json};
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::defaulting::put;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::DrillPhase;

use super::{API_VERSION, on_refusal, show};
use crate::facts::backup::SCHEDULE;
use crate::facts::names::{REPOSITORY, SET_BACKUP};
use crate::facts::{self, cluster};
use crate::index::BackupState;
use crate::plan::{Plan, View};

pub const KEPT_DEFAULT: u64 = 7;
const FAILED_KEPT: u64 = 1;
const HEALTHY: &str = "Healthy";
/// A backup hangs if it has not begun after the first time, or not ended after the second.
const BEGINS_WITHIN_SECONDS: i64 = 60;
const ENDS_WITHIN_SECONDS: i64 = 3600;
const LOOK_AGAIN_SECONDS: i64 = 10;

pub fn reconcile(view: &View, object: &Object) -> Plan {
    let mut plan = Plan::none();
    let mut value = object.value();
    let key = &object.key;
    let spec = value["spec"].clone();
    let schedule = Schedule::parse(spec["schedule"].as_str().unwrap_or_default()).ok();
    let Some(schedule) = schedule.filter(|_| !object.meta.is_deleting()) else { return plan };
    if super::stored::has_repository(&value) && cluster::is_suspended(view.snapshot, object) {
        let message = format!("it is {}", cluster::SUSPENSION);
        set_health(
            &mut value,
            json!({"type": HEALTHY, "status": "False", "reason": "Suspended", "message": message, "lastTransitionTime": facts::time(view.now)}),
        );
        show(view, object, value, Phase::Suspended, Some(message), &mut plan);
        return plan;
    }
    let made = |state| view.index.backups.made_by(object, state);
    // The server applies the rules to a repository, and deletes the objects of what it has removed there.
    let keep =
        if super::stored::has_repository(&value) { u64::MAX } else { spec["keep"].as_u64().unwrap_or(KEPT_DEFAULT) };
    for (backups, kept) in [(made(BackupState::Ready), keep), (made(BackupState::Failed), FAILED_KEPT)] {
        let surplus = backups.len().saturating_sub(kept as usize);
        let drill = &value["status"]["drill"];
        let is_restoring = DrillPhase::of(&value) == Some(DrillPhase::Restoring);
        let unused = backups.take(surplus).filter(|key| !is_restoring || drill["backup"] != *key.name);
        plan.add_for_each(view, unused.filter_map(|key| view.at(key)), |plan, one| plan.delete(one));
    }
    let states = [BackupState::Unfinished, BackupState::Ready, BackupState::Unavailable, BackupState::Failed];
    let newest = states.into_iter().filter_map(|state| made(state).next_back()).max().and_then(|key| view.at(key));
    let last = value["status"]["lastScheduleTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let last = last.max(newest.and_then(|one| one.meta.creation_timestamp)).max(object.meta.creation_timestamp);
    let unfinished = made(BackupState::Unfinished).next();
    match schedule.next(last.unwrap_or(view.now), &TimeZone::UTC) {
        Some(at) if at > view.now => plan.wake(at),
        Some(_) if unfinished.is_none() => {
            plan.on_refusal = on_refusal(key, HEALTHY);
            let mut once = spec.clone();
            ["schedule", "keep", "keepDaily", "keepWeekly", "keepMonthly", "drill"]
                .iter()
                .for_each(|field| put(&mut once, field, None));
            let name = format!("{}-{}", key.name, view.now.strftime("%Y%m%d-%H%M%S"));
            let annotations = json!({SCHEDULE: &*key.name, MAY_COPY: object.meta.annotation(MAY_COPY).unwrap_or("")});
            plan.create(
                SET_BACKUP,
                json!({"apiVersion": API_VERSION, "kind": "SetBackup", "spec": once,
                "metadata": {"name": name, "namespace": &*key.namespace, "annotations": annotations}}),
            );
            value["status"]["lastScheduleTime"] = facts::time(view.now);
        }
        _ => {}
    }
    if let Some(ready) = made(BackupState::Ready).next_back().and_then(|key| view.at(key)) {
        let started = ready.value()["status"]["startTime"].as_str().and_then(|text| text.parse().ok()).map(facts::time);
        if let Some(started) =
            started.filter(|started| started.as_str() > value["status"]["lastSuccessfulTime"].as_str())
        {
            value["status"]["lastSuccessfulTime"] = started;
        }
    }
    let ended = states[1..].iter().filter_map(|state| made(*state).next_back()).max().and_then(|key| view.at(key));
    let hanging = unfinished.and_then(|key| view.at(key)).filter(|backup| hangs(view, backup, &mut plan));
    let mut health = health(view, hanging.or(ended).map(|backup| &**backup));
    if let Some(why) = newest.is_none().then(|| missing_reference(view, object)).flatten() {
        health["status"] = json!("False");
        health["message"] = json!(why);
        plan.wake(facts::after(view.now, LOOK_AGAIN_SECONDS));
    }
    let trouble = health["message"].as_str().filter(|_| health["status"] == "False").map(str::to_owned);
    set_health(&mut value, health);
    let message = trouble.or(unfinished.map(|one| format!("backup {} is not finished", one.name)));
    show(view, object, value, Phase::Scheduled, message, &mut plan);
    plan
}

/// A wrong name shows at once, and not only on the night of the first backup.
fn missing_reference(view: &View, schedule: &Object) -> Option<String> {
    let spec = &schedule.value()["spec"];
    if view.at(&facts::backup::set_of(schedule)).is_none() {
        return Some(format!("statefulset {} not found", spec["statefulSet"]));
    }
    let name = spec["repository"].as_str()?;
    view.get(REPOSITORY, "", name).is_none().then(|| format!("backuprepository {name:?} not found"))
}

fn set_health(schedule: &mut Value, health: Value) {
    let mut conditions = facts::list(&schedule["status"]["conditions"]).to_vec();
    facts::set_condition(&mut conditions, health);
    schedule["status"]["conditions"] = json!(conditions);
}

fn hangs(view: &View, backup: &Object, plan: &mut Plan) -> bool {
    let seconds = if Phase::of(backup) == Phase::Pending { BEGINS_WITHIN_SECONDS } else { ENDS_WITHIN_SECONDS };
    let deadline = facts::after(backup.meta.creation_timestamp.unwrap_or(view.now), seconds);
    if deadline > view.now {
        plan.wake(deadline);
    }
    deadline <= view.now
}

/// The condition of a schedule by a backup that hangs, or else by the last one that has ended.
fn health(view: &View, backup: Option<&Object>) -> Value {
    let (status, reason) = match backup.map(Phase::of) {
        None => ("Unknown", "NoBackupYet"),
        Some(Phase::Ready) => ("True", "BackupReady"),
        Some(Phase::Failed) => ("False", "BackupFailed"),
        Some(Phase::Unavailable) => ("False", "BackupUnavailable"),
        Some(_) => ("False", "BackupOverdue"),
    };
    let message = backup.map(|backup| {
        let why = backup.value()["status"]["message"].as_str().map(|why| format!(": {why}")).unwrap_or_default();
        format!("backup {} is {}{why}", backup.key.name, Phase::of(backup))
    });
    json!({"type": HEALTHY, "status": status, "reason": reason, "message": message.unwrap_or_default(),
        "lastTransitionTime": facts::time(view.now)})
}
