//! Disk space that the store holds back in a file, so that it can record a deletion when the disk is full.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::FallocateFlags;

const BYTES: u64 = 8 << 20;
/// For one deletion and all that controllers write because of it.
pub const PORTION_BYTES: u64 = 512 << 10;
const REFILL_EVERY: Duration = Duration::from_secs(1);
const BTRFS_MAGIC: rustix::fs::FsWord = 0x9123_683e;

pub struct Reserve {
    path: PathBuf,
    /// `None` while it is complete.
    refill_at: Option<Instant>,
}

impl Reserve {
    pub fn beside(store: &Path) -> Reserve {
        Reserve { path: store.with_extension("reserve"), refill_at: Some(Instant::now()) }
    }

    /// Takes the space again once the disk has plenty.
    pub fn refill(&mut self) {
        if self.refill_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        let fill = |file: File| -> io::Result<bool> {
            let disk = rustix::fs::fstatvfs(&file)?;
            if file.metadata()?.blocks() * 512 < BYTES {
                if disk.f_bavail * disk.f_frsize < 2 * BYTES {
                    return Ok(false);
                }
                rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, BYTES)?;
            }
            Ok(true)
        };
        self.refill_at = (!self.open().and_then(fill).unwrap_or(false)).then(|| Instant::now() + REFILL_EVERY);
    }

    /// Gives space back to the file system. False if none was left.
    pub fn release(&mut self, bytes: u64) -> io::Result<bool> {
        let file = self.open()?;
        let length = file.metadata()?.len();
        self.refill_at = Some(Instant::now());
        // btrfs frees no part of an extent while a file has another part of it.
        let is_btrfs = rustix::fs::fstatfs(&file)?.f_type == BTRFS_MAGIC;
        let rest = length.saturating_sub(bytes);
        file.set_len(if is_btrfs { 0 } else { rest })?;
        // The blocks are free when the file system has committed that.
        rustix::fs::syncfs(&file)?;
        if is_btrfs && rest > 0 {
            let _ = rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, rest);
        }
        Ok(length > 0)
    }

    fn open(&self) -> io::Result<File> {
        File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.path)
    }
}
