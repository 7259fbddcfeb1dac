//! Brings back a VolumeSnapshot or a SetBackup with the directories that it had. Nothing is ever taken anew under an
//! old name.

use anyhow::Result;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts::backup::MANAGED_BY;
use stead_control::names::{DIRECTORY_PROVISIONER, SNAPSHOT, SNAPSHOT_CONTENT};
use stead_control::retained_backup;
use stead_control::snapshot::{API_VERSION, CONTENT_BOUND};
use stead_control::snapshot_content::{SIZE, TAKEN_AT};
use stead_host::workspace::new_uuid;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, RetainedRecord, SetBackup};
use stead_planner::selection::{Objects, fresh};

use super::MANAGER;
use super::directories::{Directories, Directory};

/// The VolumeSnapshotContents of a snapshot or a backup, with the names of their directories. `None` if one was not
/// complete.
pub fn contents<'a>(all: &'a Objects, key: &Key, object: &Value) -> Option<Vec<(&'a Value, &'a str)>> {
    let content_of = |snapshot: &Value| {
        let content =
            all.get(&Key::new(SNAPSHOT_CONTENT, "", snapshot["status"]["boundVolumeSnapshotContentName"].as_str()?))?;
        let is_its = ["namespace", "name"]
            .iter()
            .all(|field| content["spec"]["volumeSnapshotRef"][*field] == snapshot["metadata"][*field]);
        Some((content, content["status"]["snapshotHandle"].as_str().filter(|_| is_its)?))
    };
    if key.kind == SNAPSHOT {
        return Some(vec![content_of(object)?]);
    }
    let of_volume = |volume: &CopiedClaim| {
        let found = content_of(all.get(&Key::new(SNAPSHOT, &key.namespace, volume.snapshot.as_deref()?))?);
        found.filter(|(content, _)| volume.content.as_deref().is_none_or(|name| content["metadata"]["name"] == name))
    };
    BackupStatus::of_value(object).volumes.iter().map(of_volume).collect()
}

/// Returns false, and creates nothing, if the archive does not have all of the data.
pub fn create(client: Client, all: &Objects, directories: &Directories, key: &Key, object: &Value) -> Result<bool> {
    let unpacked = |(content, name)| Some((content, directories.get(name)?));
    let found = contents(all, key, object).and_then(|all| all.into_iter().map(unpacked).collect::<Option<Vec<_>>>());
    let Some(found) = found.filter(|found| !found.is_empty()) else { return Ok(false) };
    let mut contents = found.iter().map(|(old, directory)| new_content(old, directory)).collect::<Result<Vec<_>>>()?;
    let mut new = fresh(key.kind, object);
    if key.kind == SNAPSHOT {
        new["spec"]["source"] = json!({"volumeSnapshotContentName": contents[0]["metadata"]["name"]});
    } else {
        let id = new_uuid()?;
        let mut backup = SetBackup::of_value(object)?;
        for (volume, content) in backup.status.volumes.iter_mut().zip(&mut contents) {
            volume.content = content["metadata"]["name"].as_str().map(str::to_owned);
            content["metadata"]["labels"][stead_control::facts::backup::RETAINED_ID] = json!(id);
        }
        backup.spec.retained_from = Some(id);
        backup.spec.write_to(&mut new)?;
        contents[0]["metadata"]["annotations"][retained_backup::RECORD] =
            json!(RetainedRecord::new(&key.name, backup).to_json());
    }
    for ((_, directory), content) in found.into_iter().zip(contents) {
        directories.install(directory, SNAPSHOT_CONTENT, content)?;
    }
    client.create_object(key.kind, &new, MANAGER).map(|_| true)
}

fn new_content(old: &Value, directory: &Directory) -> Result<Value> {
    let mut spec = old["spec"].clone();
    let mut name = directory.name.clone();
    ["uid", "resourceVersion"].iter().for_each(|field| put(&mut spec["volumeSnapshotRef"], field, None));
    if directory.is_installed() {
        // Another snapshot has the same directory.
        (spec["source"], name) = (json!({"snapshotHandle": name}), format!("snapcontent-{}", new_uuid()?));
    } else {
        spec["source"] = json!({"volumeHandle": old["spec"]["source"]["volumeHandle"].as_str().unwrap_or(&name)});
    }
    let mut annotations = json!({TAKEN_AT: old["status"]["creationTime"].to_string()});
    put(&mut annotations, SIZE, old["metadata"]["annotations"].get(SIZE).cloned());
    Ok(json!({"apiVersion": API_VERSION, "kind": "VolumeSnapshotContent", "spec": spec,
        "metadata": {"name": name, "labels": {MANAGED_BY: directory.node}, "annotations": annotations,
            "finalizers": [CONTENT_BOUND, DIRECTORY_PROVISIONER]}}))
}
