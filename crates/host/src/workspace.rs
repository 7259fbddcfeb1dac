//! Temporary directories of a backup or a restore: one in the data directory, and one beside the volumes of each node,
//! on their disk.
//!
//! Guarantees: each process that uses a workspace holds a shared lock on it, and the last one removes it. What a crash
//! has left is removed by [`sweep`]. Only names of the form `.stead-work-UUID` are ever removed.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use stead_file_tree::copy::PARTIAL;
use stead_kinds::persistentvolume::disks;

use crate::host::warn;
use crate::record::{names_in, remove_all};
use crate::volumes_disk::ask;

const PREFIX: &str = ".stead-work-";
const THIN: &str = ".thin-";

pub struct Workspace {
    data_dir: PathBuf,
    name: String,
    /// `None`: it is left to the next sweep.
    lock: Option<File>,
}

impl Workspace {
    pub fn create(data_dir: &Path) -> io::Result<Workspace> {
        let name = format!("{PREFIX}{}", new_uuid()?);
        DirBuilder::new().mode(0o700).create(data_dir.join(&name))?;
        Workspace::join(data_dir, &name)
    }

    /// Uses the workspace of another process.
    pub fn join(data_dir: &Path, name: &str) -> io::Result<Workspace> {
        if !is_workspace(name) {
            return Err(io::Error::other(format!("{name:?} is no workspace")));
        }
        let lock = File::open(data_dir.join(name))?;
        lock.lock_shared()?;
        Ok(Workspace { data_dir: data_dir.to_owned(), name: name.to_owned(), lock: Some(lock) })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn directory(&self) -> PathBuf {
        self.data_dir.join(&self.name)
    }

    /// Its directory on the disk where a node keeps the volume of this name.
    pub fn beside_volume(&self, node: &str, name: &str) -> io::Result<PathBuf> {
        crate::record::check_name(node)?;
        let main = volumes_directory(&self.data_dir, node);
        fs::create_dir_all(&main)?;
        let volumes = disks::directory_on(&main, disks::disk_of(name));
        if volumes != main {
            crate::volumes_disk::require(&volumes)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(volumes.join(&self.name))?;
        Ok(volumes.join(&self.name))
    }

    /// Waits until all other users have ended, however they do, and removes it.
    pub fn outlive_others(self) {
        let _ = self.lock.as_ref().map(File::lock);
    }

    /// Leaves it to a process that takes no lock.
    pub fn hand_over(mut self) {
        self.lock = None;
    }
}

impl Drop for Workspace {
    fn drop(&mut self) {
        let Some(lock) = &self.lock else { return };
        if lock.try_lock().is_ok() {
            remove(&self.data_dir, &self.name);
        }
    }
}

pub fn volumes_directory(data_dir: &Path, node: &str) -> PathBuf {
    data_dir.join("nodes").join(node).join("volumes")
}

/// Such a directory, followed by its node's directories on the named disks that are mounted.
pub(crate) fn on_all_disks(volumes: &Path) -> Vec<PathBuf> {
    let mut all = vec![volumes.to_owned()];
    for disk in crate::named_disks::usable(disks::data_dir_of(volumes)) {
        all.extend(Some(disks::directory_on(volumes, Some(&disk.name))).filter(|directory| directory.is_dir()));
    }
    all
}

/// A node's directories for volumes, without those on named disks that are missing or hang. They need not exist.
pub fn on_responding_disks(volumes: &Path) -> Vec<PathBuf> {
    let mut all = vec![volumes.to_owned()];
    for disk in crate::named_disks::responding(disks::data_dir_of(volumes)) {
        all.push(disks::directory_on(volumes, Some(&disk.name)));
    }
    all
}

pub fn volume_path(data_dir: &Path, node: &str, name: &str) -> PathBuf {
    disks::path_of(&volumes_directory(data_dir, node), name)
}

/// The names of all directories in [`on_all_disks`].
pub(crate) fn directory_names(volumes: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for directory in on_all_disks(volumes) {
        names.append(&mut names_on_disk(volumes, &directory)?);
    }
    Ok(names)
}

/// The same for one of them.
pub(crate) fn names_on_disk(volumes: &Path, directory: &Path) -> io::Result<Vec<String>> {
    let mut names = names_in(directory)?;
    // A directory that somebody has put on the wrong disk would not be found by its name.
    names.retain(|name| name.starts_with('.') || disks::path_of(volumes, name) == directory.join(name));
    Ok(names)
}

/// The names of the complete directories beside the volumes of a node.
pub fn volume_names(data_dir: &Path, node: &str) -> io::Result<Vec<String>> {
    let mut names = directory_names(&volumes_directory(data_dir, node))?;
    names.retain(|name| name != "lost+found" && !name.starts_with('.') && !is_partial_copy(name));
    Ok(names)
}

/// The nodes that have ever run from a data directory.
pub fn node_names(data_dir: &Path) -> Vec<String> {
    names_in(&data_dir.join("nodes")).unwrap_or_default()
}

pub fn new_uuid() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned())
}

/// Makes the copies that a crash has cut short part of the next sweep. Only for a start, before any new copy begins.
pub fn abandon_partial_copies(data_dir: &Path) {
    for directory in
        node_names(data_dir).iter().flat_map(|node| on_responding_disks(&volumes_directory(data_dir, node)))
    {
        let names = ask(&directory, |directory| names_in(directory).ok()).unwrap_or_default();
        for name in names.into_iter().filter(|name| is_partial_copy(name)) {
            // Should this fail or hang, the next attempt at the copy removes it.
            ask(&directory, move |directory| {
                fs::rename(directory.join(name), directory.join(format!("{PREFIX}{}", new_uuid().ok()?))).ok()
            });
        }
    }
}

/// The names of all workspaces that exist.
pub fn find(data_dir: &Path) -> Vec<String> {
    let names = parents(data_dir).flat_map(|parent| names_in(&parent).unwrap_or_default());
    names.filter(|name| is_workspace(name)).collect()
}

/// Removes those of these workspaces that no process uses.
pub fn sweep(data_dir: &Path, names: &[String]) {
    for name in names {
        match Workspace::join(data_dir, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => remove(data_dir, name),
            joined => drop(joined),
        }
    }
}

pub fn all_volumes_directories(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    node_names(data_dir).into_iter().flat_map(|node| on_all_disks(&volumes_directory(data_dir, &node)))
}

/// What is on a disk that hangs is left to a later sweep.
fn parents(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let of_node = |node: String| on_responding_disks(&volumes_directory(data_dir, &node));
    node_names(data_dir).into_iter().flat_map(of_node).chain([data_dir.to_owned()])
}

fn remove(data_dir: &Path, name: &str) {
    // On a frozen file system even the removal of a missing file waits.
    for path in parents(data_dir).map(|parent| parent.join(name)).filter(|path| path.symlink_metadata().is_ok()) {
        if let Err(error) = remove_all(&path) {
            warn(format_args!("remove {}: {error}", path.display()));
        }
    }
}

fn is_workspace(name: &str) -> bool {
    name.strip_prefix(PREFIX).is_some_and(is_uuid)
}

/// Where the thin copy of a snapshot is. The snapshot's own directory does not exist then, so that nothing, not even an
/// earlier release, can take the copy for its data.
pub fn thin_path(snapshot: &Path) -> PathBuf {
    snapshot.with_file_name(format!("{THIN}{}", stead_node::volume_store::name_of(snapshot)))
}

/// The names of a node's snapshots that have a thin copy.
pub fn thin_snapshots(data_dir: &Path, node: &str) -> Vec<String> {
    let disks = on_responding_disks(&volumes_directory(data_dir, node));
    let names = disks.iter().flat_map(|directory| names_in(directory).unwrap_or_default());
    names.filter_map(|name| name.strip_prefix(THIN).filter(|name| is_generated(name)).map(str::to_owned)).collect()
}

fn is_partial_copy(name: &str) -> bool {
    let name = name.strip_prefix(THIN).unwrap_or(name);
    matches!(name.split_once('.'), Some((whole, PARTIAL)) if is_generated(whole))
}

/// Whether Stead has chosen this name of a volume or a snapshot.
pub fn is_generated(name: &str) -> bool {
    matches!(disks::plain_name(name).split_once('-'), Some(("pvc" | "snapcontent", id)) if is_uuid(id))
}

pub fn is_uuid(text: &str) -> bool {
    text.len() == 36 && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scratch;

    #[test]
    fn a_sweep_takes_what_was_left_and_nothing_else() {
        let scratch = Scratch::new("workspace");
        let (data, id) = (scratch.path(), new_uuid().unwrap());
        let (used, left) = (Workspace::create(data).unwrap(), Workspace::create(data).unwrap());
        let volumes = volumes_directory(data, "a");
        let gone = [left.directory(), left.beside_volume("a", "v").unwrap(), volumes.join(format!("pvc-{id}.partial"))];
        let kept = [
            used.beside_volume("a", "v").unwrap(),
            data.join("backup-2026-12"),
            data.join(".stead-work-notes"),
            volumes.join("mine.partial"),
            volumes.join(format!("pvc-{id}")),
        ];
        gone.iter().chain(&kept).for_each(|path| fs::create_dir_all(path).unwrap());
        // A child that another test has just forked may still have the descriptor.
        left.lock.as_ref().unwrap().unlock().unwrap();
        left.hand_over();
        abandon_partial_copies(data);
        sweep(data, &find(data));
        assert_eq!((gone.map(|path| path.exists()), kept.map(|path| path.exists())), ([false; 3], [true; 5]));
        used.outlive_others();
        assert_eq!(find(data), [""; 0]);
    }
}
