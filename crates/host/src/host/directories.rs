//! The directories of provisioned volumes: deleted and copied.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fs, io};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_file_tree::copy::Copies;
use stead_file_tree::{archive, copy};
use stead_kinds::persistentvolume::disks;
use stead_node::action::{CopiedDirectory, Observation, Reason};
use stead_node::volume_store::{VolumeStore, name_of};

use super::{Fault, identities, warn};
use crate::named_disks::inheritance::orphans_of;
use crate::{CopyPause, Host, mount, record};

/// The name of a directory in the archive that takes it to another machine.
const SENT: &str = "volume";
/// How long the copy of a volume waits for a container of that volume to start.
const SLOW_START_TIMEOUT: Duration = Duration::from_secs(300);

fn catch_up_and_pause<'a>(hosts: &[&'a Host], copies: &mut Copies) -> io::Result<CopyPause<'a>> {
    copies.catch_up()?;
    let deadline = Instant::now() + SLOW_START_TIMEOUT;
    loop {
        match CopyPause::begin(hosts.iter().copied(), &copies.sources()) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && Instant::now() < deadline => {
                copies.catch_up()?
            }
            outcome => return outcome,
        }
    }
}

impl Host {
    /// Tells the nodes of a process about each other, because they share volumes and copy each other's snapshots.
    pub fn introduce(hosts: &BTreeMap<String, Arc<Host>>) {
        for host in hosts.values() {
            let _ = host.neighbours.set(hosts.values().map(Arc::downgrade).collect());
        }
    }

    pub(super) fn neighbours(&self) -> Vec<Arc<Host>> {
        self.neighbours.get().into_iter().flatten().filter_map(Weak::upgrade).collect()
    }

    /// Refuses a path that is not below the directory for volumes, or whose disk is not mounted.
    fn require_volume(&self, path: &Path, reason: Reason) -> Result<(), Fault> {
        let volumes = self.paths.beside(name_of(path));
        let inner = path.strip_prefix(&volumes).ok().map(|p| p.components().collect::<Vec<_>>());
        let is_inside = inner
            .is_some_and(|parts| !parts.is_empty() && parts.iter().all(|part| matches!(part, Component::Normal(_))));
        let message = || format!("{} is not below {}", path.display(), volumes.display());
        if !is_inside {
            return Err(Fault { reason, message: message() });
        }
        crate::volumes_disk::require(&volumes).map_err(|error| Fault { reason, message: error.to_string() })
    }

    /// With an owner, the directory is kept if it has become that of another volume.
    pub(super) fn delete_directory(&self, path: &Path, owner: Option<&str>) -> Result<Observation, Fault> {
        self.require_volume(path, Reason::FailedCleanup)?;
        let name = name_of(path);
        let deleted = self.change_volumes(disks::disk_of(name), |store| {
            if let Some(uid) = owner
                && !store.belongs_to(name, uid)?
            {
                warn(format_args!("{} is kept, because it belongs to another volume of that name", path.display()));
                return Ok(());
            }
            store.set_aside(path)?;
            identities::forget(&self.paths.beside(name), name)
        });
        deleted.map_err(|error| Fault {
            reason: Reason::FailedCleanup,
            message: format!("delete {}: {error}", path.display()),
        })?;
        Ok(Observation::DirectoryDeleted { path: path.to_path_buf() })
    }

    pub(super) fn find_directory(&self, path: &Path) -> Result<Observation, Fault> {
        if disks::disk_of(name_of(path)).is_some() {
            self.require_volume(path, Reason::FailedMount)?;
        }
        if path.is_dir() || crate::workspace::thin_path(path).is_dir() {
            return Ok(Observation::DirectoryFound { path: path.to_path_buf() });
        }
        let name = name_of(path);
        let hint = match disks::disk_of(name).and_then(|_| orphans_of(&self.paths.beside(name), name)) {
            Some(orphans) => format!("its disk has only orphans that may be outdated: {orphans}"),
            None => "is its disk mounted?".to_owned(),
        };
        let message = format!("{} is missing on node {}; {hint}", path.display(), self.config.node);
        Err(Fault { reason: Reason::FailedMount, message })
    }

    pub(super) fn copy_directory(&self, from: &Path, to: &Path, is_unused: bool) -> Result<Observation, Fault> {
        self.require_volume(to, Reason::ProvisioningFailed)?;
        let neighbours = self.neighbours();
        let hosts = if neighbours.is_empty() { vec![self] } else { neighbours.iter().map(Arc::as_ref).collect() };
        let holder = hosts.iter().find(|host| from.starts_with(host.paths.beside(name_of(from)))).unwrap_or(&self);
        holder.require_volume(from, Reason::ProvisioningFailed)?;
        let copy = || -> io::Result<CopiedDirectory> {
            let begin = Instant::now();
            let mut copies = Copies::default();
            holder.require_open(from)?;
            if is_unused {
                mount::make_persistent_directory(from)?;
            }
            copies.add(from, to)?;
            let paused = catch_up_and_pause(&hosts, &mut copies)?.settle(&mut copies)?;
            let made = copies.finish()?.remove(to).unwrap_or_default();
            Ok(CopiedDirectory { files: made.files, bytes: made.bytes, took: begin.elapsed(), paused })
        };
        // It is there only if it is complete.
        let copied = if to.exists() { Ok(CopiedDirectory::default()) } else { copy() };
        let copied = copied.map_err(|error| Fault {
            reason: Reason::ProvisioningFailed,
            message: format!("copy {}: {error}", from.file_name().unwrap_or_default().display()),
        })?;
        Ok(Observation::DirectoryCopied { path: to.to_path_buf(), copied })
    }

    /// Writes the directory of a snapshot as an archive, for [`Host::receive_directory`] on another machine.
    pub fn send_directory(&self, name: &str, out: impl io::Write) -> io::Result<()> {
        let path = self.paths.volume(name);
        self.require_volume(&path, Reason::ProvisioningFailed).map_err(|fault| io::Error::other(fault.message))?;
        let mut archive = archive::Writer::new(io::BufWriter::with_capacity(1 << 20, out));
        archive.add(&path, SENT.as_bytes())?;
        // If it was deleted meanwhile, files may be missing.
        path.metadata()?;
        archive.finish().map(drop)
    }

    /// Makes a volume of such an archive. It gets its name when it is complete and on disk.
    pub fn receive_directory(&self, to: &Path, source: impl io::Read) -> io::Result<()> {
        self.fill_directory(to, |place| archive::unpack(source, place.parent().unwrap_or(place)).map(drop))
    }

    /// The same for a function that makes the directory at the path which it gets.
    pub fn fill_directory(&self, to: &Path, make: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        self.require_volume(to, Reason::ProvisioningFailed).map_err(|fault| io::Error::other(fault.message))?;
        let partial = copy::partial(to);
        record::remove_all(&partial)?;
        fs::create_dir_all(&partial)?;
        let receive = || {
            make(&partial.join(SENT))?;
            if !partial.join(SENT).symlink_metadata()?.is_dir() {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            let volumes = fs::File::open(self.paths.beside(name_of(to)))?;
            rustix::fs::syncfs(&volumes)?;
            fs::rename(partial.join(SENT), to)?;
            volumes.sync_all()
        };
        receive().and(stead_io::tree::remove(&partial))
    }

    /// The place of a volume or a snapshot. Fails if its disk is not mounted.
    pub fn volume_path(&self, name: &str) -> io::Result<PathBuf> {
        let path = self.paths.volume(name);
        self.require_volume(&path, Reason::FailedMount).map(|()| path).map_err(|fault| io::Error::other(fault.message))
    }

    /// The directory with a volume's [`stead_file_tree::ledger::Ledger`] for each repository.
    pub fn ledgers_of(&self, volume: &str) -> PathBuf {
        self.paths.data.join("ledgers").join(volume)
    }

    /// Makes the directory of a volume that no pod has used.
    pub fn make_volume(&self, name: &str) -> io::Result<()> {
        mount::make_persistent_directory(&self.volume_path(name)?)
    }

    pub fn has_containers_on(&self, volume: &str) -> io::Result<bool> {
        Ok(!self.users_of(&[self.paths.volume(volume)])?.is_empty())
    }

    /// Lets a volume and a complete directory change places in one step, so a crash leaves the volume with one of them.
    /// No container starts between `check` and that step.
    pub fn exchange_volume(&self, name: &str, fresh: &Path, check: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let path = self.volume_path(name)?;
        // Deletions take the lock before they enter the gate, so the order has to be the same here.
        let mut store = self.lock_volumes(disks::disk_of(name))?;
        let _closed = self.gate.close(std::slice::from_ref(&path))?;
        if self.has_containers_on(name)? {
            return Err(io::Error::other("a container still runs on it"));
        }
        check()?;
        mount::loop_device::detach_below(&path)?;
        // The search for devices takes a while, in which the node may have begun to mount the volume for a new pod.
        check()?;
        store.begin_refill(name)?;
        let flags = if path.exists() { RenameFlags::EXCHANGE } else { RenameFlags::NOREPLACE };
        renameat_with(CWD, fresh, CWD, &path, flags)?;
        mount::quota::lift(fresh);
        fs::File::open(self.paths.beside(name))?.sync_all()
    }

    /// The node's directory for volumes on a named disk, or its usual one. Fails if the disk is not mounted.
    pub fn volumes_on(&self, disk: Option<&str>) -> io::Result<PathBuf> {
        let volumes = disks::directory_on(&self.paths.volumes(), disk);
        crate::volumes_disk::require(&volumes).map(|()| volumes)
    }

    /// Those on all disks that are mounted, with the usual one first.
    pub fn volumes_directories(&self) -> Vec<PathBuf> {
        crate::workspace::on_all_disks(&self.paths.volumes())
    }

    /// The data directory of the machine, which has the links to the named disks.
    pub fn machine_directory(&self) -> PathBuf {
        disks::data_dir_of(&self.paths.volumes()).to_owned()
    }

    pub fn can_enforce_sizes(&self, disk: Option<&str>) -> bool {
        self.volumes_on(disk).is_ok_and(|volumes| mount::quota::is_possible(&volumes))
    }

    /// Deletes the directory of a volume or a snapshot.
    ///
    /// # Errors
    /// When it cannot be deleted.
    pub fn delete_volume(&self, name: &str) -> io::Result<()> {
        self.delete_directory(&self.paths.volume(name), None).map(drop).map_err(|fault| io::Error::other(fault.message))
    }
}
