//! Writes files that survive a power failure: completely or not at all.
//!
//! A synced file can still lose its name if its directory was not synced. So every rename and creation here syncs the
//! directory, too.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Writes a file that only its owner can read. Returns when the file and its name are on disk. An unchanged file is not
/// written again, so a start needs no space on a full disk.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|kept| kept == bytes) {
        return sync_parent(path).with_context(|| format!("sync {}", path.display()));
    }
    let fresh = unfinished(path);
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&fresh)
        .with_context(|| format!("write {}", fresh.display()))?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        // An incomplete file would take space on a full disk.
        let _ = fs::remove_file(&fresh);
    }
    written.with_context(|| format!("write {}", fresh.display()))?;
    rename(&fresh, path)
}

/// Where [`write_private`] has a file until it is complete.
pub fn unfinished(path: &Path) -> PathBuf {
    path.with_extension("new")
}

/// Renames a synced file, and syncs the directory.
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to)
        .and_then(|()| sync_parent(to))
        .with_context(|| format!("rename {} to {}", from.display(), to.display()))
}

/// Creates a directory with these permissions and its missing parents, and syncs them.
pub fn make_dirs(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        make_dirs(parent, 0o755)?;
    }
    match fs::DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        made => made.and_then(|()| sync_parent(path)),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(parent)?.sync_all()
}

/// Resolves the part of a path up to its last `..`, which the paths of volumes must not contain.
pub fn without_dot_dot(path: &Path) -> std::path::PathBuf {
    let resolve = |upper: &Path| Some(upper.canonicalize().ok()?.join(path.strip_prefix(upper).ok()?));
    path.ancestors().find(|upper| upper.ends_with("..")).and_then(resolve).unwrap_or(path.into())
}
