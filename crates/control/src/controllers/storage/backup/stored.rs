//! SetBackups and SetRestores with a repository.
//!
//! A backup first has the nodes upload the live files. It then takes snapshots as any other, which need only what has
//! changed since, has their nodes upload them, and deletes them. A claim gets the data by
//! naming the backup, or a restore that has read its record, as its data source. So a tenant reaches only what an
//! object of its own namespace vouches for (Apart).

use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::stead::Phase;
use stead_kinds::stead::repository::{BackupRepository, Mode, RepositorySpec};
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_kinds::stead::set_restore::RestoreStatus;
use stead_store::Event;

use super::{contents, repository, show, snapshots};
use crate::controllers::storage::volume::source::Source;
use crate::facts::names::{REPOSITORY, SET_RESTORE};
use crate::facts::volume::restored_from;
use crate::facts::{self, finalizers, matching};
use crate::index::links::Link;
use crate::plan::{Note, Plan, View};

/// On a claim: which claim of the backup it restores, if not that of its own name.
pub const RESTORED_CLAIM: &str = "stead.local/restored-claim";
/// Before that name in the volume's source, which must never be taken for a directory of the node.
pub const SOURCE_PREFIX: &str = "backup:";
/// Keeps a backup or a restore while claims wait for its data.
const AS_SOURCE: &str = "stead.local/source-protection";
/// Each attempt derives the repository's key.
const TRY_AGAIN_SECONDS: i64 = 30;
const NOT_STORED: &str = "the data source is in no repository";

/// The SetBackup itself, or the one that a SetRestore has read.
pub fn backup_in(object: &Object) -> Result<SetBackup, String> {
    let backup = if object.key.kind == SET_RESTORE {
        RestoreStatus::of(object).backup.ok_or(NOT_STORED)?
    } else {
        object.value()
    };
    SetBackup::of_value(&backup).map_err(|why| format!("the backup is unusable: {why}"))
}

/// Makes the volumes in a backup's status name this object in place of their snapshots.
pub fn refer_to(status: &mut BackupStatus, kind: &str, name: &str) {
    for volume in &mut status.volumes {
        volume.snapshot = None;
        volume.content = None;
        volume.source = Some(json!({"apiGroup": "stead.local", "kind": kind, "name": name}));
    }
}

pub(super) fn woken_by_claim(view: &View, event: &Event, kind: stead_api::KindName) -> Vec<Key> {
    Vec::from_iter(
        (view.snapshot.count(kind) > 0).then(|| restored_from(&event.object)).flatten().filter(|key| key.kind == kind),
    )
}

/// Returns whether it has changed the object's finalizers.
pub(super) fn protect(view: &View, object: &Object, has_repository: bool, plan: &mut Plan) -> bool {
    let is_needed =
        !object.meta.is_deleting() || view.index.links.with(&Link::Source(object.key.clone())).next().is_some();
    match finalizers::has(object, AS_SOURCE) {
        true if !is_needed => plan.update(object.key.kind, finalizers::without(object, AS_SOURCE)),
        false if !object.meta.is_deleting() && has_repository => {
            plan.update(object.key.kind, finalizers::with(object, AS_SOURCE))
        }
        _ => return false,
    }
    true
}

/// Returns the claims that are still to be uploaded ahead. A hook may lock a database, so this slow work comes first.
pub(super) fn preload(
    view: &View,
    backup: &Object,
    planned: &SetBackup,
    waiting: &BackupStatus,
    plan: &mut Plan,
) -> Option<Vec<String>> {
    let is_done = waiting.preloading.as_ref().is_some_and(Vec::is_empty);
    if is_done || planned.spec.repository.is_none() || facts::cluster::is_suspended(view.snapshot, backup) {
        return None;
    }
    if waiting.preloading.is_some() {
        plan.transfer(backup);
        plan.wake(facts::after(view.now, repository::ASK_EVERY_SECONDS));
    }
    Some(planned.status.volumes.iter().map(|volume| volume.claim.clone()).collect())
}

/// Reconciles a backup whose pods are resumed.
pub(super) fn sync_backup(view: &View, backup: &Object, state: SetBackup, plan: &mut Plan) {
    let SetBackup { spec, mut status } = state;
    let error = status.repository_error.clone();
    let repository = repository::of(view.snapshot, backup);
    let (phase, message) = if status.id.is_some() {
        let takes_writes = repository
            .as_ref()
            .is_ok_and(|one| RepositorySpec::of(one).is_ok_and(|spec| spec.access != Mode::ReadOnly));
        if takes_writes
            && status.drill_result != status.stored_drill_result
            && !facts::cluster::is_suspended(view.snapshot, backup)
        {
            plan.transfer(backup);
            plan.wake(facts::after(view.now, TRY_AGAIN_SECONDS));
        }
        let trouble = error.or(repository.err());
        snapshots::discard(view, backup, plan);
        refer_to(&mut status, "SetBackup", &backup.key.name);
        (
            if trouble.is_some() { Phase::Unavailable } else { Phase::Ready },
            trouble.or_else(|| contents::left_out(&status)),
        )
    } else if facts::cluster::is_suspended(view.snapshot, backup) {
        (Phase::Failed, Some("it was under way in the backup that this cluster is restored from".into()))
    } else if let Some(named) = spec.repository.and_then(|name| view.get(REPOSITORY, "", &name))
        && BackupRepository::of(named).is_err()
    {
        // A failure would delete the snapshots.
        plan.wake(facts::after(view.now, repository::ASK_EVERY_SECONDS));
        (Phase::Uploading, repository.err())
    } else if let Some(why) = error.or(repository.err()).or_else(|| snapshots::trouble(view, backup, &status)) {
        plan.note(Note::warning(&backup.key, "BackupFailed", &why));
        (Phase::Failed, Some(why))
    } else {
        plan.transfer(backup);
        plan.wake(facts::after(view.now, repository::ASK_EVERY_SECONDS));
        (Phase::Uploading, status.progress.clone())
    };
    if phase == Phase::Ready && status.phase == Phase::Uploading {
        plan.note(Note::normal(&backup.key, "BackupReady", "All volumes are in the repository"));
    }
    show(view, backup, status, phase, message, plan);
}

/// Has the server read the record of a restore's backup.
pub(super) fn fetch_record(view: &View, restore: &Object, status: RestoreStatus, plan: &mut Plan) {
    let refusal = repository::of(view.snapshot, restore).err();
    let error = status.repository_error.clone();
    if refusal.is_none() {
        plan.transfer(restore);
    }
    plan.wake(facts::after(view.now, if error.is_some() { TRY_AGAIN_SECONDS } else { repository::ASK_EVERY_SECONDS }));
    show(view, restore, status, Phase::Pending, refusal.or(error), plan);
}

pub fn source_of<'a>(view: &View<'a>, claim: &Object) -> Result<Source<'a>, String> {
    let object = restored_from(claim).and_then(|key| view.at(&key)).ok_or("the data source does not exist")?;
    let saved = backup_in(object)?.status;
    let name = claim.meta.annotation(RESTORED_CLAIM).unwrap_or(&claim.key.name);
    let id = saved.id.as_ref().ok_or(NOT_STORED)?;
    let repository = repository::of(view.snapshot, object)?;
    let volume = saved.volume_of(name);
    let volume =
        volume.ok_or_else(|| format!("the backup has no claim {name}; name one in the annotation {RESTORED_CLAIM}"))?;
    if volume.capacity().is_some_and(|size| matching::requested(claim) < size) {
        return Err(format!("the claim requests less than the {:?} of its backup", volume.size));
    }
    Ok(Source {
        directory: format!("{SOURCE_PREFIX}{name}"),
        node: String::new(),
        pinned: None,
        backup: Some(format!("{}/{id}", repository.key.name)),
        name: format!("backuprepository \"{}\"", repository.key.name),
    })
}
