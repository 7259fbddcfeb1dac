//! The source of a copy on another machine. It remembers a digest of each block that it has sent, so a later pass sends
//! only the blocks that differ, and the other machine reads nothing.
//!
//! Where it can, it also keeps a clone of each large file as it was sent. A later pass then reads only what has
//! changed.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::changes::Watch;
use super::file::Attributes;
use super::mirror::{Mirror, Pass};
use super::receive::{BLOCK_BYTES, Step};
use super::survey::{Block, Finding, read_blocks, write_line};
use super::target::{New, Target, first_below};
use super::{UNSETTLED, Writers, extents, sync_file_systems};
use crate::ledger::Version;
use crate::room::Room;
use crate::sparse::Sparse;

/// A line of a survey has at most one path.
const FINDING_BYTES_MAX: u64 = 1 << 20;
/// A survey of this size describes about 3 TiB.
const SURVEY_BYTES_MAX: u64 = 4 << 30;
/// A smaller file is read in a few milliseconds.
const CLONE_BYTES_MIN: u64 = 32 << 20;
/// Each takes a descriptor.
const CLONES_MAX: usize = 256;

pub struct Sender {
    from: PathBuf,
    mirror: Mirror,
    watch: Watch,
    /// The blocks that the other machine has of each file, in order.
    sent: BTreeMap<PathBuf, Vec<Block>>,
    clones: BTreeMap<PathBuf, File>,
    /// What an interrupted copy has left there, until a pass has kept or removed it.
    leftovers: BTreeMap<PathBuf, Leftover>,
    seed: u64,
}

#[derive(PartialEq)]
enum Leftover {
    Directory,
    File,
}

impl Sender {
    pub fn new(from: &Path) -> Sender {
        let mut watch = Watch::default();
        watch.add(from);
        Sender {
            from: from.into(),
            mirror: Mirror::default(),
            watch,
            sent: BTreeMap::new(),
            clones: BTreeMap::new(),
            leftovers: BTreeMap::new(),
            seed: RandomState::new().hash_one(from),
        }
    }

    /// Reads the output of [`super::survey()`], before the first pass.
    pub fn resume(&mut self, input: impl BufRead) -> io::Result<()> {
        let mut input = input.take(SURVEY_BYTES_MAX);
        let mut line = Vec::new();
        let mut file = PathBuf::new();
        loop {
            line.clear();
            input.by_ref().take(FINDING_BYTES_MAX).read_until(b'\n', &mut line)?;
            match serde_json::from_slice(&line)? {
                Finding::Directory(path) => {
                    self.leftovers.insert(path.into(), Leftover::Directory);
                }
                Finding::File(path) => {
                    file = path.into();
                    self.leftovers.insert(file.clone(), Leftover::File);
                }
                Finding::Block(block) => {
                    self.sent.entry(file.clone()).or_default().push(block);
                }
                Finding::End { seed } => {
                    self.seed = seed;
                    return Ok(());
                }
            }
        }
    }

    /// Writes what has changed since the last pass, for one call of [`super::receive`]. During the last pass nobody may
    /// have a file open. After an error the sender is of no use.
    pub fn pass(&mut self, out: &mut dyn Write, is_last: bool) -> io::Result<()> {
        let settled_before = Timestamp::now() - UNSETTLED;
        let mut writers = Writers::default();
        if !is_last {
            // A write to a mapped page changes the file's time only if the page was clean.
            sync_file_systems([self.from.clone()])?;
        }
        writers.add_file(&self.from.join(super::BLOCK_FILE));
        let pass = Pass { changes: &self.watch.take(), writers: &writers, settled_before };
        let mut remote = Remote {
            out,
            sent: &mut self.sent,
            clones: &mut self.clones,
            beside: self.from.parent().unwrap_or(&self.from),
            is_last,
            leftovers: &mut self.leftovers,
            seed: self.seed,
            block: vec![0; BLOCK_BYTES as usize],
        };
        self.mirror.update(&self.from, (&mut remote, Path::new("")), &pass)?;
        if !self.mirror.is_of(&self.from) {
            return Err(super::missing(&self.from));
        }
        remote.send(&Step::End).and_then(|()| out.flush())
    }
}

struct Remote<'a> {
    out: &'a mut dyn Write,
    sent: &'a mut BTreeMap<PathBuf, Vec<Block>>,
    clones: &'a mut BTreeMap<PathBuf, File>,
    /// Clones are made here, where they count towards no volume's quota.
    beside: &'a Path,
    is_last: bool,
    leftovers: &'a mut BTreeMap<PathBuf, Leftover>,
    seed: u64,
    block: Vec<u8>,
}

fn remove_below<T>(map: &mut BTreeMap<PathBuf, T>, path: &Path) {
    while let Some(first) = first_below(map, path) {
        map.remove(&first);
    }
}

impl Remote<'_> {
    fn send(&mut self, step: &Step) -> io::Result<()> {
        write_line(self.out, step)
    }

    /// Sends a step after which nothing is known of the files at or below a path.
    fn replace(&mut self, path: &Path, step: &Step) -> io::Result<()> {
        remove_below(self.sent, path);
        remove_below(self.clones, path);
        remove_below(self.leftovers, path);
        self.send(step)
    }

    /// A clone keeps the blocks that its file overwrites, so the disk has to have room for all clones in full.
    fn clone_of(&self, file: &File, size: u64) -> Option<File> {
        if self.is_last || size < CLONE_BYTES_MIN || self.clones.len() >= CLONES_MAX {
            return None;
        }
        let kept: u64 = self.clones.values().flat_map(File::metadata).map(|meta| meta.len()).sum();
        Room::of(self.beside).ok()?.require(kept + size, 1).ok()?;
        extents::clone_of(file, self.beside)
    }

    /// Sends these parts of a file that nobody writes to. Returns the blocks that the other machine has then.
    fn send_ranges(&mut self, from: &File, ranges: Vec<Range<u64>>, before: Vec<Block>) -> io::Result<Vec<Block>> {
        // The disk then serves the many small reads side by side.
        for range in &ranges {
            let _ = rustix::fs::fadvise(
                from,
                range.start,
                (range.end - range.start).try_into().ok(),
                rustix::fs::Advice::WillNeed,
            );
        }
        let from = Sparse::of(from)?;
        let mut blocks = BTreeMap::from_iter(before.into_iter().map(|block| (block.offset, block)));
        blocks.retain(|offset, _| *offset < from.size);
        // A truncation may have changed it without a write.
        if let Some((offset, _)) = blocks.pop_last() {
            blocks.insert(offset, Block::unknown(offset));
        }
        let mut data = Vec::new();
        for range in ranges {
            for offset in (range.start / BLOCK_BYTES * BLOCK_BYTES..range.end).step_by(BLOCK_BYTES as usize) {
                if from.is_hole(offset..offset + BLOCK_BYTES) {
                    blocks.remove(&offset);
                    self.send(&Step::Hole { offset })?;
                    continue;
                }
                let part = range.start.max(offset)..range.end.min(offset + BLOCK_BYTES);
                from.read(part.clone(), &mut data)?;
                self.send(&Step::Write { offset: part.start, length: data.len() })?;
                self.out.write_all(&data)?;
                blocks.insert(offset, Block::unknown(offset));
            }
        }
        Ok(blocks.into_values().collect())
    }

    /// The same for the blocks whose digests have changed.
    fn send_blocks(&mut self, from: &File, size: u64, before: Vec<Block>) -> io::Result<Vec<Block>> {
        let mut now = Vec::new();
        read_blocks(from, size, self.seed, &mut self.block, |block, data| {
            if before.binary_search(&block).is_err() {
                write_line(self.out, &Step::Write { offset: block.offset, length: data.len() })?;
                self.out.write_all(data)?;
            }
            now.push(block);
            Ok(())
        })?;
        for Block { offset, .. } in before {
            if offset < size && now.binary_search_by_key(&offset, |block| block.offset).is_err() {
                self.send(&Step::Hole { offset })?;
            }
        }
        now.shrink_to_fit();
        Ok(now)
    }
}

impl Target for Remote<'_> {
    fn create(&mut self, path: &Path, new: New) -> io::Result<()> {
        if matches!(new, New::Directory) && self.leftovers.remove(path) == Some(Leftover::Directory) {
            return Ok(());
        }
        self.replace(path, &Step::Create(path.into(), new))
    }

    fn link(&mut self, first: &Path, path: &Path) -> io::Result<()> {
        self.replace(path, &Step::Link { first: first.into(), path: path.into() })
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.replace(path, &Step::Remove(path.into()))
    }

    fn attributes(&mut self, path: &Path, attributes: Attributes) -> io::Result<()> {
        // A directory gets its attributes after all its entries, so the source lacks what is still left over in it.
        while let Some(stale) = first_below(self.leftovers, path) {
            self.remove(&stale)?;
        }
        self.send(&Step::Attributes(path.into(), attributes))
    }

    fn contents(&mut self, from: &File, version: Version, path: &Path) -> io::Result<()> {
        if self.leftovers.remove(path) == Some(Leftover::Directory) {
            self.remove(path)?;
        }
        let earlier = self.clones.remove(path);
        let clone = self.clone_of(from, version.size);
        let from = clone.as_ref().unwrap_or(from);
        let is_at_rest = clone.is_some() || self.is_last;
        let changes = earlier.as_ref().filter(|_| is_at_rest).and_then(|earlier| extents::changes(earlier, from).ok());
        let size = from.metadata()?.len();
        let before = self.sent.remove(path);
        self.send(&Step::Open { path: path.into(), size, is_new: before.is_none() })?;
        let before = before.unwrap_or_default();
        let now = match changes {
            Some(ranges) => self.send_ranges(from, ranges, before)?,
            None => self.send_blocks(from, size, before)?,
        };
        self.clones.extend(clone.map(|clone| (path.to_owned(), clone)));
        self.sent.insert(path.to_owned(), now);
        Ok(())
    }
}
