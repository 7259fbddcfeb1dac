//! Tells a backup which files of a copy are the same as in an earlier copy. Their own inodes and change times are new each time.

use std::collections::HashMap;
use std::path::Path;
use std::{fs, io};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Exclusions;

#[derive(Default, Serialize, Deserialize)]
pub struct Stamps {
    /// For each file that was at rest: a time that differs if its source has changed or is another file.
    times: HashMap<String, (i64, i32)>,
    /// What the backup leaves out although the copy has it.
    pub excluded: Exclusions,
}

impl Stamps {
    pub(super) fn add(&mut self, path: &Path, inode: u64, (seconds, nanoseconds): (i64, u64)) {
        let fraction = stead_api::fnv1a([inode, nanoseconds].map(u64::to_le_bytes).as_flattened()) % 1_000_000_000;
        self.times.extend(path.to_str().map(|path| (path.to_owned(), (seconds, fraction as i32))));
    }

    pub fn of(&self, path: &Path) -> Option<Timestamp> {
        let (seconds, fraction) = self.times.get(path.to_str()?)?;
        Timestamp::new(*seconds, *fraction).ok()
    }

    /// Without the file, or with that of an earlier release, all files count as changed.
    pub fn read(file: &Path) -> Stamps {
        serde_json::from_slice(&fs::read(file).unwrap_or_default()).unwrap_or_default()
    }

    pub fn write(&self, file: &Path) -> io::Result<()> {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(file, serde_json::to_vec(self)?)
    }
}
