//! Compresses and encrypts blobs, and writes them as packs with their index files.
//!
//! Guarantees: each blob is decoded again before it is written. An index file names only packs that are written.
//! Upstream: the sections "Pack Format" and "Indexing" of restic's design document.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use jiff::Timestamp;
use rustic_core::repofile::BlobType;
use rustic_core::{FileType, Id};
use serde::Serialize;
use zstd::bulk::{Compressor, Decompressor};

use crate::backend::path_of;
use crate::cipher::{id_of, sha256};
use crate::index::{Blob, Index, State};
use crate::lock::Lock;
use crate::open::Opened;

/// Each may hold a pack in memory while it waits for the storage.
const THREADS: usize = 4;
const PACK_BYTES: usize = 16 << 20;
/// A reader of one tree fetches its whole pack.
const TREE_PACK_BYTES: usize = 4 << 20;
const PACK_BLOBS_MAX: usize = 10_000;
const INDEX_BLOBS: usize = 40_000;
/// After an interruption, the next upload finds what the index files name.
const INDEX_EVERY: Duration = Duration::from_secs(120);

pub struct Packer<'a> {
    index: &'a Index,
    added: Mutex<BTreeSet<Blob>>,
    queue: SyncSender<Plain>,
}

struct Plain {
    kind: BlobType,
    id: [u8; 32],
    data: Vec<u8>,
}

/// Returns when all blobs that `work` has added are in the repository.
pub fn run<T>(opened: &Opened, lock: &Lock, index: &Index, work: impl FnOnce(&Packer) -> Result<T>) -> Result<T> {
    let (queue, waiting) = sync_channel(THREADS);
    let writer = Writer {
        opened,
        lock,
        level: opened.config()?.zstd()?,
        waiting: Mutex::new(Some(waiting)),
        data: Mutex::default(),
        trees: Mutex::default(),
        unindexed: Mutex::default(),
    };
    let outcome = std::thread::scope(|scope| {
        // Without the receiver, `add` fails and the other threads end.
        let write = || writer.write_blobs().inspect_err(|_| drop(locked(&writer.waiting).take()));
        let threads = Vec::from_iter((0..THREADS).map(|_| scope.spawn(write)));
        let outcome = work(&Packer { index, added: Mutex::default(), queue });
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread has panicked"))??;
        }
        outcome
    })?;
    for pack in [&writer.data, &writer.trees] {
        writer.write_pack(std::mem::take(&mut locked(pack)))?;
    }
    writer.write_index(&mut locked(&writer.unindexed))?;
    Ok(outcome)
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Packer<'_> {
    pub fn has(&self, kind: BlobType, id: [u8; 32]) -> bool {
        let blob = Blob { id: Id::new(id), kind };
        let is_stored = self.index.copies(blob).next().is_some_and(|(pack, _)| pack.state == State::Sound);
        is_stored || locked(&self.added).contains(&blob)
    }

    /// Returns the blob's id.
    pub fn add(&self, kind: BlobType, data: &[u8]) -> Result<[u8; 32]> {
        let id = sha256(data);
        if !self.has(kind, id) && locked(&self.added).insert(Blob { id: Id::new(id), kind }) {
            self.queue.send(Plain { kind, id, data: data.into() }).map_err(|_| anyhow!("the upload has ended"))?;
        }
        Ok(id)
    }
}

struct Writer<'a> {
    opened: &'a Opened,
    lock: &'a Lock,
    /// `None`: the repository has no compression.
    level: Option<i32>,
    waiting: Mutex<Option<Receiver<Plain>>>,
    data: Mutex<Pack>,
    trees: Mutex<Pack>,
    unindexed: Mutex<IndexFile>,
}

#[derive(Default)]
struct Pack {
    bytes: Vec<u8>,
    header: Vec<u8>,
    blobs: Vec<IndexedBlob>,
}

/// The library's types for these cannot be made outside of it.
#[derive(Default, Serialize)]
struct IndexFile {
    packs: Vec<IndexedPack>,
    #[serde(skip)]
    begun: Option<Instant>,
}

#[derive(Serialize)]
struct IndexedPack {
    id: Id,
    blobs: Vec<IndexedBlob>,
    /// A pruning spares young packs.
    time: Timestamp,
}

#[derive(Serialize)]
struct IndexedBlob {
    id: Id,
    r#type: BlobType,
    offset: usize,
    length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<u32>,
}

impl Pack {
    fn add(&mut self, blob: &Plain, stored: &[u8], is_compressed: bool) -> Result<()> {
        let length = u32::try_from(stored.len())?;
        let uncompressed_length = is_compressed.then_some(u32::try_from(blob.data.len())?);
        self.header.push(u8::from(blob.kind == BlobType::Tree) | u8::from(is_compressed) << 1);
        self.header.extend(length.to_le_bytes());
        self.header.extend(uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
        self.header.extend(blob.id);
        let offset = self.bytes.len();
        self.blobs.push(IndexedBlob { id: Id::new(blob.id), r#type: blob.kind, offset, length, uncompressed_length });
        self.bytes.extend_from_slice(stored);
        Ok(())
    }
}

impl Writer<'_> {
    fn write_blobs(&self) -> Result<()> {
        let cipher = &self.opened.cipher;
        let mut compressor = self.level.map(Compressor::new).transpose()?;
        let mut decompressor = Decompressor::new()?;
        let next = || locked(&self.waiting).as_ref()?.recv().ok();
        while let Some(blob) = next() {
            let compressed = compressor.as_mut().map(|compressor| compressor.compress(&blob.data)).transpose()?;
            let stored = cipher.encrypt(compressed.as_ref().unwrap_or(&blob.data))?;
            let mut decoded = cipher.decrypt(&stored);
            if compressed.is_some() {
                decoded = decoded.and_then(|data| decompressor.decompress(&data, blob.data.len()).ok());
            }
            ensure!(
                decoded.as_ref() == Some(&blob.data),
                "data has changed while it was encoded; test this machine's memory"
            );

            let (shared, bytes_max) = match blob.kind {
                BlobType::Data => (&self.data, PACK_BYTES),
                BlobType::Tree => (&self.trees, TREE_PACK_BYTES),
            };
            let mut pack = locked(shared);
            pack.add(&blob, &stored, compressed.is_some())?;
            if pack.bytes.len() >= bytes_max || pack.blobs.len() >= PACK_BLOBS_MAX {
                let full = std::mem::take(&mut *pack);
                drop(pack);
                self.write_pack(full)?;
            }
        }
        Ok(())
    }

    fn write_pack(&self, Pack { mut bytes, header, blobs }: Pack) -> Result<()> {
        if blobs.is_empty() {
            return Ok(());
        }
        let header = self.opened.cipher.encrypt(&header)?;
        bytes.extend(&header);
        bytes.extend(u32::try_from(header.len())?.to_le_bytes());
        let id = id_of(&bytes);
        self.opened.backend.write(&path_of(FileType::Pack, &id), bytes)?;

        let mut file = locked(&self.unindexed);
        file.packs.push(IndexedPack { id, blobs, time: Timestamp::now() });
        let count: usize = file.packs.iter().map(|pack| pack.blobs.len()).sum();
        if count >= INDEX_BLOBS || file.begun.get_or_insert_with(Instant::now).elapsed() >= INDEX_EVERY {
            self.write_index(&mut file)?;
        }
        Ok(())
    }

    fn write_index(&self, file: &mut IndexFile) -> Result<()> {
        let Opened { backend, cipher, .. } = self.opened;
        let file = std::mem::take(file);
        if !file.packs.is_empty() {
            let bytes = if self.level.is_some() { cipher.encode_compressed(&file)? } else { cipher.encode(&file)? };
            // Without the lock the packs may be gone, or this may be a new repository with another key.
            self.lock.confirm()?;
            backend.add(FileType::Index.dirname(), bytes)?;
        }
        Ok(())
    }
}
