//! Keeps a copy from filling a disk, on which databases and the store still have to write.

use std::fs::File;
use std::io;
use std::path::Path;

/// A copy leaves a fiftieth of its file system free, within these bounds. With less, a node would evict pods.
const KEPT_SHARE: u64 = 50;
const KEPT_BYTES_MIN: u64 = 16 << 20;
const KEPT_BYTES_MAX: u64 = 1 << 30;
const KEPT_INODES: u64 = 2048;
/// What a name and an inode take of a disk, about.
pub const ENTRY_BYTES: u64 = 4096;
/// How much is written between two looks at the file system.
const STEP_BYTES: u64 = 4 << 20;

/// The free space of the file system that a copy is written to.
pub struct Room {
    directory: File,
    /// What may be written before the next look.
    granted: u64,
}

impl Room {
    pub fn of(directory: &Path) -> io::Result<Room> {
        Ok(Room { directory: File::open(directory)?, granted: 0 })
    }

    /// Fails unless this much fits.
    pub fn require(&self, bytes: u64, inodes: u64) -> io::Result<()> {
        // For a directory with a quota, the kernel tells of the quota.
        let disk = rustix::fs::fstatvfs(&self.directory)?;
        let (size, free) = (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize);
        let kept = (size / KEPT_SHARE).clamp(KEPT_BYTES_MIN, KEPT_BYTES_MAX).min(size / 4);
        // Some file systems tell no size, and some no inodes.
        let why = if size > 0 && free < bytes.saturating_add(kept) {
            let [needed, free, kept] = [bytes.div_ceil(1 << 20), free >> 20, kept >> 20];
            format!(
                "it needs {needed} MiB more, and the disk has {free} MiB free, of which {kept} MiB have to stay free"
            )
        } else if disk.f_files > 0 && disk.f_favail < inodes.saturating_add(KEPT_INODES.min(disk.f_files / 4)) {
            format!("it needs {inodes} more inodes, and the disk has {} free", disk.f_favail)
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, format!("no room for the copy: {why}")))
    }

    /// To be called before each write. It fails when the disk is nearly full, whoever has filled it.
    pub fn take(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.granted {
            self.require(bytes, 1)?;
            self.granted = bytes.max(STEP_BYTES);
        }
        self.granted -= bytes;
        Ok(())
    }
}

/// A stream whose bytes end up on a disk. It fails before that disk is full.
pub struct Metered<'a, T>(pub T, pub &'a mut Room);

impl<T: io::Read> io::Read for Metered<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1.take(length as u64).map(|()| length)
    }
}

impl<T: io::Write> io::Write for Metered<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.take(bytes.len() as u64).and_then(|()| self.0.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
