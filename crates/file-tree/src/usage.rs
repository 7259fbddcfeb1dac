//! Measures what a tree takes of its disk.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Disk space and inodes used below a directory.
#[derive(Clone, Copy, Default)]
pub struct DiskUsage {
    pub bytes: u64,
    pub inodes: u64,
}

impl std::ops::AddAssign for DiskUsage {
    fn add_assign(&mut self, other: DiskUsage) {
        self.bytes += other.bytes;
        self.inodes += other.inodes;
    }
}

/// What a directory takes of the file system that it is on.
pub fn usage_of_directory(path: &Path) -> std::io::Result<DiskUsage> {
    Ok(usage_below(path, fs::metadata(path)?.dev()))
}

/// Measures a directory. Other file systems are skipped: logs may be on another disk, and mounts do not belong to the
/// pod.
pub fn usage_below(path: &Path, device: u64) -> DiskUsage {
    let Some(top) = fs::symlink_metadata(path).ok().filter(|top| top.dev() == device) else {
        return DiskUsage::default();
    };
    let mut usage = DiskUsage { bytes: top.blocks() * BLOCK_BYTES, inodes: 1 };
    let mut left = vec![path.to_path_buf()];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            if meta.dev() != device {
                continue;
            }
            // The names of a file share its blocks.
            let names = if meta.is_dir() { 1 } else { meta.nlink().max(1) };
            usage += DiskUsage { bytes: meta.blocks() * BLOCK_BYTES / names, inodes: 1 };
            if meta.is_dir() {
                left.push(entry.path());
            }
        }
    }
    usage
}
