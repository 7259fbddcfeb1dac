//! The directories of provisioned volumes: deleted and copied.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use stead_node::action::{ContainerRef, CopiedDirectory, Observation, Reason};

use super::Fault;
use super::gate::Closed;
use crate::{Host, archive, copy, mount};

/// The end of a file's name that lists the cgroups which are frozen for a copy, so that a start after a crash lets them go on.
const FROZEN: &str = "frozen";
/// The name of a directory in the archive that takes it to another machine.
const SENT: &str = "volume";

impl Host {
    /// Tells the nodes of a process about each other, because they share volumes and copy each other's snapshots.
    pub fn introduce(hosts: &BTreeMap<String, Arc<Host>>) {
        for host in hosts.values() {
            let _ = host.neighbours.set(hosts.values().map(Arc::downgrade).collect());
        }
    }

    fn neighbours(&self) -> Vec<Arc<Host>> {
        self.neighbours.get().into_iter().flatten().filter_map(Weak::upgrade).collect()
    }

    /// The directories in which pods of this node may have provisioned volumes.
    fn volume_directories(&self) -> Vec<PathBuf> {
        self.neighbours().iter().map(|host| host.paths.volumes()).chain([self.paths.volumes()]).collect()
    }

    /// Refuses a path that is not below the directory for volumes.
    fn require_volume(&self, path: &Path, reason: Reason) -> Result<(), Fault> {
        let volumes = self.paths.volumes();
        let inner = path.strip_prefix(&volumes).ok().map(|p| p.components().collect::<Vec<_>>());
        let is_inside = inner
            .is_some_and(|parts| !parts.is_empty() && parts.iter().all(|part| matches!(part, Component::Normal(_))));
        let message = || format!("{} is not below {}", path.display(), volumes.display());
        if is_inside { Ok(()) } else { Err(Fault { reason, message: message() }) }
    }

    pub(super) fn delete_directory(&self, path: &Path) -> Result<Observation, Fault> {
        self.require_volume(path, Reason::FailedCleanup)?;
        mount::quota::lift(path);
        for path in [path, &copy::partial(path)] {
            match mount::loop_device::detach_below(path).and_then(|()| fs::remove_dir_all(path)) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => {
                    let message = format!("delete {}: {e}", path.display());
                    return Err(Fault { reason: Reason::FailedCleanup, message });
                }
                _ => {}
            }
        }
        Ok(Observation::DirectoryDeleted { path: path.to_path_buf() })
    }

    pub(super) fn copy_directory(&self, from: Option<&Path>, to: &Path) -> Result<Observation, Fault> {
        self.require_volume(to, Reason::ProvisioningFailed)?;
        let Some(from) = from else {
            let made = mount::make_persistent_directory(to).map_err(|error| format!("make {}: {error}", to.display()));
            made.map_err(|message| Fault { reason: Reason::ProvisioningFailed, message })?;
            return Ok(Observation::DirectoryCopied { path: to.to_path_buf(), copied: CopiedDirectory::default() });
        };
        let neighbours = self.neighbours();
        let hosts = if neighbours.is_empty() { vec![self] } else { neighbours.iter().map(Arc::as_ref).collect() };
        hosts
            .iter()
            .find(|host| from.starts_with(host.paths.volumes()))
            .unwrap_or(&self)
            .require_volume(from, Reason::ProvisioningFailed)?;
        let begin = Instant::now();
        let mut copied = CopiedDirectory::default();
        // It is there only if it is complete.
        if !to.exists() {
            let paused = Cell::new(Duration::ZERO);
            let pause = || {
                hosts
                    .iter()
                    .map(|host| Pause::begin(host, &[from.to_owned()], Some(&paused)))
                    .collect::<io::Result<Vec<_>>>()
            };
            let made = copy::copy(from, to, pause).map_err(|error| {
                let message = format!("copy {} to {}: {error}", from.display(), to.display());
                Fault { reason: Reason::ProvisioningFailed, message }
            })?;
            copied =
                CopiedDirectory { files: made.files, bytes: made.bytes, took: begin.elapsed(), paused: paused.get() };
        }
        Ok(Observation::DirectoryCopied { path: to.to_path_buf(), copied })
    }

    /// Writes the directory of a snapshot as an archive, for [`Host::receive_directory`] on another machine.
    pub fn send_directory(&self, name: &str, out: impl io::Write) -> io::Result<()> {
        let path = self.paths.volumes().join(name);
        self.require_volume(&path, Reason::ProvisioningFailed).map_err(|fault| io::Error::other(fault.message))?;
        let mut archive = archive::Writer::new(io::BufWriter::with_capacity(1 << 20, out));
        archive.add(&path, SENT.as_bytes())?;
        archive.finish().map(drop)
    }

    /// Makes a volume of such an archive. It gets its name when it is complete and on disk.
    pub fn receive_directory(&self, to: &Path, source: impl io::Read) -> io::Result<()> {
        self.require_volume(to, Reason::ProvisioningFailed).map_err(|fault| io::Error::other(fault.message))?;
        let partial = copy::partial(to);
        crate::record::remove_all(&partial)?;
        fs::create_dir_all(&partial)?;
        let receive = || {
            archive::unpack(source, &partial)?;
            if !partial.join(SENT).symlink_metadata()?.is_dir() {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            let volumes = fs::File::open(self.paths.volumes())?;
            rustix::fs::syncfs(&volumes)?;
            fs::rename(partial.join(SENT), to)?;
            volumes.sync_all()
        };
        receive().and(fs::remove_dir_all(&partial))
    }

    /// Begins to copy the directories of all volumes, for a backup. The copies are complete after [`VolumeCopies::finish`].
    ///
    /// # Errors
    /// When one cannot be copied.
    pub fn copy_volumes(&self, to: &Path) -> io::Result<VolumeCopies> {
        let volumes = match fs::read_dir(self.paths.volumes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(VolumeCopies(Vec::new())),
            volumes => volumes?,
        };
        let mut copies = Vec::new();
        for volume in volumes {
            let volume = volume?;
            let is_complete = volume.path().extension().is_none_or(|end| end != copy::PARTIAL);
            if volume.file_type()?.is_dir() && is_complete {
                copies.push(copy::Copy::begin(&volume.path(), &to.join(volume.file_name()))?);
            }
        }
        Ok(VolumeCopies(copies))
    }

    /// Pauses the containers of all pods with provisioned volumes until the result is dropped.
    ///
    /// # Errors
    /// When one does not stand still.
    pub fn pause_users_of_volumes(&self) -> io::Result<Pause<'_>> {
        Pause::begin(self, &self.volume_directories(), None)
    }

    /// Begins to copy one volume of a group, in place of what an earlier attempt has left.
    ///
    /// # Errors
    /// When it cannot be copied.
    pub fn copy_member(&self, from: &str, to: &str, is_unused: bool) -> io::Result<VolumeCopies> {
        self.delete_member(to)?;
        let volumes = self.paths.volumes();
        if is_unused {
            mount::make_persistent_directory(&volumes.join(from))?;
        }
        Ok(VolumeCopies(vec![copy::Copy::begin(&volumes.join(from), &volumes.join(to))?]))
    }

    /// Deletes a copy that [`Host::copy_member`] has begun.
    ///
    /// # Errors
    /// When it cannot be deleted.
    pub fn delete_member(&self, name: &str) -> io::Result<()> {
        self.delete_directory(&self.paths.volumes().join(name))
            .map(drop)
            .map_err(|fault| io::Error::other(fault.message))
    }

    /// Pauses the containers of the pods that use these volumes until the result is dropped.
    ///
    /// # Errors
    /// When one does not stand still.
    pub fn pause_users_of(&self, names: &[&str]) -> io::Result<Pause<'_>> {
        let directories: Vec<PathBuf> =
            self.volume_directories().iter().flat_map(|volumes| names.iter().map(|name| volumes.join(name))).collect();
        Pause::begin(self, &directories, None)
    }

    /// The running containers of pods that have mounted one of these directories or something in it.
    fn users_of(&self, directories: &[PathBuf]) -> io::Result<Vec<ContainerRef>> {
        let state = self.inner.state();
        let running = state.values().filter(|known| known.is_running()).map(|known| known.record.key());
        let mut containers: Vec<ContainerRef> = running.collect();
        drop(state);
        let mut pods = BTreeMap::new();
        for container in &containers {
            if !pods.contains_key(&container.pod) {
                let uses = self
                    .volumes_of(&container.pod)?
                    .values()
                    .any(|place| directories.iter().any(|directory| place.starts_with(directory)));
                pods.insert(container.pod.clone(), uses);
            }
        }
        containers.retain(|container| pods[&container.pod]);
        Ok(containers)
    }

    /// Lets containers go on that an earlier life of this process has paused for a copy.
    pub(super) fn end_pauses(&self) -> io::Result<()> {
        let volumes = match fs::read_dir(self.paths.volumes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            volumes => volumes?,
        };
        for entry in volumes {
            let path = entry?.path();
            if path.extension().is_some_and(|end| end == FROZEN) {
                for group in fs::read_to_string(&path)?.lines() {
                    self.cgroups.thaw(group)?;
                }
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }
}

/// The copies of a node's volumes.
pub struct VolumeCopies(Vec<copy::Copy>);

impl VolumeCopies {
    /// Copies what has changed since the beginning, while the pods are paused.
    ///
    /// # Errors
    /// When something cannot be copied.
    pub fn settle(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(copy::Copy::settle)
    }

    /// Returns the number of volumes, and of bytes in their files.
    ///
    /// # Errors
    /// When the disk does not take the copies.
    pub fn finish(self) -> io::Result<(usize, u64)> {
        let count = self.0.len();
        let copied = self.0.into_iter().map(|copy| Ok(copy.finish()?.bytes));
        Ok((count, copied.sum::<io::Result<u64>>()?))
    }
}

/// Containers that are paused until this is dropped. Others of the node can neither start nor stop meanwhile.
pub struct Pause<'a> {
    host: &'a Host,
    _closed: Closed<'a>,
    groups: Vec<String>,
    record: PathBuf,
    begin: Instant,
    lasted: Option<&'a Cell<Duration>>,
}

impl<'a> Pause<'a> {
    fn begin(host: &'a Host, volumes: &[PathBuf], lasted: Option<&'a Cell<Duration>>) -> io::Result<Pause<'a>> {
        let closed = host.gate.close()?;
        let using = host.users_of(volumes)?.into_iter().map(|container| (host.container_group(&container), container));
        // What a person has paused stays so.
        let (groups, containers): (Vec<_>, Vec<_>) = using.filter(|(group, _)| !host.cgroups.is_frozen(group)).unzip();
        // The gate lets a node have one pause at a time.
        let record = host.paths.volumes().join("pause").with_extension(FROZEN);
        if !groups.is_empty() {
            fs::write(&record, groups.join("\n"))?;
        }
        let pause = Pause { host, _closed: closed, groups, record, begin: Instant::now(), lasted };
        for (group, container) in pause.groups.iter().zip(&containers) {
            match host.cgroups.freeze(group) {
                Err(error) if !host.has_ended(container) => return Err(error),
                _ => {}
            }
        }
        Ok(pause)
    }
}

impl Drop for Pause<'_> {
    fn drop(&mut self) {
        for group in &self.groups {
            if let Err(error) = self.host.cgroups.thaw(group) {
                // The record stays, so that the next start tries again.
                return super::warn(format_args!("the container in cgroup {group} stays paused: {error}"));
            }
        }
        if !self.groups.is_empty() {
            if let Some(lasted) = self.lasted {
                lasted.set(self.begin.elapsed());
            }
            let _ = fs::remove_file(&self.record);
        }
    }
}
