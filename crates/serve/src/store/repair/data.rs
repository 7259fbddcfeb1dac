//! Changes the objects of a repaired store so that no controller takes a loss for a deletion, and manifests find their
//! volumes again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result};
use stead_api::{Key, Revision};
use stead_control::facts::list;
use stead_control::names::{CLAIM, GROUP_SNAPSHOT, SET_BACKUP, SNAPSHOT, SNAPSHOT_CONTENT, STATEFUL_SET, VOLUME};
use stead_host::workspace;
use stead_json::{Value, json};
use stead_kinds::defaulting::{put, put_list};
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE};
use stead_kinds::persistentvolume::disks;
use stead_store::Record;

type Objects = BTreeMap<Key, Value>;

/// Returns a line for each change.
pub fn protect(records: &mut Vec<Record>, revision: Revision, data_dir: &Path) -> Result<Vec<String>> {
    let parse = |Record { key, json }: &Record| {
        Ok((key.clone(), serde_json::from_slice(json).with_context(|| format!("stored object {key}"))?))
    };
    let before = records.iter().map(parse).collect::<Result<Objects>>()?;
    let (mut objects, mut lines) = (before.clone(), Vec::new());
    rebuild_volumes(&mut objects, data_dir, &mut lines)?;
    retain(&mut objects, &mut lines);
    forget_lost_owners(&mut objects, &mut lines);
    objects.retain(|key, object| before.get(key) != Some(object));
    records.retain(|record| !objects.contains_key(&record.key));
    for (key, mut object) in objects {
        object["metadata"]["resourceVersion"] = revision.to_string().into();
        records.push(Record { key, json: object.to_string().into() });
    }
    records.sort_by_cached_key(|record| stead_store::durable::key_bytes(&record.key));
    Ok(lines)
}

/// Gives a directory whose PersistentVolume is lost a new one, if its claim is intact.
fn rebuild_volumes(objects: &mut Objects, data_dir: &Path, lines: &mut Vec<String>) -> Result<()> {
    for node in workspace::node_names(data_dir) {
        for name in workspace::volume_names(data_dir, &node)? {
            if [VOLUME, SNAPSHOT_CONTENT].into_iter().any(|kind| objects.contains_key(&Key::new(kind, "", &name))) {
                continue;
            }
            let path = std::path::absolute(workspace::volume_path(data_dir, &node, &name))?;
            let is_its = |claim: &Value| {
                claim["spec"]["volumeName"]
                    .as_str()
                    .map_or(disks::plain_name(&name).strip_prefix("pvc-") == claim["metadata"]["uid"].as_str(), |own| {
                        own == name
                    })
            };
            let Some((claim_key, claim)) = objects.iter().find(|(key, claim)| key.kind == CLAIM && is_its(claim))
            else {
                lines.push(format!("{} has no object of its name, and stays", path.display()));
                continue;
            };
            let mut spec: Value = ["accessModes", "storageClassName", "volumeMode"]
                .into_iter()
                .filter_map(|field| Some((field, claim["spec"].get(field)?.clone())))
                .collect();
            spec["capacity"] = claim["spec"]["resources"]["requests"].clone();
            spec["claimRef"] =
                json!({"namespace": &*claim_key.namespace, "name": &*claim_key.name, "uid": claim["metadata"]["uid"]});
            let mut volume = directory::volume_of_existing(&path, &node, spec);
            volume["metadata"]["annotations"][DIRECTORY_MADE] = json!("true");
            volume["metadata"]["uid"] = json!(workspace::new_uuid()?);
            volume["metadata"]["creationTimestamp"] = stead_control::facts::time(jiff::Timestamp::now());
            let key = Key::new(VOLUME, "", &name);
            lines.push(format!("{key} is made again for {claim_key}"));
            objects.insert(key, volume);
        }
    }
    Ok(())
}

/// Sets policies to `Retain`, and reserves each volume whose claim is lost for the next claim of that name.
fn retain(objects: &mut Objects, lines: &mut Vec<String>) {
    let claims: BTreeSet<Key> = objects.keys().filter(|key| key.kind == CLAIM).cloned().collect();
    for (key, object) in objects {
        let policy = match key.kind {
            VOLUME => &mut object["spec"]["persistentVolumeReclaimPolicy"],
            SNAPSHOT_CONTENT => &mut object["spec"]["deletionPolicy"],
            // An older version of the set may have fewer replicas.
            STATEFUL_SET => &mut object["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"],
            _ => continue,
        };
        if std::mem::replace(policy, json!("Retain")) != "Retain" {
            lines.push(format!("{key} gets the policy Retain"));
        }
        let part = |name: &str| object["spec"]["claimRef"][name].as_str().unwrap_or_default();
        let is_released = matches!(object["status"]["phase"].as_str(), Some("Released" | "Failed"));
        if !part("uid").is_empty()
            && !is_released
            && !claims.contains(&Key::new(CLAIM, part("namespace"), part("name")))
        {
            ["uid", "resourceVersion"].iter().for_each(|field| put(&mut object["spec"]["claimRef"], field, None));
        }
    }
}

/// Keeps the garbage collector from claims and snapshots, and from their owners at any height.
fn forget_lost_owners(objects: &mut Objects, lines: &mut Vec<String>) {
    let uid = |value: &Value| value["uid"].as_str().unwrap_or_default().to_owned();
    let by_uid: BTreeMap<String, Key> =
        objects.iter().map(|(key, object)| (uid(&object["metadata"]), key.clone())).collect();
    let mut left: Vec<&Key> = by_uid
        .values()
        .filter(|key| [CLAIM, VOLUME, SNAPSHOT, GROUP_SNAPSHOT, SET_BACKUP].contains(&key.kind))
        .collect();
    let mut seen = BTreeSet::new();
    while let Some(key) = left.pop() {
        let Some(object) = objects.get_mut(key).filter(|_| seen.insert(key)) else { continue };
        let owners = list(&object["metadata"]["ownerReferences"]).iter().cloned();
        let (kept, lost): (Vec<Value>, Vec<Value>) = owners.partition(|owner| by_uid.contains_key(&uid(owner)));
        left.extend(kept.iter().map(|owner| &by_uid[&uid(owner)]));
        if !lost.is_empty() {
            put_list(&mut object["metadata"], "ownerReferences", kept);
            lines.push(format!("{key} stays although its owner is lost"));
        }
    }
}
