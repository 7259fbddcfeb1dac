//! Tells a new sender what an interrupted copy has already, so that it sends only the rest.
//!
//! The digests are those of the data that is on the disk now, so it does not matter how the earlier attempt has ended.

use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use super::file::next_data;
use super::receive::BLOCK_BYTES;

/// A block of a file that is no hole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Block {
    pub offset: u64,
    digest: [u64; 2],
}

impl Block {
    /// It equals no block that is read.
    pub fn unknown(offset: u64) -> Block {
        Block { offset, digest: [0; 2] }
    }
}

/// One line of a survey, in JSON.
#[derive(Serialize, Deserialize)]
pub enum Finding {
    Directory(OsString),
    /// The file of the blocks that follow.
    File(OsString),
    Block(Block),
    End {
        seed: u64,
    },
}

/// Calls `visit` with each block of a file and its data. The buffer has the size of a block.
pub fn read_blocks(
    file: &File,
    size: u64,
    seed: u64,
    buffer: &mut [u8],
    mut visit: impl FnMut(Block, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut data = next_data(file, 0, size)?;
    while !data.is_empty() {
        for offset in (data.start / BLOCK_BYTES * BLOCK_BYTES..data.end).step_by(BLOCK_BYTES as usize) {
            let length = file.read_at(&mut buffer[..BLOCK_BYTES.min(size - offset) as usize], offset)?;
            let digest = XxHash3_128::oneshot_with_seed(seed, &buffer[..length]);
            visit(Block { offset, digest: [digest as u64, (digest >> 64) as u64] }, &buffer[..length])?;
        }
        data = next_data(file, data.end.next_multiple_of(BLOCK_BYTES), size)?;
    }
    Ok(())
}

pub fn write_line(out: &mut dyn Write, line: &impl Serialize) -> io::Result<()> {
    out.write_all(&serde_json::to_vec(line)?)?;
    out.write_all(b"\n")
}

/// Describes a partial copy for [`super::Sender::resume`]. It removes links and special files, which the next pass
/// creates again: two names of one file may be two files at the source by now.
pub fn survey(root: &Path, out: &mut dyn Write) -> io::Result<()> {
    let seed = RandomState::new().hash_one(root);
    let mut buffer = vec![0; BLOCK_BYTES as usize];
    // The walk goes against the order of a pass, so a file keeps the name under which a pass sends its data.
    let mut left = children(root, Path::new(""))?;
    while let Some(inner) = left.pop() {
        let path = root.join(&inner);
        let metadata = path.symlink_metadata()?;
        if metadata.is_dir() {
            left.extend(children(root, &inner)?);
            write_line(out, &Finding::Directory(inner.into()))?;
        } else if metadata.is_file() && metadata.nlink() == 1 {
            write_line(out, &Finding::File(inner.into()))?;
            let file = File::open(path)?;
            read_blocks(&file, metadata.len(), seed, &mut buffer, |block, _| write_line(out, &Finding::Block(block)))?;
        } else {
            fs::remove_file(path)?;
        }
    }
    write_line(out, &Finding::End { seed })?;
    out.flush()
}

fn children(root: &Path, inner: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root.join(inner))? {
        paths.push(inner.join(entry?.file_name()));
    }
    paths.sort();
    Ok(paths)
}
