//! The server's job for a BackupRepository: opens it, and does what its schedules say.

use std::collections::BTreeMap;

use anyhow::Result;
use stead_control::facts::backup::SCHEDULE;
use stead_control::facts::{list, time};
use stead_control::names::SET_BACKUP;
use stead_control::repository::{Due, Operation, next_due};
use stead_io::clock::now;
use stead_json::{Value, json};
use stead_repository::{Access, Backup, Mode, Report, Run, Task};
use stead_store::Snapshot;

use super::{access_to, cluster, expiry, progress_status};
use crate::api::Subject;

pub fn run(subject: &Subject) -> Result<()> {
    let before = subject.server.snapshot();
    let Due { at: due, operation: chore } = next_due(&before, &subject.object);
    if due > now() {
        return Ok(());
    }
    let status = &subject.object.value()["status"];
    let opened =
        access_to(&before, &subject.object).and_then(|access| access.open(true, &mut subject.watcher(progress_status)));
    subject.write_status(json!({
        "id": opened.as_ref().map_or(status["id"].as_str(), |(access, _)| access.id.as_deref()),
        "openError": text_of(&opened),
        "observedGeneration": subject.object.meta.generation,
        "lastOpenTime": time(now()),
    }))?;
    let Ok((access, backups)) = opened else { return Ok(()) };
    let damaged = list(&status["damagedBackups"]);
    if !damaged.is_empty() && backups.iter().all(|backup| !damaged.iter().any(|id| *id == *backup.id)) {
        // They have been forgotten. An error without the list makes a check due.
        subject.write_status(json!({"damagedBackups": null}))?;
    }
    update_set_backups(subject, &before, &access, status, backups);
    drop(before);
    match chore {
        Operation::Open => Ok(()),
        Operation::BackUp => back_up(subject, &access),
        Operation::Check => check(subject, &access),
    }
}

fn back_up(subject: &Subject, access: &Access) -> Result<()> {
    let begin = time(now());
    let retention = expiry::retention_of(&subject.object.value()["spec"]["clusterBackups"]);
    let series = &subject.object.meta.uid;
    let made = cluster::back_up(subject.server, access, series, Some(retention), &mut subject.watcher(progress_status));
    let failure = made.as_ref().map_or_else(|_| text_of(&made), |made| text_of(&made.require_complete()));
    let mut status = json!({"lastScheduleTime": begin, "backupError": failure, "progress": null});
    if failure.is_none() {
        status["lastSuccessfulTime"] = begin;
    }
    subject.write_status(status)?;
    if let Ok(made) = made {
        expiry::expire(subject.server, access, &made.backup, &mut |_| subject.current().map(drop));
    }
    Ok(())
}

fn check(subject: &Subject, access: &Access) -> Result<()> {
    let value = subject.object.value();
    let checks = value["status"]["checks"].as_u64().unwrap_or(0);
    let parts = value["spec"]["check"]["parts"].as_u64().unwrap_or(1).max(1);
    let task = Task::Check { part: (checks % parts) as u32, parts: parts as u32 };
    let outcome = access.run::<Report>(&task, &mut subject.watcher(progress_status));
    let mut status = json!({"lastCheckTime": time(now()), "checkFailure": text_of(&outcome), "progress": null});
    // A check that has not run to its end says nothing about the backups.
    let Ok(report) = outcome else { return subject.write_status(status) };
    let damaged: Vec<&String> = report.damaged.iter().map(|backup| &backup.id).collect();
    // Only the repository's own notes would remember a corrupt pack while other parts are read.
    let is_read_again = access.mode == Mode::ReadOnly && !damaged.is_empty();
    status["checks"] = json!(checks + u64::from(!is_read_again));
    status["checkError"] = json!(report.summary());
    status["damagedBackups"] = json!(report.summary().map(|_| damaged));
    subject.write_status(status.clone())?;
    let watcher = &mut |_| subject.current().map(drop);
    let before = subject.server.snapshot();
    update_set_backups(subject, &before, access, &status, access.open(false, watcher)?.1);
    drop(before);
    if access.mode == Mode::ReadWrite && report.summary().is_none() {
        expiry::prune(subject.server, access, &[], watcher);
    }
    Ok(())
}

pub fn text_of<T>(outcome: &Result<T>) -> Option<String> {
    outcome.as_ref().err().map(|error| format!("{error:#}"))
}

/// Tells the SetBackups that were complete before the repository was listed whether it has them whole (Truthful).
fn update_set_backups(subject: &Subject, before: &Snapshot, access: &Access, status: &Value, mut backups: Vec<Backup>) {
    expiry::add_damage(status, &mut backups);
    let by_id: BTreeMap<&str, &Backup> = backups.iter().map(|backup| (backup.id.as_str(), backup)).collect();
    for object in before.list(SET_BACKUP, "") {
        let value = object.value();
        let Some(id) =
            value["status"]["id"].as_str().filter(|_| value["spec"]["repository"] == *subject.object.key.name)
        else {
            continue;
        };
        let is_successor = |other: &Backup| {
            other.namespace == *object.key.namespace
                && value["spec"]["statefulSet"] == *other.set
                && Some(other.time) > object.meta.creation_timestamp
        };
        let expires_elsewhere = access.mode == Mode::AppendOnly && object.meta.annotation(SCHEDULE).is_some();
        let error = match by_id.get(id) {
            Some(backup) => backup.damage.as_ref().map(|damage| format!("it is damaged: {damage}")),
            None if expires_elsewhere && backups.iter().any(is_successor) => {
                expiry::delete(subject.server, object);
                continue;
            }
            None => Some("the repository no longer has it".into()),
        };
        if value["status"]["repositoryError"].as_str() != error.as_deref() {
            let _ = Subject { server: subject.server, object: object.clone() }
                .write_status(json!({"repositoryError": error}));
        }
    }
}
