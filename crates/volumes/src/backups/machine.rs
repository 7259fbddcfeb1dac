//! A machine's part in a backup or a restore. All that a session has staged is removed when it ends, however it does.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result, bail};
use stead_backup::inventory::{self, Inventory};
use stead_backup::manifest::{self, Gap, Manifest, Volume};
use stead_backup::orders::Order;
use stead_backup::restore::refill::Refill;
use stead_backup::restore::static_volumes::StaticVolumes;
use stead_control::names::REPOSITORY;
use stead_host::CopyPause;
use stead_host::copy::{Copies, Exclusions, Stamps};
use stead_host::workspace::{Workspace, volume_names};
use stead_io::channel::Channel;
use stead_json::Value;
use stead_repository::{Access, Backup, Member, Run, Task};
use stead_store::Snapshot;

use crate::{Server, host};

/// How long pods stay paused for the other machines to pause theirs.
const PAUSE_WAIT: Duration = Duration::from_secs(10);

struct Machine<'a> {
    server: &'a dyn Server,
    channel: &'a Channel,
    /// The server's, as far as they say where data is.
    objects: Snapshot,
    inventory: Inventory,
    /// Whether the server accepts a backup without the volumes that cannot be read.
    may_leave_out: bool,
    copies: Copies,
    /// Of the copies, by member.
    places: BTreeMap<String, PathBuf>,
    workspace: Option<Workspace>,
}

pub fn serve(server: &dyn Server, channel: &Channel) -> Result<()> {
    let (objects, inventory, copies, places) = Default::default();
    let mut machine =
        Machine { server, channel, objects, inventory, may_leave_out: false, copies, places, workspace: None };
    while let Ok(frame) = channel.frame() {
        match frame.message()? {
            Order::Repositories => channel.answer(Ok(machine.repositories())),
            Order::BackUpCluster { access, retention } => {
                channel.answer(super::cluster::back_up_on_command(server, &access, retention, &mut |progress| {
                    channel.report(progress)
                }))
            }
            Order::Copy { objects, may_leave_out, repository } => {
                machine.may_leave_out = may_leave_out;
                channel.answer(machine.copy(&objects, repository.as_deref()))
            }
            Order::Pause => channel.answer(machine.pause()),
            Order::Resume { .. } => bail!("the pause was too long"),
            Order::Save { access, backup } => channel.answer(machine.save(&access, backup)),
            Order::SaveSnapshots { access, backup, node, snapshots, excluded } => {
                channel.answer(machine.save_snapshots(&access, backup, &node, snapshots, excluded))
            }
            Order::Fetch { access, backup, node, directories, statics } => {
                channel.answer(machine.fetch(&access, backup, &node, directories, statics))
            }
            Order::Install { node, name } => channel.answer(machine.install(&node, &name)),
            Order::CheckRefill(refill) => {
                channel.answer(host(server, &refill.node).and_then(|host| refill.check(host, &server.snapshot())))
            }
            Order::Refill { refill, workspace } => channel.answer(machine.refill(&refill, workspace.as_deref())),
            Order::Measure { node } => channel.answer(machine.measure(&node)),
        }?;
    }
    Ok(())
}

impl Machine<'_> {
    fn workspace(&mut self) -> Result<&Workspace> {
        let workspace = self.workspace.take().map_or_else(|| Workspace::create(self.server.data_dir()), Ok)?;
        Ok(self.workspace.insert(workspace))
    }

    fn run<T: serde::de::DeserializeOwned>(&self, access: &Access, task: &Task) -> Result<T> {
        access.run(task, &mut |progress| self.channel.report(progress))
    }

    fn repositories(&self) -> Vec<Access> {
        let snapshot = self.server.snapshot();
        snapshot.list(REPOSITORY, "").filter_map(|repository| super::access_to(&snapshot, repository).ok()).collect()
    }

    /// The directory with the stamps of the last backup into a repository. They are only a guess at what that has.
    fn last_stamps(&self, repository: Option<&str>) -> Option<PathBuf> {
        let id = repository.filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        Some(self.server.hosts().values().next()?.stamps_file(&format!("repository-{id}")))
    }

    fn take_inventory(&self) -> Result<Inventory> {
        if self.may_leave_out {
            return Ok(Inventory::of_what_is_there(&self.objects, self.server.data_dir()));
        }
        Inventory::take(&self.objects, self.server.data_dir())
    }

    /// The inner error says that a volume is missing.
    fn copy(&mut self, objects: &[(String, Value)], repository: Option<&str>) -> Result<Result<(), String>> {
        self.objects = inventory::snapshot_of(objects)?;
        if self.may_leave_out {
            self.copies.tolerate_failures();
        }
        let sources = match self.take_inventory() {
            Ok(inventory) => inventory.sources,
            Err(error) => return Ok(Err(format!("{error:#}"))),
        };
        self.places.retain(|member, _| sources.contains_key(member));
        drop(self.copies.split_off(|place| self.places.values().any(|known| known == place)));
        for (member, source) in sources {
            if !self.places.contains_key(&member) {
                let node = manifest::node_of(&member)
                    .or(self.server.hosts().keys().next().map(String::as_str))
                    .context("it has no node")?;
                let place = self.workspace()?.beside_volumes(node)?.join(flat(&member));
                let stored = self.last_stamps(repository).and_then(|all| Stamps::read(&all.join(flat(&member))).ok());
                self.copies.add_without(&source.path, &place, source.excluded, stored.unwrap_or_default())?;
                self.places.insert(member, place);
            }
        }
        Ok(Ok(self.copies.catch_up()?))
    }

    /// Answers whether the copies are those of all directories, and waits for the next order. Returns the answer to that.
    fn pause(&mut self) -> Result<u64> {
        let pause = CopyPause::begin(self.server.hosts().values().map(Arc::as_ref), &self.copies.sources())?;
        let inventory = self.take_inventory().ok().filter(|now| now.sources.keys().eq(self.places.keys()));
        self.channel.answer(Ok(inventory.is_some()))?;
        let order = self
            .channel
            .frame_within(PAUSE_WAIT)?
            .context("another machine takes too long to pause its pods")?
            .message()?;
        let (Order::Resume { is_settled: true }, Some(inventory)) = (order, inventory) else { return Ok(0) };
        let paused = pause.settle(&mut self.copies)?;
        self.inventory = inventory;
        crate::warn_of_pause(
            self.server,
            self.inventory.volumes.iter().filter(|one| one.member.is_some()).map(|one| one.name.as_str()),
            paused,
        );
        Ok(paused.as_millis().try_into()?)
    }

    /// Several machines may have the path of one static volume.
    fn unique(&self, member: &str) -> String {
        match (member.split_once('/'), self.server.hosts().keys().next()) {
            (Some((manifest::STATIC, name)), Some(node)) => format!("{}/{node}/{name}", manifest::STATIC),
            _ => member.into(),
        }
    }

    fn save(&mut self, access: &Access, backup: Backup) -> Result<Vec<Volume>> {
        let mut members = Vec::new();
        let all_stamps = self.workspace()?.directory().join("stamps");
        let last_stamps = self.last_stamps(access.id.as_deref());
        // A wrong guess may fail this backup, but not the next one.
        let _ = last_stamps.as_ref().map(fs::remove_dir_all);
        for (name, path) in self.places.clone() {
            if self.copies.failure(&path).is_some() {
                continue;
            }
            let stamps = all_stamps.join(flat(&name));
            self.copies.stamps(&path).write(&stamps)?;
            members.push(Member { name: self.unique(&name), path, stamps: Some(stamps) });
        }
        let copies = std::mem::take(&mut self.copies);
        let mut volumes =
            std::mem::take(&mut self.inventory).complete(copies, &self.places, Copies::finish_without_sync)?;
        for volume in &mut volumes {
            volume.member = volume.member.as_ref().map(|member| self.unique(member));
            volume.node = volume.path.as_ref().and(self.server.hosts().keys().next().cloned());
        }
        while !members.is_empty() {
            let task = Task::Save { backup: backup.clone(), members: members.clone() };
            let Err(error) = self.run::<u64>(access, &task) else { break };
            if !self.may_leave_out || !self.leave_out_unreadable(&mut members, &mut volumes)? {
                return Err(error);
            }
        }
        if let Some(place) = last_stamps {
            let _ = fs::create_dir_all(&place).and_then(|()| fs::rename(all_stamps, &place));
        }
        self.workspace = None;
        Ok(volumes)
    }

    /// A copy that shares the blocks of its source shows a bad one only when it is read. Returns whether one has.
    fn leave_out_unreadable(&self, members: &mut Vec<Member>, volumes: &mut [Volume]) -> Result<bool> {
        let count = members.len();
        for member in std::mem::take(members) {
            // This fails when nobody waits for the backup any more.
            self.channel.require_peer()?;
            let volume = volumes.iter_mut().find(|volume| volume.member.as_ref() == Some(&member.name));
            match volume.zip(read_through(&member.path).err()) {
                Some((volume, error)) => {
                    volume.leave_out(Gap::Unreadable, &format!("{error:#}"));
                    // The next backup must not take its files for stored.
                    member.stamps.map_or(Ok(()), fs::remove_file)?;
                }
                None => members.push(member),
            }
        }
        Ok(members.len() < count)
    }

    fn save_snapshots(
        &mut self,
        access: &Access,
        backup: Backup,
        node: &str,
        snapshots: BTreeMap<String, String>,
        mut excluded: BTreeMap<String, Exclusions>,
    ) -> Result<u64> {
        let host = host(self.server, node)?;
        let mut members = Vec::new();
        for (name, directory) in snapshots {
            let path = host.volume_path(&directory)?;
            // Without stamps, or with those of an earlier release, all files count as changed.
            let mut stamps = Stamps::read(&host.stamps_file(&directory)).unwrap_or_default();
            stamps.excluded = excluded.remove(&name).unwrap_or_default();
            let file = self.workspace()?.directory().join(&directory);
            stamps.write(&file)?;
            members.push(Member { name, path, stamps: Some(file) });
        }
        self.run(access, &Task::Save { backup, members })
    }

    fn fetch(
        &mut self,
        access: &Access,
        backup: String,
        node: &str,
        directories: BTreeMap<String, String>,
        statics: Vec<Volume>,
    ) -> Result<()> {
        let (mut members, statics) = (Vec::new(), Manifest::new(true, statics));
        for (name, directory) in directories {
            host(self.server, node)?.volume_path(&directory)?;
            members.push(Member { name, path: self.workspace()?.beside_volumes(node)?.join(directory), stamps: None });
        }
        let mut places = StaticVolumes::of(&statics);
        members.extend(places.members()?);
        self.run::<()>(access, &Task::Restore { backup, members })?;
        places.finish()
    }

    fn install(&mut self, node: &str, name: &str) -> Result<()> {
        let to = host(self.server, node)?.volume_path(name)?;
        stead_io::files::rename(&self.workspace()?.beside_volumes(node)?.join(name), &to)
    }

    fn refill(&mut self, refill: &Refill, workspace: Option<&str>) -> Result<()> {
        if let Some(name) = workspace {
            self.workspace = Some(Workspace::join(self.server.data_dir(), name)?);
        }
        let host = host(self.server, &refill.node)?;
        let fresh = self.workspace()?.beside_volumes(&refill.node)?.join(&refill.volume);
        refill.perform(host, &fresh, || self.server.snapshot())
    }

    fn measure(&self, node: &str) -> Result<BTreeMap<String, u64>> {
        let host = host(self.server, node)?;
        let bytes = |name: &str| {
            Some(stead_host::usage_of_directory(&fs::canonicalize(host.volume_path(name).ok()?).ok()?).ok()?.bytes)
        };
        let volumes =
            volume_names(self.server.data_dir(), node)?.into_iter().filter(|name| !name.starts_with("snapcontent-"));
        Ok(volumes.filter_map(|name| Some((name.clone(), bytes(&name)?))).collect())
    }
}

/// The name of a file for a member.
fn flat(member: &str) -> String {
    member.replace('/', "-")
}

/// Reads each file of a directory that nobody changes.
fn read_through(root: &Path) -> Result<()> {
    let mut left = vec![PathBuf::new()];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(root.join(&directory))? {
            let entry = entry?;
            let inner = directory.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                left.push(inner);
            } else if entry.file_type()?.is_file() {
                let read = fs::File::open(entry.path()).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
                read.with_context(|| format!("read {}", inner.display()))?;
            }
        }
    }
    Ok(())
}
