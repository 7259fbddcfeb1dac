//! Tells a backup which files of a copy are the same as in an earlier copy. Their own inodes and change times are new
//! each time.
//!
//! A copy for a repository need not have such a file at all. Nothing stands in its place, so nothing can be mistaken
//! for its data. Should the repository lack that, [`Original`] reads the source, and fails if it has changed since.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rustix::fs::{Mode, OFlags, ResolveFlags, Stat};
use serde::{Deserialize, Serialize};

use super::Exclusions;
use super::file::Attributes;

#[derive(Default, Serialize, Deserialize)]
pub struct Stamps {
    /// For each file that was at rest: a time that differs if its source has changed or is another file.
    times: HashMap<String, (i64, i32)>,
    /// What the backup leaves out although the copy has it.
    pub excluded: Exclusions,
    /// What the backup has although the copy does not, by directory and name.
    uncopied: HashMap<String, BTreeMap<String, Uncopied>>,
    /// The directory that has those.
    source: PathBuf,
}

/// A regular file with one name.
#[derive(Clone, Serialize, Deserialize)]
pub struct Uncopied {
    pub size: u64,
    pub attributes: Attributes,
}

fn stamp(inode: u64, (seconds, nanoseconds): (i64, u64)) -> (i64, i32) {
    let fraction = stead_api::fnv1a([inode, nanoseconds].map(u64::to_le_bytes).as_flattened()) % 1_000_000_000;
    (seconds, fraction as i32)
}

fn stamp_of(stat: &Stat) -> (i64, i32) {
    stamp(stat.st_ino, (stat.st_ctime, stat.st_ctime_nsec))
}

fn directory_and_name(path: &Path) -> Option<(&str, &str)> {
    path.to_str().map(|path| path.rsplit_once('/').unwrap_or(("", path)))
}

impl Stamps {
    pub(super) fn new(source: &Path) -> Stamps {
        Stamps { source: source.into(), ..Stamps::default() }
    }

    pub(super) fn add(&mut self, path: &Path, inode: u64, changed: (i64, u64), uncopied: Option<&Uncopied>) {
        self.times.extend(path.to_str().map(|path| (path.to_owned(), stamp(inode, changed))));
        if let Some((file, (directory, name))) = uncopied.zip(directory_and_name(path)) {
            self.uncopied.entry(directory.into()).or_default().insert(name.into(), file.clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Whether a file is still as it was stamped. One whose path is no UTF-8 never is.
    pub(super) fn has(&self, path: &Path, stat: &Stat) -> bool {
        self.time(path) == Some(stamp_of(stat))
    }

    fn time(&self, path: &Path) -> Option<(i64, i32)> {
        self.times.get(path.to_str()?).copied()
    }

    pub fn of(&self, path: &Path) -> Option<Timestamp> {
        let (seconds, fraction) = self.time(path)?;
        Timestamp::new(seconds, fraction).ok()
    }

    /// The names that a directory has besides those in the copy.
    pub fn uncopied_in(&self, directory: &Path) -> impl Iterator<Item = OsString> {
        let files = directory.to_str().and_then(|directory| self.uncopied.get(directory));
        files.into_iter().flat_map(BTreeMap::keys).map(OsString::from)
    }

    pub fn uncopied(&self, path: &Path) -> Option<&Uncopied> {
        let (directory, name) = directory_and_name(path)?;
        self.uncopied.get(directory)?.get(name)
    }

    /// Opens a file in the source. Pods control the names there, so no link is followed.
    pub fn original(&self, path: &Path) -> io::Result<Original> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let within = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let file = rustix::fs::openat2(File::open(&self.source)?, path, flags, Mode::empty(), within)?;
        let original = Original { file: file.into(), stamp: self.time(path).ok_or(io::ErrorKind::NotFound)? };
        original.require_unchanged().map(|()| original)
    }

    pub fn read(file: &Path) -> io::Result<Stamps> {
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    pub fn write(&self, file: &Path) -> io::Result<()> {
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(file, serde_json::to_vec(self)?)
    }
}

/// A file that pods may write to again. It gives only the bytes that it had when it was stamped.
pub struct Original {
    file: File,
    stamp: (i64, i32),
}

impl Original {
    fn require_unchanged(&self) -> io::Result<()> {
        if stamp_of(&rustix::fs::fstat(&self.file)?) != self.stamp {
            return Err(io::Error::other("it has changed since the moment of the backup"));
        }
        Ok(())
    }
}

impl Read for Original {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A write sets the time before it changes a byte.
        let length = self.file.read(buffer)?;
        self.require_unchanged().map(|()| length)
    }
}
