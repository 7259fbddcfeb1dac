//! Lets a copy of a disk's files take the place of that disk, as in a move to a larger one.

use std::fs::{self, Metadata};
use std::io::{Error, Result};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use stead_kinds::persistentvolume::identity::{DIRECTORY, Identity};

use super::{RECORD, ROOT, Record};
use crate::record;

/// Fails if the original is still mounted, and the copy at `root` lacks some of its changes.
pub(super) fn require_current(copied: &Record, root: &Path) -> Result<()> {
    let Some(directory) = &copied.directory else { return Ok(()) };
    let original = directory.join(ROOT);
    if !original.join(RECORD).exists() || copied.was_copied_to(directory) {
        return Ok(());
    }
    for node in record::names_in(&original)? {
        let volumes = Path::new(&node).join("volumes");
        for name in record::names_in(&original.join(&volumes))?.iter().filter(|name| !name.starts_with('.')) {
            let why = match first_difference(&original, root, volumes.join(name)) {
                Ok(None) => continue,
                Ok(Some(path)) => format!("differs from its original in {path:?}"),
                Err(error) => format!("cannot be compared with its original: {error}"),
            };
            return Err(Error::other(format!(
                "the copy {why}; delete it and copy again with `cp -a`, or unmount or rename {} to use it as it is",
                directory.display()
            )));
        }
    }
    Ok(())
}

/// Compares names, sizes and times, but reads no contents.
fn first_difference(original: &Path, copy: &Path, top: PathBuf) -> Result<Option<PathBuf>> {
    let mut pending = vec![top];
    while let Some(path) = pending.pop() {
        let own = original.join(&path).symlink_metadata()?;
        let other = copy.join(&path).symlink_metadata();
        // Some tools leave sockets out, which hold no data.
        let holds_data = own.is_dir() || own.is_file() || own.is_symlink();
        if holds_data && !other.is_ok_and(|other| is_alike(&own, &other)) {
            return Ok(Some(path));
        }
        if own.is_dir() {
            for entry in fs::read_dir(original.join(&path))? {
                pending.push(path.join(entry?.file_name()));
            }
        }
    }
    Ok(None)
}

/// The time of a directory shows later deletions. A tool or a file system may keep only whole seconds.
fn is_alike(own: &Metadata, other: &Metadata) -> bool {
    let has_same_time = own.mtime() == other.mtime() && [0, own.mtime_nsec()].contains(&other.mtime_nsec());
    let has_same_size = own.is_dir() || own.len() == other.len();
    own.file_type() == other.file_type() && has_same_size && (has_same_time || own.is_symlink())
}

/// Counts the copy as a move, so that a restore knows the original to be behind later backups.
pub(super) fn raise_generations(root: &Path, nodes: &[String]) -> Result<()> {
    for node in nodes {
        let volumes = root.join(node).join("volumes");
        for name in record::names_in(&volumes)? {
            let file = volumes.join(DIRECTORY).join(name);
            // The node has its own rule for a damaged identity.
            if let Ok(Some(mut identity)) = record::read::<Identity>(&file)
                && identity.is_open()
            {
                identity.generation = identity.generation.saturating_add(1);
                record::write_durably(&file, &identity)?;
            }
        }
    }
    Ok(())
}
