//! Keeps a device from being a block volume and a file system at once, and the node's own disks from being either.
//!
//! The kernel does not know that a container has a block volume. So each pod marks its devices by number in its tmpfs,
//! which ends with the pod. It does so before it looks for other marks, so of two rivals at least one sees the other.

use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use stead_node::action::{Observation, Volume, VolumeSource};

use super::{local, loop_device};
use crate::{Host, record};

const RAW: &str = "Block";
const MOUNTED: &str = "Filesystem";

impl Host {
    /// Runs `set_up` for a volume. If the volume is a device, first reserves it, and formats it if that is due.
    pub(crate) fn with_device(
        &self,
        pod: &str,
        volume: &Volume,
        set_up: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let (path, mode, other_mode) = match &volume.source {
            VolumeSource::Block { device } => (device, RAW, MOUNTED),
            VolumeSource::Local(source) => (&source.path, MOUNTED, RAW),
            _ => return set_up(),
        };
        let Some(number) = number_of(path) else { return set_up() };
        let mark = self.paths.pod_run(pod).join(mark_name(number, mode));
        if mark.exists() && self.volumes_of(pod)?.contains_key(&volume.name) {
            return set_up();
        }
        fs::write(&mark, "")?;
        let outcome = self
            .require_free(path, number, other_mode)
            .and_then(|()| self.format_if_blank(pod, volume))
            .and_then(|()| set_up());
        if outcome.is_err() {
            fs::remove_file(mark)?;
        }
        outcome
    }

    fn require_free(&self, path: &Path, number: u64, other_mode: &str) -> io::Result<()> {
        let path = path.display();
        let is_on_it = |directory: &Path| directory.metadata().is_ok_and(|meta| meta.dev() == number);
        let mut is_own = is_on_it(&self.paths.data);
        for volumes in self.volumes_directories() {
            is_own |= is_on_it(&volumes);
            is_own |= loop_device::attached(&volumes)?.iter().any(|device| number_of(device) == Some(number));
        }
        if is_own {
            return Err(io::Error::other(format!("{path} holds the node's own volumes or data; name another device")));
        }
        for node in record::names_in(&self.paths.run)? {
            let pods = self.paths.run.join(node).join("pods");
            let has_mark = |pod: &String| pods.join(pod).join(mark_name(number, other_mode)).exists();
            if pods.is_dir() && record::names_in(&pods)?.iter().any(has_mark) {
                return Err(io::Error::other(format!(
                    "a pod uses {path} with volumeMode {other_mode}; name another device"
                )));
            }
        }
        Ok(())
    }

    fn format_if_blank(&self, pod: &str, volume: &Volume) -> io::Result<()> {
        if let VolumeSource::Local(source) = &volume.source
            && let Some(kind) = local::format_if_blank(source)?
        {
            let device = source.path.display();
            let message = format!("Formatted the blank device {device} with {kind} for volume {:?}", volume.name);
            self.inner.report(Observation::Formatted { pod: pod.into(), message });
        }
        Ok(())
    }
}

fn number_of(device: &Path) -> Option<u64> {
    device.metadata().ok().filter(|meta| meta.file_type().is_block_device()).map(|meta| meta.rdev())
}

fn mark_name(number: u64, mode: &str) -> String {
    format!("device-{number}-{mode}")
}
