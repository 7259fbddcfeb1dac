//! Enforces the size of a provisioned volume with a quota group of btrfs.
//!
//! Only subvolumes have one. A directory becomes a subvolume before its first mount, whether it is new, a copy or restored from a backup.
//! Guarantee: the two change places in one step, so a crash leaves one of them whole.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::{copy, record, sys};

/// The inode of the root of every subvolume.
const SUBVOLUME_INODE: u64 = 256;
const NO_LIMIT: u64 = u64::MAX;

pub fn enforce(directory: &Path, bytes: u64) -> io::Result<()> {
    // Several nodes may mount a shared volume at once.
    static CONVERSION: Mutex<()> = Mutex::new(());
    let cannot = |why: &str| io::Error::other(format!("the size of the volume cannot be enforced: {why}"));
    if !is_btrfs(directory) {
        return Err(cannot(
            "the data directory is not on btrfs; use a class without enforceSize, or volumeMode: Block",
        ));
    }
    let _alone = CONVERSION.lock().unwrap_or_else(PoisonError::into_inner);
    if !is_subvolume(directory) {
        convert(directory)?;
    }
    sys::limit_subvolume(File::open(directory)?.as_fd(), bytes).map_err(|error| match error.kind() {
        io::ErrorKind::NotConnected => {
            cannot(&format!("quotas are off; run `btrfs quota enable {}`", directory.display()))
        }
        _ => error,
    })
}

/// Removes the limit, if there is one: deleting files takes room, too.
pub fn lift(directory: &Path) {
    if is_btrfs(directory)
        && is_subvolume(directory)
        && let Ok(root) = File::open(directory)
    {
        let _ = sys::limit_subvolume(root.as_fd(), NO_LIMIT);
    }
}

fn is_btrfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type == libc::BTRFS_SUPER_MAGIC)
}

fn is_subvolume(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.ino() == SUBVOLUME_INODE)
}

fn convert(directory: &Path) -> io::Result<()> {
    let (fresh, parent) = (copy::partial(directory), File::open(directory.join(".."))?);
    record::remove_all(&fresh)?;
    sys::create_subvolume(parent.as_fd(), fresh.file_name().unwrap_or_default().as_bytes())?;
    copy::fill(directory, &fresh)?;
    rustix::fs::syncfs(&parent)?;
    renameat_with(CWD, &fresh, CWD, directory, RenameFlags::EXCHANGE)?;
    parent.sync_all()?;
    record::remove_all(&fresh)
}
