//! Lets a container start again after files in `/dev/shm` have filled its pod's memory limit.
//!
//! Files in memory outlive the container and count against the pod's limit, so every restart runs out of memory.
//! Guarantees: files are removed only after a restart has failed that way, and only from `/dev/shm`. Those that a
//! process has open or mapped stay, and so do those from before the container's first start, such as an init
//! container's.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use jiff::SignedDuration;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags};
use stead_node::action::{ContainerRef, ContainerState, Observation};

use crate::Host;
use crate::container::spec::BindMount;

/// A container that has run for longer had enough memory to start.
const START_TIME_MAX: SignedDuration = SignedDuration::from_secs(60);
const DEPTH_MAX: usize = 16;

impl Host {
    pub(super) fn free_shared_memory(&self, key: &ContainerRef, mounts: &[BindMount]) -> io::Result<()> {
        if !self.has_restart_failed(key) {
            return Ok(());
        }
        let Some(limit) = self.cgroups.memory_limit(&self.pod_group(&key.pod)) else { return Ok(()) };
        let pod_run = self.paths.pod_run(&key.pod);
        for mount in mounts.iter().filter(|mount| mount.source.starts_with(&pod_run) && !mount.read_only) {
            let disk = rustix::fs::statfs(&mount.source)?;
            let used = (disk.f_blocks - disk.f_bfree) * disk.f_bsize.unsigned_abs();
            if disk.f_type != libc::TMPFS_MAGIC || used < limit / 2 {
                continue;
            }
            let mut removed = 0;
            if mount.target == Path::new("/dev/shm") {
                let first_start = fs::metadata(self.paths.containers(&key.pod, &key.name).join("lock"))?.modified()?;
                removed = remove_unused(&fs::File::open(&mount.source)?.into(), first_start, 0)?;
            }
            let outcome = match removed {
                0 => "delete the pod to empty it, and give its emptyDir a sizeLimit".to_owned(),
                _ => format!("{}Mi that no process uses were removed", removed >> 20),
            };
            let message = format!(
                "Files in {} take {}Mi of the pod's memory limit of {}Mi, so the container could not restart; {outcome}",
                mount.target.display(),
                used >> 20,
                limit >> 20
            );
            self.inner.report(Observation::Warning { container: key.clone(), reason: "MemoryVolumeFull", message });
        }
        Ok(())
    }

    /// Whether the attempt before this one was a restart that ran out of memory at once. With too little memory, the
    /// command does not even start.
    fn has_restart_failed(&self, key: &ContainerRef) -> bool {
        if key.attempt < 2 {
            return false;
        }
        let before = self.tracked(&ContainerRef { attempt: key.attempt - 1, ..key.clone() });
        let Some(ContainerState::Exited(exit)) = before.map(|before| before.state) else { return false };
        exit.started_at.is_none_or(|start| exit.oom_killed && exit.finished_at.duration_since(start) < START_TIME_MAX)
    }
}

/// Returns the bytes freed. Other containers may change the directory meanwhile, so no symlink is followed.
fn remove_unused(directory: &OwnedFd, since: SystemTime, depth: usize) -> io::Result<u64> {
    let mut freed = 0;
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        // By path first, because opening a device can have effects.
        let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
        let found = rustix::fs::openat2(directory, name, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve);
        let Ok(found) = found else { continue };
        let kind = FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode);
        if !kind.is_file() && !kind.is_dir() {
            continue;
        }
        let file = fs::File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))?;
        let meta = file.metadata()?;
        if meta.is_dir() && depth < DEPTH_MAX {
            freed += remove_unused(&file.into(), since, depth + 1)?;
        } else if meta.is_file() && meta.modified()? > since && stead_file_tree::sys::is_opened_once(file.as_fd()) {
            rustix::fs::unlinkat(directory, name, AtFlags::empty())?;
            freed += meta.blocks() * 512;
        }
    }
    Ok(freed)
}
