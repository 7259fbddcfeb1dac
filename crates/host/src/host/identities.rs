//! The identities of volumes on disk: one JSON file for each, in a hidden directory beside the volumes.
//!
//! [`VolumeStore`] has the rules. They run under one lock for each disk, so a deletion only renames its directory
//! there, and the files are removed afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_file_tree::copy;
use stead_io::stall;
use stead_kinds::persistentvolume::directory::is_name;
use stead_kinds::persistentvolume::disks::{self, disk_of};
use stead_kinds::persistentvolume::identity::{DIRECTORY, Identity, State};
use stead_node::action::{Observation, Reason};
use stead_node::volume_store::{CopyOutcome, CopyTask, Expected, Inspection, STAGING_PREFIX, VolumeStore, name_of};
use stead_planner::copies::{Arrival, compare};

use super::Fault;
use super::locks::Locked;
use crate::{Host, mount, named_disks, record, volumes_disk, workspace};

pub(super) struct Store<'a> {
    host: &'a Host,
    /// The named disk that it has locked, if not the usual one.
    disk: Option<String>,
    /// Directories that have lost their names, and are still to be removed.
    aside: Vec<PathBuf>,
    lock: Option<Locked<'a>>,
}

/// Removes the identity of a directory that is gone, or that a restore replaces.
pub fn forget(volumes: &Path, name: &str) -> io::Result<()> {
    let directory = volumes.join(DIRECTORY);
    match fs::remove_file(directory.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        outcome => outcome?,
    }
    File::open(&directory)?.sync_all()?;
    // This fails while other volumes have identities.
    let _ = fs::remove_dir(directory);
    Ok(())
}

/// Gives restored data the name of a volume. A lost directory may have left its identity there, whose token names
/// writes that the backup lacks. Without it, the node draws a new token.
pub fn install_restored(unpacked: &Path, path: &Path) -> io::Result<()> {
    if !exists(path)? {
        forget(path.parent().unwrap_or(path), name_of(path))?;
    }
    stead_io::files::rename(unpacked, path).map_err(|error| io::Error::other(format!("{error:#}")))
}

impl Host {
    fn read_volumes(&self) -> io::Result<Store<'_>> {
        volumes_disk::require(&self.paths.volumes())?;
        Ok(Store { host: self, disk: None, aside: Vec::new(), lock: None })
    }

    pub(super) fn lock_volumes(&self, disk: Option<&str>) -> io::Result<Store<'_>> {
        let lock = self.locks.lock(&format!("identities of volumes on {disk:?}"));
        Ok(Store { lock: Some(lock), disk: disk.map(str::to_owned), ..self.read_volumes()? })
    }

    pub(super) fn change_volumes<T>(
        &self,
        disk: Option<&str>,
        change: impl FnOnce(&mut Store) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut store = self.lock_volumes(disk)?;
        let outcome = change(&mut store);
        drop(store.lock.take());
        for path in &store.aside {
            let _removing = self.locks.lock(&format!("remove {}", path.display()));
            record::remove_all(path)?;
            sync_parent(path)?;
        }
        outcome
    }

    pub(super) fn perform_copy_task(&self, task: &CopyTask) -> Result<Observation, Fault> {
        let outcome = match task {
            CopyTask::Inspect { volumes, is_full } => self.inspect(volumes, *is_full).map(CopyOutcome::Inspected),
            CopyTask::Discard { name, .. } | CopyTask::GiveUp { name, .. } => {
                self.change_volumes(disk_of(name), |store| store.perform(task))
            }
            CopyTask::DiscardStaged { name } => self.discard_staged(name),
        };
        outcome
            .map(Observation::Copies)
            .map_err(|error| Fault { reason: Reason::FailedCleanup, message: error.to_string() })
    }

    /// A move has a directory on each disk that it copies to. The next full inspection finds what is left.
    fn discard_staged(&self, name: &str) -> io::Result<CopyOutcome> {
        // A session that still copies into the directory holds its lock.
        let staged = File::open(self.volume_path(name)?);
        if let Ok(directory) = &staged {
            directory.try_lock().map_err(io::Error::other)?;
        }
        self.change_volumes(None, |store| store.remove(name))?;
        for disk in named_disks::responding(&self.machine_directory()) {
            self.change_volumes(Some(&disk.name), |store| store.remove(name))?;
        }
        Ok(CopyOutcome::Changed { name: name.to_owned() })
    }

    /// The volumes of a disk that hangs get errors and no results, so their records stay and the agent asks again.
    fn inspect(&self, volumes: &BTreeMap<String, Option<Expected>>, is_full: bool) -> io::Result<Inspection> {
        let named = named_disks::all(&self.machine_directory());
        let mut listed = BTreeSet::new();
        if is_full {
            listed.extend(named.iter().map(|disk| Some(disk.name.as_str())).chain([None]));
        }
        let mut all = Inspection { staged: is_full.then(BTreeSet::new), ..Inspection::default() };
        for &disk in listed.union(&volumes.keys().map(|name| disk_of(name)).collect()) {
            let mut own = volumes.clone();
            own.retain(|name, _| disk_of(name) == disk);
            let one = match self.inspect_disk(disk, own.clone(), listed.contains(&disk)) {
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    let errors = own.into_keys().map(|name| (name, error.to_string())).collect();
                    Inspection { errors, ..Inspection::default() }
                }
                outcome => outcome?,
            };
            all.copies.extend(one.copies);
            all.errors.extend(one.errors);
            all.undecided.extend(one.undecided);
            if listed.contains(&disk) {
                all.staged = all.staged.zip(one.staged).map(|(earlier, more)| &earlier | &more);
            }
        }
        Ok(all)
    }

    fn inspect_disk(
        &self,
        disk: Option<&str>,
        volumes: BTreeMap<String, Option<Expected>>,
        is_full: bool,
    ) -> io::Result<Inspection> {
        let part = format!("the disk of {}", disks::directory_on(&self.paths.volumes(), disk).display());
        let disk = disk.map(str::to_owned);
        let inspect = move |host: &Host| host.change_volumes(disk.as_deref(), |store| store.inspect(&volumes, is_full));
        // Only a host that was introduced can be shared with another thread.
        match self.neighbours().into_iter().find(|host| host.node() == self.node()) {
            Some(host) => stall::within(&part, volumes_disk::STALL_MAX, move || inspect(&host))?,
            None => inspect(self),
        }
    }

    /// Fails for a volume of this node that no pod may write to, and that may not be the newest copy.
    pub fn require_open(&self, path: &Path) -> io::Result<()> {
        if path != self.paths.volume(name_of(path)) {
            return Ok(());
        }
        self.read_volumes()?.require_open(name_of(path))
    }

    /// See [`VolumeStore::identity`]. It takes no lock, because the checks of a refill call it under that lock.
    pub fn identity(&self, name: &str) -> io::Result<Option<Identity>> {
        self.read_volumes()?.identity(name)
    }

    /// See [`VolumeStore::hand_over`].
    pub fn hand_over(&self, name: &str, to_node: &str) -> io::Result<Identity> {
        if self.has_containers_on(name)? {
            return Err(io::Error::other(format!("a container still runs on volume {name}")));
        }
        self.lock_volumes(disk_of(name))?.hand_over(name, to_node)
    }

    /// See [`VolumeStore::require_replaceable`].
    pub fn require_replaceable(&self, name: &str, by: Option<&Identity>) -> io::Result<()> {
        self.lock_volumes(disk_of(name))?.require_replaceable(name, by)
    }

    /// See [`VolumeStore::install_volume`]. `staged` may be the volume itself on another node of this process.
    pub fn install_volume(&self, staged: &Path, name: &str, identity: Option<&Identity>, from: &str) -> io::Result<()> {
        let neighbours = self.neighbours();
        let source = neighbours.iter().find(|host| host.node() != self.node() && host.paths.volume(name) == staged);
        let Some(source) = source else {
            return self.change_volumes(disk_of(name), |store| store.install_volume(staged, name, identity, from));
        };
        // Two moves in opposite directions would otherwise each hold the lock that the other waits for.
        let _one_at_a_time = neighbours[0].locks.lock(&format!("move between nodes on {:?}", disk_of(name)));
        let mut sender = source.lock_volumes(disk_of(name))?;
        let found = sender.identity(name)?;
        if found.as_ref().is_some_and(|found| !identity.is_some_and(|new| compare(found, new).is_covered)) {
            let text = format!("volume {name} has been in use since it was handed over");
            return Err(io::Error::new(ErrorKind::NotFound, text));
        }
        self.change_volumes(disk_of(name), |store| store.install_volume(staged, name, identity, from))?;
        match sender.find(name)? {
            Some(left) if left.state == State::Gone && found.is_some() => sender.write(name, &left),
            _ => Ok(()),
        }
    }

    /// See [`VolumeStore::delete_superseded`].
    pub fn delete_superseded(&self, name: &str, by: &Identity, holder: &str) -> io::Result<bool> {
        self.change_volumes(disk_of(name), |store| store.delete_superseded(name, by, holder))
    }
}

impl Store<'_> {
    fn directory(&self) -> PathBuf {
        disks::directory_on(&self.host.paths.volumes(), self.disk.as_deref())
    }

    fn file_of(&self, name: &str) -> io::Result<PathBuf> {
        if !is_name(name) {
            return Err(io::Error::other(format!("{name:?} is no name of a volume")));
        }
        Ok(self.host.paths.beside(name).join(DIRECTORY).join(name))
    }

    /// The volumes of a named disk that has failed count as missing, so that those of other disks go on.
    fn is_out_of_reach(&self, name: &str) -> bool {
        disk_of(name).is_some_and(|disk| self.host.volumes_on(Some(disk)).is_err())
    }

    /// Takes the name from a directory in one step, so that neither a backup nor a pod finds half of it.
    pub(super) fn set_aside(&mut self, path: &Path) -> io::Result<()> {
        let aside = copy::partial(path);
        let _ = record::remove_all(&self.host.ledgers_of(name_of(path)));
        let thin = crate::workspace::thin_path(path);
        if thin.exists() {
            self.set_aside(&thin)?;
        }
        if !exists(path)? {
            // An interrupted deletion or copy may have left this.
            if exists(&aside)? {
                self.aside.push(aside);
            }
            return Ok(());
        }
        if mount::is_mount_point(path)? {
            // Its data stays, so it must keep its identity.
            return Err(stead_io::tree::left_mounted(&[path.to_owned()]));
        }
        mount::quota::lift(path);
        mount::loop_device::detach_below(path)?;
        if aside != path {
            record::remove_all(&aside)?;
        }
        let change = self.host.gate.enter_for(vec![path.to_owned()]);
        if fs::rename(path, &aside).is_err() {
            // The disk is too full for a rename. What a crash leaves of the directory must not pass for a whole copy.
            forget(&self.host.paths.beside(name_of(path)), name_of(path))?;
            record::remove_all(path)?;
        }
        drop(change);
        self.aside.push(aside);
        sync_parent(path)
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// A replicated volume is a link to a device that may hang, so links are not followed.
fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

impl VolumeStore for Store<'_> {
    fn names(&self) -> io::Result<Vec<String>> {
        workspace::names_on_disk(&self.host.paths.volumes(), &self.directory())
    }

    fn has_all_disks(&self) -> bool {
        let Some(disk) = &self.disk else { return true };
        named_disks::NamedDisk::new(&self.host.machine_directory(), disk).is_ok_and(|disk| disk.require().is_ok())
    }

    fn has_directory(&self, name: &str) -> io::Result<bool> {
        Ok(!self.is_out_of_reach(name) && exists(&self.host.paths.volume(name))?)
    }

    fn has_staged(&self, staged: &Path) -> io::Result<bool> {
        exists(staged)
    }

    fn read(&self, name: &str) -> io::Result<Option<Identity>> {
        if self.is_out_of_reach(name) {
            return Ok(None);
        }
        match fs::read(self.file_of(name)?) {
            // A copy with a damaged identity is never deleted, and is used once no other node has the volume.
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes).unwrap_or(Identity::unknown(State::Restored)))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write(&mut self, name: &str, identity: &Identity) -> io::Result<()> {
        let file = self.file_of(name)?;
        let directory = self.host.volumes_on(disk_of(name))?.join(DIRECTORY);
        if !directory.is_dir() {
            fs::create_dir(&directory)?;
            sync_parent(&directory)?;
        }
        record::write_durably(&file, identity)
    }

    fn rename(&mut self, staged: &Path, name: &str) -> io::Result<()> {
        let path = self.host.paths.volume(name);
        renameat_with(CWD, staged, CWD, &path, RenameFlags::NOREPLACE)?;
        sync_parent(&path)?;
        sync_parent(staged)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let path = self.host.volume_path(name)?;
        // A pod with a hostPath or a `local` volume can use a directory without opening it.
        if exists(&path)? && self.host.has_containers_on(name)? {
            return Err(io::Error::other(format!("a container still runs on volume {name}")));
        }
        if name.starts_with(STAGING_PREFIX) {
            return self.set_aside(&self.directory().join(name));
        }
        self.set_aside(&path)
    }

    fn arrival(&self, name: &str) -> io::Result<Option<Arrival>> {
        if self.is_out_of_reach(name) {
            return Ok(None);
        }
        named_disks::arrivals::of(&self.host.machine_directory(), name)
    }

    fn forget_arrival(&mut self, name: &str) -> io::Result<()> {
        named_disks::arrivals::forget(&self.host.machine_directory(), name)
    }

    fn make_orphan(&mut self, name: &str) -> io::Result<()> {
        let path = self.host.volume_path(name)?;
        let _ = record::remove_all(&self.host.ledgers_of(name));
        let _change = self.host.gate.enter_for(vec![path]);
        named_disks::inheritance::make_orphan(&self.host.paths.beside(name), name).map(drop)
    }

    fn new_token(&mut self) -> io::Result<String> {
        Ok(workspace::new_uuid()?.replace('-', "").split_off(16))
    }
}
