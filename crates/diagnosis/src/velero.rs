//! Velero takes snapshots only of volumes with `spec.csi`. It passes over directories, and calls that Completed.

use std::collections::BTreeSet;

use stead_api::{KindName, Object};
use stead_control::facts::list;
use stead_control::is_directory;
use stead_control::names::VOLUME;
use stead_json::Value;

use crate::{Advice, Cluster, advice, text};

pub const BACKUP: KindName = "backups.velero.io";
const FILE_BACKUP: KindName = "podvolumebackups.velero.io";
const CLAIM_UID: &str = "velero.io/pvc-uid";
const SCHEDULE: &str = "velero.io/schedule-name";

pub fn backup(cluster: &Cluster, backup: &Object, value: &Value) -> Option<Advice> {
    let spec = &value["spec"];
    let counts_on_snapshots = spec["snapshotVolumes"] != false && spec["defaultVolumesToFsBackup"] != true;
    if !counts_on_snapshots || !has_ended(value) {
        return None;
    }
    if successors(cluster, backup)
        .any(|newer| ["includedNamespaces", "excludedNamespaces"].iter().all(|field| newer[*field] == spec[*field]))
    {
        return None;
    }
    let successors = Vec::from_iter(successors(cluster, backup));
    // Pods can also ask for the backup of their files one by one.
    let file_backups = cluster.snapshot.owned(&backup.meta.uid).filter(|owned| owned.key.kind == FILE_BACKUP);
    let copied = BTreeSet::from_iter(file_backups.filter_map(|one| one.meta.label(CLAIM_UID)));
    let mut volumes = cluster.snapshot.list(VOLUME, "");
    let claim = volumes.find_map(|volume| {
        if !is_directory(volume) || volume.meta.creation_timestamp > backup.meta.creation_timestamp {
            return None;
        }
        let claim = volume.value()["spec"]["claimRef"].take();
        let namespace = claim["namespace"].as_str()?;
        let is_missed = includes(spec, namespace)
            && !successors.iter().any(|newer| includes(newer, namespace))
            && !copied.contains(text(&claim["uid"]));
        is_missed.then(|| format!("{namespace}/{}", text(&claim["name"])))
    })?;
    advice!(
        "has no data of claims such as {claim}, because Velero takes snapshots only of CSI volumes",
        "back up with `velero backup create NAME --default-volumes-to-fs-backup` and Velero's node agent, or use `stead protect`"
    )
}

fn has_ended(backup: &Value) -> bool {
    matches!(text(&backup["status"]["phase"]), "Completed" | "PartiallyFailed")
}

/// The specs of the later backups of its schedule, or of those without one. Each speaks for its own namespaces.
fn successors(cluster: &Cluster, backup: &Object) -> impl Iterator<Item = Value> {
    let later = cluster.snapshot.list(BACKUP, &backup.key.namespace).filter(|other| {
        other.meta.label(SCHEDULE) == backup.meta.label(SCHEDULE)
            && other.meta.creation_timestamp > backup.meta.creation_timestamp
    });
    later.map(|other| other.value()).filter(has_ended).map(|mut other| other["spec"].take())
}

fn includes(spec: &Value, namespace: &str) -> bool {
    let matches = |pattern: &Value| match text(pattern).split_once('*') {
        Some((start, end)) => namespace.starts_with(start) && namespace.ends_with(end),
        None => *pattern == namespace,
    };
    let included = list(&spec["includedNamespaces"]);
    (included.is_empty() || included.iter().any(matches)) && !list(&spec["excludedNamespaces"]).iter().any(matches)
}
