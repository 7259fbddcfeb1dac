//! The server's part of `stead backup`: everything that a backup has, at one moment, in a workspace that the command archives.
//!
//! Guarantee: the volumes are those that the objects of that moment name. If one of them is missing, there is no backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use stead_disk::exported;
use stead_host::copy::{Copies, Stamps};
use stead_host::room::Room;
use stead_host::workspace::{self, Workspace};
use stead_host::{CopyPause, Host};
use stead_json::{Value, json};
use stead_store::Snapshot;

use crate::inventory::Inventory;
use crate::manifest::{self, Manifest, Volume};

/// The cluster's keys in the data directory.
pub const KEYS: &str = "pki";
/// Volumes may be made while others are copied. Each such time takes another attempt, which copies only what is new.
const ATTEMPTS_MAX: usize = 20;

pub struct Staging {
    /// Returns the newest durable objects.
    pub objects: Box<dyn Fn() -> Snapshot + Send>,
    /// From the data directory to the backup's.
    pub copy_settings: fn(&Path, &Path) -> Result<()>,
    pub hosts: BTreeMap<String, Arc<Host>>,
    pub data_dir: PathBuf,
    pub workspace: Workspace,
    pub is_in_one_directory: bool,
}

impl Staging {
    /// `end_hooks` is called when the volumes are copied, and returns the failures of the sets' hooks.
    pub fn prepare(self, has_volumes: bool, end_hooks: impl FnOnce() -> Vec<String>) -> Result<Value> {
        let (snapshot, volumes, paused) =
            if has_volumes { self.copy_volumes()? } else { (self.snapshot(), Vec::new(), Duration::ZERO) };
        let to = self.workspace.directory();
        let manifest = Manifest { hook_failures: end_hooks(), ..Manifest::new(has_volumes, volumes.clone()) };
        let objects = write_record(&self.data_dir, &to, &snapshot, &manifest)?;
        (self.copy_settings)(&self.data_dir, &to)?;
        let members = volumes.iter().filter_map(|volume| volume.member.as_deref());
        let staged = members.map(|member| Ok(json!([member, self.place(member)?]))).collect::<Result<Vec<_>>>()?;
        let answer = json!({"directory": to, "objects": objects, "volumes": staged.len(), "staged": staged,
            "volumeBytes": volumes.iter().map(|volume| volume.bytes).sum::<u64>(),
            "pausedMilliseconds": u64::try_from(paused.as_millis()).unwrap_or(u64::MAX), "revision": snapshot.revision()});
        if self.is_in_one_directory {
            self.workspace.hand_over();
        }
        Ok(answer)
    }

    fn snapshot(&self) -> Snapshot {
        (self.objects)()
    }

    /// Where a volume is copied to: on the disk of its node's volumes, where it can share their blocks.
    fn place(&self, member: &str) -> Result<PathBuf> {
        let node = manifest::node_of(member).or(self.hosts.keys().next().map(String::as_str));
        let root = match node.filter(|_| !self.is_in_one_directory) {
            Some(node) => self.workspace.beside_volumes(node)?,
            None => self.workspace.directory(),
        };
        let place = root.join(member);
        fs::create_dir_all(place.parent().unwrap_or(&root))?;
        Ok(place)
    }

    /// Returns the objects and the volumes of one moment, and how long pods were paused for that.
    fn copy_volumes(&self) -> Result<(Snapshot, Vec<Volume>, Duration)> {
        let (mut copies, mut places) = (Copies::default(), BTreeMap::new());
        let mut inventory = Inventory::take(&self.snapshot(), &self.data_dir);
        // A volume may have been deleted between the look at the objects and that at the disk.
        inventory = inventory.or_else(|_| Inventory::take(&self.snapshot(), &self.data_dir));
        let mut inventory = inventory?;
        for _ in 0..ATTEMPTS_MAX {
            for (member, source) in &inventory.sources {
                if !places.contains_key(member) {
                    places.insert(member.clone(), self.place(member)?);
                    copies.add_without(&source.path, &places[member], source.excluded.clone(), Stamps::default())?;
                }
            }
            copies.catch_up()?;
            let pause = CopyPause::begin(self.hosts.values().map(Arc::as_ref), &copies.sources())?;
            let snapshot = self.snapshot();
            inventory = Inventory::take(&snapshot, &self.data_dir)?;
            let wanted: Option<BTreeSet<&Path>> =
                inventory.sources.keys().map(|member| places.get(member).map(PathBuf::as_path)).collect();
            let Some(wanted) = wanted else { continue };
            let _deleted = copies.split_off(|place| wanted.contains(place));
            let paused = pause.settle(&mut copies)?;
            return Ok((snapshot, inventory.complete(copies, &places, Copies::finish)?, paused));
        }
        bail!("new volumes are made faster than they can be copied; try again later")
    }
}

/// Writes the manifest, the keys and the objects of a backup. Returns the number of objects.
pub fn write_record(data_dir: &Path, to: &Path, snapshot: &Snapshot, manifest: &Manifest) -> Result<usize> {
    Room::of(to)?.require(snapshot.all().map(|object| object.json.len() as u64).sum(), 1)?;
    fs::write(to.join(manifest::FILE), serde_json::to_vec_pretty(manifest)?)?;
    copy_keys(&data_dir.join(KEYS), &to.join(KEYS)).context("copy the cluster's keys")?;
    exported::write(to, snapshot)
}

fn copy_keys(from: &Path, to: &Path) -> Result<()> {
    stead_io::files::make_dirs(to, 0o700)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_keys(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Removes what a crash has left of copies, backups and restores. The start does not wait for that.
pub fn remove_leftovers(data_dir: &Path) {
    workspace::abandon_partial_copies(data_dir);
    let (data_dir, names) = (data_dir.to_owned(), workspace::find(data_dir));
    if !names.is_empty() {
        std::thread::spawn(move || {
            workspace::sweep(&data_dir, &names);
            names.iter().filter_map(|name| Workspace::join(&data_dir, name).ok()).for_each(Workspace::outlive_others);
        });
    }
}
