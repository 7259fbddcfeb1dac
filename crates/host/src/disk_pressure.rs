//! Keeps a copy from bringing its node under DiskPressure.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use stead_file_tree::room::Room;
use stead_node::EvictionHard;
use stead_node::action::FsStats;

/// Fails unless a copy fits into a directory and leaves the node free of DiskPressure, under which it would refuse the
/// pod that the copy is for. The thresholds apply only to the disk of the data directory.
pub fn require_without_pressure(
    directory: &Path,
    data_dir: &Path,
    thresholds: &EvictionHard,
    bytes: u64,
    inodes: u64,
) -> io::Result<()> {
    Room::of(directory)?.require(bytes, inodes)?;
    let disk = rustix::fs::statvfs(data_dir)?;
    if disk.f_blocks == 0 || directory.metadata()?.dev() != data_dir.metadata()?.dev() {
        return Ok(());
    }
    let after = FsStats {
        total_bytes: disk.f_blocks * disk.f_frsize,
        free_bytes: (disk.f_bavail * disk.f_frsize).saturating_sub(bytes),
        total_inodes: disk.f_files,
        free_inodes: disk.f_favail.saturating_sub(inodes),
        ..FsStats::default()
    };
    let [space, files] = thresholds.signals(&after);
    let why = if space.is_under_pressure() {
        format!("{} MiB, and the node takes no pods below {} MiB", space.free >> 20, space.pressure_threshold >> 20)
    } else if files.is_under_pressure() {
        format!("{} inodes, and the node takes no pods below {}", files.free, files.pressure_threshold)
    } else {
        return Ok(());
    };
    Err(io::Error::new(io::ErrorKind::StorageFull, format!("no room for the copy: it would leave {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_must_not_bring_a_node_under_disk_pressure() {
        let directory = std::env::temp_dir();
        let disk = rustix::fs::statvfs(&directory).unwrap();
        let free = disk.f_bavail * disk.f_frsize;
        let thresholds =
            EvictionHard::parse(&format!("nodefs.available<{},nodefs.inodesFree<1", free / 4 * 3)).unwrap();
        require_without_pressure(&directory, &directory, &thresholds, 1, 1).unwrap();
        let refusal = require_without_pressure(&directory, &directory, &thresholds, free / 2, 1).unwrap_err();
        assert_eq!(refusal.kind(), io::ErrorKind::StorageFull);
    }
}
