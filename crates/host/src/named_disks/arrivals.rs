//! The files that mark the volumes which a disk has brought along, until a node has checked them.
//!
//! They are beside the directories of the nodes, so they stay in place when another node takes a volume over.

use std::fs::{self, File};
use std::io::Result;
use std::path::{Path, PathBuf};

use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::identity::{DIRECTORY, Identity};
use stead_planner::copies::Arrival;

use super::NamedDisk;
use super::inheritance::ORPHAN_INFIX;
use crate::record;

const PREFIX: &str = ".arrived-";

fn file_in(root: &Path, volume: &str) -> PathBuf {
    root.join(format!("{PREFIX}{volume}"))
}

fn root_of(data_dir: &Path, volume: &str) -> Option<PathBuf> {
    Some(NamedDisk::new(data_dir, disk_of(volume)?).ok()?.link())
}

pub(super) fn mark(root: &Path, volume: &str, arrival: Arrival) -> Result<()> {
    record::write_durably(&file_in(root, volume), &arrival)
}

/// A snapshot needs no check, so its mark stays, under a name that no node looks for.
fn file_of_snapshot(root: &Path, snapshot: &str) -> PathBuf {
    file_in(root, &format!("snapshot-{snapshot}"))
}

pub(super) fn mark_snapshot(root: &Path, snapshot: &str) -> Result<()> {
    record::write_bytes(&file_of_snapshot(root, snapshot), &[], true)
}

/// Whether a directory in `volumes` is a copy that was set aside. An orphan gets a uid when it is adopted.
pub(super) fn is_set_aside(volumes: &Path, name: &str) -> bool {
    let identity = || record::read::<Identity>(&volumes.join(DIRECTORY).join(name)).ok().flatten();
    name.contains(ORPHAN_INFIX) && identity().is_none_or(|identity| identity.uid.is_empty())
}

/// Whether a disk has brought this directory along, and no claim has used it since. It may be the only data of
/// another cluster, so neither `stead delete` nor a reset removes it.
pub fn is_foreign(data_dir: &Path, node: &str, name: &str) -> bool {
    let Some(root) = root_of(data_dir, name) else { return false };
    let is_marked = [file_in(&root, name), file_of_snapshot(&root, name)].iter().any(|mark| mark.exists());
    is_marked || is_set_aside(&root.join(node).join("volumes"), name)
}

pub fn of(data_dir: &Path, volume: &str) -> Result<Option<Arrival>> {
    root_of(data_dir, volume).map_or(Ok(None), |root| read(&root, volume))
}

pub(super) fn read(root: &Path, volume: &str) -> Result<Option<Arrival>> {
    record::read(&file_in(root, volume))
}

pub(crate) fn forget(data_dir: &Path, volume: &str) -> Result<()> {
    let Some(root) = root_of(data_dir, volume) else { return Ok(()) };
    record::remove_file(&file_in(&root, volume))?;
    File::open(root)?.sync_all()
}

pub(super) fn forget_all(root: &Path) -> Result<()> {
    for entry in fs::read_dir(root).into_iter().flatten() {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
