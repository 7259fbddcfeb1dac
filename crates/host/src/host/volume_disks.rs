//! Measures the file systems that hold the node's volumes. One that hangs is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::StatVfsMountFlags;
use stead_kinds::persistentvolume::disks::{Sizes, disk_of};
use stead_node::action::{FsStats, MountedClaim, VolumeDisk};
use stead_node::volume_store::name_of;

use super::Host;
use crate::volumes_disk::{self, ask};
use crate::{named_disks, workspace};

/// Directories with the same value fill up together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Pool {
    Device(u64),
    /// A directory with a quota, of which the kernel tells in place of its disk.
    Quota(PathBuf),
}

impl Host {
    /// The agent asks for each directory that this lacks before it reports it as missing, and that waits for the disk.
    pub(super) fn list_directories(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for directory in workspace::on_responding_disks(&self.paths.volumes()) {
            let volumes = self.paths.volumes();
            let list = move |directory: &Path| {
                if directory == volumes {
                    // This notes a disk that was mounted meanwhile.
                    let _ = volumes_disk::require(directory);
                }
                workspace::names_on_disk(&volumes, directory).ok()
            };
            names.extend(ask(&directory, list).unwrap_or_default());
        }
        names
    }

    pub(super) fn named_disk_sizes(&self) -> Sizes {
        let mut sizes = Sizes::new();
        for disk in named_disks::all(&self.machine_directory()) {
            sizes.extend(ask(&disk.link(), move |_| Some((disk.name.clone(), disk.size().ok()?))));
        }
        sizes
    }

    pub(super) fn volume_disks(&self, claims: &[MountedClaim]) -> Vec<VolumeDisk> {
        let directories = workspace::on_responding_disks(&self.paths.volumes());
        let mut disks = BTreeMap::from_iter(directories.iter().filter_map(|volumes| ask(volumes, measure)));
        for claim in claims {
            let paths = self.volumes_of(&claim.pod).unwrap_or_default();
            let Some(path) = paths.get(&claim.volume) else { continue };
            // Otherwise each volume of a disk that hangs would take the whole deadline.
            if disk_of(name_of(path)).is_some() && !directories.contains(&self.paths.beside(name_of(path))) {
                continue;
            }
            let is_of_pod = path.starts_with(self.paths.pods_run());
            let Some((pool, disk)) = ask(path, move |path| measure_volume(path, is_of_pod)) else { continue };
            disks.entry(pool).or_insert(disk).claims.push(claim.clone());
        }
        // DiskPressure tells of the node's own disk.
        if let Some((own, _)) = measure(&self.config.data_dir) {
            disks.remove(&own);
        }
        disks.into_values().collect()
    }
}

fn measure_volume(path: &Path, is_of_pod: bool) -> Option<(Pool, VolumeDisk)> {
    // A provisioned block volume is a sparse file, whose writes fail when its disk is full.
    let directory = path.parent().filter(|_| path.is_file()).unwrap_or(path);
    let (pool, mut disk) = measure(directory)?;
    // The mount point of a `local` device tells the administrator nothing, and changes with the pod.
    if is_of_pod && let Some(device) = device_of(path) {
        disk.path = device;
    }
    Some((pool, disk))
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
