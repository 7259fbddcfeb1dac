//! SetBackups that outlive their namespace. Their VolumeSnapshotContents, which belong to no namespace, keep all that a
//! new SetBackup needs to take their place. `stead restore` brings backups back in the same way.
//!
//! Guarantee: a backup comes back only in a namespace of the same name, and only for somebody who names its id.

use stead_api::Object;
use stead_json::json;
use stead_kinds::defaulting::put;
use stead_kinds::stead::set_backup::{RetainedRecord, SetBackup};

use super::snapshots;
use crate::controllers::storage::volume::directory::serves;
use crate::facts;
use crate::facts::backup::RETAINED_ID;
use crate::facts::names::{NAMESPACE, SNAPSHOT, SNAPSHOT_CONTENT};
use crate::index::links::Link;
use crate::plan::{Plan, View};

/// On the first content: its [`RetainedRecord`].
pub const RECORD: &str = "stead.local/backup-record";
/// An object can have 256 KiB of annotations.
const RECORD_BYTES_MAX: usize = 240 << 10;

/// Whether a content stays although its snapshot is deleted.
pub(crate) fn outlives(view: &View, content: &Object, snapshot: &Object) -> bool {
    content.meta.label(RETAINED_ID).is_some()
        && view.get(NAMESPACE, "", &snapshot.key.namespace).is_none_or(|one| one.meta.is_deleting())
}

/// Gives the contents of a complete backup its id and record, or takes them away, as its spec says.
pub(super) fn mark(view: &View, backup: &Object, state: &SetBackup, plan: &mut Plan) -> Result<(), String> {
    let mut kept = state.clone();
    let mut contents = Vec::new();
    let id = state.spec.retained_from.as_deref().unwrap_or(&backup.meta.uid);
    let id = state.spec.is_retained().then_some(id);
    for volume in &mut kept.status.volumes {
        let snapshot = volume.snapshot.as_ref().and_then(|name| view.get(SNAPSHOT, &backup.key.namespace, name));
        let Some(content) =
            snapshot.and_then(|snapshot| crate::controllers::storage::volume::snapshot::bound_content(view, snapshot))
        else {
            return Ok(());
        };
        let spec = snapshots::Content::of(content);
        if id.is_some() && spec.deletion_policy != "Retain" && !serves(view, &spec.driver) {
            return Err(format!(
                "to retain claim {:?}, the snapshot class of its driver needs deletionPolicy Retain",
                volume.claim
            ));
        }
        volume.content = Some(content.key.name.to_string());
        contents.push(content);
    }
    let mut record = id.map(|_| RetainedRecord::new(&backup.key.name, kept).to_json());
    if record.as_ref().is_some_and(|record| record.len() > RECORD_BYTES_MAX) {
        return Err(format!("a backup cannot be retained if its status has more than {} KiB", RECORD_BYTES_MAX >> 10));
    }
    for content in contents {
        let record = record.take();
        if content.meta.label(RETAINED_ID) != id {
            let mut value = content.value();
            for (map, name, text) in [("labels", RETAINED_ID, id), ("annotations", RECORD, record.as_deref())] {
                match text {
                    Some(text) => value["metadata"][map][name] = json!(text),
                    None => put(&mut value["metadata"][map], name, None),
                }
            }
            plan.update(SNAPSHOT_CONTENT, value);
        }
    }
    Ok(())
}

/// Gives a new backup the status of the retained one that it names, and snapshots of its contents.
pub(super) fn adopt(view: &View, backup: &Object, state: &mut SetBackup, plan: &mut Plan) -> Result<(), String> {
    let id = state.spec.retained_from.as_deref().unwrap_or_default();
    let namespace = &*backup.key.namespace;
    let all = view.linked(&Link::Retained(id.to_owned()));
    let contents: Vec<_> = all
        .filter(|one| {
            !one.meta.is_deleting()
                && snapshots::Content::of(one).volume_snapshot_ref.namespace.as_deref() == Some(namespace)
        })
        .collect();
    let record = contents.iter().find_map(|content| RetainedRecord::parse(content.meta.annotation(RECORD)?));
    let record = record.ok_or_else(|| format!("no backup of this namespace is retained as {id}"))?;
    if record.stateful_set != state.spec.stateful_set {
        return Err(format!("the retained backup has statefulSet: {:?}", record.stateful_set));
    }
    if record.ordinal != state.spec.ordinal {
        return Err(format!("the retained backup has ordinal: {}", json!(record.ordinal)));
    }
    let mut unbound = Vec::new();
    for volume in &record.status.volumes {
        let name = volume.snapshot.as_deref().unwrap_or_default();
        let content = contents.iter().find(|content| volume.content.as_deref() == Some(&content.key.name));
        let content = content.ok_or_else(|| format!("the snapshot of claim {:?} was deleted", volume.claim))?;
        match view.get(SNAPSHOT, namespace, name) {
            Some(snapshot) if facts::is_controlled_by(snapshot, &backup.meta.uid) => {}
            Some(_) => return Err(format!("volumesnapshot \"{name}\" belongs to another backup")),
            None => unbound.push((name, content)),
        }
    }
    for (name, content) in unbound {
        if snapshots::Content::of(content).volume_snapshot_ref.uid.is_some() {
            let mut free = content.value();
            put(&mut free["spec"]["volumeSnapshotRef"], "uid", None);
            plan.update(SNAPSHOT_CONTENT, free);
        }
        plan.create(SNAPSHOT, snapshots::new(backup, name, json!({"volumeSnapshotContentName": &*content.key.name})));
    }
    state.status = record.status;
    for entry in &mut state.status.configuration {
        if entry.copy.is_some() && super::configuration::find_copy(view.snapshot, namespace, entry).is_none() {
            entry.reason = Some("its copy went with the namespace".into());
        }
    }
    Ok(())
}
