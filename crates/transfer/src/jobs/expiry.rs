//! Applies the retention of schedules. A pruning that fails shows in the BackupRepository's status, and fails no
//! backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_api::{Object, Verb};
use stead_control::controllers::storage::backup::schedule::KEPT_DEFAULT;
use stead_control::facts::backup::EXPIRED;
use stead_control::facts::{matching, volume};
use stead_control::names::{CLAIM, REPOSITORY, SET_BACKUP};
use stead_control::stored_backup::backup_in;
use stead_json::json;
use stead_kinds::patch;
use stead_kinds::stead::KeepRules;
use stead_kinds::stead::repository::{RepositorySpec, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};

use super::opening::open;
use crate::context::Context;
use crate::job::Task;
use crate::repository::{Access, Backup, Mode, Policy, Retention, retention};
use crate::subject::{message_of, request, status_patch};
use crate::{FailureKind, Result};

const DAYS_AFTER_CHANGE_DEFAULT: u16 = 7;

fn as_written(rules: KeepRules) -> Retention {
    Retention {
        last: rules.keep.unwrap_or(0),
        daily: rules.keep_daily.unwrap_or(0),
        weekly: rules.keep_weekly.unwrap_or(0),
        monthly: rules.keep_monthly.unwrap_or(0),
    }
}

pub fn retention_of(schedule: KeepRules) -> Retention {
    let rules = as_written(schedule);
    if rules == Retention::default() { Retention { last: KEPT_DEFAULT, ..rules } } else { rules }
}

/// The rules of a tenant's schedule, raised to the minimum of the repository's owner.
pub fn policy_of_set(schedule: &Object, repository: &Object, earlier: &[Backup], new: &Backup) -> Result<Policy> {
    let spec = BackupSpec::of(schedule)?;
    let minimum = RepositorySpec::of(repository)?.minimum_retention.unwrap_or_default();
    let days = minimum.days_after_change.unwrap_or(DAYS_AFTER_CHANGE_DEFAULT);
    let retention = retention_of(spec.rules).at_least(as_written(minimum.rules()));
    Ok(Policy::of_schedule(retention, days, &settings(&spec), earlier, new))
}

/// Backups keep a digest of this text, so its form must not change.
fn settings(spec: &BackupSpec) -> String {
    let KeepRules { keep, keep_daily, keep_weekly, keep_monthly } = spec.rules;
    let counts = [keep, keep_daily, keep_weekly, keep_monthly].map(|count| json!(count).to_string());
    format!("{} {}", json!(spec.schedule), counts.join(" "))
}

/// The BackupRepositories that stand for an opened repository.
fn objects_of(context: &Context, access: &Access) -> Vec<Arc<Object>> {
    let objects = context.objects();
    objects.list(REPOSITORY, "").filter(|one| RepositoryStatus::of(one).id == access.id).cloned().collect()
}

/// Adds the findings of a BackupRepository's last check to a listing.
pub fn add_damage(repository: &Object, backups: &mut [Backup]) {
    let status = RepositoryStatus::of(repository);
    let damaged =
        BTreeSet::from_iter(status.damaged_backups.into_iter().chain(status.backups_with_lost_data).flatten());
    for backup in backups.iter_mut().filter(|backup| damaged.contains(&backup.id)) {
        backup.damage.get_or_insert_with(|| "some of its data is missing or corrupt".into());
    }
}

/// Removes what the policy of a new backup does not keep of its series.
pub async fn expire(context: &Context, access: &Access, new: &Backup) -> Result<()> {
    let can_unlock = context.in_repository(access, Task::TryLock).await;
    if can_unlock.is_err() || access.mode != Mode::ReadWrite {
        return show(context, access, can_unlock);
    }
    let Some(policy) = &new.policy else { return Ok(()) };
    let backups = match open(context, access).await {
        Ok(opened) => opened.backups,
        failed => return show(context, access, failed),
    };
    let of_series = backups.iter().filter(|backup| backup.series == new.series);
    let series: BTreeSet<String> = of_series.map(|backup| backup.id.clone()).collect();
    let mut expired = expired(context, access, backups, policy, new);
    mark_expired(context, &new.namespace, &series, &mut expired).await;
    if expired.is_empty() {
        return Ok(());
    }
    let outcome = prune(context, access, &expired).await;
    // A pruning can fail before or after it has removed the backups.
    if let Ok(opened) = open(context, access).await {
        let is_gone = |id: String| expired.contains(&id) && opened.backups.iter().all(|backup| backup.id != id);
        for object in context.objects().list(SET_BACKUP, &new.namespace) {
            if id_of(object).is_some_and(is_gone) {
                delete(context, object);
            }
        }
    }
    outcome
}

/// A pruning removes the backups long before it ends, and nothing may count on their SetBackups meanwhile. One that
/// cannot be marked stays until the next pruning.
async fn mark_expired(context: &Context, namespace: &str, series: &BTreeSet<String>, expired: &mut Vec<String>) {
    let objects = Vec::from_iter(context.objects().list(SET_BACKUP, namespace).cloned());
    for object in objects {
        let Some(id) = id_of(&object).filter(|id| series.contains(id)) else { continue };
        // After a failed pruning, a changed schedule may keep it again.
        let mark = expired.contains(&id).then_some("true");
        if object.meta.annotation(EXPIRED) != mark {
            let change = json!({"metadata": {"uid": object.meta.uid, "annotations": {EXPIRED: mark}}});
            if context.write(crate::subject::patch(&object.key, "", change)).await.is_err() {
                expired.retain(|other| *other != id);
            }
        }
    }
}

/// If this fails, the SetBackup becomes Unavailable when its repository is next opened.
pub fn delete(context: &Context, backup: &Object) {
    context.write_and_forget(request(
        Verb::Delete,
        &backup.key,
        "",
        json!({"preconditions": {"uid": backup.meta.uid}}),
    ));
}

fn id_of(object: &Object) -> Option<String> {
    backup_in(object).ok()?.status.id
}

/// The ids of the expired backups, without those that claims are being restored from or whose SetBackup cannot be read.
fn expired(context: &Context, access: &Access, mut backups: Vec<Backup>, policy: &Policy, new: &Backup) -> Vec<String> {
    for repository in objects_of(context, access) {
        add_damage(&repository, &mut backups);
    }
    let objects = context.objects();
    let waiting = objects.list(CLAIM, "").filter(|claim| !matching::is_bound(claim));
    let mut needed: BTreeSet<String> =
        waiting.filter_map(|claim| id_of(objects.get(&volume::restored_from(claim)?)?)).collect();
    for object in objects.list(SET_BACKUP, &new.namespace) {
        if !new.set.is_empty() && SetBackup::of(object).is_err() {
            needed.extend(BackupStatus::of(object).id);
        }
    }
    let mut expired = retention::expired(policy.judge(&backups, new));
    expired.retain(|id| !needed.contains(id));
    expired
}

/// Removes these backups and unused data.
pub async fn prune(context: &Context, access: &Access, forgotten: &[String]) -> Result<()> {
    match context.in_repository(access, Task::Prune { forgotten: forgotten.to_vec() }).await {
        // A long task of somebody else is not shown until backups pile up behind it.
        Err(failure) if failure.kind == FailureKind::Busy && forgotten.len() <= 1 => Err(failure),
        outcome => show(context, access, outcome),
    }
}

fn show<T>(context: &Context, access: &Access, outcome: Result<T>) -> Result<()> {
    for repository in objects_of(context, access) {
        let mut status = patch!(RepositoryStatus { prune_error: message_of(&outcome) });
        if outcome.is_ok() {
            status.extend(patch!(RepositoryStatus {
                last_prune_time: Some(stead_control::facts::whole_seconds(context.now()))
            }));
        }
        context.write_and_forget(status_patch(&repository, status.into()));
    }
    outcome.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_have_the_form_that_stored_backups_have_digested() {
        let object = json!({"spec": {"statefulSet": "db", "schedule": "0 * * * *", "keep": 24, "keepWeekly": 4}});
        assert_eq!(settings(&BackupSpec::of_value(&object).unwrap()), r#""0 * * * *" 24 null 4 null"#);
    }
}
