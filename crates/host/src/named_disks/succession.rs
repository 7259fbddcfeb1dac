//! Decides whether claims may use the volumes that a disk has when it is added.
//!
//! Guarantees: a machine that has had a disk of that name accepts them only on the disk that it had last, on a copy
//! that equals that disk, or by the administrator's choice. No machine accepts another copy without that choice.
//! Nothing is deleted.

use std::fs::{self, Metadata};
use std::io::{Error, Result};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use stead_file_tree::copy;
use stead_kinds::persistentvolume::identity::{DIRECTORY, Identity};
use stead_node::volume_store::arrivals::Arrival;

use super::inheritance::{ORPHAN_INFIX, make_orphan};
use super::{NamedDisk, RECORD, ROOT, Record, arrivals, contents_of};
use crate::{record, workspace};

/// What the administrator has said about the volumes that are on a disk already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Use,
    SetAside,
}

impl NamedDisk {
    /// Runs before the disk has its link, so no pod can start on a volume that is refused or set aside.
    pub(super) fn admit_volumes(&self, directory: &Path, known: Option<&Record>, choice: Option<Choice>) -> Result<()> {
        let root = directory.join(ROOT);
        let contents = contents_of(&root)?;
        self.require_unused(&contents)?;
        if choice == Some(Choice::SetAside) {
            return set_aside_all(&root);
        }
        let copied = known.filter(|known| known.was_copied_to(directory));
        let original = copied.and_then(mounted_original);
        let volumes: Vec<&String> = contents.iter().filter(|name| is_volume(name)).collect();
        if choice.is_none() {
            let name = &self.name;
            if !volumes.is_empty() && self.is_remembered() && !known.is_some_and(|known| self.is_added(known)) {
                return Err(refusal(directory, &format!("is not the disk {name} that this machine had last")));
            }
            if let Some(original) = original {
                require_current(&original, &root)?;
            } else if !volumes.is_empty() && copied.is_some() {
                return Err(refusal(directory, &format!("is a copy of disk {name}, which is not there to compare")));
            }
        }
        if copied.is_some() {
            copy::sync_file_systems([root.clone()])?;
            raise_generations(&root, &workspace::node_names(&self.data_dir))?;
        }
        let arrival = if choice.is_some() { Arrival::Chosen } else { Arrival::Unchecked };
        volumes.iter().try_for_each(|volume| arrivals::mark(&root, volume, arrival))
    }
}

fn refusal(directory: &Path, doubt: &str) -> Error {
    Error::other(format!(
        "{} {doubt}, so its volumes may be old; with `--volumes use` pods start on them, and with `--volumes set-aside` \
         they become orphans and `stead recover` restores the claims from a backup",
        directory.display()
    ))
}

/// Snapshots never change, and no pod gets an unfinished copy.
fn is_volume(name: &str) -> bool {
    !name.starts_with('.') && !name.starts_with("snapcontent-") && !name.ends_with(".partial")
}

fn set_aside_all(root: &Path) -> Result<()> {
    for node in record::names_in(root)? {
        let volumes = root.join(node).join("volumes");
        for name in record::names_in(&volumes)?.iter().filter(|name| is_volume(name)) {
            // An orphan gets a uid when it is adopted.
            let identity = record::read::<Identity>(&volumes.join(DIRECTORY).join(name)).ok().flatten();
            if name.contains(ORPHAN_INFIX) && identity.is_none_or(|identity| identity.uid.is_empty()) {
                continue;
            }
            make_orphan(&volumes, name)?;
            crate::forget_identity(&volumes, name)?;
        }
    }
    arrivals::forget_all(root)
}

/// The `stead-volumes` that a copy was made of, if it is still where it was added last.
fn mounted_original(copied: &Record) -> Option<PathBuf> {
    let directory = copied.directory.as_ref().filter(|directory| !copied.was_copied_to(directory))?;
    Some(directory.join(ROOT)).filter(|original| original.join(RECORD).exists())
}

/// Fails if the copy at `root` lacks some changes of its original.
fn require_current(original: &Path, root: &Path) -> Result<()> {
    for node in record::names_in(original)? {
        let volumes = Path::new(&node).join("volumes");
        for name in record::names_in(&original.join(&volumes))?.iter().filter(|name| !name.starts_with('.')) {
            let why = match first_difference(original, root, volumes.join(name)) {
                Ok(None) => continue,
                Ok(Some(path)) => format!("differs from its original in {path:?}"),
                Err(error) => format!("cannot be compared with its original: {error}"),
            };
            return Err(Error::other(format!(
                "the copy {why}; delete it and copy again with `cp -a`, or take it as it is with `--volumes use`"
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
fn raise_generations(root: &Path, nodes: &[String]) -> Result<()> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scratch;
    use crate::named_disks::tests::disk_with_volume;

    #[test]
    fn the_volumes_of_an_earlier_disk_need_a_choice() {
        let scratch = Scratch::new("disk-choice");
        let disk = disk_with_volume(&scratch);
        let [old, new] = ["mnt", "new"].map(|name| scratch.path().join(name));
        fs::create_dir(disk.volumes_of("a").join("snapcontent-1")).unwrap();
        fs::create_dir(&new).unwrap();
        disk.release().unwrap();
        disk.add(&old, None, None).unwrap();
        assert!(disk.add(&old, None, Some(Choice::SetAside)).is_err());
        for choice in [Choice::Use, Choice::SetAside] {
            disk.release().unwrap();
            disk.add(&new, None, None).unwrap();
            disk.remove().unwrap();
            assert!(disk.add(&old, None, None).unwrap_err().to_string().contains("its volumes may be old"));
            assert!(!disk.link().is_symlink());
            disk.add(&old, None, Some(choice)).unwrap();
            assert_eq!(disk.volumes_of("a").join("pvc").exists(), choice == Choice::Use);
            assert!(disk.volumes_of("a").join("snapcontent-1").exists());
            assert_eq!(disk.contents().unwrap().len(), 2);
        }
        let names = disk.contents().unwrap();
        set_aside_all(&disk.link()).unwrap();
        assert_eq!(disk.contents().unwrap(), names);
    }
}
