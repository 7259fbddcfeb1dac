//! Makes one file of a copy equal to its source: its contents and its attributes.

use std::fs::{self, File, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{AtFlags, FallocateFlags, Mode, OFlags, SeekFrom, Stat, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::room::Room;
use crate::xattr;

const CHUNK_BYTES: usize = 1 << 20;

/// Lets a file share all blocks of another.
pub fn reflink(from: &File, to: &File) -> rustix::io::Result<()> {
    // The call leaves alone what the target has beyond the end of the source.
    let size = rustix::fs::fstat(from)?.st_size;
    if rustix::fs::fstat(to)?.st_size > size {
        rustix::fs::ftruncate(to, size.unsigned_abs())?;
    }
    rustix::fs::ioctl_ficlone(to, from)
}

/// A new file without a name, which goes when it is closed or its process dies.
pub fn unnamed_in(directory: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR)?.into())
}

/// Copies a file's data and holes. Only what differs is written.
pub fn contents(from: &File, to: &File, room: &mut Room) -> io::Result<()> {
    let size = from.metadata()?.len();
    let old_size = to.metadata()?.len();
    to.set_len(size)?;
    let buffer = |size: u64| vec![0; usize::try_from(size).map_or(CHUNK_BYTES, |size| size.min(CHUNK_BYTES))];
    let mut wanted = buffer(size);
    let mut found = buffer(if old_size == 0 { 0 } else { size });
    let mut at = 0;
    while at < size {
        let data = next_data(from, at, size)?;
        if !punch(to, at..data.start.min(old_size))? {
            to.set_len(0)?;
            return contents(from, to, room);
        }
        at = data.start;
        while at < data.end {
            let length = usize::try_from(data.end - at).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let read = from.read_at(&mut wanted[..length], at)?;
            if read == 0 {
                // It was made shorter meanwhile; the next pass sees that.
                return to.set_len(at);
            }
            let wanted = &wanted[..read];
            let is_same = at < old_size && to.read_at(&mut found[..read], at)? == read && found[..read] == *wanted;
            if !is_same {
                room.take(read as u64)?;
                to.write_all_at(wanted, at)?;
            }
            at += read as u64;
        }
    }
    Ok(())
}

/// The next piece of a file that is no hole, between `from` and `end`. Empty and at `end` if there is none.
pub fn next_data(file: &File, from: u64, end: u64) -> io::Result<Range<u64>> {
    let find = || -> rustix::io::Result<Range<u64>> {
        let start = rustix::fs::seek(file, SeekFrom::Data(from))?;
        Ok(start.min(end)..rustix::fs::seek(file, SeekFrom::Hole(start))?.min(end))
    };
    match find() {
        Err(Errno::NXIO) => Ok(end..end),
        found => Ok(found?),
    }
}

/// Makes a part of a file a hole. False if its file system cannot.
pub fn punch(file: &File, hole: Range<u64>) -> io::Result<bool> {
    if hole.is_empty() || next_data(file, hole.start, hole.end)?.is_empty() {
        return Ok(true);
    }
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    match rustix::fs::fallocate(file, flags, hole.start, hole.end - hole.start) {
        Err(Errno::OPNOTSUPP) => Ok(false),
        punched => Ok(punched.map(|()| true)?),
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub owner: (u32, u32),
    pub mode: u32,
    pub extended: Vec<(Vec<u8>, Vec<u8>)>,
    /// Of the last access and the last modification.
    pub times: [(i64, u32); 2],
}

impl Attributes {
    pub fn read(from: &Path, stat: &Stat) -> io::Result<Attributes> {
        let extended = match xattr::read(from) {
            // It was removed or renamed meanwhile; the next pass sees that.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            extended => extended?,
        };
        Ok(Attributes { extended, ..Attributes::basic(stat) })
    }

    /// For a file without extended attributes.
    pub fn basic(stat: &Stat) -> Attributes {
        let times = [(stat.st_atime, stat.st_atime_nsec as u32), (stat.st_mtime, stat.st_mtime_nsec as u32)];
        Attributes { owner: (stat.st_uid, stat.st_gid), mode: stat.st_mode & 0o7777, extended: Vec::new(), times }
    }

    /// The order matters: another owner takes capabilities and modes away.
    pub fn apply(&self, to: &Path) -> io::Result<()> {
        std::os::unix::fs::lchown(to, Some(self.owner.0), Some(self.owner.1))?;
        if !to.is_symlink() {
            fs::set_permissions(to, Permissions::from_mode(self.mode))?;
        }
        let found = xattr::read(to)?;
        for (name, _) in found.iter().filter(|(name, _)| !self.extended.iter().any(|(wanted, _)| wanted == name)) {
            rustix::fs::lremovexattr(to, name.as_slice())?;
        }
        for (name, value) in self.extended.iter().filter(|attribute| !found.contains(attribute)) {
            rustix::fs::lsetxattr(to, name.as_slice(), value, XattrFlags::empty())?;
        }
        let [last_access, last_modification] =
            self.times.map(|(tv_sec, nanoseconds)| Timespec { tv_sec, tv_nsec: nanoseconds.into() });
        Ok(rustix::fs::utimensat(
            rustix::fs::CWD,
            to,
            &Timestamps { last_access, last_modification },
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    }
}
