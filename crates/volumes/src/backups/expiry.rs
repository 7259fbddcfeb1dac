//! Applies the retention of schedules. A pruning that fails shows in the BackupRepository's status, and fails no backup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use stead_api::{Object, Verb};
use stead_control::controllers::storage::backup::schedule::KEPT_DEFAULT;
use stead_control::facts::{list, matching, volume};
use stead_control::names::{CLAIM, REPOSITORY, SET_BACKUP};
use stead_control::stored_backup::backup_in;
use stead_io::channel::Watcher;
use stead_json::{Value, json};
use stead_repository::{Access, Backup, Kind, Mode, Policy, Retention, Run, Task, retention};
use stead_store::Snapshot;

use super::chores::text_of;
use crate::{Server, api};

/// How long a pruning waits for other tasks. The next backup of the series tries again.
const PATIENCE: Duration = Duration::from_secs(120);
const DAYS_AFTER_CHANGE_DEFAULT: u64 = 7;

fn rules_in(spec: &Value) -> Retention {
    let count = |field: &str| spec[field].as_u64().unwrap_or(0) as usize;
    Retention {
        last: count("keep"),
        daily: count("keepDaily"),
        weekly: count("keepWeekly"),
        monthly: count("keepMonthly"),
    }
}

pub fn retention_of(schedule: &Value) -> Retention {
    let rules = rules_in(schedule);
    if rules == Retention::default() { Retention { last: KEPT_DEFAULT as usize, ..rules } } else { rules }
}

/// The rules of a tenant's schedule, raised to the minimum of the repository's owner.
pub fn policy_of_set(schedule: &Object, repository: &Object, earlier: &[Backup], new: &Backup) -> Policy {
    let spec = &schedule.value()["spec"];
    let minimum = &repository.value()["spec"]["minimumRetention"];
    let days = minimum["daysAfterChange"].as_u64().unwrap_or(DAYS_AFTER_CHANGE_DEFAULT) as u16;
    let settings = ["schedule", "keep", "keepDaily", "keepWeekly", "keepMonthly"].map(|field| spec[field].to_string());
    Policy::of_schedule(retention_of(spec).at_least(rules_in(minimum)), days, &settings.join(" "), earlier, new)
}

/// The BackupRepositories that stand for an opened repository.
fn objects_of<'a>(snapshot: &'a Snapshot, access: &'a Access) -> impl Iterator<Item = &'a Arc<Object>> {
    snapshot
        .list(REPOSITORY, "")
        .filter(|repository| repository.value()["status"]["id"].as_str() == access.id.as_deref())
}

/// Adds the findings of the last check, which are in the status of a BackupRepository, to a listing.
pub fn add_damage(status: &Value, backups: &mut [Backup]) {
    let damaged: BTreeSet<&str> = list(&status["damagedBackups"]).iter().filter_map(Value::as_str).collect();
    for backup in backups.iter_mut().filter(|backup| damaged.contains(backup.id.as_str())) {
        backup.damage.get_or_insert_with(|| "the last check has found data of it missing or corrupt".into());
    }
}

/// Removes what the policy of a new backup does not keep of its series. Returns why that has failed.
pub fn expire(server: &dyn Server, access: &Access, new: &Backup, watcher: Watcher) -> Option<String> {
    let can_unlock = access.run(&Task::TryLock, watcher);
    if can_unlock.is_err() || access.mode != Mode::ReadWrite {
        return show(server, access, &can_unlock);
    }
    let policy = new.policy.as_ref()?;
    let expired = match expired(server, access, policy, new, watcher) {
        Ok(expired) if expired.is_empty() => return None,
        Ok(expired) => expired,
        Err(error) => return show(server, access, &Err(error)),
    };
    let failure = prune(server, access, &expired, watcher);
    // A pruning can fail before or after it has removed the backups.
    if let Ok((_, listed)) = access.open(false, watcher) {
        let is_gone = |id: String| expired.contains(&id) && listed.iter().all(|backup| backup.id != id);
        for object in server.snapshot().list(SET_BACKUP, &new.namespace).filter(|one| id_of(one).is_some_and(is_gone)) {
            delete(server, object);
        }
    }
    failure
}

/// A SetBackup that stays becomes Unavailable when its repository is next opened.
pub fn delete(server: &dyn Server, backup: &Object) {
    let _ =
        server.write(api::request(Verb::Delete, &backup.key, "", json!({"preconditions": {"uid": backup.meta.uid}})));
}

fn id_of(object: &Object) -> Option<String> {
    backup_in(object)["status"]["id"].as_str().map(str::to_owned)
}

/// Without the backups that claims are being restored from.
fn expired(
    server: &dyn Server,
    access: &Access,
    policy: &Policy,
    new: &Backup,
    watcher: Watcher,
) -> Result<Vec<String>> {
    let (_, mut backups) = access.open(false, watcher)?;
    let snapshot = server.snapshot();
    for repository in objects_of(&snapshot, access) {
        add_damage(&repository.value()["status"], &mut backups);
    }
    let waiting = snapshot.list(CLAIM, "").filter(|claim| !matching::is_bound(claim));
    let needed: BTreeSet<String> =
        waiting.filter_map(|claim| id_of(snapshot.get(&volume::restored_from(claim)?)?)).collect();
    let mut expired = retention::expired(policy.judge(&backups, new));
    expired.retain(|id| !needed.contains(id));
    Ok(expired)
}

/// Removes these backups and unused data. Returns why that has failed.
pub fn prune(server: &dyn Server, access: &Access, forgotten: &[String], watcher: Watcher) -> Option<String> {
    match access.run(&Task::Prune { forgotten: forgotten.to_vec(), patience: PATIENCE }, watcher) {
        // A long task of somebody else is no failure until backups pile up behind it.
        Err(error) if Kind::of(&error) == Kind::Locked && forgotten.len() <= 1 => Some(format!("{error:#}")),
        outcome => show(server, access, &outcome),
    }
}

fn show(server: &dyn Server, access: &Access, outcome: &Result<()>) -> Option<String> {
    let failure = text_of(outcome);
    for repository in objects_of(&server.snapshot(), access) {
        let _ = server.write(api::patch(&repository.key, "status", json!({"status": {"pruneError": failure}})));
    }
    failure
}
