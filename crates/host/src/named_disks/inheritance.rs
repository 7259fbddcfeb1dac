//! A disk may outlive its machine, and come to one whose node has another name. That node takes its volumes over,
//! so that they are listed and compared like any other copy.
//!
//! Guarantees: nothing is overwritten or deleted, and an interrupted run can be repeated.

use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_file_tree::copy;
use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::identity::{self, Identity, State};
use stead_node::volume_store::arrivals::{Arrival, Standing, compare};

use super::{NamedDisk, arrivals};
use crate::{record, workspace};

/// In the name of a copy that was set aside, this follows the name of its volume.
pub const ORPHAN_INFIX: &str = ".old-";

/// Gives the first of a machine's nodes what other nodes have left on its disks.
pub fn take_over(data_dir: &Path, nodes: &[String]) -> Result<()> {
    let Some(heir) = nodes.first() else { return Ok(()) };
    let earlier = workspace::node_names(data_dir);
    for disk in super::usable(data_dir) {
        for node in record::names_in(&disk.link())? {
            if nodes.contains(&node) || earlier.contains(&node) {
                continue;
            }
            for name in record::names_in(&disk.volumes_of(&node))?.iter().filter(|name| *name != identity::DIRECTORY) {
                if disk.volumes_of(heir).join(name).exists() {
                    disk.set_aside(name, &node, heir)?;
                } else {
                    disk.pass_on(name, &node, heir)?;
                }
            }
        }
    }
    Ok(())
}

/// What a restore has found of a volume on its disk.
#[derive(Debug, PartialEq, Eq)]
pub enum Remains {
    Nothing,
    /// The node has the volume now.
    Usable,
    /// The backup may have writes that this copy lacks, so it has become an orphan.
    SetAside,
}

/// For a restore: gives a node the volume if its disk still has it, unless that copy is behind the backup.
/// Snapshots and orphans have no saved identity, and never change.
pub fn recover(
    data_dir: &Path,
    heir: &str,
    name: &str,
    saved: Option<&Identity>,
    saved_at: SystemTime,
) -> Result<Remains> {
    let Some(disk) = disk_of(name) else { return Ok(Remains::Nothing) };
    let disk = NamedDisk::new(data_dir, disk)?;
    disk.require()?;
    let mut holders = record::names_in(&disk.link())?;
    holders.retain(|node| disk.volumes_of(node).join(name).exists());
    holders.sort_by_key(|node| node != heir);
    let mut remains = Remains::Nothing;
    for node in holders {
        if let Some(saved) = saved
            && !disk.keep_if_current(&node, name, saved, saved_at)?
        {
            disk.set_aside(name, &node, heir)?;
            remains = Remains::SetAside;
            continue;
        }
        if node != heir {
            disk.pass_on(name, &node, heir)?;
        }
        return Ok(Remains::Usable);
    }
    arrivals::forget(data_dir, name)?;
    // The restored directory must not get the identity of other data.
    crate::forget_identity(&disk.volumes_of(heir), name).map(|()| remains)
}

/// For a volume whose data the backup lacks: judges the copies of other lineages, because their node does not know
/// when the backup was taken. Returns whether one has become an orphan.
pub fn review(data_dir: &Path, name: &str, saved: &Identity, saved_at: SystemTime) -> Result<bool> {
    let disk = disk_of(name).and_then(|disk| NamedDisk::new(data_dir, disk).ok());
    let Some(disk) = disk.filter(|disk| !saved.token.is_empty() && disk.require().is_ok()) else { return Ok(false) };
    let mut is_set_aside = false;
    for node in record::names_in(&disk.link())? {
        if disk.volumes_of(&node).join(name).exists()
            && disk.read_identity(&node, name).is_some_and(|found| found.is_open() && !found.shares_token(saved))
            && !disk.keep_if_current(&node, name, saved, saved_at)?
        {
            disk.set_aside(name, &node, &node)?;
            arrivals::forget(data_dir, name)?;
            is_set_aside = true;
        }
    }
    Ok(is_set_aside)
}

/// Goes by the times of modification, because copies and restores keep those.
fn has_changed_since(volume: PathBuf, time: SystemTime) -> Result<bool> {
    let mut pending = vec![volume];
    while let Some(path) = pending.pop() {
        let found = path.symlink_metadata()?;
        if !found.is_symlink() && found.modified()? > time {
            return Ok(true);
        }
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(false)
}

impl NamedDisk {
    fn identity_of(&self, node: &str, name: &str) -> PathBuf {
        self.volumes_of(node).join(identity::DIRECTORY).join(name)
    }

    fn read_identity(&self, node: &str, name: &str) -> Option<Identity> {
        record::read(&self.identity_of(node, name)).ok().flatten()
    }

    /// Returns whether the restored cluster should use this copy, and makes sure that its node then does.
    fn keep_if_current(&self, node: &str, name: &str, saved: &Identity, saved_at: SystemTime) -> Result<bool> {
        if arrivals::of(&self.data_dir, name)? == Some(Arrival::Chosen) {
            return Ok(true);
        }
        let standing = match self.read_identity(node, name) {
            None => Standing::Unknown,
            Some(Identity { state: State::HandedOver { .. }, .. }) => Standing::Behind,
            Some(found) => compare(&found, saved),
        };
        if standing == Standing::Unknown && has_changed_since(self.volumes_of(node).join(name), saved_at)? {
            arrivals::mark(&self.link(), name, Arrival::Newer)?;
            return Ok(true);
        }
        Ok(standing == Standing::Current)
    }

    /// The identity goes first, because a directory without one would count as current.
    fn pass_on(&self, name: &str, from: &str, to: &str) -> Result<()> {
        if self.identity_of(from, name).try_exists()? {
            let bytes = fs::read(self.identity_of(from, name))?;
            fs::create_dir_all(self.volumes_of(to).join(identity::DIRECTORY))?;
            record::write_bytes(&self.identity_of(to, name), &bytes, true)?;
        }
        self.prepare(&self.volumes_of(to))?;
        let source = self.volumes_of(from);
        renameat_with(CWD, source.join(name), CWD, self.volumes_of(to).join(name), RenameFlags::NOREPLACE)?;
        copy::sync_file_systems([self.link()])?;
        crate::forget_identity(&source, name)?;
        // This fails while the node has other volumes.
        let _ = fs::remove_dir(source).and_then(|()| fs::remove_dir(self.link().join(from)));
        Ok(())
    }

    fn set_aside(&self, name: &str, from: &str, to: &str) -> Result<()> {
        let orphan = make_orphan(&self.volumes_of(from), name)?;
        crate::forget_identity(&self.volumes_of(from), name)?;
        if from == to { Ok(()) } else { self.pass_on(&orphan, from, to) }
    }
}

/// Gives a copy a name that no PersistentVolume has, and returns it. Its new identity still names its claim.
pub(crate) fn make_orphan(volumes: &Path, name: &str) -> Result<String> {
    let token = workspace::new_uuid()?;
    let stem = name.split_once(ORPHAN_INFIX).map_or(name, |(stem, _)| stem);
    let orphan = format!("{stem}{ORPHAN_INFIX}{token:.8}");
    let identities = volumes.join(identity::DIRECTORY);
    if let Ok(Some(Identity { claim, generation, .. })) = record::read(&identities.join(name)) {
        record::write_durably(
            &identities.join(&orphan),
            &Identity { claim, generation, token, ..Identity::default() },
        )?;
    }
    renameat_with(CWD, volumes.join(name), CWD, volumes.join(&orphan), RenameFlags::NOREPLACE)?;
    fs::File::open(volumes)?.sync_all()?;
    Ok(orphan)
}

/// The names of the orphans that were made of this volume, if there are any.
pub(crate) fn orphans_of(volumes: &Path, name: &str) -> Option<String> {
    let prefix = format!("{name}{ORPHAN_INFIX}");
    let mut names = record::names_in(volumes).ok()?;
    names.retain(|other| other.starts_with(&prefix));
    names.sort();
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scratch;

    const NAME: &str = "pvc-0a1b2c3d-0000-4000-8000-0123456789ab-on-fast";

    #[test]
    fn a_copy_of_unknown_origin_is_used_only_if_it_has_changed_since_the_backup() {
        let scratch = Scratch::new("disk-unknown");
        let disk = super::super::tests::disk_with_volume(&scratch);
        let saved = Identity { token: "saved".into(), generation: 1, ..Identity::default() };
        let later = serde_json::to_string(&Identity { token: "other".into(), generation: 5, ..saved.clone() }).unwrap();
        let hour = std::time::Duration::from_secs(3600);
        let written_at = SystemTime::now() + 2 * hour;
        for text in ["damaged", &later] {
            for name in [NAME, identity::DIRECTORY] {
                fs::create_dir_all(disk.volumes_of("a").join(name)).unwrap();
            }
            fs::write(disk.identity_of("a", NAME), text).unwrap();
            fs::File::create(disk.volumes_of("a").join(NAME).join("row")).unwrap().set_modified(written_at).unwrap();
            assert_eq!(recover(&disk.data_dir, "a", NAME, Some(&saved), written_at - hour).unwrap(), Remains::Usable);
            assert_eq!(recover(&disk.data_dir, "a", NAME, None, written_at + hour).unwrap(), Remains::Usable);
            arrivals::mark(&disk.link(), NAME, Arrival::Chosen).unwrap();
            assert_eq!(recover(&disk.data_dir, "a", NAME, Some(&saved), written_at + hour).unwrap(), Remains::Usable);
            arrivals::mark(&disk.link(), NAME, Arrival::Unchecked).unwrap();
            assert_eq!(recover(&disk.data_dir, "a", NAME, Some(&saved), written_at + hour).unwrap(), Remains::SetAside);
        }
    }

    #[test]
    fn a_backup_without_data_judges_only_other_lineages() {
        let scratch = Scratch::new("disk-review");
        let disk = super::super::tests::disk_with_volume(&scratch);
        for name in [NAME, identity::DIRECTORY] {
            fs::create_dir_all(disk.volumes_of("a").join(name)).unwrap();
        }
        let with_token = |token: &str, generation| Identity { token: token.into(), generation, ..Identity::default() };
        record::write(&disk.identity_of("a", NAME), &with_token("own", 3)).unwrap();
        let later = SystemTime::now() + std::time::Duration::from_secs(3600);
        assert!(!review(&disk.data_dir, NAME, &with_token("own", 2), later).unwrap());
        assert!(review(&disk.data_dir, NAME, &with_token("other", 2), later).unwrap());
        assert!(!disk.volumes_of("a").join(NAME).exists());
    }

    #[test]
    fn every_copy_of_an_earlier_node_is_kept_and_only_a_current_one_is_used() {
        let scratch = Scratch::new("disk-heir");
        let disk = super::super::tests::disk_with_volume(&scratch);
        let leave = |node: &str, state: State| {
            for name in [NAME, identity::DIRECTORY] {
                fs::create_dir_all(disk.volumes_of(node).join(name)).unwrap();
            }
            let identity = Identity { token: node.into(), ..Identity::unknown(state) };
            record::write(&disk.identity_of(node, NAME), &identity).unwrap();
        };
        let remains = |generation| {
            let saved = Identity { generation, token: "a".into(), ..Identity::default() };
            recover(&disk.data_dir, "a", NAME, Some(&saved), SystemTime::UNIX_EPOCH).unwrap()
        };
        leave("b", State::HandedOver { to: "c".into() });
        assert_eq!(remains(0), Remains::SetAside);
        leave("a", State::Open);
        assert_eq!(remains(1), Remains::SetAside);
        leave("c", State::Open);
        assert_eq!(remains(0), Remains::Usable);
        leave("d", State::Open);
        take_over(&disk.data_dir, &["a".into()]).unwrap();
        assert_eq!(record::read::<Identity>(&disk.identity_of("a", NAME)).unwrap().unwrap().token, "c");
        assert_eq!(workspace::volume_names(&disk.data_dir, "a").unwrap().len(), 4);
        assert_eq!(record::names_in(&disk.link()).unwrap(), ["a"]);
        fs::create_dir_all(disk.volumes_of("e").join("unreadable")).unwrap();
        fs::create_dir_all(disk.identity_of("e", "unreadable")).unwrap();
        assert!(take_over(&disk.data_dir, &["a".into()]).is_err());
        assert!(disk.volumes_of("e").join("unreadable").exists());
    }
}
