//! Measures the file systems that hold the node's volumes.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::StatVfsMountFlags;
use stead_node::action::{FsStats, MountedClaim, VolumeDisk};

use super::Host;

/// Directories with the same value fill up together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Device(u64),
    /// A directory with a quota, of which the kernel tells in place of its disk.
    Quota(PathBuf),
}

impl Host {
    pub(super) fn volume_disks(&self, claims: &[MountedClaim]) -> Vec<VolumeDisk> {
        let mut disks = BTreeMap::from_iter(self.volumes_directories().iter().filter_map(|volumes| measure(volumes)));
        for claim in claims {
            let paths = self.volumes_of(&claim.pod).unwrap_or_default();
            let Some(path) = paths.get(&claim.volume) else { continue };
            // A provisioned block volume is a sparse file, whose writes fail when its disk is full.
            let directory = path.parent().filter(|_| path.is_file()).unwrap_or(path);
            let Some((pool, mut disk)) = measure(directory) else { continue };
            // The mount point of a `local` device tells the administrator nothing, and changes with the pod.
            if path.starts_with(self.paths.pods_run())
                && let Some(device) = device_of(path)
            {
                disk.path = device;
            }
            disks.entry(pool).or_insert(disk).claims.push(claim.clone());
        }
        // DiskPressure tells of the node's own disk.
        if let Some((own, _)) = measure(&self.config.data_dir) {
            disks.remove(&own);
        }
        disks.into_values().collect()
    }
}

fn device_of(path: &Path) -> Option<PathBuf> {
    let number = path.metadata().ok()?.dev();
    let link = format!("/sys/dev/block/{}:{}", rustix::fs::major(number), rustix::fs::minor(number));
    Some(Path::new("/dev").join(std::fs::read_link(link).ok()?.file_name()?))
}

/// `None` for what cannot fill up: devices, and file systems that are read-only.
fn measure(path: &Path) -> Option<(Pool, VolumeDisk)> {
    let device = path.metadata().ok().filter(|meta| meta.is_dir())?.dev();
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| !disk.f_flag.contains(StatVfsMountFlags::RDONLY))?;
    let parent = path.join("..");
    let has_quota = parent.metadata().is_ok_and(|meta| meta.dev() == device)
        && rustix::fs::statvfs(&parent).is_ok_and(|whole| whole.f_blocks != disk.f_blocks);
    let pool = if has_quota { Pool::Quota(path.into()) } else { Pool::Device(device) };
    let room = FsStats {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        total_inodes: disk.f_files,
        free_inodes: disk.f_favail,
        ..FsStats::default()
    };
    Some((pool, VolumeDisk { path: path.into(), room, claims: Vec::new() }))
}
