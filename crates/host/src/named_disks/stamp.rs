//! Tells an old image of a disk from the disk itself, although both have the same ids and identities.
//!
//! A running machine counts up a stamp on each of its disks, and then in its data directory. So a disk whose count is
//! the lower one has gone back in time, whatever the clocks say.

use std::io::Result;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{NamedDisk, ROOT, Record};
use crate::record;
use crate::volumes_disk::STALL_MAX;

pub(super) const FILE: &str = ".stamp.json";

#[derive(Default, Serialize, Deserialize)]
struct Stamp {
    /// The id of the disk.
    id: String,
    count: u64,
    time: Timestamp,
}

/// Only one thread may call this. A disk that is missing, full or hangs keeps its stamp.
pub fn advance_all(data_dir: &Path) {
    for disk in super::all(data_dir) {
        // A frozen disk can still be read, so this part has a name of its own.
        let part = format!("the stamp of disk {}", disk.name);
        if let Err(error) = stead_io::stall::within(&part, STALL_MAX, move || disk.advance_stamp()).flatten() {
            tracing::debug!("write {part}: {error}");
        }
    }
}

/// A damaged stamp counts as none.
fn read(file: &Path) -> Option<Stamp> {
    record::read(file).ok().flatten()
}

impl NamedDisk {
    pub(super) fn stamp_file(&self) -> PathBuf {
        self.link().with_added_extension("stamp")
    }

    /// When a machine has last run with this disk. Earlier releases have not recorded that.
    pub fn last_use(&self) -> Option<Timestamp> {
        read(&self.link().join(FILE)).map(|stamp| stamp.time)
    }

    fn advance_stamp(&self) -> Result<()> {
        let id = self.record()?.id;
        let file = self.link().join(FILE);
        let count = read(&file).unwrap_or_default().count.saturating_add(1);
        let stamp = Stamp { id, count, time: stead_io::clock::now() };
        record::write_durably(&file, &stamp)?;
        record::write_durably(&self.stamp_file(), &stamp)
    }

    /// The last stamp of the disk in this directory, if the machine has none of its own to compare it with.
    pub(super) fn unfamiliar_stamp(&self, directory: &Path) -> Option<Timestamp> {
        let found = read(&directory.join(ROOT).join(FILE))?;
        read(&self.stamp_file()).is_none_or(|known| known.id != found.id).then_some(found.time)
    }

    /// Describes the disk in this directory if it has gone back in time.
    pub(super) fn as_old_image(&self, directory: &Path, record: &Record) -> Option<String> {
        // In this order, a stamp that advances meanwhile cannot make the disk look old.
        let known = read(&self.stamp_file()).filter(|known| known.id == record.id)?;
        let lacks = match read(&directory.join(ROOT).join(FILE)) {
            Some(found) if found.count >= known.count => return None,
            Some(found) => format!(" (of {:.0}, but the disk was in use until {:.0})", found.time, known.time),
            None => String::new(),
        };
        Some(format!("has an old image of disk {}{lacks}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fixture::Scratch;
    use crate::named_disks::Choice;
    use crate::named_disks::tests::disk_with_volume;

    #[test]
    fn a_disk_that_has_gone_back_is_used_only_by_choice() {
        let scratch = Scratch::new("disk-stamp");
        let disk = disk_with_volume(&scratch);
        advance_all(&disk.data_dir);
        let earlier = fs::read(disk.stamp_file()).unwrap();
        advance_all(&disk.data_dir);
        // As after a crash between the two writes.
        fs::write(disk.stamp_file(), &earlier).unwrap();
        disk.advance_stamp().unwrap();

        fs::write(disk.link().join(FILE), &earlier).unwrap();
        assert!(disk.advance_stamp().unwrap_err().to_string().contains("has an old image of disk fast"));
        disk.remove().unwrap();
        let directory = scratch.path().join("mnt");
        assert!(disk.add(&directory, None, None).unwrap_err().to_string().contains("has an old image"));
        disk.add(&directory, None, Some(Choice::Use)).unwrap();
        disk.advance_stamp().unwrap();
        disk.require().unwrap();
    }
}
