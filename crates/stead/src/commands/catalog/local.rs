//! What the running cluster adds to the catalogue: the points on its own disks, and what it knows of the others.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result};
use stead_api::{Key, KindName};
use stead_backup_format::archived_claims;
use stead_client::Client;
use stead_control::facts::backup::{HOOKS_ONLY, MANAGED_BY, RETAINED_ID};
use stead_control::facts::volume::trace_of;
use stead_control::names::{NODE, POD, REPOSITORY, SET_BACKUP, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME};
use stead_control::{configuration, retained_backup};
use stead_json::{Value, json};
use stead_kinds::statefulset::addresses::POD_ADDRESSES;
use stead_kinds::stead::repository::RepositoryStatus;
use stead_kinds::stead::set_backup::{
    BackupSpec, BackupStatus, CopiedClaim, DeletionPolicy, RetainedRecord, SetBackup,
};
use stead_kinds::stead::{Phase, Status};
use stead_planner::claims::{Claims, KINDS, claims_in};
use stead_planner::point::Point;
use stead_planner::selection::{Objects, controller};
use stead_planner::start::Start;
use stead_planner::traces::{ArchivedClaims, Traces};
use stead_planner::{coordination, target};
use stead_transfer::manifest::Manifest;
use stead_transfer::protocol::SetRecord;
use stead_transfer::saved::{Saved, node_of};

use super::entry::{Entry, Holder};
use super::{Catalog, retained};

/// On the snapshots of an undo: the status of the claim's custom resource.
pub const OWNER_STATUS: &str = "stead.local/owner-status";
/// On the same: the Endpoints and ConfigMaps in which the members of the claim's set coordinated.
pub const COORDINATION: &str = "stead.local/coordination";

#[derive(Clone, Default)]
pub struct Snapshots {
    /// By `NAMESPACE/CLAIM`.
    pub of_claims: BTreeMap<String, Snapshot>,
    /// The SetBackup that brings a retained backup back into its namespace.
    pub adoption: Option<Value>,
}

#[derive(Clone)]
pub struct Snapshot {
    pub name: String,
    /// Empty for that of a CSI driver.
    pub node: String,
    pub directory: String,
    /// The name of the PersistentVolume that it was taken of.
    pub volume: String,
    pub owner_status: Option<Value>,
    /// `None` if an earlier release has taken it.
    pub start: Option<Start>,
}

/// The objects of these kinds in a namespace, or with "" in all.
pub fn read(client: Client, namespace: &str, kinds: &[KindName]) -> Result<Objects> {
    let mut objects = Objects::new();
    for kind in kinds {
        for object in client.objects_in(kind, namespace)? {
            let [namespace, name] =
                ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
            objects.insert(Key::new(kind, namespace, name), object);
        }
    }
    Ok(objects)
}

/// Today's claims of a namespace, or with "" of all.
pub fn live_claims(client: Client, namespace: &str) -> Result<Claims> {
    Ok(claims_in(&read(client, namespace, &KINDS)?))
}

/// The same as the status counts.
fn traces(client: Client, namespace: &str, volumes: &Objects, archived: &ArchivedClaims) -> Result<Traces> {
    let mut traces = Traces::default();
    for (name, namesakes) in archived {
        for claim in namesakes {
            traces.add(name.clone(), claim.time);
        }
    }
    for (claim, time) in volumes.values().filter_map(trace_of) {
        traces.add(claim, time);
    }
    let contents = read(client, "", &[SNAPSHOT_CONTENT])?;
    let content = |name: &str| contents.get(&Key::new(SNAPSHOT_CONTENT, "", name)).cloned();
    let snapshots = read(client, namespace, &[SNAPSHOT])?;
    traces.add_snapshots(snapshots.values().filter_map(|one| Point::of_snapshot(one, content)));
    Ok(traces)
}

impl Catalog {
    /// Adds the findings of checks, and the results of drills that have not reached their repository yet.
    pub fn add_findings(&mut self, client: Client) -> Result<()> {
        self.add_notes_in(client.data_dir)?;
        let namespace = &self.query.target.namespace;
        self.live = live_claims(client, namespace)?;
        let nodes = read(client, "", &[NODE])?;
        let has_node =
            |volume: &Value| node_of(volume).is_some_and(|node| nodes.contains_key(&Key::new(NODE, "", node)));
        let volumes = read(client, "", &[VOLUME])?;
        self.retained = retained::by_claim(volumes.values(), has_node);
        self.archived = archived_claims::read(client.data_dir);
        self.traces = traces(client, namespace, &volumes, &self.archived)?;
        self.traces.add_to(&mut self.live);
        let backups = read(client, namespace, &[SET_BACKUP])?;
        add_failed_drills(&backups, &mut self.entries);
        let statuses = Vec::from_iter(backups.values().map(BackupStatus::of_value));
        let mut damaged = Vec::new();
        for repository in client.objects_in(REPOSITORY, "")? {
            damaged.extend(RepositoryStatus::of_value(&repository).damaged_backups.unwrap_or_default());
        }
        for Entry { point, .. } in &mut self.entries {
            if let Some(status) = statuses.iter().find(|status| status.id.as_ref() == Some(&point.id))
                && status.drill_result != status.stored_drill_result
            {
                point.drill = status.drill_result;
                point.was_checked = status.was_checked == Some(true);
            }
            if damaged.contains(&point.id) {
                point.damage.get_or_insert_with(|| "the last check has found data of it missing or corrupt".into());
            }
        }
        Ok(())
    }

    pub fn add_local(&mut self, client: Client) -> Result<()> {
        let namespace = &self.query.target.namespace;
        let mut objects = read(client, namespace, &[SET_BACKUP, SNAPSHOT])?;
        objects.extend(read(client, "", &[SNAPSHOT_CONTENT])?);
        let mut entries: Vec<Entry> = Vec::new();
        for (key, object) in objects.iter().filter(|(_, object)| object["metadata"]["deletionTimestamp"].is_null()) {
            match key.kind {
                SET_BACKUP => entries.extend(of_backup(client, &objects, object)?),
                SNAPSHOT => self.add_snapshot(&objects, key, &mut entries),
                _ => {
                    let Some(backup) = retained(&objects, object) else { continue };
                    entries.extend(of_backup(client, &objects, &backup)?);
                }
            }
        }
        add_failed_drills(&objects, &mut entries);
        // Of any other application than a set, a local backup has only the claims.
        for Entry { point, .. } in
            entries.iter_mut().filter(|entry| ![target::SET, target::CLAIM].contains(&&*entry.point.scope.kind))
        {
            for (name, claim) in &mut point.claims {
                let Some(live) = self.live.get(name) else { continue };
                *claim = stead_planner::claims::Claim { created: claim.created, ..live.clone() };
            }
        }
        self.add(entries);
        Ok(())
    }

    fn add_snapshot(&self, objects: &Objects, key: &Key, entries: &mut Vec<Entry>) {
        let content = |name: &str| objects.get(&Key::new(SNAPSHOT_CONTENT, "", name)).cloned();
        let Some(mut point) = Point::of_snapshot(&objects[key], content) else { return };
        let claim = format!("{}/{}", key.namespace, point.scope.name);
        let mut saved = Saved { objects: Objects::new(), manifest: Manifest::new(true, Vec::new()) };
        let size = objects[key]["status"]["restoreSize"].as_str().unwrap_or("1Gi").to_owned();
        let spec = Some(json!({"accessModes": ["ReadWriteOnce"]}));
        let copied = CopiedClaim { claim: point.scope.name.clone(), size, spec, ..CopiedClaim::default() };
        saved.add_claim(&key.namespace, &BackupStatus::default(), &copied);
        let addresses = objects[key]["metadata"]["annotations"][POD_ADDRESSES].as_str().unwrap_or_default();
        for (pod, ip) in serde_json::from_str::<BTreeMap<String, Ipv4Addr>>(addresses).unwrap_or_default() {
            saved.manifest.addresses.insert(Key::new(POD, &key.namespace, &pod), ip);
        }
        // A snapshot tells nothing of its application, and alone brings a deleted claim back only if that is named.
        if let Some(live) = self.live.get(&claim) {
            let created = if live.owns(point.saved(&claim)) { live.created } else { None };
            point.claims.insert(claim.clone(), stead_planner::claims::Claim { created, ..live.clone() });
        } else if self.query.target.kind == target::CLAIM {
            point.claims = claims_in(&saved.objects);
        }
        let outlines = objects[key]["metadata"]["annotations"][COORDINATION].as_str().unwrap_or_default();
        for object in serde_json::from_str::<Vec<Value>>(outlines).unwrap_or_default() {
            let key = coordination::key_of(&key.namespace, &object);
            // A tenant can write this annotation, and must not get more than such a state from it.
            let mut outline = coordination::outline(&object);
            outline["metadata"]["namespace"] = json!(&*key.namespace);
            saved.objects.insert(key, outline);
        }
        let snapshot = snapshot_of(objects, key, None);
        let is_same = |one: &&mut Entry| {
            one.point.form == point.form && one.point.id == point.id && one.point.scope.namespace == *key.namespace
        };
        if let Some(Entry { point: group, holder: Holder::Snapshots(all), saved: Some(known) }) =
            entries.iter_mut().find(is_same)
        {
            group.held.extend(point.held);
            group.damaged_claims.extend(point.damaged_claims);
            group.claims.extend(point.claims);
            all.of_claims.insert(claim, snapshot);
            known.manifest.addresses.extend(saved.manifest.addresses);
            known.objects.extend(saved.objects);
            known.manifest.volumes.extend(saved.manifest.volumes);
        } else {
            let holder = Holder::Snapshots(Snapshots { of_claims: [(claim, snapshot)].into(), adoption: None });
            entries.push(Entry { point, holder, saved: Some(saved) });
        }
    }
}

fn add_failed_drills(objects: &Objects, entries: &mut [Entry]) {
    for (key, owner) in objects.iter().filter(|(key, _)| key.kind == SET_BACKUP) {
        let drill = BackupStatus::of_value(owner).drill;
        entries.iter_mut().for_each(|entry| entry.point.add_failure_in(&key.namespace, &drill));
    }
}

fn snapshot_of(objects: &Objects, key: &Key, content: Option<&str>) -> Snapshot {
    let object = objects.get(key).cloned().unwrap_or_default();
    let content = content.or(object["status"]["boundVolumeSnapshotContentName"].as_str()).unwrap_or_default();
    let content = objects.get(&Key::new(SNAPSHOT_CONTENT, "", content)).cloned().unwrap_or_default();
    Snapshot {
        name: key.name.to_string(),
        node: content["metadata"]["labels"][MANAGED_BY].as_str().unwrap_or_default().into(),
        directory: content["status"]["snapshotHandle"].as_str().unwrap_or_default().into(),
        volume: content["spec"]["source"]["volumeHandle"].as_str().unwrap_or_default().into(),
        start: Start::noted_on(&content),
        owner_status: object["metadata"]["annotations"][OWNER_STATUS]
            .as_str()
            .and_then(|text| serde_json::from_str(text).ok()),
    }
}

fn of_backup(client: Client, objects: &Objects, object: &Value) -> Result<Option<Entry>> {
    let meta = &object["metadata"];
    let [namespace, name] = ["namespace", "name"].map(|field| meta[field].as_str().unwrap_or_default());
    let Ok(backup) = SetBackup::of_value(object) else { return Ok(None) };
    let is_passing = controller(object).is_some_and(|owner| owner["kind"] == "StatefulSet")
        || meta["annotations"][HOOKS_ONLY].is_string();
    if backup.spec.repository.is_some() || is_passing {
        return Ok(None);
    }
    let Some(mut point) = Point::of_set_backup(namespace, name, &backup) else { return Ok(None) };
    let mut snapshots = Snapshots { adoption: meta["uid"].is_null().then(|| object.clone()), ..Snapshots::default() };
    for volume in &backup.status.volumes {
        let key = Key::new(SNAPSHOT, namespace, volume.snapshot.as_deref().unwrap_or_default());
        let mut snapshot = snapshot_of(objects, &key, volume.content.as_deref());
        // A tenant may be able to write the status, and must not name the data of another namespace there.
        let content = volume.content.as_ref().and_then(|name| objects.get(&Key::new(SNAPSHOT_CONTENT, "", name)));
        if content.is_some_and(|content| content["spec"]["volumeSnapshotRef"]["namespace"] != namespace) {
            snapshot.directory.clear();
        }
        if snapshot.directory.is_empty() {
            point.damage.get_or_insert_with(|| format!("the snapshot of claim {} is gone", volume.claim));
        }
        snapshots.of_claims.insert(format!("{namespace}/{}", volume.claim), snapshot);
    }
    let mut copies = Vec::new();
    for entry in &backup.status.configuration {
        let key = entry.copy.as_ref().map(|copy| Key::new(configuration::kind_of(entry), namespace, copy));
        copies.push(key.map_or(Ok(None), |key| client.object(&key))?.unwrap_or_default());
    }
    let record = SetRecord { backup: object.clone(), configuration: copies.into(), ..SetRecord::default() };
    let saved = Saved::of_set(&record, &mut point).with_context(|| format!("setbackup {name}"))?;
    Ok(Some(Entry { point, holder: Holder::Snapshots(snapshots), saved: Some(saved) }))
}

/// The SetBackup that a content has outlived.
fn retained(objects: &Objects, content: &Value) -> Option<Value> {
    let meta = &content["metadata"];
    let record = RetainedRecord::parse(meta["annotations"][retained_backup::RECORD].as_str()?)?;
    let reference = &content["spec"]["volumeSnapshotRef"];
    let namespace = reference["namespace"].as_str()?;
    if objects.contains_key(&Key::new(SNAPSHOT, namespace, reference["name"].as_str()?)) {
        return None;
    }
    let spec = BackupSpec {
        ordinal: record.ordinal,
        retained_from: Some(meta["labels"][RETAINED_ID].as_str()?.into()),
        when_namespace_deleted: Some(DeletionPolicy::Retain),
        ..BackupSpec::of_set(&record.stateful_set)
    };
    let mut backup = spec.object(json!({"namespace": namespace, "name": record.name}));
    BackupStatus { phase: Phase::Ready, ..record.status }.write_to(&mut backup);
    Some(backup)
}
