//! The disks that `stead disk add` has given a machine, for the classes that name them.
//!
//! `DATA/disk.NAME` is a link to `stead-volumes` in the directory that the administrator has named. The link leads
//! nowhere while the disk is not mounted, so no volume is created below its mount point.
//!
//! Guarantees: the copy of a data directory neither uses nor deletes the disks of its original. A disk that was
//! replaced is not used again by accident, because `DATA/disk.NAME.id` has the id of its successor. Nor is a copy
//! of its files, because no tool can copy the time at which a directory was created, nor an old image (`stamp.rs`).

pub mod arrivals;
pub mod inheritance;
pub mod stamp;
mod succession;
mod users;

use std::fs::{self, DirBuilder, File};
use std::io::{Error, Result};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use stead_file_tree::copy;
use stead_kinds::persistentvolume::disks::{self, LINK_PREFIX, Sizes};
use stead_kinds::persistentvolume::identity;

pub use self::succession::Choice;
use crate::{machine, record, workspace};

const ROOT: &str = "stead-volumes";
/// No node has a name that begins with a dot.
const RECORD: &str = ".disk.json";

/// NFS, CIFS, SMB2 and Ceph in `linux/magic.h`.
const SHARED_FILE_SYSTEMS: [rustix::fs::FsWord; 4] = [0x6969, 0xFF53_4D42, 0xFE53_4D42, 0x00C3_6400];

#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
    /// A disk gets a new one each time that a machine adds it anew.
    id: String,
    /// The data directory that has last started with the disk.
    owner: PathBuf,
    /// What claims may have in all, if that is not the size of the file system.
    bytes: Option<u64>,
    /// When `stead-volumes` was created, if its file system records that.
    created: Option<SystemTime>,
    /// Where it was added last. In a copy, this leads to the original.
    directory: Option<PathBuf>,
}

impl Record {
    fn was_copied_to(&self, directory: &Path) -> bool {
        self.created.zip(creation_time(directory)).is_some_and(|(recorded, found)| recorded != found)
    }
}

fn creation_time(directory: &Path) -> Option<SystemTime> {
    directory.join(ROOT).metadata().and_then(|found| found.created()).ok()
}

/// The directories with data below a `stead-volumes`, also those that a move or a restore is filling.
fn contents_of(root: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for node in record::names_in(root)? {
        names.extend(record::names_in(&root.join(node).join("volumes"))?);
    }
    names.retain(|name| name != identity::DIRECTORY);
    Ok(names)
}

pub struct NamedDisk {
    data_dir: PathBuf,
    pub name: String,
}

pub fn all(data_dir: &Path) -> Vec<NamedDisk> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let mut found: Vec<NamedDisk> = entries.filter_map(|entry| NamedDisk::at(&entry.path())).collect();
    found.retain(|disk| disk.link().is_symlink());
    found.sort_by(|a, b| a.name.cmp(&b.name));
    found
}

/// Whether an entry of a data directory is the link, the id or the stamp of a disk.
pub fn is_own_file(path: &Path) -> bool {
    let is_link = path.is_symlink() && NamedDisk::at(path).is_some();
    is_link
        || NamedDisk::at(&path.with_extension(""))
            .is_some_and(|disk| disk.id_file() == path || disk.stamp_file() == path)
}

pub fn usable(data_dir: &Path) -> Vec<NamedDisk> {
    all(data_dir).into_iter().filter(|disk| disk.require().is_ok()).collect()
}

/// The usable disks without those that hang, for work that may leave a disk out.
pub fn responding(data_dir: &Path) -> Vec<NamedDisk> {
    let ask =
        |disk: NamedDisk| crate::volumes_disk::ask(&disk.link(), move |_| disk.free_bytes().is_ok().then_some(disk));
    all(data_dir).into_iter().filter_map(ask).collect()
}

pub fn sizes(data_dir: &Path) -> Sizes {
    all(data_dir).into_iter().filter_map(|disk| Some((disk.name.clone(), disk.size().ok()?))).collect()
}

/// Records the data directory on its disks after it was moved. A cluster has to start on a full disk, too.
pub fn note_owner(data_dir: &Path) -> Result<()> {
    let owner = data_dir.canonicalize()?;
    for disk in all(data_dir) {
        let owner = owner.clone();
        let note = move |disk: &NamedDisk| {
            let known = disk.record()?;
            if known.owner == owner {
                return Ok(());
            }
            record::write_durably(&disk.link().join(RECORD), &Record { owner, ..known })
        };
        if let Err(error) = disk.with_deadline(note) {
            tracing::warn!("{error}");
        }
    }
    Ok(())
}

/// Deletes the volumes of this machine from the disks that are mounted, except for the foreign ones.
pub fn wipe(data_dir: &Path) -> Result<()> {
    for disk in usable(data_dir) {
        for node in workspace::node_names(data_dir) {
            disk.wipe_node(&node)?;
        }
        disk.unlink()?;
    }
    Ok(())
}

impl NamedDisk {
    pub fn new(data_dir: &Path, name: &str) -> Result<NamedDisk> {
        disks::check_name(name).map_err(Error::other)?;
        Ok(NamedDisk { data_dir: data_dir.to_owned(), name: name.to_owned() })
    }

    /// The disk whose link has this path, whether that exists or not.
    pub fn at(link: &Path) -> Option<NamedDisk> {
        NamedDisk::new(link.parent()?, link.file_name()?.to_str()?.strip_prefix(LINK_PREFIX)?).ok()
    }

    pub fn link(&self) -> PathBuf {
        self.data_dir.join(format!("{LINK_PREFIX}{}", self.name))
    }

    fn volumes_of(&self, node: &str) -> PathBuf {
        self.link().join(node).join("volumes")
    }

    /// The directory that the administrator has named.
    pub fn directory(&self) -> Result<PathBuf> {
        let name = &self.name;
        let unknown =
            |_| Error::other(format!("the machine has no disk {name}; run `stead disk add {name} DIRECTORY` there"));
        let root = fs::read_link(self.link()).map_err(unknown)?;
        Ok(root.parent().unwrap_or(&root).to_owned())
    }

    /// Fails if the disk is unknown, not mounted, or that of another data directory.
    pub fn require(&self) -> Result<()> {
        self.record().map(drop)
    }

    /// For work on all disks, which one that hangs must not hold up.
    fn with_deadline(self, work: impl FnOnce(&NamedDisk) -> Result<()> + Send + 'static) -> Result<()> {
        let part = self.link().to_string_lossy().into_owned();
        stead_io::stall::within(&part, crate::volumes_disk::STALL_MAX, move || work(&self))?
    }

    fn record(&self) -> Result<Record> {
        self.own_record_in(&self.directory()?)
    }

    /// Fails unless the directory has the very disk that was added last.
    fn own_record_in(&self, directory: &Path) -> Result<Record> {
        let name = &self.name;
        let shown = directory.display();
        let why = match self.record_in(directory)? {
            Some(known) if !self.is_added(&known) => {
                return Err(Error::other(format!(
                    "{shown} has an earlier disk {name} than the one that was added last, so its data may be old; \
                     mount that one, or to use this one, run `stead disk remove {name}` and add it with `--volumes use`"
                )));
            }
            Some(known) if known.was_copied_to(directory) => {
                format!("{shown} has a copy of disk {name}, whose data may be old; mount the original")
            }
            Some(known) => match self.as_old_image(directory, &known) {
                Some(image) => format!("{shown} {image}; mount the current one"),
                None => return Ok(known),
            },
            None => format!("disk {name} is not mounted at {shown}; mount it"),
        };
        Err(Error::other(format!("{why}, or if that is gone for good, run `stead disk remove {name}`")))
    }

    /// Whether the machine has or had a disk of this name.
    pub fn is_remembered(&self) -> bool {
        self.id_file().exists()
    }

    fn id_file(&self) -> PathBuf {
        self.link().with_added_extension("id")
    }

    fn is_added(&self, known: &Record) -> bool {
        fs::read_to_string(self.id_file()).is_ok_and(|id| id == known.id)
    }

    fn record_in(&self, directory: &Path) -> Result<Option<Record>> {
        let root = directory.join(ROOT);
        let shown = directory.display();
        let found = record::read::<Record>(&root.join(RECORD));
        let found = found.map_err(|error| Error::other(format!("disk {} at {shown}: {error}", self.name)))?;
        let Some(known) = found else { return Ok(None) };
        let is_same = |a: &Path, b: &Path| a.canonicalize().is_ok_and(|a| b.canonicalize().is_ok_and(|b| a == b));
        let is_in_use = is_same(&NamedDisk::new(&known.owner, &known.name)?.link(), &root);
        if known.name != self.name {
            let why =
                format!("{shown} has the volumes of a disk {}; keep that name, or name a subdirectory", known.name);
            return Err(Error::other(why));
        }
        if is_in_use && !is_same(&known.owner, &self.data_dir) {
            let owner = known.owner.display();
            return Err(Error::other(format!(
                "{shown} is disk {0} of the data directory {owner}; `stead disk remove {0} --keep-data` there releases it",
                known.name
            )));
        }
        Ok(Some(known))
    }

    /// The bytes that the claims on it may have in all.
    pub fn size(&self) -> Result<u64> {
        if let Some(bytes) = self.record()?.bytes {
            return Ok(bytes);
        }
        let (bytes, _) = machine::disk(&self.link())?;
        // The size that ZFS reports changes with each write to its pool, and each change is a write of the Node.
        let unit = if bytes >= 32 << 30 { 1 << 30 } else { 1 << 20 };
        Ok(bytes / unit * unit)
    }

    pub fn free_bytes(&self) -> Result<u64> {
        self.require()?;
        Ok(machine::disk(&self.link())?.1)
    }

    pub fn contents(&self) -> Result<Vec<String>> {
        contents_of(&self.link())
    }

    /// Adds the disk, changes its size, or follows it to another mount point. Volumes that it has already stay.
    pub fn add(&self, directory: &Path, bytes: Option<u64>, choice: Option<Choice>) -> Result<()> {
        let shown = directory.display();
        if !directory.is_dir() {
            return Err(Error::other(format!("{shown} is no directory; mount the disk, and name its mount point")));
        }
        let directory = directory.canonicalize()?;
        fs::create_dir_all(&self.data_dir)?;
        let owner = self.data_dir.canonicalize()?;
        if directory.starts_with(&owner) || directory.iter().any(|part| part == ROOT) {
            return Err(Error::other(format!("{shown} is within a directory that `stead delete` removes")));
        }
        if SHARED_FILE_SYSTEMS.contains(&rustix::fs::statfs(&directory)?.f_type) {
            return Err(Error::other(format!(
                "{shown} is a network share, and a disk belongs to one machine; use an NFS class"
            )));
        }
        let turn = File::open(&self.data_dir)?;
        turn.lock()?;
        let known = self.record_in(&directory)?;
        let root = directory.join(ROOT);
        let mut same = None;
        if let Ok(present) = self.directory() {
            if choice.is_some() {
                let why =
                    format!("--volumes is for a new disk; run `stead disk remove {} --keep-data` first", self.name);
                return Err(Error::other(why));
            }
            match self.require() {
                Ok(()) if present != directory => {
                    return Err(Error::other(format!(
                        "disk {} is at {} already; remove it first, with --keep-data if you have copied its volumes",
                        self.name,
                        present.display()
                    )));
                }
                Ok(()) => same = known,
                Err(missing) if known.is_none() => return Err(missing),
                Err(_) => {
                    same = Some(self.own_record_in(&directory)?);
                    fs::remove_file(self.link())?;
                }
            }
        } else {
            self.admit_volumes(&directory, known.as_ref(), choice)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&root)?;
        let next = match same {
            Some(same) => Record { owner, bytes: bytes.or(same.bytes), directory: Some(directory.clone()), ..same },
            None => Record {
                name: self.name.clone(),
                id: workspace::new_uuid()?,
                owner,
                bytes,
                created: creation_time(&directory),
                directory: Some(directory.clone()),
            },
        };
        record::write_durably(&root.join(RECORD), &next)?;
        File::open(&directory)?.sync_all()?;
        record::write_bytes(&self.id_file(), next.id.as_bytes(), true)?;
        if !self.link().is_symlink() {
            symlink(root, self.link())?;
        }
        turn.sync_all()
    }

    /// Forgets a disk that is empty or not usable. It deletes no data.
    pub fn remove(&self) -> Result<()> {
        self.directory().map_err(|_| Error::other(format!("`stead disk list` has no disk {}", self.name)))?;
        if self.require().is_err() {
            return self.forget();
        }
        if let names @ [first, ..] = self.contents()?.as_slice() {
            return Err(Error::other(format!(
                "disk {} still has data in {} directories, such as {first}; `stead volume list` shows whose it is, and \
                 --keep-data leaves it on the disk",
                self.name,
                names.len()
            )));
        }
        for node in record::names_in(&self.link())? {
            let volumes = self.volumes_of(&node);
            record::remove_all(&volumes.join(identity::DIRECTORY))?;
            // This fails if a volume was created meanwhile.
            if volumes.exists() {
                fs::remove_dir(volumes)?;
            }
            fs::remove_dir(self.link().join(node))?;
        }
        self.unlink()
    }

    /// Forgets a disk and leaves its volumes on it, where `stead delete` no longer reaches them.
    pub fn release(&self) -> Result<()> {
        if self.require().is_err() {
            return self.remove();
        }
        self.require_unused(&self.contents()?)?;
        self.forget()
    }

    /// The directories that [`wipe`] leaves on the disk.
    pub fn foreign_contents(&self) -> Result<Vec<String>> {
        let mut foreign = Vec::new();
        for node in workspace::node_names(&self.data_dir) {
            let names = record::names_in(&self.volumes_of(&node))?;
            foreign.extend(names.into_iter().filter(|name| arrivals::is_foreign(&self.data_dir, &node, name)));
        }
        Ok(foreign)
    }

    fn wipe_node(&self, node: &str) -> Result<()> {
        let volumes = self.volumes_of(node);
        let (foreign, own): (Vec<String>, Vec<String>) =
            record::names_in(&volumes)?.into_iter().partition(|name| arrivals::is_foreign(&self.data_dir, node, name));
        if foreign.is_empty() {
            return record::remove_all(&self.link().join(node));
        }
        for name in own.iter().filter(|name| *name != identity::DIRECTORY) {
            record::remove_all(&volumes.join(name))?;
            crate::forget_identity(&volumes, name)?;
        }
        Ok(())
    }

    /// A machine with nodes keeps the id, by which it tells this disk from earlier ones.
    fn forget(&self) -> Result<()> {
        fs::remove_file(self.link())?;
        if workspace::node_names(&self.data_dir).is_empty() {
            record::remove_file(&self.id_file())?;
            record::remove_file(&self.stamp_file())?;
        }
        Ok(())
    }

    fn unlink(&self) -> Result<()> {
        let root = self.directory()?.join(ROOT);
        self.forget()?;
        if record::names_in(&root)?.is_empty() {
            arrivals::forget_all(&root)?;
            fs::remove_file(root.join(RECORD))?;
            record::remove_file(&root.join(stamp::FILE))?;
            let _ = fs::remove_dir(root);
        }
        Ok(())
    }

    /// Fails unless the disk is usable, and creates a node's directory on it.
    pub(crate) fn prepare(&self, volumes: &Path) -> Result<()> {
        self.require()?;
        if !volumes.is_dir() {
            fs::create_dir_all(volumes)?;
            copy::sync_file_systems([volumes.to_owned()])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scratch;

    pub fn disk_with_volume(scratch: &Scratch) -> NamedDisk {
        let disk = NamedDisk::new(&scratch.path().join("data"), "fast").unwrap();
        fs::create_dir(scratch.path().join("mnt")).unwrap();
        disk.add(&scratch.path().join("mnt"), Some(7), None).unwrap();
        fs::create_dir_all(disk.data_dir.join("nodes/a")).unwrap();
        fs::create_dir_all(disk.link().join("a/volumes/pvc")).unwrap();
        disk
    }

    #[test]
    fn a_disk_that_was_replaced_is_not_taken_for_its_successor() {
        let scratch = Scratch::new("disk-replaced");
        let disk = disk_with_volume(&scratch);
        let [point, old, new] = ["mnt", "old", "new"].map(|name| scratch.path().join(name));
        fs::rename(&point, &old).unwrap();
        fs::create_dir(&point).unwrap();
        disk.remove().unwrap();
        disk.add(&point, None, None).unwrap();
        fs::rename(&point, &new).unwrap();
        fs::rename(&old, &point).unwrap();
        for outcome in [disk.require(), disk.add(&point, None, None)] {
            assert!(outcome.unwrap_err().to_string().contains("has an earlier disk fast"));
        }
    }

    #[test]
    fn nothing_is_created_below_the_mount_point_of_a_missing_disk() {
        let scratch = Scratch::new("disk-missing");
        let disk = disk_with_volume(&scratch);
        let [old, new] = ["mnt", "new"].map(|name| scratch.path().join(name));
        assert!(disk.remove().unwrap_err().to_string().contains("still has data"));
        fs::rename(&old, &new).unwrap();
        fs::create_dir(&old).unwrap();
        assert!(crate::mount::make_persistent_directory(&disk.link().join("a/volumes/other")).is_err());
        assert!(disk.add(&old, None, None).unwrap_err().to_string().contains("is not mounted"));
        assert_eq!(fs::read_dir(&old).unwrap().count(), 0);
        assert_eq!(sizes(&disk.data_dir), Sizes::new());
        disk.add(&new, None, None).unwrap();
        assert_eq!(disk.contents().unwrap(), ["pvc"]);
        assert_eq!(disk.size().unwrap(), 7);
    }

    #[test]
    fn a_deletion_leaves_what_the_disk_has_brought_along_and_nobody_has_used() {
        let scratch = Scratch::new("disk-foreign");
        let disk = disk_with_volume(&scratch);
        let volumes = disk.volumes_of("a").canonicalize().unwrap();
        let create = |names: &[&str]| names.iter().for_each(|name| fs::create_dir(volumes.join(name)).unwrap());
        let name = |prefix: &str, number: u8| format!("{prefix}-{number:036}-on-fast");
        let foreign = [name("pvc", 1), name("pvc", 2) + ".old-1", name("snapcontent", 3)];
        create(&[&foreign[0], &foreign[2], &name("pvc", 4)]);
        disk.release().unwrap();
        disk.add(&scratch.path().join("mnt"), None, None).unwrap();
        arrivals::forget(&disk.data_dir, &name("pvc", 4)).unwrap();
        create(&[&foreign[1], &name("pvc", 5), &name("snapcontent", 6)]);
        assert_eq!(disk.foreign_contents().unwrap().len(), 3);
        wipe(&disk.data_dir).unwrap();
        let mut left = record::names_in(&volumes).unwrap();
        left.sort();
        assert_eq!(left, foreign);
    }

    #[test]
    fn only_the_owner_deletes_volumes_and_only_those_of_its_nodes() {
        let scratch = Scratch::new("disk-copy");
        let disk = disk_with_volume(&scratch);
        let root = disk.link().canonicalize().unwrap();
        let twin = NamedDisk::new(&scratch.path().join("twin"), "fast").unwrap();
        fs::create_dir_all(twin.data_dir.join("nodes/a")).unwrap();
        assert!(twin.add(root.parent().unwrap(), None, None).unwrap_err().to_string().contains("is disk fast of"));
        symlink(&root, twin.link()).unwrap();
        fs::copy(disk.id_file(), twin.id_file()).unwrap();
        note_owner(&twin.data_dir).unwrap();
        wipe(&twin.data_dir).unwrap();
        assert!(twin.require().is_err());
        assert_eq!(disk.contents().unwrap(), ["pvc"]);
        fs::create_dir_all(root.join("stranger/volumes/pvc")).unwrap();
        wipe(&disk.data_dir).unwrap();
        assert_eq!(record::names_in(&root).unwrap(), ["stranger"]);
    }
}
