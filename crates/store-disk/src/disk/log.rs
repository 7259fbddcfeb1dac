//! The current log file: one frame per batch, synced before any reply is sent.
//!
//! Guarantees: after an error nothing is written until [`Log::reopen`] has truncated the file to what is known to be on
//! disk. A frame is only written after all previous ones were synced, so a complete frame proves that those before it
//! are complete.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_api::{Key, Revision, StoredJson};
use stead_store::durable::key_bytes;

use super::format::{FileType, HEADER_BYTES, Writer};
use super::name::Unfinished;
use crate::encryption::Encryption;

/// A larger buffer is freed after its batch.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// Where the last log ends.
pub struct Tail {
    pub path: PathBuf,
    pub salt: u64,
    /// The revision after which the log begins.
    pub start: Revision,
    /// The revision of its last frame.
    pub revision: Revision,
    /// Its length up to the end of that frame.
    pub length: u64,
}

pub struct Log {
    tail: Tail,
    /// `None` after an error.
    file: Option<File>,
    buffer: Vec<u8>,
}

impl Log {
    /// Creates a log for the writes after a revision.
    pub fn create(dir: &Path, revision: Revision) -> Result<Log> {
        let unfinished = Unfinished::create(dir, FileType::Log, revision)?;
        let salt = unfinished.header.salt;
        let (file, path) = unfinished.finish()?;
        let tail = Tail { path, salt, start: revision, revision, length: HEADER_BYTES as u64 };
        Ok(Log { tail, file: Some(file), buffer: Vec::new() })
    }

    /// An existing log. `reopen` continues it after its last complete frame: the data behind that was never
    /// acknowledged, and is deleted.
    pub fn closed(tail: Tail) -> Log {
        Log { tail, file: None, buffer: Vec::new() }
    }

    pub fn start(&self) -> Revision {
        self.tail.start
    }

    /// The random number of this log.
    pub fn salt(&self) -> u64 {
        self.tail.salt
    }

    pub fn revision(&self) -> Revision {
        self.tail.revision
    }

    pub fn length(&self) -> u64 {
        self.tail.length
    }

    /// Truncates the file to what is known to be on disk.
    pub fn reopen(&mut self) -> Result<()> {
        self.file = None;
        let path = &self.tail.path;
        let file = OpenOptions::new().write(true).open(path);
        let file = file.with_context(|| format!("open {}", path.display()))?;
        if file.metadata()?.len() != self.tail.length {
            file.set_len(self.tail.length).with_context(|| format!("cut {}", path.display()))?;
        }
        file.sync_all().with_context(|| format!("sync {}", path.display()))?;
        self.file = Some(file);
        Ok(())
    }

    /// Has the file system set blocks aside for the next batches, if it can. The length of the file stays.
    pub fn allocate(&self, bytes: u64) {
        if let Some(file) = &self.file {
            let _ = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, self.tail.length, bytes);
        }
    }

    /// Writes a batch. Returns when it is on disk.
    pub fn append(
        &mut self,
        revision: Revision,
        writes: &[(Key, Option<StoredJson>)],
        encryption: Option<&Encryption>,
    ) -> Result<()> {
        let file = self.file.take().context("the store is closed")?;
        self.buffer.clear();
        let mut frame = Writer::new(&mut self.buffer, self.tail.salt, revision, self.tail.revision);
        let mut text = Vec::new();
        for (key, json) in writes {
            text.clear();
            json.iter().for_each(|json| json.for_each_part(|part| text.extend_from_slice(part)));
            put(&mut frame, key, json.is_some().then_some(&text), encryption)?;
        }
        frame.finish();
        let written = file.write_all_at(&self.buffer, self.tail.length).and_then(|()| file.sync_data());
        written.with_context(|| format!("write {}", self.tail.path.display()))?;
        self.tail.length += self.buffer.len() as u64;
        self.tail.revision = revision;
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.file = Some(file);
        Ok(())
    }

    /// Marks the log as closed properly. Then the loss of its last batch can be detected, too.
    pub fn end(&mut self) -> Result<()> {
        self.append(self.tail.revision, &[], None)
    }
}

/// Adds one object to a frame, encrypted if configured.
pub fn put(frame: &mut Writer<'_>, key: &Key, json: Option<&[u8]>, encryption: Option<&Encryption>) -> Result<()> {
    let stored_key = key_bytes(key);
    let encrypted = match (encryption, json) {
        (Some(encryption), Some(json)) => encryption.encrypt(key.kind, &stored_key, json)?,
        _ => None,
    };
    Ok(frame.put(&stored_key, encrypted.as_deref().or(json))?)
}

#[cfg(test)]
impl Log {
    /// As if the disk had refused after some bytes of a batch.
    pub fn fail_with(&mut self, written: &[u8]) {
        if let Some(file) = self.file.take() {
            file.write_all_at(written, self.tail.length).expect("a test's file is writable");
        }
    }
}
