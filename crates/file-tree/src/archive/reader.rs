//! Reads an archive member by member, so that each can go to another disk, and verifies the digest at its end.

use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::DIGEST;
use crate::compression::decompress;
use crate::digest::Hashing;
use crate::room::{ENTRY_BYTES, Metered, Room};
use crate::unpack::Layer;
use crate::unpack::members::{Member, Members};

const DIGEST_BYTES_MAX: u64 = 512;

/// Reading from it gives the data of the current member.
pub struct Reader<'a>(Members<Hashing<Box<dyn Read + 'a>>>);

pub struct Entry(Member);

impl Entry {
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.0.path))
    }

    /// The earlier member that has the data, if this is a hard link.
    pub fn first_name(&self) -> Option<&Path> {
        self.0.kind.is_hard_link().then(|| Path::new(OsStr::from_bytes(&self.0.link)))
    }

    pub fn is_directory(&self) -> bool {
        self.0.kind.is_dir()
    }
}

impl<'a> Reader<'a> {
    /// The stream may be compressed.
    pub fn new(stream: impl Read + 'a) -> io::Result<Reader<'a>> {
        Ok(Reader(Members::new(Hashing::new(decompress(stream)?))))
    }

    /// `None` at the end of an intact archive. Until then, nothing that was read can be trusted.
    pub fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        let member =
            self.0.next()?.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "its end is missing"))?;
        if member.path != DIGEST.as_bytes() {
            return Ok(Some(Entry(member)));
        }
        let (found, mut wanted) = (self.0.source().so_far(), String::new());
        self.take(DIGEST_BYTES_MAX).read_to_string(&mut wanted)?;
        if wanted.trim() != found {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is damaged: its digest is another"));
        }
        Ok(None)
    }
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

/// A directory that takes members. Nothing is written outside of it, and its disk does not become full.
pub struct Target {
    layer: Layer,
    room: Room,
}

impl Target {
    pub fn new(directory: &Path) -> io::Result<Target> {
        Ok(Target { layer: Layer::at(directory, false)?, room: Room::of(directory)? })
    }

    /// Unpacks the current member. `root` is the path in the archive that the directory stands for.
    pub fn add(&mut self, root: &Path, Entry(mut member): Entry, data: &mut Reader) -> io::Result<()> {
        let inner = |path: &[u8]| match Path::new(OsStr::from_bytes(path)).strip_prefix(root) {
            Ok(inner) => Ok(inner.as_os_str().as_bytes().to_vec()),
            Err(_) => Err(io::Error::other(format!("a hard link leads out of {}", root.display()))),
        };
        member.path = inner(&member.path)?;
        if member.kind.is_hard_link() {
            member.link = inner(&member.link)?;
        }
        self.room.take(ENTRY_BYTES)?;
        self.layer.take(&member, &mut Metered(data, &mut self.room))
    }

    pub fn finish(self) -> io::Result<()> {
        self.layer.finish()
    }
}

/// Unpacks a whole archive into an empty directory.
pub fn unpack(stream: impl Read, directory: &Path) -> io::Result<()> {
    let (mut reader, mut target) = (Reader::new(stream)?, Target::new(directory)?);
    while let Some(entry) = reader.next_entry()? {
        target.add(Path::new(""), entry, &mut reader)?;
    }
    target.finish()
}
