//! A disk may outlive its machine, and come to one whose node has another name. That node takes its volumes over,
//! so that they are listed and compared like any other copy.
//!
//! Guarantees: nothing is overwritten or deleted, and an interrupted run can be repeated.

use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_file_tree::copy;
use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::identity::{self, Identity, State};
use stead_planner::copies::{SavedCopy, Survivor, judge_survivor};

use super::{NamedDisk, arrivals};
use crate::{record, workspace};

/// In the name of a copy that was set aside, this follows the name of its volume.
pub const ORPHAN_INFIX: &str = ".old-";

/// Gives the first of a machine's nodes what other nodes have left on its disks.
pub fn take_over(data_dir: &Path, nodes: &[String]) -> Result<()> {
    let Some(heir) = nodes.first() else { return Ok(()) };
    let own = [nodes, &workspace::node_names(data_dir)].concat();
    let mut outcome = Ok(());
    for disk in super::responding(data_dir) {
        let own = own.clone();
        let heir = heir.clone();
        outcome = outcome.and(disk.with_deadline(move |disk| disk.take_over(&own, &heir)));
    }
    outcome
}

/// What a restore has found of a volume on its disk.
#[derive(Debug, PartialEq, Eq)]
pub enum Remains {
    Nothing,
    /// The node has the volume now. Its pods wait for a choice if the backup may be newer.
    Usable,
    /// The backup may have writes that this copy lacks, so it has become an orphan.
    SetAside,
}

/// For a restore: gives a node the volume if its disk still has it, unless that copy is behind the backup.
/// Snapshots and orphans have no saved identity, and never change.
pub fn recover(data_dir: &Path, heir: &str, name: &str, saved: Option<&SavedCopy>) -> Result<Remains> {
    let Some(disk) = disk_of(name) else { return Ok(Remains::Nothing) };
    let disk = NamedDisk::new(data_dir, disk)?;
    disk.require()?;
    let mut holders = disk.holders_of(name)?;
    holders.sort_by_key(|node| node != heir);
    let mut remains = Remains::Nothing;
    for node in holders {
        if let Some(saved) = saved {
            let Some(arrival) = judge_survivor(&disk.survivor(&node, name)?, saved) else {
                disk.set_aside(name, &node, heir)?;
                remains = Remains::SetAside;
                continue;
            };
            arrivals::mark(&disk.link(), name, arrival)?;
        }
        if node != heir {
            disk.pass_on(name, &node, heir)?;
        }
        return Ok(Remains::Usable);
    }
    arrivals::forget(data_dir, name)?;
    // The restored directory must not get the identity of other data.
    match saved {
        Some(saved) => {
            disk.write_identity(heir, name, &Identity { state: State::Restored, ..saved.identity.clone() })?
        }
        None => crate::forget_identity(&disk.volumes_of(heir), name)?,
    }
    Ok(remains)
}

/// Whether [`recover`] would leave the volume as it is on its disk.
pub fn survives(data_dir: &Path, name: &str, saved: &SavedCopy) -> Result<bool> {
    let Some(disk) = disk_of(name) else { return Ok(false) };
    let disk = NamedDisk::new(data_dir, disk)?;
    disk.require()?;
    for node in disk.holders_of(name)? {
        if judge_survivor(&disk.survivor(&node, name)?, saved).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes orphans of the copies of a volume, because another volume of its pod has to come from the backup.
pub fn set_aside(data_dir: &Path, heir: &str, name: &str) -> Result<()> {
    let disk = NamedDisk::new(data_dir, disk_of(name).unwrap_or_default())?;
    disk.holders_of(name)?.iter().try_for_each(|node| disk.set_aside(name, node, heir))
}

/// For a reset, which has deleted this volume and brings earlier data. A named disk keeps the tokens of the deleted
/// data, so that a restore knows the backups of that data to be older.
pub fn give_up(data_dir: &Path, node: &str, name: &str) -> Result<()> {
    let Some(disk) = disk_of(name) else {
        return crate::forget_identity(&workspace::volumes_directory(data_dir, node), name);
    };
    let disk = NamedDisk::new(data_dir, disk)?;
    arrivals::forget(data_dir, name)?;
    match disk.read_identity(node, name) {
        Some(identity) => disk.write_identity(node, name, &Identity::default().replacing(&identity)),
        None => crate::forget_identity(&disk.volumes_of(node), name),
    }
}

impl NamedDisk {
    fn take_over(&self, own_nodes: &[String], heir: &str) -> Result<()> {
        for node in record::names_in(&self.link())?.iter().filter(|node| !own_nodes.contains(node)) {
            for name in record::names_in(&self.volumes_of(node))?.iter().filter(|name| *name != identity::DIRECTORY) {
                if self.volumes_of(heir).join(name).exists() {
                    self.set_aside(name, node, heir)?;
                } else {
                    self.pass_on(name, node, heir)?;
                }
            }
        }
        Ok(())
    }

    fn holders_of(&self, name: &str) -> Result<Vec<String>> {
        let mut nodes = record::names_in(&self.link())?;
        nodes.retain(|node| self.volumes_of(node).join(name).exists());
        Ok(nodes)
    }

    fn survivor(&self, node: &str, name: &str) -> Result<Survivor> {
        Ok(Survivor {
            identity: self.read_identity(node, name).filter(|copy| copy.state != State::Gone).unwrap_or_default(),
            arrival: arrivals::of(&self.data_dir, name)?,
            last_use: self.last_use(),
        })
    }

    fn identity_of(&self, node: &str, name: &str) -> PathBuf {
        self.volumes_of(node).join(identity::DIRECTORY).join(name)
    }

    fn read_identity(&self, node: &str, name: &str) -> Option<Identity> {
        record::read(&self.identity_of(node, name)).ok().flatten()
    }

    fn write_identity(&self, node: &str, name: &str, identity: &Identity) -> Result<()> {
        fs::create_dir_all(self.volumes_of(node).join(identity::DIRECTORY))?;
        record::write_durably(&self.identity_of(node, name), identity)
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
    use stead_planner::copies::Arrival;

    use super::*;
    use crate::fixture::Scratch;

    const NAME: &str = "pvc-0a1b2c3d-0000-4000-8000-0123456789ab-on-fast";

    #[test]
    fn a_copy_of_unknown_origin_stays_and_waits_for_a_choice() {
        let scratch = Scratch::new("disk-unknown");
        let disk = super::super::tests::disk_with_volume(&scratch);
        let saved = Identity { token: "saved".into(), generation: 1, ..Identity::default() };
        let later = serde_json::to_string(&Identity { token: "other".into(), generation: 5, ..saved.clone() }).unwrap();
        let saved = SavedCopy { identity: saved, time: None };
        for text in ["damaged", &later] {
            for name in [NAME, identity::DIRECTORY] {
                fs::create_dir_all(disk.volumes_of("a").join(name)).unwrap();
            }
            fs::write(disk.identity_of("a", NAME), text).unwrap();
            for (before, after) in [(Arrival::Unchecked, Arrival::Contested), (Arrival::Chosen, Arrival::Chosen)] {
                arrivals::mark(&disk.link(), NAME, before).unwrap();
                assert_eq!(recover(&disk.data_dir, "a", NAME, Some(&saved)).unwrap(), Remains::Usable);
                assert_eq!(arrivals::of(&disk.data_dir, NAME).unwrap(), Some(after));
            }
        }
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
            recover(&disk.data_dir, "a", NAME, Some(&SavedCopy { identity: saved, time: None })).unwrap()
        };
        leave("b", State::Restored);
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
