//! The files that mark the volumes which a disk has brought along, until a node has checked them.
//!
//! They are beside the directories of the nodes, so they stay in place when another node takes a volume over.

use std::fs::{self, File};
use std::io::Result;
use std::path::{Path, PathBuf};

use stead_kinds::persistentvolume::disks::disk_of;
use stead_planner::copies::Arrival;

use super::NamedDisk;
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

pub fn of(data_dir: &Path, volume: &str) -> Result<Option<Arrival>> {
    root_of(data_dir, volume).map_or(Ok(None), |root| record::read(&file_in(&root, volume)))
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
