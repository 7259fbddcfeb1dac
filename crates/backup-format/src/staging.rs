//! Writes what a backup of the cluster has besides its volumes, and removes what a crash has left of backups.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use stead_file_tree::room::Room;
use stead_host::workspace::{self, Workspace};
use stead_store::Snapshot;
use stead_store_disk::exported;

use crate::manifest::{self, Manifest};

/// The cluster's keys in the data directory.
pub const KEYS: &str = "pki";

/// Writes the manifest, the keys and the objects of a backup. Returns the number of objects.
pub fn write_record(data_dir: &Path, to: &Path, snapshot: &Snapshot, manifest: &Manifest) -> Result<usize> {
    Room::of(to)?.require(snapshot.all().map(|object| object.json.len() as u64).sum(), 1)?;
    fs::write(to.join(manifest::FILE), serde_json::to_vec_pretty(manifest)?)?;
    copy_keys(&data_dir.join(KEYS), &to.join(KEYS)).context("copy the cluster's keys")?;
    exported::write(to, snapshot)
}

fn copy_keys(from: &Path, to: &Path) -> Result<()> {
    stead_io::files::make_dirs(to, 0o700)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_keys(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Removes what a crash has left of copies, backups and restores. The start does not wait for that.
pub fn remove_leftovers(data_dir: &Path) {
    workspace::abandon_partial_copies(data_dir);
    let (data_dir, names) = (data_dir.to_owned(), workspace::find(data_dir));
    if !names.is_empty() {
        std::thread::spawn(move || {
            workspace::sweep(&data_dir, &names);
            names.iter().filter_map(|name| Workspace::join(&data_dir, name).ok()).for_each(Workspace::outlive_others);
        });
    }
}
