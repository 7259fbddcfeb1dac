//! The job of a BackupRepository: opens it, and does what its schedules say.

use std::collections::BTreeMap;

use stead_control::facts::backup::SCHEDULE;
use stead_control::facts::time;
use stead_control::names::SET_BACKUP;
use stead_control::repository::{Operation, next_due};
use stead_json::{Value, json};
use stead_kinds::stead::repository::BackupRepository;
use stead_kinds::stead::set_backup::SetBackup;
use stead_store::Snapshot;

use super::opening::{Opened, access_to, open, opened};
use super::{cluster_backup, expiry};
use crate::Result;
use crate::job::Task;
use crate::protocol::{Answer, unexpected};
use crate::repository::{Access, Backup, Mode};
use crate::subject::{Subject, message_of, status_patch};

pub async fn run(subject: &Subject<'_>) -> Result<()> {
    let due = next_due(&subject.context.objects(), &subject.object);
    if due.at > subject.context.now() {
        return Ok(());
    }
    let Some(access) = open_and_report(subject).await? else { return Ok(()) };
    match due.operation {
        Operation::Open => Ok(()),
        Operation::BackUp => back_up(subject, &access).await,
        Operation::Check => check(subject, &access).await,
    }
}

async fn open_and_report(subject: &Subject<'_>) -> Result<Option<Access>> {
    let context = subject.context;
    let before = context.objects();
    let opening = async {
        let access = access_to(&before, &subject.object)?;
        opened(context.in_repository(&access, Task::Open { may_create: true }).await?)
    };
    let outcome = subject.watch(opening).await;
    let mut status = json!({"openError": message_of(&outcome), "lastOpenTime": time(context.now()),
        "observedGeneration": subject.object.meta.generation});
    let opened = match outcome {
        Ok(opened) => opened,
        Err(failure) => return subject.report(Some(&failure), status).await.map(|()| None),
    };
    status["id"] = json!(opened.access.id);
    let damaged = BackupRepository::of(&subject.object).status.damaged_backups.unwrap_or_default();
    if !damaged.is_empty() && opened.backups.iter().all(|backup| !damaged.contains(&backup.id)) {
        // They have been forgotten. An error without the list makes a check due.
        status["damagedBackups"] = json!(null);
    }
    let is_own = |backup: &&Backup| backup.series == subject.object.meta.uid && !backup.is_incomplete;
    let newest = opened.backups.iter().rfind(is_own).map_or(Value::Null, |backup| time(backup.time));
    if newest.as_str() < subject.object.value()["status"]["lastSuccessfulTime"].as_str() {
        // Somebody has forgotten the last backup of the cluster.
        status["lastSuccessfulTime"] = newest;
    }
    subject.report(None, status).await?;
    let access = opened.access.clone();
    update_set_backups(subject, &before, opened)?;
    Ok(Some(access))
}

async fn back_up(subject: &Subject<'_>, access: &Access) -> Result<()> {
    let context = subject.context;
    let begin = time(context.now());
    let schedule = BackupRepository::of(&subject.object).spec.cluster_backups;
    let retention = schedule.map(|schedule| expiry::retention_of(schedule.rules));
    let made = subject.watch(cluster_backup::back_up(context, access, &subject.object.meta.uid, retention)).await;
    let outcome = made.as_ref().map_err(Clone::clone).and_then(|made| made.require_complete());
    let mut status = json!({"lastScheduleTime": begin, "backupError": message_of(&outcome), "progress": null});
    if outcome.is_ok() {
        status["lastSuccessfulTime"] = begin;
    }
    subject.report(outcome.as_ref().err(), status).await?;
    subject.while_wanted(|_| true, expiry::expire(context, access, &made?.backup)).await
}

async fn check(subject: &Subject<'_>, access: &Access) -> Result<()> {
    let context = subject.context;
    let repository = BackupRepository::of(&subject.object);
    let checks = repository.status.checks;
    let parts = repository.spec.check.and_then(|check| check.parts).unwrap_or(1).max(1);
    let task = Task::Check { part: checks.rem_euclid(parts.into()) as u32, parts };
    let outcome = subject.watch(context.in_repository(access, task)).await;
    let mut status =
        json!({"lastCheckTime": time(context.now()), "checkFailure": message_of(&outcome), "progress": null});
    let report = match outcome {
        Ok(Answer::Checked(report)) => report,
        Ok(_) => return Err(unexpected()),
        // A check that has not run to its end says nothing about the backups.
        Err(failure) => return subject.report(Some(&failure), status).await,
    };
    let damaged: Vec<&String> = report.damaged.iter().map(|backup| &backup.id).collect();
    // Only the repository's own notes would remember a corrupt pack while other parts are read.
    let is_read_again = access.mode == Mode::ReadOnly && !damaged.is_empty();
    let damage = report.summary().map(|summary| crate::FailureKind::Damaged.because(summary));
    status["checks"] = json!(checks.saturating_add(i64::from(!is_read_again)));
    status["checkError"] = json!(report.summary());
    status["damagedBackups"] = json!(damage.is_some().then_some(damaged));
    subject.report(damage.as_ref(), status).await?;
    let before = context.objects();
    update_set_backups(subject, &before, open(context, access).await?)?;
    drop(before);
    if access.mode == Mode::ReadWrite && damage.is_none() {
        subject.while_wanted(|_| true, expiry::prune(context, access, &[])).await?;
    }
    Ok(())
}

/// Tells the SetBackups that were complete before the repository was listed whether it has them whole (Truthful).
fn update_set_backups(subject: &Subject, before: &Snapshot, opened: Opened) -> Result<()> {
    let Opened { access, mut backups } = opened;
    expiry::add_damage(&*subject.current()?, &mut backups);
    let by_id: BTreeMap<&String, &Backup> = backups.iter().map(|backup| (&backup.id, backup)).collect();
    for object in before.list(SET_BACKUP, "") {
        let SetBackup { spec, status } = SetBackup::of(object);
        let Some(id) = &status.id else { continue };
        if spec.repository.as_deref() != Some(&*subject.object.key.name) {
            continue;
        }
        let is_successor = |other: &Backup| {
            other.namespace == *object.key.namespace
                && other.set == spec.stateful_set
                && Some(other.time) > object.meta.creation_timestamp
        };
        let expires_elsewhere = access.mode == Mode::AppendOnly && object.meta.annotation(SCHEDULE).is_some();
        let error = match by_id.get(id) {
            Some(backup) => backup.damage.as_ref().map(|damage| format!("it is damaged: {damage}")),
            None if expires_elsewhere && backups.iter().any(is_successor) => {
                expiry::delete(subject.context, object);
                continue;
            }
            None => Some("the repository no longer has it".into()),
        };
        if status.repository_error != error {
            subject.context.write_and_forget(status_patch(object, json!({"repositoryError": error})));
        }
    }
    Ok(())
}
