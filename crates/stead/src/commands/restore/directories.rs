//! The unpacked directories of a partial restore, and how each becomes that of a new volume or snapshot.
//!
//! Guarantees: the object exists before its directory has its place, and says that it has data only when that place is
//! on disk. Until a claim or a snapshot is bound to it, a label marks it as one that the next restore may delete.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Context, Result};
use jiff::Timestamp;
use stead_api::{Key, KindName};
use stead_backup_format::archive::name_of;
use stead_backup_format::manifest;
use stead_backup_format::manifest::{Manifest, Volume};
use stead_backup_format::static_volumes::{Kept, KeptFiles, StaticVolumes};
use stead_backup_restic::{Access, Member};
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{CLAIM, NODE, SET_BACKUP, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME, VOLUMES_DIRECTORY};
use stead_host::workspace::{self, Workspace};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{DIRECTORY_MADE, RESTORED_FOR};
use stead_kinds::persistentvolume::disks::{self, DISKS, Sizes};
use stead_kinds::persistentvolume::moves::TRANSFERS;
use stead_kinds::stead::set_backup::BackupSpec;
use stead_transfer::protocol::{Answer, Fetch, Order};
use stead_transfer_io::session::Session;

use super::MANAGER;
use crate::commands::backup;
use crate::commands::backup::repository::during;
use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::entry::Holder;

pub struct Directories<'a> {
    client: Client<'a>,
    namespace: &'a str,
    workspace: Workspace,
    /// Those of this machine that are ready.
    nodes: Vec<String>,
    /// By their name in the backup.
    unpacked: BTreeMap<String, Directory>,
    /// With the nodes that have fetched directories from a repository.
    sessions: BTreeMap<String, RefCell<Session>>,
    /// The static volumes that have files, and so get none from the backup.
    pub kept: Kept,
}

pub struct Directory {
    pub node: String,
    /// Its new name and place. The old volume may still exist.
    pub name: String,
    pub path: PathBuf,
    is_installed: Cell<bool>,
    /// Otherwise the session with its node has it.
    is_unpacked_here: bool,
}

/// A node that can fetch directories.
struct Target {
    volumes: PathBuf,
    disks: Sizes,
}

impl<'a> Directories<'a> {
    pub fn new(client: Client<'a>, namespace: &'a str) -> Result<Directories<'a>> {
        let workspace = backup::workspace_with_server(client.data_dir)?;
        let mut nodes = Vec::new();
        for name in workspace::node_names(client.data_dir) {
            let node = client.object(&Key::new(NODE, "", &name))?.unwrap_or_default();
            nodes.extend(is_ready(&node).then_some(name));
        }
        nodes.sort();
        Ok(Directories {
            kept: Kept::new(),
            client,
            namespace,
            workspace,
            nodes,
            unpacked: BTreeMap::new(),
            sessions: BTreeMap::new(),
        })
    }

    /// Where to unpack a directory: on its old node, or else on the first.
    pub fn place(&mut self, member: &str) -> Result<PathBuf> {
        let node = self
            .nodes
            .iter()
            .find(|own| Some(own.as_str()) == manifest::node_of(member))
            .or(self.nodes.first())
            .context("this machine has no node that is ready")?;
        let name = new_name(member, node, &stead_host::named_disks::sizes(self.client.data_dir))?;
        let path = std::path::absolute(workspace::volume_path(self.client.data_dir, node, &name))?;
        stead_host::volumes_disk::require(path.parent().unwrap_or(&path))?;
        let unpacked = self.workspace.beside_volume(node, &name)?.join(&name);
        self.unpacked.insert(
            name_of(member).to_owned(),
            Directory { node: node.clone(), name, path, is_unpacked_here: true, is_installed: false.into() },
        );
        Ok(unpacked)
    }

    /// A path for the record of a backup.
    pub fn scratch(&self) -> PathBuf {
        self.workspace.directory().join(stead_backup_restic::RECORD)
    }

    /// Reads each of these volumes from the backup that the plan has chosen for it.
    pub fn fetch(&mut self, assembly: &Assembly, manifest: &Manifest, needed: &BTreeSet<String>) -> Result<()> {
        for entry in &assembly.catalog.entries {
            let is_wanted = |volume: &&Volume| {
                needed.contains(&volume.name) && volume.member.is_some() && assembly.comes_from(&volume.name, entry)
            };
            let volumes: Vec<&Volume> = manifest.volumes.iter().filter(is_wanted).collect();
            match &entry.holder {
                _ if volumes.is_empty() => {}
                Holder::Repository { access, backup } => {
                    self.download(access, &backup.id, entry.point.time, &volumes)?
                }
                archive => self.unpack(archive, entry.point.time, volumes)?,
            }
        }
        Ok(())
    }

    fn unpack(&mut self, archive: &Holder, time: Timestamp, volumes: Vec<&Volume>) -> Result<()> {
        let (statics, provisioned) = volumes.into_iter().cloned().partition(|volume| volume.path.is_some());
        let mut statics = StaticVolumes::of(&Manifest::new(true, statics), crate::terminal::out::complaint);
        let mut members = statics.members()?;
        for volume in provisioned {
            let path = self.place(&manifest::member(volume.home().unwrap_or_default(), &volume.name))?;
            members.push(Member { name: volume.member.unwrap_or_default(), path });
        }
        archive.read(members)?;
        self.kept.append(&mut statics.kept(|_| Some(time)));
        statics.finish()
    }

    /// Has each volume's old node read it from the repository. The volumes of a node that is gone go to one of the
    /// others, together.
    fn download(&mut self, access: &Access, backup: &str, time: Timestamp, volumes: &[&Volume]) -> Result<()> {
        let usable = |node: Value| {
            let notes = Some(&node["metadata"]["annotations"])
                .filter(|notes| is_ready(&node) && notes[TRANSFERS].is_string())?;
            let volumes = PathBuf::from(notes[VOLUMES_DIRECTORY].as_str()?);
            let disks = disks::parse(notes[DISKS].as_str().unwrap_or_default());
            Some((node["metadata"]["name"].as_str()?.to_owned(), Target { volumes, disks }))
        };
        let nodes: BTreeMap<String, Target> = self.client.objects(NODE, "")?.into_iter().filter_map(usable).collect();
        let mut shares = BTreeMap::<&str, Vec<&Volume>>::new();
        for volume in volumes {
            volume.home().into_iter().for_each(|home| shares.entry(home).or_default().push(volume));
        }
        for (_, volumes) in shares.extract_if(.., |home, _| !nodes.contains_key(*home)).collect::<Vec<_>>() {
            let rank = |node: &&String| {
                let wanted = volumes.iter().filter_map(|volume| disks::disk_of(&volume.name));
                let lacking = wanted.filter(|disk| !nodes[*node].disks.contains_key(*disk)).count();
                (lacking, shares.get(node.as_str()).map(Vec::len))
            };
            let heir = nodes.keys().min_by_key(rank).context("no node is ready")?;
            shares.entry(heir).or_default().extend(volumes);
        }
        let busy: Vec<&str> = shares.keys().copied().collect();
        for (node, volumes) in shares {
            let (statics, provisioned): (Vec<Volume>, Vec<Volume>) =
                volumes.into_iter().cloned().partition(|volume| volume.path.is_some());
            let mut directories = BTreeMap::new();
            let mut session = match self.sessions.remove(node) {
                Some(session) => session.into_inner(),
                None => Session::of_command(self.client.data_dir, node)?,
            };
            for volume in provisioned {
                let member = volume.member.unwrap_or_default();
                let name = new_name(
                    if member.starts_with(manifest::STATIC) { &member } else { &volume.name },
                    node,
                    &nodes[node].disks,
                )?;
                let path = disks::path_of(&nodes[node].volumes, &name);
                directories.insert(member, name.clone());
                self.unpacked.insert(
                    volume.name,
                    Directory { node: node.into(), path, name, is_unpacked_here: false, is_installed: false.into() },
                );
            }
            session.send(Order::Fetch(Fetch {
                access: access.clone(),
                backup: backup.into(),
                node: node.into(),
                directories,
                reports_kept: !statics.is_empty(),
                statics,
            }))?;
            self.sessions.insert(node.into(), session.into());
        }
        for (node, session) in self.sessions.iter_mut().filter(|(node, _)| busy.contains(&node.as_str())) {
            let answer = during(&format!("reading volumes on {node}"), |watcher| session.get_mut().receive(watcher))
                .with_context(|| format!("node {node}"))?;
            let Answer::Kept(oldest_files) = answer else { continue };
            for (name, oldest) in oldest_files {
                let saved = volumes.iter().copied().find(|volume| volume.name == name);
                self.kept.insert(name, KeptFiles::of(oldest, saved, Some(time)));
            }
        }
        Ok(())
    }

    pub fn get(&self, old_name: &str) -> Option<&Directory> {
        self.unpacked.get(old_name)
    }

    /// Creates a volume or a snapshot content, and gives it the directory.
    pub fn install(&self, directory: &Directory, kind: KindName, mut object: Value) -> Result<()> {
        object["metadata"]["labels"][RESTORED_FOR] = json!(self.namespace);
        object["metadata"]["annotations"][DIRECTORY_MADE] = json!("false");
        self.client.create_object(kind, &object, MANAGER)?;
        let Directory { node, name, path, is_installed, is_unpacked_here } = directory;
        match self.sessions.get(node).filter(|_| !is_unpacked_here) {
            _ if is_installed.get() => {}
            Some(session) => {
                session
                    .borrow_mut()
                    .call(Order::Install { node: node.clone(), name: name.clone() }, &mut |_| Ok(()))?;
            }
            None => {
                fs::rename(self.workspace.beside_volume(node, name)?.join(name), path)
                    .with_context(|| format!("make {}", path.display()))?;
                rustix::fs::syncfs(File::open(path)?)?;
            }
        }
        is_installed.set(true);
        let key = Key::new(kind, "", object["metadata"]["name"].as_str().unwrap_or_default());
        self.client.patch_object(&key, &json!({"metadata": {"annotations": {DIRECTORY_MADE: "true"}}}))
    }

    /// Deletes the volumes and snapshot contents whose claim or snapshot a restore into this namespace has not got to.
    pub fn delete_leftovers(&self) -> Result<()> {
        for (kind, policy) in [(VOLUME, "persistentVolumeReclaimPolicy"), (SNAPSHOT_CONTENT, "deletionPolicy")] {
            for object in self.client.objects(kind, &format!("{RESTORED_FOR}%3D{}", self.namespace))? {
                if !self.is_awaited(&object)? {
                    let meta = &object["metadata"];
                    let mut patch = json!({"spec": {policy: "Delete"}});
                    // It may be bound at this moment.
                    patch["metadata"] = json!({"resourceVersion": meta["resourceVersion"]});
                    let key = Key::new(kind, "", meta["name"].as_str().unwrap_or_default());
                    self.client.patch_object(&key, &patch)?;
                    self.client.delete_object(&key)?;
                }
            }
        }
        Ok(())
    }

    fn is_awaited(&self, object: &Value) -> Result<bool> {
        let meta = &object["metadata"];
        let spec = &object["spec"];
        let user = |kind: KindName, field: &str| -> Result<Value> {
            let Some(name) = spec[field]["name"].as_str() else { return Ok(Value::Null) };
            Ok(self.client.object(&Key::new(kind, self.namespace, name))?.unwrap_or_default())
        };
        let backup = &meta["labels"][stead_control::facts::backup::RETAINED_ID];
        let may_need_it = |one: &Value| match BackupSpec::of_value(one) {
            Ok(spec) => spec.retained_from.as_deref() == backup.as_str(),
            // In doubt the data stays.
            Err(_) => true,
        };
        Ok(meta["deletionTimestamp"].is_string()
            || user(CLAIM, "claimRef")?["spec"]["volumeName"] == meta["name"]
            || user(SNAPSHOT, "volumeSnapshotRef")?["spec"]["source"]["volumeSnapshotContentName"] == meta["name"]
            || backup.is_string() && self.client.objects(SET_BACKUP, "")?.iter().any(may_need_it))
    }
}

impl Directory {
    pub fn is_installed(&self) -> bool {
        self.is_installed.get()
    }
}

fn new_name(member: &str, node: &str, offered: &Sizes) -> Result<String> {
    let mut disk = disks::disk_of(name_of(member));
    if let Some(lacking) = disk.take_if(|disk| !offered.contains_key(*disk)) {
        crate::complain!(
            "stead: node {node} has no disk {lacking}, so {} goes beside its other volumes",
            name_of(member)
        );
    }
    let is_volume = member.starts_with(manifest::STATIC) || name_of(member).starts_with("pvc-");
    let kind = if is_volume { "pvc" } else { "snapcontent" };
    Ok(disks::name_on(format!("{kind}-{}", workspace::new_uuid()?), disk))
}

pub fn is_ready(node: &Value) -> bool {
    list(&node["status"]["conditions"]).iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}
