//! Notices that the wrong disk is mounted at a data directory, where a start would make an empty cluster or run an
//! outdated one.
//!
//! Each start records the mount point outside of the data directory. A directory that is missing while its disk is
//! mounted was deleted on purpose. Whenever the mount point changes, the record and the directory get a new token, so
//! the directory that was left behind can be told from the one that was moved.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use serde::{Deserialize, Serialize};
use stead_io::files::{make_dirs, without_dot_dot, write_private};
use stead_serve::config::{DESCRIPTION, neighbours};
use stead_store_disk::exported;

/// A younger record may be that of a first start which has not written its settings yet.
const FIRST_START_MAX: Duration = Duration::from_secs(3600);
/// In the data directory.
const TOKEN: &str = "place-token";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Place {
    data_dir: PathBuf,
    /// The same without symbolic links.
    resolved: PathBuf,
    mount_point: PathBuf,
    /// Only in a record, and from the first start that has found a cluster.
    #[serde(default)]
    token: Option<String>,
}

impl Place {
    /// The directory need not exist.
    fn of(data_dir: &Path) -> Option<Place> {
        let data_dir = std::path::absolute(without_dot_dot(data_dir)).ok()?;
        let existing = data_dir.ancestors().find(|path| path.exists())?;
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(data_dir.strip_prefix(existing).ok()?);
        let mount_point = resolved.ancestors().find(|path| is_mounted(path)).unwrap_or(Path::new("/")).to_owned();
        Some(Place { data_dir, resolved, mount_point, token: None })
    }

    fn is_same_directory(&self, other: &Place) -> bool {
        self.data_dir == other.data_dir || self.resolved == other.resolved
    }

    fn has_cluster(&self) -> bool {
        self.resolved.join(DESCRIPTION).exists()
    }

    fn has_token_of(&self, known: &Place) -> bool {
        known.token.is_none() || fs::read_to_string(self.resolved.join(TOKEN)).ok() == known.token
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

/// The record of a directory that has no cluster now, and had one on a disk that is not mounted.
fn record_of_missing_disk(now: &Place) -> Option<(PathBuf, Place)> {
    let is_missing = |known: &Place| known.is_same_directory(now) && !is_mounted(&known.mount_point);
    records().into_iter().find(|(_, known)| !now.has_cluster() && is_missing(known))
}

/// For the commands that would restore a cluster there.
pub fn remark_on_missing_disk(data_dir: &Path) -> Option<String> {
    let (_, known) = record_of_missing_disk(&Place::of(data_dir)?)?;
    Some(format!(
        "the cluster in {} is on a disk that is not mounted at {}; if you can mount it, do that instead, and nothing is lost",
        data_dir.display(),
        known.mount_point.display()
    ))
}

/// Fails if the cluster that has last run in this directory is on another disk than the one that is mounted now.
pub fn require(data_dir: &Path) -> Result<()> {
    let Some(now) = Place::of(data_dir) else { return Ok(()) };
    let shown = data_dir.display();
    if let Some((file, known)) = record_of_missing_disk(&now) {
        bail!(
            "the cluster in {shown} is on a disk that is not mounted at {}; mount it. If the disk is lost, `stead recover \
             --from BACKUP` restores the cluster; to begin anew, remove {}",
            known.mount_point.display(),
            file.display()
        );
    }
    let is_just_restored = now.resolved.join(exported::FILE).exists();
    for (file, known) in records().into_iter().filter(|(_, known)| known.is_same_directory(&now)) {
        if now.has_cluster() && !is_just_restored && known.mount_point != now.mount_point && !now.has_token_of(&known) {
            let remedy = if is_mounted(&known.mount_point) {
                format!("is hidden below the mount at {}; unmount that", now.mount_point.display())
            } else {
                format!("is on a disk that is not mounted at {}; mount it", known.mount_point.display())
            };
            bail!(
                "{shown} has an earlier copy of the cluster. The one that has run there since {remedy}. To go on with \
                 this copy and give up the later writes, remove {}",
                file.display()
            );
        }
    }
    Ok(())
}

/// Records where the directory is, and drops the records of deleted clusters.
pub fn note(data_dir: &Path) -> Result<()> {
    if stead_io::user::is_sandbox(data_dir) {
        return Ok(());
    }
    let Some(mut now) = Place::of(data_dir) else { return Ok(()) };
    let mut own = Vec::new();
    for (file, known) in records() {
        let age = file.metadata().and_then(|found| found.modified()).ok().and_then(|time| time.elapsed().ok());
        if known.is_same_directory(&now) {
            own.push((file, known));
        } else if age > Some(FIRST_START_MAX) && is_deleted(&known) {
            let _ = fs::remove_file(file);
        }
    }
    if let [(_, known)] = &own[..]
        && (&known.data_dir, &known.resolved, &known.mount_point) == (&now.data_dir, &now.resolved, &now.mount_point)
        && known.token.is_some()
        && now.has_token_of(known)
    {
        return Ok(());
    }
    // A record on the same disk would be missing together with it. That of a directory which has left its disk has
    // to stay all the same, for the day on which that disk returns.
    let is_elsewhere =
        |directory: &PathBuf| Place::of(directory).is_some_and(|own| !own.resolved.starts_with(&now.mount_point));
    let earlier = own.first().and_then(|(file, _)| file.parent()).map(Path::to_owned);
    let Some(directory) = directories().into_iter().find(is_elsewhere).or(earlier) else { return Ok(()) };
    let id = format!("{:016x}", stead_io::random::number()?);
    now.token = now.has_cluster().then(|| id.clone());
    make_dirs(&directory, 0o700)?;
    write_private(&directory.join(format!("{id}.json")), &serde_json::to_vec(&now)?)?;
    for (file, _) in own {
        fs::remove_file(file)?;
    }
    now.token.map_or(Ok(()), |token| write_private(&now.resolved.join(TOKEN), token.as_bytes()))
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
