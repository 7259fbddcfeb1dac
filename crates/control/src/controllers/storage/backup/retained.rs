//! SetBackups that outlive their namespace. Their VolumeSnapshotContents, which belong to no namespace, keep all that a
//! new SetBackup needs to take their place. `stead restore` brings backups back in the same way.
//!
//! Guarantee: a backup comes back only in a namespace of the same name, and only for somebody who names its id.

use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;

use super::snapshots;
use crate::controllers::storage::volume::directory::serves;
use crate::facts;
use crate::facts::backup::RETAINED_ID;
use crate::facts::names::{NAMESPACE, SNAPSHOT, SNAPSHOT_CONTENT};
use crate::index::links::Link;
use crate::plan::{Plan, View};

/// On the first content: the result of [`record`].
pub const RECORD: &str = "stead.local/backup-record";
/// An object can have 256 KiB of annotations.
const RECORD_BYTES_MAX: usize = 240 << 10;

/// What is kept of a SetBackup, as JSON.
pub fn record(backup: &Value, status: &Value) -> String {
    let fields = ["volumes", "ordinals", "leftOut", "size", "startTime", "statefulSet", "service", "configuration"];
    let kept: Value = fields.into_iter().filter_map(|field| Some((field, status.get(field)?.clone()))).collect();
    let spec = &backup["spec"];
    json!({"name": backup["metadata"]["name"], "statefulSet": spec["statefulSet"], "ordinal": spec["ordinal"], "status": kept}).to_string()
}

/// Whether a content stays although its snapshot is deleted.
pub(crate) fn outlives(view: &View, content: &Object, snapshot: &Object) -> bool {
    content.meta.label(RETAINED_ID).is_some()
        && view.get(NAMESPACE, "", &snapshot.key.namespace).is_none_or(|one| one.meta.is_deleting())
}

/// Gives the contents of a complete backup its id and record, or takes them away, as its spec says.
pub(super) fn mark(view: &View, backup: &Object, status: &Value, plan: &mut Plan) -> Result<(), String> {
    let value = backup.value();
    let mut status = status.clone();
    let mut contents = Vec::new();
    let id = value["spec"]["retainedFrom"].as_str().unwrap_or(&backup.meta.uid);
    let id = Some(id).filter(|_| value["spec"]["whenNamespaceDeleted"] == "Retain");
    for volume in status["volumes"].as_array_mut().into_iter().flatten() {
        let snapshot = volume["snapshot"].as_str().and_then(|name| view.get(SNAPSHOT, &backup.key.namespace, name));
        let Some(content) =
            snapshot.and_then(|snapshot| crate::controllers::storage::volume::snapshot::bound_content(view, snapshot))
        else {
            return Ok(());
        };
        let spec = &content.value()["spec"];
        if id.is_some()
            && spec["deletionPolicy"] != "Retain"
            && !serves(view, spec["driver"].as_str().unwrap_or_default())
        {
            return Err(format!(
                "to retain claim {}, the snapshot class of its driver needs deletionPolicy Retain",
                volume["claim"]
            ));
        }
        volume["content"] = json!(&*content.key.name);
        contents.push(content);
    }
    let mut record = id.map(|_| record(&value, &status));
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
pub(super) fn adopt(view: &View, backup: &Object, value: &mut Value, plan: &mut Plan) -> Result<(), String> {
    let id = value["spec"]["retainedFrom"].as_str().unwrap_or_default();
    let namespace = &*backup.key.namespace;
    let all = view.linked(&Link::Retained(id.to_owned()));
    let contents: Vec<_> = all
        .filter(|one| !one.meta.is_deleting() && one.value()["spec"]["volumeSnapshotRef"]["namespace"] == namespace)
        .collect();
    let record =
        contents.iter().find_map(|content| serde_json::from_str::<Value>(content.meta.annotation(RECORD)?).ok());
    let record = record
        .filter(|record| record["status"].is_object())
        .ok_or_else(|| format!("no backup of this namespace is retained as {id}"))?;
    if let Some(field) = ["statefulSet", "ordinal"].into_iter().find(|field| record[*field] != value["spec"][*field]) {
        return Err(format!("the retained backup has {field}: {}", record[field]));
    }
    let mut unbound = Vec::new();
    for volume in facts::list(&record["status"]["volumes"]) {
        let name = volume["snapshot"].as_str().unwrap_or_default();
        let content = contents.iter().find(|content| volume["content"] == *content.key.name);
        let content = content.ok_or_else(|| format!("the snapshot of claim {} was deleted", volume["claim"]))?;
        match view.get(SNAPSHOT, namespace, name) {
            Some(snapshot) if facts::is_controlled_by(snapshot, &backup.meta.uid) => {}
            Some(_) => return Err(format!("volumesnapshot \"{name}\" belongs to another backup")),
            None => unbound.push((name, content)),
        }
    }
    for (name, content) in unbound {
        let mut free = content.value();
        if free["spec"]["volumeSnapshotRef"]["uid"].is_string() {
            put(&mut free["spec"]["volumeSnapshotRef"], "uid", None);
            plan.update(SNAPSHOT_CONTENT, free);
        }
        plan.create(SNAPSHOT, snapshots::new(backup, name, json!({"volumeSnapshotContentName": &*content.key.name})));
    }
    value["status"] = record["status"].clone();
    for (index, entry) in facts::list(&record["status"]["configuration"]).iter().enumerate() {
        if entry["copy"].is_string() && super::configuration::find_copy(view.snapshot, namespace, entry).is_none() {
            value["status"]["configuration"][index]["reason"] = json!("its copy went with the namespace");
        }
    }
    Ok(())
}
