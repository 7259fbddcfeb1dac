//! Reads every intact record of a damaged store, and lists what is missing. It never changes the damaged files.
//!
//! Each record has a checksum that covers its position. So a record is taken only as it was written, in the order in
//! which it was written, even if its neighbours or the header of its frame or file are damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use stead_api::Revision;
use stead_store::durable::key_of_bytes;

use super::format::{FRAME_BYTES, FileType, Frame, HEADER_BYTES, Header, OTHER_VERSION, Unchecked, recover_salt};
use super::log::Log;
use super::witness::Witness;
use super::{Restored, base, name, open_values, replay};
use crate::encryption::Encryption;

/// Longer than any kind, namespace and name together. The search for the next record skips what claims a longer key.
const KEY_BYTES_MAX: usize = 4096;
/// How many positions are tried for a record whose frame has no header any more.
const HEADLESS_RECORDS_MAX: u32 = 4096;

/// What a damaged store still holds.
pub struct Salvaged {
    pub intact: Restored,
    /// One sentence for each loss.
    pub losses: Vec<String>,
}

/// `None` if the store is not damaged.
///
/// # Errors
/// If there are no files, or they cannot be read or decrypted.
pub fn read(dir: &Path, encryption: Option<&Encryption>) -> Result<Option<Salvaged>> {
    let (files, witnessed) = (name::list(dir)?, Witness::revision(dir));
    ensure!(!files.logs.is_empty() || !files.bases.is_empty(), "{} is empty: restore a backup", dir.display());
    if replay::replay(dir, &files, &|_, _| ()).is_ok_and(|replayed| replayed.revision >= witnessed) {
        return Ok(None);
    }
    let mut scan = Scan::default();
    let base = files.bases.last().copied();
    if let Some(base) = base {
        if !scan.file(dir, FileType::Base, base)? {
            scan.losses.push("the end of the base file is lost, with an unknown number of objects".into());
        }
        scan.position = base;
    }
    for log in files.logs.into_iter().filter(|log| Some(*log) >= base) {
        scan.skip_to(FileType::Log, log);
        scan.file(dir, FileType::Log, log)?;
    }
    scan.skip_to(FileType::Log, witnessed);
    for key in &scan.damaged {
        let fate = if scan.values.contains_key(key) { "goes back to an earlier version" } else { "is lost" };
        scan.losses.extend(key_of_bytes(key).ok().map(|key| format!("{} {fate}", key.to_string().escape_debug())));
    }
    if scan.replaced > 0 {
        scan.losses.push(format!("records that seem to be outdated versions are lost: {}", scan.replaced));
    }
    let intact = Restored { revision: scan.position, records: open_values(scan.values, encryption)? };
    Ok(Some(Salvaged { intact, losses: scan.losses }))
}

/// Writes a new store into an empty directory.
pub fn write(dir: &Path, Restored { revision, records }: &Restored, encryption: Option<&Encryption>) -> Result<()> {
    base::write(dir, *revision, records.iter().map(|record| (&record.key, record.json.clone())), encryption)?;
    Log::create(dir, *revision).map(drop)
}

#[derive(Default)]
struct Scan {
    values: BTreeMap<Vec<u8>, Bytes>,
    /// The keys whose newest record is damaged.
    damaged: BTreeSet<Vec<u8>>,
    /// How many damaged records a later one has replaced. Their keys may be what is damaged, so they count as losses,
    /// too.
    replaced: usize,
    losses: Vec<String>,
    /// What the next frame should have as [`Frame::after`].
    position: u64,
}

impl Scan {
    /// Returns whether the last frame was a closing one.
    fn file(&mut self, dir: &Path, file_type: FileType, revision: Revision) -> Result<bool> {
        let path = name::path(dir, file_type, revision);
        let bytes = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        let Some((header, mut rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Ok(false) };
        let salt = match Header::read(file_type, header) {
            Ok(header) => Some(header.salt),
            Err(OTHER_VERSION) => bail!("{} {OTHER_VERSION}", path.display()),
            Err(_) => (0..rest.len()).find_map(|at| recover_salt(&rest[at..])),
        };
        let Some(salt) = salt else { return Ok(false) };
        let mut is_closed = false;
        while let Some((at, frame)) = (0..rest.len()).find_map(|at| Some((at, Frame::read(salt, &rest[at..])?))) {
            let (skipped, body) = (&rest[..at], &rest[at + FRAME_BYTES..]);
            let (body, after) = body.split_at(body.len().min(frame.bytes as usize));
            (rest, is_closed) = (after, frame.records == 0);
            // A block that the disk has written twice must not undo later writes.
            if frame.after < self.position {
                continue;
            }
            if frame.after > self.position
                && let Some(skipped) = skipped.get(FRAME_BYTES..)
            {
                // If only one frame has lost its header, its neighbours tell what the sums of its records cover.
                let revision = if file_type == FileType::Log { frame.after } else { revision };
                let headless = Frame { revision, after: self.position, records: HEADLESS_RECORDS_MAX, bytes: 0 };
                if self.records(salt, &headless, skipped).1 {
                    self.position = frame.after;
                }
            }
            self.skip_to(file_type, frame.after);
            if let unknown @ 1.. = frame.records.saturating_sub(self.records(salt, &frame, body).0) {
                self.losses.push(format!(
                    "records of revision {} whose objects are unknown are lost: {unknown}",
                    frame.revision
                ));
            }
            self.position =
                if file_type == FileType::Log { frame.revision } else { frame.after + u64::from(frame.records) };
        }
        Ok(is_closed)
    }

    /// Reports the gap before a position, if there is one.
    fn skip_to(&mut self, file_type: FileType, position: u64) {
        if position > self.position {
            self.losses.push(match file_type {
                FileType::Log => format!("writes of revisions {} to {position} are lost", self.position + 1),
                FileType::Base => format!("up to {} objects of the base file are lost", position - self.position),
            });
            self.position = position;
        }
    }

    /// Takes the intact records of a frame. Returns of how many records the key is known, and whether all bytes were
    /// intact.
    fn records(&mut self, salt: u64, frame: &Frame, mut bytes: &[u8]) -> (u32, bool) {
        let (mut next, mut known, mut is_intact) = (0, 0, !bytes.is_empty());
        while !bytes.is_empty() {
            let record = Unchecked::read(bytes).ok().filter(|record| is_key(record.put.0));
            let found = record
                .as_ref()
                .and_then(|record| (next..frame.records).find(|index| record.is_at(salt, frame, *index)));
            known += u32::from(record.is_some());
            match (record, found) {
                (Some(Unchecked { put: (key, value), rest, .. }), Some(index)) => {
                    match value {
                        Some(value) => self.values.insert(key.to_vec(), Bytes::copy_from_slice(value)),
                        None => self.values.remove(key),
                    };
                    self.replaced += usize::from(self.damaged.remove(key));
                    (next, bytes) = (index + 1, rest);
                }
                (record, _) => {
                    self.damaged.extend(record.map(|record| record.put.0.to_vec()));
                    // Its lengths may be what is damaged, so the next record can start anywhere.
                    (is_intact, bytes) = (false, &bytes[1..]);
                }
            }
        }
        (known, is_intact)
    }
}

fn is_key(bytes: &[u8]) -> bool {
    bytes.len() <= KEY_BYTES_MAX && bytes.first().is_some_and(u8::is_ascii_lowercase) && key_of_bytes(bytes).is_ok()
}
