//! Tells what has changed in a file since a clone of it was made, without reading either.
//!
//! A write to a shared block goes to a new one (`ioctl_ficlone(2)`). So where two files have the same physical block at
//! the same offset, they have the same data. This is used only on XFS: btrfs moves blocks between two questions.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::path::Path;

use super::file::{reflink, unnamed_in};
use crate::sys::{Extent, extents_from};

/// Flags of `linux/fiemap.h`.
const LAST: u32 = 0x1;
const UNWRITTEN: u32 = 0x800;
const SHARED: u32 = 0x2000;

/// A clone without a name, in a directory of the same file system.
pub fn clone_of(file: &File, directory: &Path) -> Option<File> {
    if rustix::fs::fstatfs(file).ok()?.f_type != libc::XFS_SUPER_MAGIC {
        return None;
    }
    unnamed_in(directory).ok().filter(|clone| reflink(file, clone).is_ok())
}

/// The parts of `now` that may differ from `before`, in order. Nobody may write to either.
pub fn changes(before: &File, now: &File) -> io::Result<Vec<Range<u64>>> {
    let [old, new] = [rustix::fs::fstat(before)?, rustix::fs::fstat(now)?];
    if old.st_dev != new.st_dev {
        return Err(io::ErrorKind::CrossesDevices.into());
    }
    let sizes = [old, new].map(|stat| stat.st_size.unsigned_abs());
    Ok(differences(&with_data(before, sizes[0])?, &with_data(now, sizes[1])?, sizes[1]))
}

/// The rest of the file reads as zeros.
fn with_data(file: &File, size: u64) -> io::Result<Vec<Extent>> {
    let mut all = Vec::new();
    let mut at = 0;
    while at < size {
        let some = extents_from(file.as_fd(), at)?;
        at = some.last().map_or(size, |last| last.logical + last.length);
        for mut extent in some.into_iter().filter(|one| one.flags & !LAST != UNWRITTEN && one.logical < size) {
            extent.length = extent.length.min(size - extent.logical);
            all.push(extent);
        }
    }
    Ok(all)
}

fn differences(before: &[Extent], now: &[Extent], size: u64) -> Vec<Range<u64>> {
    let mut edges = Vec::from_iter(before.iter().chain(now).flat_map(|one| [one.logical, one.logical + one.length]));
    edges.sort_unstable();
    edges.dedup();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for part in edges.windows(2).map(|pair| pair[0]..pair[1].min(size)).filter(|part| !part.is_empty()) {
        let shared_block =
            |one: &Extent| (one.flags & !LAST == SHARED).then(|| one.physical + (part.start - one.logical));
        let is_same = match (extent_at(before, part.start), extent_at(now, part.start)) {
            (None, None) => true,
            (Some(old), Some(new)) => shared_block(old).is_some() && shared_block(old) == shared_block(new),
            _ => false,
        };
        match ranges.last_mut() {
            _ if is_same => {}
            Some(last) if last.end == part.start => last.end = part.end,
            _ => ranges.push(part),
        }
    }
    ranges
}

fn extent_at(all: &[Extent], offset: u64) -> Option<&Extent> {
    all.get(all.partition_point(|one| one.logical + one.length <= offset)).filter(|one| one.logical <= offset)
}
