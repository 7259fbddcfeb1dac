//! Notices that the disk of a node's volumes is not mounted. New volumes would then be hidden when it is back, and
//! deleted ones would stay.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use crate::named_disks::NamedDisk;
use crate::{mount, record};

/// How long work for all disks waits for one that makes no progress.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(10);

/// Reads from one of several disks. `None` if that hangs, which never means that its volumes are missing.
pub(crate) fn ask<T: Send + 'static>(path: &Path, read: impl FnOnce(&Path) -> Option<T> + Send + 'static) -> Option<T> {
    let own = path.to_owned();
    stead_io::stall::within(&path.to_string_lossy(), STALL_MAX, move || read(&own)).ok()?
}

/// Fails if the directory has been a mount point, and now is an empty directory, or if its named disk is missing.
pub fn require(volumes: &Path) -> io::Result<()> {
    if let Some(disk) = volumes.ancestors().nth(2).and_then(NamedDisk::at) {
        return disk.prepare(volumes);
    }
    let note = volumes.with_extension("mounted");
    if mount::is_mount_point(&volumes.join("."))? {
        if !note.exists() {
            // A full disk is no reason to refuse the volumes of another.
            let _ = File::create(&note).and_then(|file| file.sync_all());
        }
    } else if note.exists() {
        if record::names_in(volumes)?.is_empty() {
            let (volumes, note) = (volumes.display(), note.display());
            return Err(io::Error::other(format!(
                "the disk of {volumes} is not mounted; if it is gone for good, remove {note}"
            )));
        }
        // The volumes were moved here.
        let _ = fs::remove_file(note);
    }
    Ok(())
}
