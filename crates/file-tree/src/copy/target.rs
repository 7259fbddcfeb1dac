//! What a pass does to a copy, and how that is done on this machine. `send.rs` does it on another.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::file::{self, Attributes};
use super::remove;
use crate::ledger::Version;
use crate::room::{ENTRY_BYTES, Room};

#[derive(Serialize, Deserialize)]
pub enum New {
    Directory,
    Symlink(OsString),
    Special { mode: u32, device: u64 },
}

pub trait Target {
    /// Replaces what has this name.
    fn create(&mut self, path: &Path, new: New) -> io::Result<()>;
    fn link(&mut self, first: &Path, path: &Path) -> io::Result<()>;
    fn contents(&mut self, from: &File, version: Version, path: &Path) -> io::Result<()>;
    fn attributes(&mut self, path: &Path, attributes: Attributes) -> io::Result<()>;
    fn remove(&mut self, path: &Path) -> io::Result<()>;
}

/// The first key that is this path or below it.
pub fn first_below<T>(map: &BTreeMap<PathBuf, T>, path: &Path) -> Option<PathBuf> {
    let (first, _) = map.range(path.to_owned()..).next()?;
    first.starts_with(path).then(|| first.clone())
}

pub struct Local {
    pub room: Room,
    /// The source, until it is known to fit.
    unmeasured: Option<PathBuf>,
}

impl Local {
    pub fn new(from: Option<&Path>, to: &Path) -> io::Result<Local> {
        Ok(Local { room: Room::of(to)?, unmeasured: from.map(Into::into) })
    }
}

impl Target for Local {
    fn create(&mut self, path: &Path, new: New) -> io::Result<()> {
        self.room.take(ENTRY_BYTES)?;
        remove(path)?;
        match new {
            New::Directory => fs::create_dir(path),
            New::Symlink(target) => std::os::unix::fs::symlink(target, path),
            New::Special { mode, device } => {
                Ok(rustix::fs::mknodat(CWD, path, FileType::from_raw_mode(mode), Mode::RUSR, device)?)
            }
        }
    }

    fn link(&mut self, first: &Path, path: &Path) -> io::Result<()> {
        if path.symlink_metadata().ok().map(|meta| meta.ino()) == Some(first.symlink_metadata()?.ino()) {
            return Ok(());
        }
        self.room.take(ENTRY_BYTES)?;
        remove(path).and_then(|()| fs::hard_link(first, path))
    }

    fn contents(&mut self, from: &File, _: Version, path: &Path) -> io::Result<()> {
        self.room.take(ENTRY_BYTES)?;
        let to = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let Err(error) = file::reflink(from, &to) else { return Ok(()) };
        // The file system has no reflinks, so everything will take room.
        if let Some(source) =
            self.unmeasured.take_if(|_| matches!(error, Errno::OPNOTSUPP | Errno::XDEV | Errno::NOTTY))
        {
            let usage = crate::usage::usage_of_directory(&fs::canonicalize(source)?)?;
            self.room.require(usage.bytes, usage.inodes)?;
        }
        file::contents(from, &to, &mut self.room)
    }

    fn attributes(&mut self, path: &Path, attributes: Attributes) -> io::Result<()> {
        attributes.apply(path)
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        remove(path)
    }
}
