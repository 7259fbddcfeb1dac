//! Cuts a file into chunks, and stores those that the repository lacks.
//!
//! Databases overwrite their files in place. So up to the last chunk that is still in its place, a file keeps the cuts
//! of its last upload. The rest is cut by its content as restic does it, which also finds data that has moved.

use std::sync::OnceLock;

use anyhow::Result;
use rustic_cdc::{Rabin64, RollingHash64};
use rustic_core::repofile::BlobType;
use stead_file_tree::ledger::{CHUNK_BYTES_MIN, Chunk, Digester, Piece};
use stead_file_tree::sparse::Sparse;
use stead_io::channel::Meter;

use crate::open::Opened;
use crate::packer::Packer;

const CHUNK_BYTES_MAX: u64 = 8 << 20;
/// A chunk ends where these bits of the rolling hash are zero.
const CUT_MASK: u64 = (1 << 20) - 1;
const WINDOW_BITS: u32 = 6;
const STEP_BYTES: u64 = 64 << 10;

pub struct Chunker<'a> {
    packer: &'a Packer<'a>,
    meter: &'a Meter,
    digester: Digester,
    rabin: Rabin64,
    hole: OnceLock<Chunk>,
}

impl<'a> Chunker<'a> {
    pub fn new(opened: &'a Opened, packer: &'a Packer, digester: Digester) -> Result<Chunker<'a>> {
        let rabin = Rabin64::new_with_polynom(WINDOW_BITS, &opened.config()?.poly()?);
        Ok(Chunker { packer, meter: &opened.meter, digester, rabin, hole: OnceLock::new() })
    }

    pub fn has(&self, chunk: &Chunk) -> bool {
        self.packer.has(BlobType::Data, chunk.id)
    }

    pub fn store(&self, data: &[u8]) -> Result<Chunk> {
        let id = self.packer.add(BlobType::Data, data)?;
        Ok(Chunk { length: data.len().try_into()?, id, digest: self.digester.digest(data) })
    }

    /// Reads only the pieces that may differ, and what follows the last piece.
    pub fn store_file(&self, file: &Sparse, mut pieces: &[Piece]) -> Result<Vec<Chunk>> {
        let mut buffer = Vec::new();
        while let [earlier @ .., last] = pieces
            && last.may_differ
            && !self.digester.finds(last, file, &mut buffer)?
        {
            pieces = earlier;
        }
        let mut chunks = Vec::with_capacity(pieces.len());
        for piece in pieces {
            let chunk = if !piece.may_differ {
                piece.chunk
            } else if !self.has(&piece.chunk) {
                file.read(piece.range(), &mut buffer)?;
                self.store(&buffer)?
            } else if self.digester.finds(piece, file, &mut buffer)? {
                piece.chunk
            } else {
                self.store(&buffer)?
            };
            self.meter.add(chunk.length.into());
            chunks.push(chunk);
        }
        let mut offset = Piece::end_of(pieces);
        while offset < file.size {
            let chunk = self.store_next(file, offset, &mut buffer)?;
            offset += u64::from(chunk.length);
            self.meter.add(chunk.length.into());
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    fn store_next(&self, file: &Sparse, start: u64, buffer: &mut Vec<u8>) -> Result<Chunk> {
        let least = start + CHUNK_BYTES_MIN;
        if least <= file.size && file.is_hole(start..least) {
            return self.hole();
        }
        file.read(start..least.min(file.size), buffer)?;
        if least < file.size {
            self.read_to_cut(file, start, buffer)?;
        }
        self.store(buffer)
    }

    /// The buffer has the smallest chunk already.
    fn read_to_cut(&self, file: &Sparse, start: u64, buffer: &mut Vec<u8>) -> Result<()> {
        let end = file.size.min(start + CHUNK_BYTES_MAX);
        let mut rabin = self.rabin.clone();
        rabin.reset_and_prefill_window(&mut buffer[buffer.len() - (1 << WINDOW_BITS)..].iter().copied());
        while rabin.hash & CUT_MASK != 0 && start + (buffer.len() as u64) < end {
            let mut length = buffer.len();
            let at = start + length as u64;
            file.append(at..end.min(at + STEP_BYTES), buffer)?;
            for &byte in &buffer[length..] {
                rabin.slide(byte);
                length += 1;
                if rabin.hash & CUT_MASK == 0 {
                    break;
                }
            }
            buffer.truncate(length);
        }
        Ok(())
    }

    fn hole(&self) -> Result<Chunk> {
        if let Some(known) = self.hole.get() {
            return Ok(*known);
        }
        let chunk = self.store(&vec![0; CHUNK_BYTES_MIN as usize])?;
        Ok(*self.hole.get_or_init(|| chunk))
    }
}
