//! Reads parts of a file without reading its holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};

use crate::copy::next_data;

/// A file with the size and the holes that it had when this was made.
pub struct Sparse<'a> {
    file: &'a File,
    pub size: u64,
    /// In order.
    data: Vec<Range<u64>>,
}

impl<'a> Sparse<'a> {
    pub fn of(file: &'a File) -> io::Result<Sparse<'a>> {
        let metadata = file.metadata()?;
        let size = metadata.len();
        let mut data = Vec::new();
        let mut at = 0;
        while at < size {
            let next = if metadata.blocks() * 512 >= size { 0..size } else { next_data(file, at, size)? };
            at = next.end;
            if !next.is_empty() {
                data.push(next);
            }
        }
        Ok(Sparse { file, size, data })
    }

    pub fn data_bytes(&self) -> u64 {
        self.data.iter().map(|range| range.end - range.start).sum()
    }

    pub(crate) fn data_in(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = range;
        let first = self.data.partition_point(|data| data.end <= start);
        let overlapping = self.data[first..].iter().take_while(move |data| data.start < end);
        overlapping.map(move |data| data.start.max(start)..data.end.min(end))
    }

    pub fn is_hole(&self, range: Range<u64>) -> bool {
        self.data_in(range).next().is_none()
    }

    pub(crate) fn is_data(&self, range: Range<u64>) -> bool {
        self.data_in(range.clone()).next() == Some(range)
    }

    /// Fails with [`io::ErrorKind::UnexpectedEof`] if the file has become too short.
    pub fn append(&self, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        let begin = buffer.len();
        let position = |offset: u64| begin + (offset - range.start) as usize;
        buffer.resize(position(range.end), 0);
        for data in self.data_in(range.clone()) {
            self.file.read_exact_at(&mut buffer[position(data.start)..position(data.end)], data.start)?;
        }
        Ok(())
    }

    pub fn read(&self, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        buffer.clear();
        self.append(range, buffer)
    }
}
