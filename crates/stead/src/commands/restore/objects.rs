//! Adapts the objects of a whole restore to the directories that it has brought back, and gives the cluster a new
//! identity.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;
use jiff::Timestamp;
use stead_api::Key;
use stead_control::facts::backup::MANAGED_BY;
use stead_control::facts::cluster;
use stead_control::names::{
    CLAIM, CSI_NODE, DIRECTORY_PROVISIONER, IP_ADDRESS, LEASE, NAMESPACE, NODE, NODE_LEASES, POD, REPOSITORY,
    SNAPSHOT_CONTENT, VOLUME, VOLUME_MOVE,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::{JOINED, LAST_ROLL_CALL, ROLL_CALL};
use stead_kinds::persistentvolume::identity::{self, Identity, Record, State};
use stead_kinds::persistentvolume::moves::SEALED;
use stead_kinds::persistentvolume::replicas::{PeerState, RECORD, REPLICATED, Replicas};
use stead_kinds::persistentvolume::{COPY_FROM, SHARED_FROM, directory, reservation};
use stead_planner::claims::name_of;
use stead_planner::history::{Histories, History, RESTORED, Restore};
use stead_planner::selection::Objects;
use stead_serve::recovery::renewal::Renewal;
use stead_store_disk::exported;
use stead_transfer::saved::volume_key;

use crate::complain;

#[derive(Default)]
pub struct Changes {
    /// The new places of the directories, by their names.
    pub places: BTreeMap<String, PathBuf>,
    /// The node that takes over from all other machines.
    pub heir: Option<String>,
    /// For a reset: the store goes on from this revision, and no pod is ready.
    pub restart_at: Option<u64>,
    /// For a reset: what the claim of each of these volumes records in its history.
    pub restores: BTreeMap<String, Restore>,
    /// The restores and choices between copies that are known from elsewhere than the backup.
    pub histories: Histories,
    /// The volumes that get their files from the backup, perhaps in a new directory.
    pub refilled: BTreeSet<String>,
    /// The time up to which the restore knows the lost cluster's data.
    pub known_until: Option<Timestamp>,
    /// Whether no container of the cluster has ever run in this data directory.
    pub is_new_machine: bool,
    /// Whether the original is known to be lost, so that its schedules go on.
    pub takes_over: bool,
    /// The nodes of other machines with volumes. One that is younger than the cluster's backup has no object there.
    pub other_homes: BTreeSet<String>,
    /// The cluster that is lost. Its last backup of all objects may be one of an ancestor.
    pub predecessor: Option<stead_backup_restic::Identity>,
}

/// Makes the file have these objects, some of which are newer than its revision.
pub fn replace(file: &Path, objects: &Objects) -> Result<()> {
    let mut head: Value =
        serde_json::from_str(&BufReader::new(File::open(file)?).lines().next().transpose()?.unwrap_or_default())?;
    let revisions = objects.values().filter_map(|object| object["metadata"]["resourceVersion"].as_str()?.parse().ok());
    head["revision"] = json!(head["revision"].as_u64().max(revisions.max()));
    let mut out = BufWriter::new(File::create(file)?);
    writeln!(out, "{head}")?;
    for (key, object) in objects {
        exported::write_object(&mut out, key, &object.to_bytes())?;
    }
    Ok(out.flush()?)
}

pub fn adapt(file: &Path, changes: &Changes) -> Result<()> {
    let lines = || File::open(file).map(|file| BufReader::new(file).lines());
    let mut joined = changes.other_homes.clone();
    for line in lines()?.skip(1).take_while(|_| changes.is_new_machine) {
        let (key, json) = exported::object_of(&line?)?;
        if key.kind == NODE && changes.heir.as_deref() != Some(&key.name) {
            let node: Value = serde_json::from_slice(&json.unwrap_or_default())?;
            joined.extend(node["metadata"]["labels"].get(JOINED).map(|_| key.name.to_string()));
        }
    }
    let lost = if changes.heir.is_some() { joined.clone() } else { BTreeSet::new() };
    let histories = histories_by_volume(file, &changes.histories)?;
    // A reset leaves the same cluster in its place.
    let renewal = changes.restart_at.is_none().then(Renewal::new).transpose()?;
    let mut has_repositories = false;
    let restarts_pods = changes.restart_at.is_some() || changes.is_new_machine;
    let mut with_addresses = Objects::new();
    let fresh = file.with_extension("new");
    let mut out = BufWriter::new(File::options().write(true).create_new(true).mode(0o600).open(&fresh)?);
    for (number, line) in lines()?.enumerate() {
        let mut line = line?;
        if let (0, Some(revision)) = (number, changes.restart_at) {
            let mut head: Value = serde_json::from_str(&line)?;
            head["revision"] = json!(head["revision"].as_u64().max(Some(revision)));
            line = head.to_string();
        }
        let object = (number > 0).then(|| exported::object_of(&line)).transpose()?;
        has_repositories |= object.as_ref().is_some_and(|(key, _)| key.kind == REPOSITORY);
        if let Some((key, Some(json))) = &object
            && restarts_pods
            && [POD, IP_ADDRESS].contains(&key.kind)
        {
            with_addresses.insert(key.clone(), serde_json::from_slice(json)?);
        }
        let is_concerned = |kind: &str| {
            [NAMESPACE, CLAIM, VOLUME, VOLUME_MOVE].contains(&kind)
                || kind == POD && restarts_pods
                || !lost.is_empty() && [SNAPSHOT_CONTENT, POD, NODE, CSI_NODE, LEASE].contains(&kind)
        };
        let Some((key, Some(json))) = object.filter(|(key, _)| is_concerned(key.kind)) else {
            writeln!(out, "{line}")?;
            continue;
        };
        if let Some(mut value) = adapted(&key, serde_json::from_slice(&json)?, changes, &lost) {
            if let Some(renewal) = renewal.as_ref().filter(|_| key == cluster::key()) {
                // A server that has long been stopped knows only an ancestor of the backup's cluster.
                let saved = stead_transfer::repository::identity::of(&value);
                if let Some(lost) = changes.predecessor.as_ref().filter(|lost| !saved.ancestors.contains(&lost.id)) {
                    value["metadata"]["annotations"][cluster::ID] = json!(lost.id);
                    value["metadata"]["annotations"][cluster::ANCESTORS] = json!(lost.ancestors.join(","));
                }
                renewal.apply(&mut value);
                if let Some(time) = changes.known_until {
                    value["metadata"]["annotations"][RESTORED] = json!(with_gap(History::of(&value), time).to_string());
                }
                if changes.takes_over {
                    put(&mut value["metadata"]["annotations"], cluster::SUSPENDED_SINCE, None);
                }
            }
            if key == Key::new(NAMESPACE, "", NODE_LEASES) {
                begin_epoch(&mut value)?;
            }
            if key.kind == VOLUME && changes.places.contains_key(&*key.name) {
                mark_restored(&mut value);
            }
            if changes.restart_at.is_none() {
                recall_choices(&key, &mut value, &histories, changes);
            }
            if key.kind == POD && changes.is_new_machine {
                withdraw_readiness(&mut value, &joined);
            }
            writeln!(out, "{}{value}}}", &line[..line.len() - json.len() - 1])?;
        }
    }
    for (key, address) in super::addresses::for_store(&with_addresses, &file.with_file_name(""))? {
        exported::write_object(&mut out, &key, &address.to_bytes())?;
    }
    out.into_inner()?.sync_all()?;
    if has_repositories && renewal.is_some() && !changes.takes_over {
        complain!("stead: backups into repositories are {}", cluster::SUSPENSION);
    }
    Ok(fs::rename(fresh, file)?)
}

fn histories_by_volume(file: &Path, known: &Histories) -> Result<BTreeMap<String, History>> {
    let mut objects = Objects::new();
    for line in BufReader::new(File::open(file)?).lines().skip(1) {
        if let (key, Some(json)) = exported::object_of(&line?)?
            && [CLAIM, VOLUME].contains(&key.kind)
        {
            objects.insert(key, serde_json::from_slice(&json)?);
        }
    }
    let mut histories = BTreeMap::new();
    for (key, claim) in objects.iter().filter(|(key, _)| key.kind == CLAIM) {
        let volume = volume_key(claim);
        let settled =
            objects.get(&volume).filter(|volume| volume["metadata"]["annotations"][identity::ADOPT].is_null());
        let record = settled.and_then(Record::of_value);
        histories.insert(volume.name.to_string(), known.of_claim(&name_of(key), claim, record.as_ref()));
    }
    histories.retain(|_, history| !history.is_empty());
    Ok(histories)
}

/// A machine that was away when its copy was given up has no mark of that, so its volume has to tell it.
fn recall_choices(key: &Key, value: &mut Value, histories: &BTreeMap<String, History>, changes: &Changes) {
    if key.kind == CLAIM {
        let volume = volume_key(value).name.clone();
        // Data from the backup has the history that the restore has given it.
        if let Some(history) = histories.get(&*volume).filter(|_| !changes.places.contains_key(&*volume)) {
            value["metadata"]["annotations"][RESTORED] = json!(history.to_string());
        }
    } else if key.kind == VOLUME
        && let Some(history) = histories.get(&*key.name)
        && let Some(record) = Record::of_value(value)
    {
        value["metadata"]["annotations"][identity::RECORD] =
            json!(Record { given_up: history.left(), ..record }.text());
    }
}

pub fn saved_identity(volume: &Value) -> Identity {
    Record::of_value(volume).map(|record| record.identity).unwrap_or_default()
}

/// What the nodes had reported at the time of the backup must not count, also where the start begins no roll call.
fn begin_epoch(namespace: &mut Value) -> Result<()> {
    let annotations = &mut namespace["metadata"]["annotations"];
    annotations[LAST_ROLL_CALL] = json!(stead_host::workspace::new_uuid()?);
    put(annotations, ROLL_CALL, None);
    Ok(())
}

/// The node gives this identity to the restored directory, which gets no pod while another node may have newer data.
fn mark_restored(volume: &mut Value) {
    let annotations = &volume["metadata"]["annotations"];
    let is_movable = annotations["pv.kubernetes.io/provisioned-by"] == DIRECTORY_PROVISIONER
        && annotations[REPLICATED].is_null()
        && annotations[SHARED_FROM].is_null();
    if !is_movable {
        return;
    }
    let saved = saved_identity(volume);
    let uid = volume["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let record = Record::new("", Identity { uid, state: State::Restored, ..saved });
    volume["metadata"]["annotations"][identity::RECORD] = json!(record.text());
}

/// `stead up --wait` would take the readiness in the backup for the present. Pods on other machines may still run.
fn withdraw_readiness(pod: &mut Value, joined: &BTreeSet<String>) {
    let is_here = pod["spec"]["nodeName"].as_str().is_some_and(|node| !joined.contains(node));
    if !is_here || pod["status"]["containerStatuses"][0]["containerID"].is_null() {
        return;
    }
    for condition in pod["status"]["conditions"].as_array_mut().into_iter().flatten() {
        if matches!(condition["type"].as_str(), Some("Ready" | "ContainersReady")) {
            condition["status"] = json!("False");
        }
    }
}

/// A restored cluster notes on kube-system which time it lacks, so that it recognises archives of that time later.
pub fn with_gap(history: History, known_until: Timestamp) -> History {
    history.with(Restore::new(known_until, stead_io::clock::now()))
}

/// `None` leaves the object out.
fn adapted(key: &Key, mut value: Value, changes: &Changes, lost: &BTreeSet<String>) -> Option<Value> {
    let is_lost = |name: &Value| name.as_str().is_some_and(|name| lost.contains(name));
    match key.kind {
        // The copies that it counts on are not in the backup.
        VOLUME_MOVE => return None,
        NODE | CSI_NODE | LEASE if lost.contains(&*key.name) && ["", NODE_LEASES].contains(&&*key.namespace) => {
            return None;
        }
        POD if is_lost(&value["spec"]["nodeName"])
            && !matches!(value["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) =>
        {
            put(&mut value["spec"], "nodeName", None);
            value["status"] = json!({"phase": "Pending", "qosClass": value["status"]["qosClass"]});
            return value["metadata"]["deletionTimestamp"].is_null().then_some(value);
        }
        POD if changes.restart_at.is_some()
            && value["status"]["phase"] == "Running"
            && value["status"]["containerStatuses"][0]["containerID"].is_string() =>
        {
            let mut conditions = value["status"]["conditions"].as_array().cloned().unwrap_or_default();
            conditions.retain(|one| {
                !["Ready", "ContainersReady", "Initialized", "PodReadyToStartContainers"]
                    .iter()
                    .any(|own| one["type"] == *own)
            });
            value["status"] =
                json!({"phase": "Pending", "qosClass": value["status"]["qosClass"], "conditions": conditions});
        }
        SNAPSHOT_CONTENT if is_lost(&value["metadata"]["labels"][MANAGED_BY]) => {
            value["metadata"]["labels"][MANAGED_BY] = json!(changes.heir)
        }
        CLAIM => {
            if value["spec"]["volumeName"].as_str().is_some_and(|name| changes.refilled.contains(name)) {
                put(&mut value["metadata"]["annotations"], stead_planner::seen_files::SEEN_FILES, None);
            }
            if let Some(restore) = value["spec"]["volumeName"].as_str().and_then(|name| changes.restores.get(name)) {
                let history = History::of(&value).with(restore.clone());
                value["metadata"]["annotations"][RESTORED] = json!(history.to_string());
            }
        }
        VOLUME => adapt_volume(&mut value, changes.places.get(&*key.name), changes.heir.as_deref(), is_lost),
        _ => {}
    }
    Some(value)
}

fn adapt_volume(volume: &mut Value, place: Option<&PathBuf>, heir: Option<&str>, is_lost: impl Fn(&Value) -> bool) {
    let affinity = volume["spec"].get("nodeAffinity").cloned().unwrap_or_default();
    let home = &affinity["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0];
    let is_unused = volume["metadata"].get("annotations").is_some_and(|all| all[directory::DIRECTORY_MADE] == "false");
    if let Some(heir) = heir.filter(|_| is_lost(home) && (place.is_some() || is_unused)) {
        volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] =
            json!([heir]);
    }
    let source = if volume["spec"]["local"].is_object() { "local" } else { "hostPath" };
    if let (Some(source), Some(place)) = (volume["spec"].get_mut(source), place) {
        source["path"] = json!(place);
    }
    let Some(annotations) = volume["metadata"].get_mut("annotations") else { return };
    for name in [SEALED, identity::ADOPT, identity::NOTICE, RESTORED, reservation::ORDER] {
        put(annotations, name, None);
    }
    if place.is_some() {
        for name in [directory::RESTORING, directory::RESTORE_COMMAND, directory::RESTORE_RUN] {
            put(annotations, name, None);
        }
    }
    if is_lost(&annotations[COPY_FROM]) {
        annotations[COPY_FROM] = json!(heir);
    }
    // A restored directory gets new replicas. Of the others, the record may no longer be true.
    let record = annotations[RECORD].as_str().and_then(Replicas::parse).filter(|_| place.is_none() && !is_unused);
    put(
        annotations,
        RECORD,
        record.map(|record| json!(Replicas { peer_state: PeerState::Outdated, handover: None, ..record }.text())),
    );
}
