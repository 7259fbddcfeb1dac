//! What a machine remembers of a volume's upload into one repository: the chunks of each file.
//!
//! A ledger is a cache. Its user checks that the repository still has a chunk, and one that is lost only costs a
//! reading of all files. It knows files by their inodes, so renames and links upload nothing.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::room::Room;
use crate::sparse::Sparse;

/// restic's smallest chunk. Holes become chunks of this size.
pub const CHUNK_BYTES_MIN: u64 = 512 << 10;
/// The seed of a file's checksum, so that a file of another format fails that.
const FORMAT: u64 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileId {
    /// 0 for the device of the volume's root, whose number a reboot may change.
    pub device: u64,
    pub inode: u64,
}

/// One state of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub file: FileId,
    pub size: u64,
    /// Its change time in nanoseconds, if it cannot change without getting another.
    pub changed: Option<i128>,
}

impl Version {
    /// For a file that was then found with this size.
    pub fn with_size(self, size: u64) -> Version {
        if size == self.size { self } else { Version { size, changed: None, ..self } }
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Chunk {
    pub length: u32,
    /// Its SHA-256, by which the repository knows it.
    pub id: [u8; 32],
    /// Many times faster to compute than the id.
    pub digest: [u8; 16],
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Uploaded {
    pub version: Version,
    /// Its size without holes.
    pub data_bytes: u64,
    pub chunks: Vec<Chunk>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Ledger {
    pub digester: Digester,
    pub files: HashMap<FileId, Uploaded>,
}

/// Its seed is random, so that no writer can aim at a digest.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Digester {
    seed: u64,
    pub of_hole: [u8; 16],
}

impl Default for Digester {
    fn default() -> Digester {
        let seeded = Digester { seed: RandomState::new().hash_one(FORMAT), of_hole: [0; 16] };
        Digester { of_hole: seeded.digest(&vec![0; CHUNK_BYTES_MIN as usize]), ..seeded }
    }
}

impl Digester {
    pub fn digest(&self, data: &[u8]) -> [u8; 16] {
        XxHash3_128::oneshot_with_seed(self.seed, data).to_le_bytes()
    }

    /// Whether the file has the chunk of this piece in its place. If not, the buffer gets what it has there.
    pub fn finds(&self, piece: &Piece, file: &Sparse, buffer: &mut Vec<u8>) -> io::Result<bool> {
        if piece.chunk.digest == self.of_hole && file.is_hole(piece.range()) {
            return Ok(true);
        }
        file.read(piece.range(), buffer)?;
        Ok(self.digest(buffer) == piece.chunk.digest)
    }
}

/// A part of a file, with the chunk that it had at the last upload.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Piece {
    pub offset: u64,
    pub chunk: Chunk,
    pub may_differ: bool,
}

impl Piece {
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.chunk.length)
    }

    /// Where the part of a file begins that these do not cover.
    pub fn end_of(pieces: &[Piece]) -> u64 {
        pieces.last().map_or(0, |last| last.range().end)
    }
}

impl Ledger {
    /// An empty one if the file is missing or damaged.
    pub fn read(file: &Path) -> Ledger {
        read_checked(file).unwrap_or_default()
    }

    pub fn write(&self, file: &Path) -> io::Result<()> {
        stead_io::files::make_dirs(file.parent().unwrap_or(file), 0o700)?;
        write_checked(file, self)
    }

    pub fn unchanged(&self, now: Version) -> Option<&Uploaded> {
        self.files.get(&now.file).filter(|known| known.version == now && now.changed.is_some())
    }

    /// The pieces from the start of a file, as far as they fit into its present size.
    pub fn pieces(&self, now: Version) -> Vec<Piece> {
        let mut pieces = Vec::new();
        let may_differ = self.unchanged(now).is_none();
        for &chunk in self.files.get(&now.file).iter().flat_map(|known| &known.chunks) {
            let piece = Piece { offset: Piece::end_of(&pieces), chunk, may_differ };
            // Or a file that grows slowly would gain a tiny chunk with each backup.
            let is_outgrown = u64::from(chunk.length) < CHUNK_BYTES_MIN && piece.range().end < now.size;
            if piece.range().end > now.size || is_outgrown {
                break;
            }
            pieces.push(piece);
        }
        pieces
    }
}

fn checksum(bytes: &[u8]) -> [u8; 16] {
    XxHash3_128::oneshot_with_seed(FORMAT, bytes).to_le_bytes()
}

pub(crate) fn read_checked<T: DeserializeOwned>(file: &Path) -> io::Result<T> {
    let bytes = fs::read(file)?;
    let whole = bytes.split_last_chunk().filter(|(body, sum)| checksum(body) == **sum);
    let value = whole.and_then(|(body, _)| postcard::from_bytes(body).ok());
    value.ok_or_else(|| io::Error::other(format!("{} is damaged", file.display())))
}

/// A crash or a second writer can spoil the file, which its reader notices.
pub(crate) fn write_checked(file: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut bytes = postcard::to_vec(value).map_err(|error| io::Error::other(error.to_string()))?;
    bytes.extend(checksum(&bytes));
    let fresh = file.with_extension("new");
    Room::of(file.parent().unwrap_or(file))?.require(bytes.len() as u64, 1)?;
    fs::write(&fresh, bytes)?;
    fs::rename(fresh, file)
}
