//! Decides whether claims may use the volumes that a disk has when it is added.
//!
//! Guarantees: a machine that has had a disk of that name accepts them only on the disk that it had last, on a copy
//! that equals that disk, or by the administrator's choice. No machine accepts another copy without that choice.
//! Nothing is deleted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Error, Read, Result};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use stead_file_tree::copy;
use stead_planner::copies::Arrival;

use super::inheritance::make_orphan;
use super::{NamedDisk, RECORD, ROOT, Record, arrivals, contents_of};
use crate::record;

const CHUNK_BYTES: usize = 1 << 20;
const SNAPSHOT: &str = "snapcontent-";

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
            set_aside_all(&root)?;
            return mark_snapshots(&root, &contents);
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
            } else if !volumes.is_empty()
                && let Some(image) = known.and_then(|known| self.as_old_image(directory, known))
            {
                return Err(refusal(directory, &image));
            }
        }
        if copied.is_some() {
            copy::sync_file_systems([root.clone()])?;
        }
        let arrival = match self.unfamiliar_stamp(directory) {
            _ if choice.is_some() => Arrival::Chosen,
            Some(last_use) => Arrival::Unfamiliar { last_use, added: stead_io::clock::now() },
            None => Arrival::Unchecked,
        };
        for volume in volumes {
            if choice.is_some() || !arrivals::read(&root, volume)?.is_some_and(Arrival::is_in_doubt) {
                arrivals::mark(&root, volume, arrival)?;
            }
        }
        mark_snapshots(&root, &contents)
    }
}

fn mark_snapshots(root: &Path, contents: &[String]) -> Result<()> {
    contents.iter().filter(|name| name.starts_with(SNAPSHOT)).try_for_each(|name| arrivals::mark_snapshot(root, name))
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
    !name.starts_with('.') && !name.starts_with(SNAPSHOT) && !name.ends_with(".partial")
}

fn set_aside_all(root: &Path) -> Result<()> {
    for node in record::names_in(root)? {
        let volumes = root.join(node).join("volumes");
        for name in record::names_in(&volumes)?.iter().filter(|name| is_volume(name)) {
            if !arrivals::is_set_aside(&volumes, name) {
                make_orphan(&volumes, name)?;
                crate::forget_identity(&volumes, name)?;
            }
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

/// Compares names, owners, modes and contents.
fn first_difference(original: &Path, copy: &Path, top: PathBuf) -> Result<Option<PathBuf>> {
    let mut pending = BTreeSet::from([top]);
    while let Some(path) = pending.pop_first() {
        let own = original.join(&path);
        let other = copy.join(&path);
        if !is_alike(&own, &other)? {
            return Ok(Some(path));
        }
        if own.symlink_metadata()?.is_dir() {
            for entry in fs::read_dir(own)?.chain(fs::read_dir(other)?) {
                let entry = entry?;
                // Some tools leave sockets out, which hold no data.
                let kind = entry.file_type()?;
                if kind.is_dir() || kind.is_file() || kind.is_symlink() {
                    pending.insert(path.join(entry.file_name()));
                }
            }
        }
    }
    Ok(None)
}

fn is_alike(original: &Path, copy: &Path) -> Result<bool> {
    let (Ok(own), Ok(other)) = (original.symlink_metadata(), copy.symlink_metadata()) else { return Ok(false) };
    if own.mode() != other.mode() || own.uid() != other.uid() || own.gid() != other.gid() {
        return Ok(false);
    }
    if own.is_symlink() {
        return Ok(fs::read_link(original)? == fs::read_link(copy)?);
    }
    Ok(!own.is_file() || own.len() == other.len() && has_same_bytes(original, copy)?)
}

fn has_same_bytes(original: &Path, copy: &Path) -> Result<bool> {
    let mut original = BufReader::with_capacity(CHUNK_BYTES, File::open(original)?);
    let mut copy = File::open(copy)?;
    let mut copied = Vec::new();
    while !original.fill_buf()?.is_empty() {
        copied.resize(original.buffer().len(), 0);
        copy.read_exact(&mut copied)?;
        if original.buffer() != copied {
            return Ok(false);
        }
        original.consume(copied.len());
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scratch;
    use crate::named_disks::tests::disk_with_volume;

    #[test]
    fn a_copy_is_judged_by_its_contents_and_not_by_its_times() {
        let scratch = Scratch::new("disk-contents");
        let write = |path: &str, text: &str, seconds| {
            let path = scratch.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            File::open(path).unwrap().set_modified(time).unwrap();
            first_difference(&scratch.path().join("original"), &scratch.path().join("copy"), "v".into()).unwrap()
        };
        assert_eq!(write("original/v/row", "new", 1), Some("v".into()));
        assert_eq!(write("copy/v/row", "old", 1), Some("v/row".into()));
        assert_eq!(write("copy/v/row", "new", 2), None);
        assert_eq!(write("copy/v/deleted", "", 1), Some("v/deleted".into()));
    }

    #[test]
    fn a_reinstalled_machine_keeps_the_stamp_that_the_disk_has_come_with() {
        let scratch = Scratch::new("disk-reinstalled");
        let disk = disk_with_volume(&scratch);
        let add_again = |choice| {
            super::super::stamp::advance_all(&disk.data_dir);
            disk.release().unwrap();
            disk.add(&scratch.path().join("mnt"), None, choice).unwrap();
            arrivals::read(&disk.link(), "pvc").unwrap().unwrap()
        };
        assert_eq!(add_again(None), Arrival::Unchecked);
        let stamp = disk.last_use().unwrap();
        fs::remove_dir_all(&disk.data_dir).unwrap();
        disk.add(&scratch.path().join("mnt"), None, None).unwrap();
        fs::create_dir_all(disk.data_dir.join("nodes/a")).unwrap();
        assert!(matches!(add_again(None), Arrival::Unfamiliar { last_use, .. } if last_use == stamp));
        assert_eq!(add_again(Some(Choice::Use)), Arrival::Chosen);
    }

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
