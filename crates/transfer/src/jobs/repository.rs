//! The job of a BackupRepository: opens it, and does what its schedules say.

use std::collections::BTreeMap;

use stead_api::Key;
use stead_control::facts::backup::SCHEDULE;
use stead_control::facts::{cluster, whole_seconds};
use stead_control::names::{NODE, SET_BACKUP};
use stead_control::repository::{Operation, is_suspended, next_due, restores_digest};
use stead_kinds::machine::has_joined;
use stead_kinds::patch;
use stead_kinds::stead::Patch;
use stead_kinds::stead::repository::{BackupRepository, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_planner::history::{Notes, notes_in};
use stead_planner::machines::Machines;
use stead_store::Snapshot;

use super::opening::{Opened, access_to, open, opened};
use super::{cluster_backup, expiry};
use crate::Result;
use crate::context::Context;
use crate::job::Task;
use crate::protocol::{Answer, unexpected};
use crate::repository::{Access, Backup, Mode, identity};
use crate::subject::{Subject, message_of, status_patch};

pub(super) async fn run(subject: &Subject<'_>) -> Result<()> {
    let repository = BackupRepository::of(&subject.object)?;
    let due = next_due(&subject.context.objects(), &subject.object, &repository, subject.context.now());
    if due.at > subject.context.now() {
        return Ok(());
    }
    let before = subject.context.objects();
    let Some(opened) = open_and_report(subject, &repository.status).await? else { return Ok(()) };
    let access = opened.access.clone();
    match due.operation {
        // The next opening tries again.
        Operation::Open => subject.while_wanted(|_| true, examine(subject, &before, opened)).await.map(drop).or(Ok(())),
        Operation::BackUp => back_up(subject, repository, &access).await,
        Operation::Check => check(subject, repository, &access).await,
    }
}

async fn open_and_report(subject: &Subject<'_>, known: &RepositoryStatus) -> Result<Option<Opened>> {
    let context = subject.context;
    let before = context.objects();
    let opening = async {
        let access = access_to(&before, &subject.object)?;
        opened(context.in_repository(&access, Task::Open { may_create: true }).await?)
    };
    let outcome = subject.watch(opening).await;
    let mut status = patch!(RepositoryStatus {
        open_error: message_of(&outcome),
        last_open_time: Some(whole_seconds(context.now())),
        observed_generation: Some(subject.object.meta.generation),
    });
    let opened = match outcome {
        Ok(opened) => opened,
        Err(failure) => return subject.report(Some(&failure), status).await.map(|()| None),
    };
    status.extend(patch!(RepositoryStatus { id: opened.access.id.clone() }));
    let damaged = known.damaged_backups.as_deref().unwrap_or_default();
    if !damaged.is_empty() && opened.backups.iter().all(|backup| !damaged.contains(&backup.id)) {
        // They have been forgotten. An error without the list makes a check due.
        status.extend(patch!(RepositoryStatus { damaged_backups: None }));
    }
    status.extend(correct_last_success(subject, known, &opened));
    subject.report(None, status).await?;
    let access = opened.access.clone();
    let machines = machines_to_note(subject, &opened);
    update_set_backups(subject, &before, opened.clone())?;
    note_restores(subject, &before, &access).await?;
    if let Some(machines) = machines {
        let _ = subject.while_wanted(|_| true, context.in_repository(&access, Task::NoteMachines(machines))).await;
    }
    Ok(Some(opened))
}

/// A repository without a backup of this cluster may be a tenant's, and learns nothing of the machines.
fn machines_to_note(subject: &Subject<'_>, opened: &Opened) -> Option<Machines> {
    let objects = subject.context.objects();
    let own = identity::of(&objects.get(&cluster::key())?.value());
    // A restore takes a successor for its predecessor until it has written a backup.
    let is_of_lineage =
        |backup: &&Backup| own.owns(backup) || own.has_taken_over && own.ancestors.contains(&backup.cluster.id);
    let backups = Vec::from_iter(opened.backups.iter().filter(is_of_lineage));
    if !backups.iter().any(|backup| backup.set.is_empty()) {
        return None;
    }
    let writer = if backups.iter().any(|backup| own.owns(backup)) { &own } else { &backups.last()?.cluster };
    let nodes = objects.list(NODE, "").filter(|node| has_joined(node)).map(|node| node.value()).collect();
    let servers = objects.list(NODE, "").filter(|node| own.has_taken_over && !has_joined(node));
    let servers = servers.map(|node| node.value()).collect();
    Some(Machines { cluster: writer.id.clone(), time: subject.context.now(), nodes, servers })
}

/// Corrects the objects for somebody who asks what is safe. It may run beside the job, and leaves its schedule alone.
///
/// `show` gets the backups as they are listed, and again when they are examined, which can take long. With them come
/// the restores that the repository has noted.
pub async fn look(context: &Context, key: &Key, show: impl Fn(Vec<Backup>, &Notes)) -> Result<()> {
    let before = context.objects();
    let Some(object) = before.get(key).cloned() else { return Ok(()) };
    let subject = &Subject { context, object };
    let known = BackupRepository::of(&subject.object)?;
    let outcome = async { open(context, &access_to(&before, &subject.object)?).await }.await;
    let current = subject.current()?;
    // A job that runs or has ended meanwhile knows better, and an error would stay for as long as it runs.
    let is_idle = current.revision() == subject.object.revision()
        && next_due(&before, &current, &known, context.now()).at > context.now();
    if outcome.is_err() && is_idle {
        subject.write_status(patch!(RepositoryStatus { open_error: message_of(&outcome) }).into()).await?;
    }
    let opened = outcome?;
    let backups = correct_objects(subject, &before, opened.clone()).await?;
    let answer = context.in_repository(&opened.access, Task::ReadRestores).await?;
    let Answer::Restores(restores) = answer else { return Err(unexpected()) };
    show(backups, &restores);
    show(examine(subject, &before, opened).await?, &restores);
    Ok(())
}

async fn examine(subject: &Subject<'_>, before: &Snapshot, opened: Opened) -> Result<Vec<Backup>> {
    let answer = subject.context.in_repository(&opened.access, Task::Examine).await?;
    let Answer::Checked(report) = answer else { return Err(unexpected()) };
    let ids = Some(Vec::from_iter(report.damaged.into_iter().map(|backup| backup.id))).filter(|ids| !ids.is_empty());
    if ids != RepositoryStatus::of(&*subject.current()?).backups_with_lost_data {
        subject.write_status(patch!(RepositoryStatus { backups_with_lost_data: ids }).into()).await?;
    }
    correct_objects(subject, before, opened).await
}

/// Returns the backups with all damage that is known.
async fn correct_objects(subject: &Subject<'_>, before: &Snapshot, mut opened: Opened) -> Result<Vec<Backup>> {
    let current = subject.current()?;
    expiry::add_damage(&current, &mut opened.backups);
    let status = RepositoryStatus::of(&current);
    // The listing lacks a backup that has ended since.
    let has_newer = status.last_successful_time > RepositoryStatus::of(&subject.object).last_successful_time;
    let correction = if has_newer { Patch::default() } else { correct_last_success(subject, &status, &opened) };
    let backups = opened.backups.clone();
    update_set_backups(subject, before, opened)?;
    // Its reply also shows that the earlier writes are published.
    subject.write_status(correction.into()).await?;
    Ok(backups)
}

/// Somebody may have forgotten the last backup of the cluster.
fn correct_last_success(subject: &Subject<'_>, known: &RepositoryStatus, opened: &Opened) -> Patch {
    let is_own = |backup: &&Backup| {
        backup.series == subject.object.meta.uid
            && !backup.is_incomplete
            && backup.damage.is_none()
            && !stead_api::time::is_future(backup.time, subject.context.now())
    };
    let newest = opened.backups.iter().rfind(is_own).map(|backup| whole_seconds(backup.time));
    if newest < known.last_successful_time {
        patch!(RepositoryStatus { last_successful_time: newest })
    } else {
        Patch::default()
    }
}

/// A command notes its restores itself, unless it is killed or the repository is out of reach.
async fn note_restores(subject: &Subject<'_>, objects: &Snapshot, access: &Access) -> Result<()> {
    if is_suspended(objects, &subject.object) {
        return Ok(());
    }
    let note = async {
        let Some(namespace) = objects.get(&cluster::key()) else { return Ok(()) };
        let notes = notes_in(objects, &identity::of(&namespace.value()).id);
        if !notes.is_empty() {
            subject.context.in_repository(access, Task::NoteRestores(notes)).await?;
        }
        Ok(())
    };
    // The hourly opening tries again, and a backup that is due must not wait for that.
    let _ = subject.while_wanted(|_| true, note).await;
    let restores_digest = restores_digest(objects);
    if restores_digest != RepositoryStatus::of(&subject.object).restores_digest {
        subject.write_status(patch!(RepositoryStatus { restores_digest }).into()).await?;
    }
    Ok(())
}

async fn back_up(subject: &Subject<'_>, repository: BackupRepository, access: &Access) -> Result<()> {
    let context = subject.context;
    let begin = Some(whole_seconds(context.now()));
    let retention = repository.spec.cluster_backups.map(|schedule| expiry::retention_of(schedule.rules));
    let made = subject.watch(cluster_backup::back_up(context, access, &subject.object.meta.uid, retention)).await;
    let outcome = made.as_ref().map_err(Clone::clone).and_then(|made| made.require_complete());
    let retries = repository.status.backup_error.map(|_| repository.status.retries.unwrap_or(0).saturating_add(1));
    let retries = retries.filter(|_| outcome.is_err());
    let mut status = patch!(RepositoryStatus {
        retries,
        last_schedule_time: begin,
        backup_error: message_of(&outcome),
        hook_error: made.as_ref().ok().and_then(|made| made.manifest.hook_error()),
        progress: None
    });
    if let (Ok(()), Ok(made)) = (&outcome, &made) {
        status.extend(patch!(RepositoryStatus { last_successful_time: Some(whole_seconds(made.backup.time)) }));
    }
    subject.report(outcome.as_ref().err(), status).await?;
    subject.while_wanted(|_| true, expiry::expire(context, access, &made?.backup)).await
}

async fn check(subject: &Subject<'_>, repository: BackupRepository, access: &Access) -> Result<()> {
    let context = subject.context;
    let checks = repository.status.checks.unwrap_or(0);
    let parts = repository.spec.check.and_then(|check| check.parts).unwrap_or(1).max(1);
    let task = Task::Check { part: checks.rem_euclid(parts.into()) as u32, parts };
    let outcome = subject.watch(context.in_repository(access, task)).await;
    let mut status = patch!(RepositoryStatus {
        last_check_time: Some(whole_seconds(context.now())),
        check_failure: message_of(&outcome),
        progress: None,
    });
    let report = match outcome {
        Ok(Answer::Checked(report)) => report,
        Ok(_) => return Err(unexpected()),
        // A check that has not run to its end says nothing about the backups.
        Err(failure) => return subject.report(Some(&failure), status).await,
    };
    let damaged: Vec<String> = report.damaged.iter().map(|backup| backup.id.clone()).collect();
    // Only the repository's own notes would remember a corrupt pack while other parts are read.
    let is_read_again = access.mode == Mode::ReadOnly && !damaged.is_empty();
    let damage = report.summary().map(|summary| crate::FailureKind::Damaged.because(summary));
    status.extend(patch!(RepositoryStatus {
        checks: Some(checks.saturating_add(i64::from(!is_read_again))),
        check_error: report.summary(),
        damaged_backups: damage.is_some().then_some(damaged),
    }));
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
        let Ok(SetBackup { spec, status }) = SetBackup::of(object) else { continue };
        let Some(id) = &status.id else { continue };
        if spec.repository.as_deref() != Some(&*subject.object.key.name) {
            continue;
        }
        let is_successor = |other: &Backup| {
            other.namespace == *object.key.namespace
                && other.set == spec.subject()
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
        // Restored objects may be older than the last drill.
        let result = by_id.get(id).and_then(|backup| backup.drill);
        if result.is_some() && result != status.drill_result && status.drill_result == status.stored_drill_result {
            let was_checked = by_id.get(id).map(|backup| backup.was_checked);
            let status = patch!(BackupStatus { drill_result: result, stored_drill_result: result, was_checked });
            subject.context.write_and_forget(status_patch(object, status.into()));
        }
        // An earlier call for the same listing may have changed it.
        let current = subject.context.objects().get(&object.key).map(|one| BackupStatus::of(one).repository_error);
        if current.is_some_and(|current| current != error) {
            let status = patch!(BackupStatus { repository_error: error });
            subject.context.write_and_forget(status_patch(object, status.into()));
        }
    }
    Ok(())
}
