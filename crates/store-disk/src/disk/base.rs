//! Base files: all objects at one revision, so that the log before it can be deleted.
//!
//! A base is written from an immutable snapshot while the server continues to work.

use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use bytes::Bytes;
use stead_api::{Key, Revision};

use super::format::{FileType, HEADER_BYTES, Writer};
use super::log::put;
use super::name::Unfinished;
use crate::encryption::Encryption;

/// Small, because a reader keeps a whole frame in memory.
const FRAME_BYTES_MIN: u64 = 256 << 10;
/// The maximum amount of unsynced data: more would delay the next sync of the log.
const UNSYNCED_BYTES_MAX: u64 = 1 << 20;

/// Writes a base. Returns its length when the file has its final name.
pub fn write<'a>(
    dir: &Path,
    revision: Revision,
    objects: impl Iterator<Item = (&'a Key, Bytes)>,
    encryption: Option<&Encryption>,
) -> Result<u64> {
    let mut unfinished = Unfinished::create(dir, FileType::Base, revision)?;
    let salt = unfinished.header.salt;
    let mut objects = objects.peekable();
    let mut buffer = Vec::new();
    let (mut count, mut length, mut unsynced) = (0, HEADER_BYTES as u64, 0);
    loop {
        buffer.clear();
        let mut frame = Writer::new(&mut buffer, salt, revision, count);
        while frame.bytes() < FRAME_BYTES_MIN
            && let Some((key, json)) = objects.next()
        {
            put(&mut frame, key, Some(&json), encryption)?;
        }
        let frame = frame.finish();
        unfinished.file.write_all(&buffer).with_context(|| format!("write a base in {}", dir.display()))?;
        length += buffer.len() as u64;
        count += u64::from(frame.records);
        if frame.records == 0 {
            break;
        }
        unsynced += buffer.len() as u64;
        if unsynced >= UNSYNCED_BYTES_MAX {
            unfinished.file.sync_data()?;
            unsynced = 0;
        }
    }
    unfinished.finish()?;
    Ok(length)
}
