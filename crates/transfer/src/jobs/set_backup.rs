//! The job of a SetBackup: has the nodes upload its snapshots, and commits the SetBackup itself as the record.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::Object;
use stead_control::facts::backup::schedule_of;
use stead_control::names::{CLAIM, CONFIG_MAP, SECRET, SNAPSHOT_CONTENT};
use stead_control::{configuration, repository};
use stead_json::Value;
use stead_kinds::patch;
use stead_kinds::persistentvolume::directory;
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::stead::job::JobStatus;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, ConfigurationEntry, LeftOut, SetBackup};
use stead_kinds::stead::{Phase, Status};
use stead_planner::application;
use stead_planner::point::WITHOUT_HOOK;

use super::expiry;
use super::opening::{Opened, cluster_identity, open_for};
use crate::context::order_all;
use crate::job::{Record, Task};
use crate::protocol::{Order, SaveSnapshots, SetRecord};
use crate::repository::{Access, Backup};
use crate::subject::{Subject, message_of};
use crate::{FailureKind, Result, refused};

/// The directory of a claim in a set's backup.
pub fn member(claim: &str) -> String {
    format!("claims/{claim}")
}

pub(super) async fn run(subject: &Subject<'_>) -> Result<()> {
    let status = SetBackup::of(&subject.object)?.status;
    if let Some((backup, result)) = status.id.clone().zip(status.drill_result)
        && status.stored_drill_result != Some(result)
    {
        let access = open_for(subject.context, &subject.object).await?.access;
        let was_checked = status.was_checked == Some(true);
        subject.context.in_repository(&access, Task::NoteDrill { backup, result, was_checked }).await?;
        return subject.write_status(patch!(BackupStatus { stored_drill_result: Some(result) }).into()).await;
    }
    if status.is_preloading() {
        return super::preload::run(subject, &status.preloading.unwrap_or_default()).await;
    }
    if status.phase != Phase::Uploading || status.id.is_some() || status.repository_error.is_some() {
        return Ok(());
    }
    let outcome = subject.watch(subject.context.retry(&[FailureKind::Unreachable], async || save(subject).await)).await;
    let id = outcome.as_ref().ok().map(|(_, backup)| backup.id.clone());
    let status = patch!(BackupStatus { id, repository_error: message_of(&outcome), progress: None });
    subject.report(outcome.as_ref().err(), status).await?;
    let (access, backup) = outcome?;
    expiry::expire(subject.context, &access, &backup).await
}

/// A tenant can write the annotation, so the schedule has to be one that makes such backups. A backup
/// whose schedule cannot be read joins no series, so nothing expires on its account.
fn schedule(subject: &Subject, own: &BackupSpec) -> Option<Arc<Object>> {
    let schedule = subject.context.objects().get(schedule_of(&subject.object).first()?).cloned()?;
    let theirs = BackupSpec::of(&schedule).ok()?;
    (theirs.schedule.is_some() && theirs.is_like(own)).then_some(schedule)
}

async fn save(subject: &Subject<'_>) -> Result<(Access, Backup)> {
    let Subject { context, object } = subject;
    let SetBackup { spec, status } = SetBackup::of(object)?;
    let objects = objects_of_application(subject, &spec);
    let Opened { access, backups } = open_for(context, object).await?;
    let time = status.time().ok_or_else(|| refused("it has no start time"))?;
    let mut backup = Backup::new(context.unique(), &object.key.name, "", time);
    backup.namespace = object.key.namespace.to_string();
    backup.set = spec.subject().into();
    backup.cluster = cluster_identity(context).await?;
    if let Some(schedule) = schedule(subject, &spec) {
        let objects = context.objects();
        let repository = repository::of(&objects, object).map_err(refused)?;
        backup.series = schedule.meta.uid.clone();
        backup.policy = Some(expiry::policy_of_set(&schedule, repository, &backups, &backup)?);
    }
    // The server may have died between the record and the status.
    for other in backups {
        let has_same_name = other.namespace == backup.namespace && other.name == backup.name;
        if has_same_name && other.time == backup.time && backup.cluster.owns(&other) {
            return Ok((access, other));
        }
    }
    let excluded = announce_exclusions(subject).await?;
    let saved = record_of(&*subject.current()?);
    backup.bytes = upload(subject, &status, &access, &backup, excluded).await?;
    let members: Vec<String> = status.volumes.iter().map(|volume| member(&volume.claim)).collect();
    backup.volumes = members.len() as u64;
    backup.claims = Backup::of_set(&backup.namespace, &status).claims;
    let record = Record::Set(SetRecord {
        backup: saved,
        objects,
        loaded_images: Default::default(),
        configuration: read_configuration(subject, &status)?,
    });
    context
        .in_repository(&access, Task::Commit { backup: Box::new(backup.clone()), members, record: Box::new(record) })
        .await?;
    Ok((access, backup))
}

/// The author may know the key of the repository, so only one who may read the namespace's Secrets gets them saved.
fn objects_of_application(subject: &Subject, spec: &BackupSpec) -> Vec<(String, Value)> {
    let snapshot = subject.context.objects();
    let namespace = &subject.object.key.namespace;
    let Some(target) = application::of_backup(spec, namespace) else { return Vec::new() };
    let may_read_all = [SECRET, CONFIG_MAP].iter().all(|kind| configuration::may_copy(&subject.object, kind));
    let kinds = snapshot.kinds().filter(|kind| may_read_all || stead_planner::claims::KINDS.contains(kind));
    let all = application::in_namespace(&snapshot, namespace, kinds);
    let chosen = application::objects_of(&all, &target, &|key| Some(snapshot.get(key)?.value()));
    chosen.into_iter().map(|(key, object)| (key.kind.to_owned(), object)).collect()
}

/// The spec and the status as they are stored, without the progress of this job.
fn record_of(backup: &Object) -> Value {
    let mut value = backup.value();
    let status = BackupStatus { job: JobStatus::default(), progress: None, ..BackupStatus::of(backup) };
    status.write_to(&mut value);
    Value::from_iter(["spec", "status"].map(|part| (part, value[part].take())))
}

/// Returns the bytes of all snapshots.
async fn upload(
    subject: &Subject<'_>,
    status: &BackupStatus,
    access: &Access,
    backup: &Backup,
    excluded: BTreeMap<String, Exclusions>,
) -> Result<u64> {
    let mut by_node = BTreeMap::<String, BTreeMap<String, String>>::new();
    for volume in &status.volumes {
        let objects = subject.context.objects();
        let content = volume.content.as_ref().and_then(|name| objects.find(SNAPSHOT_CONTENT, "", name));
        let content = content.ok_or_else(|| refused("a snapshot is gone"))?;
        let node = stead_node::node_of_directory(content).unwrap_or_default();
        by_node.entry(node).or_default().insert(member(&volume.claim), directory::name(content));
    }
    let mut machines = Vec::new();
    for node in by_node.keys() {
        machines.push(subject.context.connect(node).await?);
    }
    let order = |node: &str| {
        Order::SaveSnapshots(SaveSnapshots {
            access: access.clone(),
            backup: backup.clone(),
            node: node.into(),
            snapshots: by_node[node].clone(),
            excluded: excluded.clone(),
        })
    };
    order_all(&machines, order).await?.into_iter().map(|answer| answer.count()).sum()
}

/// Names the paths in the status that the claims keep out of a repository, and returns them by member.
async fn announce_exclusions(subject: &Subject<'_>) -> Result<BTreeMap<String, Exclusions>> {
    let objects = subject.context.objects();
    let status = SetBackup::of(&*subject.current()?)?.status;
    let mut left_out = status.left_out.clone();
    let mut all = BTreeMap::new();
    for claim in status.volumes.into_iter().map(|volume| volume.claim) {
        // An upload that was interrupted has named them before.
        left_out.retain(|entry| entry.claim != claim || entry.reason == WITHOUT_HOOK);
        let Some(object) = objects.find(CLAIM, &subject.object.key.namespace, &claim) else { continue };
        match Exclusions::of_claim(object) {
            Ok(excluded) if excluded.is_empty() => {}
            Ok(excluded) => {
                let reason = format!("without {excluded}");
                all.insert(member(&claim), excluded);
                left_out.push(LeftOut { claim, reason });
            }
            Err(reason) => left_out.push(LeftOut { claim, reason }),
        }
    }
    if left_out != status.left_out {
        subject.write_status(patch!(BackupStatus { left_out }).into()).await?;
    }
    Ok(all)
}

fn read_configuration(subject: &Subject, status: &BackupStatus) -> Result<Value> {
    let objects = subject.context.objects();
    let read = |entry: &ConfigurationEntry| {
        if entry.copy.is_none() {
            return Ok(Value::Null);
        }
        let copy = configuration::find_copy(&objects, &subject.object.key.namespace, entry);
        let copy = copy.ok_or_else(|| refused(format!("the copy of {:?} was deleted", entry.name)))?;
        Ok(configuration::data_of(&copy.value()))
    };
    status.configuration.iter().map(read).collect()
}
