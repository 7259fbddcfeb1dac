//! SetBackups and SetRestores with a repository.
//!
//! A backup takes snapshots as any other, has their nodes upload them, and deletes them. A claim gets the data by
//! naming the backup, or a restore that has read its record, as its data source. So a tenant reaches only what an
//! object of its own namespace vouches for (Apart).

use stead_api::{Key, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{SetBackup, SetRestore};
use stead_store::Event;

use super::{contents, repository, show, snapshots};
use crate::controllers::storage::volume::source::Source;
use crate::facts::names::SET_RESTORE;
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

pub fn has_repository(value: &Value) -> bool {
    value["spec"]["repository"].is_string()
}

/// The SetBackup itself, or the one that a SetRestore has read.
pub fn backup_in(object: &Object) -> Value {
    if object.key.kind == SET_RESTORE { object.value()["status"]["backup"].clone() } else { object.value() }
}

/// Makes the volumes in a backup's status name this object in place of their snapshots.
pub fn refer_to(status: &mut Value, kind: &str, name: &str) {
    for volume in status["volumes"].as_array_mut().into_iter().flatten() {
        ["snapshot", "content"].iter().for_each(|field| put(volume, field, None));
        volume["source"] = json!({"apiGroup": "stead.local", "kind": kind, "name": name});
    }
}

pub(super) fn woken_by_claim(view: &View, event: &Event, kind: stead_api::KindName) -> Vec<Key> {
    Vec::from_iter(
        (view.snapshot.count(kind) > 0).then(|| restored_from(&event.object)).flatten().filter(|key| key.kind == kind),
    )
}

/// Returns whether it has changed the object's finalizers.
pub(super) fn protect(view: &View, object: &Object, plan: &mut Plan) -> bool {
    let is_needed =
        !object.meta.is_deleting() || view.index.links.with(&Link::Source(object.key.clone())).next().is_some();
    match finalizers::has(object, AS_SOURCE) {
        true if !is_needed => plan.update(object.key.kind, finalizers::without(object, AS_SOURCE)),
        false if !object.meta.is_deleting() && has_repository(&object.value()) => {
            plan.update(object.key.kind, finalizers::with(object, AS_SOURCE))
        }
        _ => return false,
    }
    true
}

/// Reconciles a backup whose pods are resumed.
pub(super) fn sync_backup(view: &View, backup: &Object, plan: &mut Plan) {
    let mut value = backup.value();
    let status = SetBackup::of(backup).status;
    let error = status.repository_error;
    let repository = repository::of(view.snapshot, backup);
    let (phase, message) = if status.id.is_some() {
        let trouble = error.or(repository.err());
        snapshots::discard(view, backup, plan);
        refer_to(&mut value["status"], "SetBackup", &backup.key.name);
        (
            if trouble.is_some() { Phase::Unavailable } else { Phase::Ready },
            trouble.or_else(|| contents::left_out(&value["status"])),
        )
    } else if facts::cluster::is_suspended(view.snapshot, backup) {
        (Phase::Failed, Some("it was under way in the backup that this cluster is restored from".into()))
    } else if let Some(why) = error.or(repository.err()).or_else(|| snapshots::trouble(view, backup)) {
        plan.note(Note::warning(&backup.key, "BackupFailed", &why));
        (Phase::Failed, Some(why))
    } else {
        plan.transfer(backup);
        plan.wake(facts::after(view.now, repository::ASK_EVERY_SECONDS));
        (Phase::Uploading, status.progress)
    };
    if phase == Phase::Ready && status.phase == Phase::Uploading {
        plan.note(Note::normal(&backup.key, "BackupReady", "All volumes are in the repository"));
    }
    show(view, backup, value, phase, message, plan);
}

/// Has the server read the record of a restore's backup. Returns false once the restore has that, or if it needs none.
pub(super) fn fetch_record(view: &View, restore: &Object, plan: &mut Plan) -> bool {
    let value = restore.value();
    let SetRestore { spec, status } = SetRestore::of(restore);
    if spec.repository.is_none() || status.backup.is_some() {
        return false;
    }
    let refusal = repository::of(view.snapshot, restore).err();
    let error = status.repository_error;
    if refusal.is_none() {
        plan.transfer(restore);
    }
    // Each attempt derives the repository's key.
    plan.wake(facts::after(view.now, if error.is_some() { 30 } else { repository::ASK_EVERY_SECONDS }));
    show(view, restore, value, Phase::Pending, refusal.or(error), plan);
    true
}

pub fn source_of<'a>(view: &View<'a>, claim: &Object) -> Result<Source<'a>, String> {
    let object = restored_from(claim).and_then(|key| view.at(&key)).ok_or("the data source does not exist")?;
    let backup = backup_in(object);
    let name = claim.meta.annotation(RESTORED_CLAIM).unwrap_or(&claim.key.name);
    let id = backup["status"]["id"].as_str().ok_or("the data source is in no repository")?;
    let repository = repository::of(view.snapshot, object)?;
    let volume = facts::list(&backup["status"]["volumes"]).iter().find(|volume| volume["claim"] == name);
    let volume =
        volume.ok_or_else(|| format!("the backup has no claim {name}; name one in the annotation {RESTORED_CLAIM}"))?;
    if Quantity::from_value(&volume["size"]).is_ok_and(|size| matching::requested(claim) < size) {
        return Err(format!("the claim requests less than the {} of its backup", volume["size"]));
    }
    Ok(Source {
        directory: format!("{SOURCE_PREFIX}{name}"),
        node: String::new(),
        pinned: None,
        backup: Some(format!("{}/{id}", repository.key.name)),
        name: format!("backuprepository \"{}\"", repository.key.name),
    })
}
