//! Notices that the disk of a data directory is not mounted, where a start would make an empty cluster.
//!
//! Each start records the mount point outside of the data directory. A directory that is missing while its disk is
//! mounted was deleted on purpose.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use stead_io::files::{make_dirs, without_dot_dot, write_private};
use stead_serve::config::{DESCRIPTION, neighbours};

/// A younger record may be that of a first start which has not written its settings yet.
const FIRST_START_MAX: Duration = Duration::from_secs(3600);

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Place {
    data_dir: PathBuf,
    /// The same without symbolic links.
    resolved: PathBuf,
    mount_point: PathBuf,
}

impl Place {
    /// The directory need not exist.
    fn of(data_dir: &Path) -> Option<Place> {
        let data_dir = std::path::absolute(without_dot_dot(data_dir)).ok()?;
        let existing = data_dir.ancestors().find(|path| path.exists())?;
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(data_dir.strip_prefix(existing).ok()?);
        let mount_point = resolved.ancestors().find(|path| is_mounted(path)).unwrap_or(Path::new("/")).to_owned();
        Some(Place { data_dir, resolved, mount_point })
    }

    fn is_same_directory(&self, other: &Place) -> bool {
        self.data_dir == other.data_dir || self.resolved == other.resolved
    }

    fn has_cluster(&self) -> bool {
        self.resolved.join(DESCRIPTION).exists()
    }
}

fn is_mounted(path: &Path) -> bool {
    statx(CWD, path, AtFlags::empty(), StatxFlags::BASIC_STATS)
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// The places for records. The second is for a data disk that also has the first, as one for all of `/var`.
fn directories() -> Vec<PathBuf> {
    if stead_io::user::is_root() {
        return vec![neighbours::directory().join("data-disks"), "/etc/stead-data-disks".into()];
    }
    let Some(home) = std::env::home_dir() else { return Vec::new() };
    vec![home.join(".local/state/stead-data-disks"), home.join(".stead-data-disks")]
}

/// Each record with its file.
fn records() -> Vec<(PathBuf, Place)> {
    let entries = directories().into_iter().flat_map(fs::read_dir).flatten();
    let read = |file: &Path| serde_json::from_slice(&fs::read(file).ok()?).ok();
    entries.flatten().filter_map(|entry| Some((entry.path(), read(&entry.path())?))).collect()
}

/// Fails if the directory has no cluster, and had one on a disk that is not mounted now.
pub fn require(data_dir: &Path) -> Result<()> {
    let Some(now) = Place::of(data_dir).filter(|now| !now.has_cluster()) else { return Ok(()) };
    for (file, known) in records() {
        ensure!(
            !known.is_same_directory(&now) || is_mounted(&known.mount_point),
            "the cluster in {} is on a disk that is not mounted at {}; mount it. If the disk is lost, `stead recover \
             --from BACKUP` restores the cluster; to begin anew, remove {}",
            data_dir.display(),
            known.mount_point.display(),
            file.display()
        );
    }
    Ok(())
}

/// Records where the directory is, and drops the records of deleted clusters.
pub fn note(data_dir: &Path) -> Result<()> {
    if stead_io::user::is_sandbox(data_dir) {
        return Ok(());
    }
    let Some(now) = Place::of(data_dir) else { return Ok(()) };
    let mut is_recorded = false;
    for (file, known) in records() {
        let age = file.metadata().and_then(|found| found.modified()).ok().and_then(|time| time.elapsed().ok());
        if known == now {
            is_recorded = true;
        } else if known.is_same_directory(&now) || age > Some(FIRST_START_MAX) && is_deleted(&known) {
            let _ = fs::remove_file(file);
        }
    }
    if is_recorded {
        return Ok(());
    }
    // A record on the same disk would be missing together with it.
    let is_elsewhere =
        |directory: &PathBuf| Place::of(directory).is_some_and(|own| !own.resolved.starts_with(&now.mount_point));
    let Some(directory) = directories().into_iter().find(is_elsewhere) else { return Ok(()) };
    make_dirs(&directory, 0o700)?;
    write_private(&directory.join(format!("{:016x}.json", stead_io::random::number()?)), &serde_json::to_vec(&now)?)
}

fn is_deleted(known: &Place) -> bool {
    is_mounted(&known.mount_point) && !known.has_cluster()
}

/// For a cluster that has been deleted.
pub fn forget(data_dir: &Path) {
    let Some(now) = Place::of(data_dir) else { return };
    for (file, known) in records() {
        if known.is_same_directory(&now) {
            let _ = fs::remove_file(file);
        }
    }
}
