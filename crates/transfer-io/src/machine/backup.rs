//! Stages all volumes of this machine for a backup of the cluster, in a workspace that goes with its last user.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io};

use anyhow::{Context, Result, ensure};
use stead_backup_format::inventory::{self, Inventory};
use stead_backup_restic::{Access, Backup, Source, Task};
use stead_control::facts::volume::retained_since;
use stead_control::names::VOLUME;
use stead_file_tree::contents::last_change;
use stead_file_tree::copy::Copies;
use stead_host::workspace::Workspace;
use stead_io::channel::Channel;
use stead_json::Value;
use stead_kinds::persistentvolume::directory::{BEING_RESTORED, is_being_restored};
use stead_node::volume_store::name_of;
use stead_store::Snapshot;
use stead_transfer::FailureKind;
use stead_transfer::limits::CLOSED_COPY_TIMEOUT;
use stead_transfer::manifest::{self, Gap, Volume};
use stead_transfer::moment::volumes_changed;
use stead_transfer::protocol::{Answer, Destination};

use super::preload::{keeper_of, ledger_of_member};
use crate::{Server, repository};

pub struct Staging<'a> {
    server: &'a dyn Server,
    destination: Destination,
    /// The server's volumes, claims and nodes.
    objects: Snapshot,
    inventory: Inventory,
    /// The directory of each volume that is copied, by the volume's name.
    pub sources: BTreeMap<String, PathBuf>,
    /// Of the static volumes, from before their copies.
    last_changes: BTreeMap<String, Option<jiff::Timestamp>>,
    /// Where each member is copied to.
    places: BTreeMap<String, PathBuf>,
    workspace: Workspace,
    /// When each volume was first found closed.
    closed_since: BTreeMap<String, Instant>,
}

impl<'a> Staging<'a> {
    pub fn new(server: &'a dyn Server, destination: Destination) -> Result<Staging<'a>> {
        let workspace = match &destination {
            Destination::Repository { .. } => Workspace::create(server.data_dir())?,
            Destination::Archive { workspace, .. } => Workspace::join(server.data_dir(), workspace)?,
        };
        Ok(Staging {
            server,
            destination,
            objects: Snapshot::default(),
            inventory: Inventory::default(),
            sources: BTreeMap::new(),
            last_changes: BTreeMap::new(),
            places: BTreeMap::new(),
            workspace,
            closed_since: BTreeMap::new(),
        })
    }

    fn may_leave_out(&self) -> bool {
        matches!(self.destination, Destination::Repository { may_leave_out: true, .. })
    }

    /// With a ledger, the copy of the member is thin.
    fn ledger(&self, member: &str) -> Option<PathBuf> {
        let Destination::Repository { id: Some(id), .. } = &self.destination else { return None };
        ledger_of_member(self.server, member, id)
    }

    fn take_inventory(&mut self) -> Result<Inventory> {
        let mut inventory = if self.may_leave_out() {
            Inventory::of_what_is_there(&self.objects, self.server.data_dir())
        } else {
            let taken = Inventory::take(&self.objects, self.server.data_dir());
            taken.map_err(|error| FailureKind::Damaged.because(format!("{error:#}")))?
        };
        self.leave_out_closed(&mut inventory)?;
        Ok(inventory)
    }

    /// Another machine may have newer data than a closed copy (Truthful). A move closes its volume only briefly.
    fn leave_out_closed(&mut self, inventory: &mut Inventory) -> Result<()> {
        let mut awaited = None;
        for volume in &mut inventory.volumes {
            let Some(why) = self.why_closed(volume) else { continue };
            let since = self.closed_since.entry(volume.name.clone()).or_insert_with(Instant::now);
            if since.elapsed() < CLOSED_COPY_TIMEOUT {
                awaited = Some(why);
                continue;
            }
            ensure!(self.may_leave_out(), FailureKind::Damaged.because(format!("{why}; see `stead status`")));
            inventory.sources.remove(volume.member.as_deref().unwrap_or_default());
            volume.leave_out(Gap::Unreadable, &why);
        }
        match awaited {
            Some(why) => Err(FailureKind::Busy.because(why).into()),
            None => Ok(()),
        }
    }

    fn why_closed(&self, volume: &Volume) -> Option<String> {
        // Nobody would open an orphan, and it is the data of no claim.
        let object = self.objects.find(VOLUME, "", &volume.name)?;
        let host = self.server.hosts().get(volume.home()?)?;
        if is_being_restored(object) && retained_since(&object.value()).is_some() {
            let name = &volume.name;
            return Some(format!(
                "{} was deleted during a restore, so its volume {name} may be incomplete; `kubectl delete pv {name}` \
                 gives that up, and keeps its directory",
                volume.of
            ));
        }
        if is_being_restored(object) {
            return Some(format!("{} {BEING_RESTORED}", volume.of));
        }
        Some(host.require_open(&host.volume_path(&volume.name).ok()?).err()?.to_string())
    }

    /// A volume is copied onto its own disk, where the two can share their blocks.
    fn new_place(&self, member: &str) -> Result<PathBuf> {
        let node = keeper_of(self.server, member);
        let root = match (node, &self.destination) {
            (None, _) | (_, Destination::Archive { is_in_one_directory: true, .. }) => self.workspace.directory(),
            (Some(node), _) => self.workspace.beside_volume(node, name_of(Path::new(member)))?,
        };
        let place = root.join(member);
        fs::create_dir_all(place.parent().unwrap_or(&root))?;
        Ok(place)
    }

    /// Makes the copies those of the volumes that these objects name.
    pub fn select(&mut self, objects: &[(String, Value)], copies: &mut Copies) -> Result<()> {
        self.objects = inventory::snapshot_of(objects)?;
        if self.may_leave_out() {
            copies.tolerate_failures();
        }
        let Inventory { volumes, sources, .. } = self.take_inventory()?;
        let path_of = |volume: &Volume| Some((volume.name.clone(), sources.get(volume.member.as_ref()?)?.path.clone()));
        self.sources = volumes.iter().filter_map(path_of).collect();
        // A restored volume would lack the last change of an excluded file.
        for volume in volumes.iter().filter(|volume| volume.path.is_some() && volume.excluded.is_empty()) {
            if let Some(path) = self.sources.get(&volume.name) {
                self.last_changes
                    .entry(volume.name.clone())
                    .or_insert_with(|| last_change(path, stead_io::clock::now()));
            }
        }
        self.places.retain(|member, _| sources.contains_key(member));
        copies.retain(|place| self.places.values().any(|known| known == place));
        for (member, source) in sources {
            if !self.places.contains_key(&member) {
                let place = self.new_place(&member)?;
                copies.add_without(&source.path, &place, source.excluded, self.ledger(&member))?;
                self.places.insert(member, place);
            }
        }
        Ok(())
    }

    /// Notes which volumes exist while the pods are frozen. Fails unless those are the ones that were copied.
    pub fn fix_inventory(&mut self) -> Result<()> {
        self.inventory = self.take_inventory().map_err(|_| volumes_changed())?;
        ensure!(self.inventory.sources.keys().eq(self.places.keys()), volumes_changed());
        for volume in &mut self.inventory.volumes {
            volume.last_change = self.last_changes.get(&volume.name).copied().flatten();
        }
        Ok(())
    }

    pub fn copied_volumes(&self) -> impl Iterator<Item = &str> {
        self.inventory.volumes.iter().filter(|volume| volume.member.is_some()).map(|volume| volume.name.as_str())
    }

    pub fn stage(self, copies: Copies) -> Result<Answer> {
        let volumes = self.inventory.complete(copies, &self.places, Copies::finish)?;
        Ok(Answer::Staged { volumes, places: self.places })
    }

    /// Several machines may have the path of one static volume.
    fn unique(&self, member: &str) -> String {
        match (member.split_once('/'), self.server.hosts().keys().next()) {
            (Some((manifest::STATIC, name)), Some(node)) => format!("{}/{node}/{name}", manifest::STATIC),
            _ => member.into(),
        }
    }

    pub fn save(
        mut self,
        mut copies: Copies,
        channel: &Channel,
        access: &Access,
        backup: &Backup,
    ) -> Result<Vec<Volume>> {
        let mut members = Vec::new();
        copies.complete()?;
        for (name, path) in self.places.iter().filter(|(_, path)| copies.failure(path).is_none()) {
            let is_thin = self.ledger(name).is_some();
            members.push(Source {
                name: self.unique(name),
                path: path.clone(),
                excluded: copies.exclusions(path),
                is_thin,
            });
        }
        let mut volumes =
            std::mem::take(&mut self.inventory).complete(copies, &self.places, Copies::finish_without_sync)?;
        for volume in &mut volumes {
            volume.member = volume.member.as_ref().map(|member| self.unique(member));
            volume.node = volume.path.as_ref().and(self.server.hosts().keys().next().cloned());
        }
        while !members.is_empty() {
            let task = Task::Save { backup: backup.clone(), members: members.clone() };
            let Err(error) =
                repository::run::<u64>(self.server, access, &task, &mut |progress| channel.report(progress))
            else {
                break;
            };
            if !self.may_leave_out() || !leave_out_unreadable(channel, &mut members, &mut volumes)? {
                return Err(error);
            }
        }
        Ok(volumes)
    }
}

/// A copy that shares the blocks of its source shows a bad one only when it is read. Returns whether one has.
fn leave_out_unreadable(channel: &Channel, members: &mut Vec<Source>, volumes: &mut [Volume]) -> Result<bool> {
    let count = members.len();
    for member in std::mem::take(members) {
        // This fails when nobody waits for the backup any more.
        channel.require_peer()?;
        let volume = volumes.iter_mut().find(|volume| volume.member.as_ref() == Some(&member.name));
        match volume.zip(read_through(&member).err()) {
            Some((volume, error)) => volume.leave_out(Gap::Unreadable, &format!("{error:#}")),
            None => members.push(member),
        }
    }
    Ok(members.len() < count)
}

/// Reads all data that a copy has.
fn read_through(copy: &Source) -> Result<()> {
    for (path, contents) in copy.outline()?.files() {
        let Some(staged) = &contents.staged else { continue };
        let read = fs::File::open(copy.path.join(staged)).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
        read.with_context(|| format!("read {}", path.display()))?;
    }
    Ok(())
}
