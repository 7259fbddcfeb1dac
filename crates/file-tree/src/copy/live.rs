//! Finds and opens the files of a volume while pods write to it. They control the names, so no link is followed.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, ResolveFlags};

use super::file::{reflink, unnamed_in};
use super::mirror::{Versions, unless_gone};
use super::{Exclusions, UNSETTLED};
use crate::ledger::Version;

pub struct LiveTree {
    root: File,
    versions: Versions,
}

impl LiveTree {
    pub fn open(path: &Path) -> io::Result<LiveTree> {
        let settled_before = Timestamp::now() - UNSETTLED;
        let root = File::open(path)?;
        // A write to a mapped page changes the file's time only if the page was clean. After this, all are.
        rustix::fs::syncfs(&root)?;
        Ok(LiveTree { versions: Versions::below(&root, settled_before)?, root })
    }

    /// Each regular file, under one of its names.
    pub fn files(&self, excluded: &Exclusions) -> io::Result<Vec<(PathBuf, Version)>> {
        let mut files = HashMap::new();
        let mut left = vec![PathBuf::new()];
        while let Some(inner) = left.pop() {
            let Ok(directory) = open_below(&self.root, &inner, OFlags::DIRECTORY) else { continue };
            for entry in unless_gone(rustix::fs::Dir::read_from(&directory))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name();
                let path = inner.join(OsStr::from_bytes(name.to_bytes()));
                if [c".", c".."].contains(&name) || excluded.covers(&path) {
                    continue;
                }
                let Some(stat) = unless_gone(rustix::fs::statat(&directory, name, AtFlags::SYMLINK_NOFOLLOW))? else {
                    continue;
                };
                let version = self.versions.of(&stat);
                match FileType::from_raw_mode(stat.st_mode) {
                    FileType::Directory => left.push(path),
                    FileType::RegularFile => drop(files.insert(version.file, (path, version))),
                    _ => {}
                }
            }
        }
        let mut files = Vec::from_iter(files.into_values());
        // Neighbours then share a pack.
        files.sort_unstable_by(|one, other| one.0.as_os_str().cmp(other.0.as_os_str()));
        Ok(files)
    }

    pub fn version_of(&self, file: &File) -> io::Result<Version> {
        Ok(self.versions.of(&rustix::fs::fstat(file)?))
    }

    pub fn file(&self, inner: &Path) -> io::Result<File> {
        file_below(&self.root, inner)
    }
}

pub fn file_below(root: &File, inner: &Path) -> io::Result<File> {
    let file = open_below(root, inner, OFlags::NONBLOCK | OFlags::NOCTTY)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
}

fn open_below(root: &File, inner: &Path, flags: OFlags) -> io::Result<File> {
    let within = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok(rustix::fs::openat2(root, Path::new(".").join(inner), flags | OFlags::CLOEXEC, Mode::empty(), within)?.into())
}

/// Whether files of one directory can have reflinks in the other.
pub fn can_clone(from: &Path, to: &Path) -> bool {
    matches!((unnamed_in(from), unnamed_in(to)), (Ok(from), Ok(to)) if reflink(&from, &to).is_ok())
}
