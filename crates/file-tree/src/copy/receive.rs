//! Applies a pass of `send.rs`: steps as lines of JSON, each `Write` followed by its bytes.
//!
//! Guarantee: whatever the other machine sends, nothing outside of the directory is changed.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use serde::{Deserialize, Serialize};

use super::file::{Attributes, punch};
use super::target::{Local, New, Target};
use crate::room::ENTRY_BYTES;

pub const BLOCK_BYTES: u64 = 64 << 10;
/// A file's extended attributes are in one line.
const LINE_BYTES_MAX: u64 = 16 << 20;
const WRITE_BACK_BYTES: u64 = 8 << 20;

#[derive(Serialize, Deserialize)]
pub enum Step {
    Create(OsString, New),
    Link {
        first: OsString,
        path: OsString,
    },
    Remove(OsString),
    Attributes(OsString, Attributes),
    /// The file of the blocks that follow.
    Open {
        path: OsString,
        size: u64,
        is_new: bool,
    },
    Write {
        offset: u64,
        length: usize,
    },
    Hole {
        offset: u64,
    },
    End,
}

/// Returns when the pass is on disk.
pub fn receive(to: &Path, mut input: impl BufRead) -> io::Result<()> {
    let root = File::open(to)?;
    let mut target = Local::new(None, to)?;
    let mut line = Vec::new();
    let mut block = vec![0; BLOCK_BYTES as usize];
    let mut open = None::<File>;
    let place = |path: &OsStr| Place::below(&root, Path::new(path));
    loop {
        line.clear();
        input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        match serde_json::from_slice(&line)? {
            Step::Create(path, new) => target.create(&place(&path)?.path, new)?,
            Step::Link { first, path } => target.link(&place(&first)?.path, &place(&path)?.path)?,
            Step::Remove(path) => target.remove(&place(&path)?.path)?,
            Step::Attributes(path, attributes) if path.is_empty() => attributes.apply(to)?,
            Step::Attributes(path, attributes) => attributes.apply(&place(&path)?.path)?,
            Step::Open { path, size, is_new } => {
                let place = place(&path)?;
                if place.path.symlink_metadata().is_ok_and(|meta| !meta.is_file()) {
                    return Err(malformed());
                }
                target.room.take(ENTRY_BYTES)?;
                open.insert(File::options().write(true).create(true).truncate(is_new).open(&place.path)?)
                    .set_len(size)?;
            }
            Step::Write { offset, length } => {
                let (file, block) = open.as_ref().zip(block.get_mut(..length)).ok_or_else(malformed)?;
                input.read_exact(block)?;
                target.room.take(length as u64)?;
                file.write_all_at(block, offset)?;
                if (offset + BLOCK_BYTES).is_multiple_of(WRITE_BACK_BYTES) {
                    super::begin_write_back(file, offset + BLOCK_BYTES - WRITE_BACK_BYTES, WRITE_BACK_BYTES);
                }
            }
            Step::Hole { offset } => {
                let file = open.as_ref().ok_or_else(malformed)?;
                let length = file.metadata()?.len().saturating_sub(offset).min(BLOCK_BYTES);
                if !punch(file, offset..offset + length)? {
                    file.write_all_at(&vec![0; length as usize], offset)?;
                }
            }
            Step::End => return Ok(rustix::fs::syncfs(&root)?),
        }
    }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other machine has sent a step that cannot be applied")
}

/// A name in a directory that was reached without any symbolic link.
struct Place {
    path: PathBuf,
    _parent: OwnedFd,
}

impl Place {
    fn below(root: &File, inner: &Path) -> io::Result<Place> {
        let (parent, name) = inner.parent().zip(inner.file_name()).ok_or_else(malformed)?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let parent = rustix::fs::openat2(root, Path::new(".").join(parent), flags, Mode::empty(), resolve)?;
        Ok(Place { path: PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name), _parent: parent })
    }
}
