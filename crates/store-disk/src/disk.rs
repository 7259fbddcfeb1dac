//! The store on disk: commits a batch in one atomic, synced write, and reads all objects back in key order.
//!
//! All objects are in memory, so the disk is only read at a start. Batches are appended to a log. When that has grown
//! longer than the objects, a background thread writes a base with all of them (`disk/base.rs`), and the older log is
//! deleted.
//!
//! Guarantees: after a crash or a power cut the store holds a prefix of the committed batches, each whole. Every value
//! has a checksum, and every frame and file names its predecessor, so damaged or missing data stops the start with its
//! name. A witness file beside the store detects a log that has lost its last batches (`disk/witness.rs`). Values are
//! encrypted here (`encryption.rs`), not in memory.
//!
//! Start at [`Disk`]; `format.rs` has the bytes, `replay.rs` what they say together.

mod base;
mod format;
mod log;
mod name;
mod release;
mod replay;
mod reserve;
pub mod salvage;
#[cfg(test)]
mod tests;
mod witness;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use stead_api::{Key, Revision, StoredJson};
use stead_io::logging::warn;
use stead_store::durable::key_after;
use stead_store::{Record, Snapshot};

use self::log::Log;
use self::reserve::{PORTION_BYTES, Reserve};
use self::witness::{Claim, Witness};
use crate::encryption::{self, Encryption};

/// A log is not replaced before it is this long, however little it tells.
const LOG_BYTES_MIN: u64 = 16 << 20;
/// How much longer than its base a log becomes: what is written for bases is at most half of what is written for
/// batches.
const LOG_PER_BASE: u64 = 2;
const BASE_NICENESS: i32 = 10;

pub struct Disk {
    dir: PathBuf,
    /// `None` stores plain values.
    encryption: Option<Arc<Encryption>>,
    log: Log,
    witness: Witness,
    reserve: Reserve,
    /// The length of the logs between the base and this log.
    earlier_bytes: u64,
    base_bytes: u64,
    /// A base that is being written; its length.
    rebase: Option<JoinHandle<Result<u64>>>,
    /// No base is begun before the logs are this long: raised when one failed.
    rebase_at: u64,
}

/// What a store holds.
#[derive(Debug)]
pub struct Restored {
    pub revision: Revision,
    pub records: Vec<Record>,
}

impl Disk {
    /// Opens or makes the store in a directory. What is stored otherwise than it would be written now is written anew.
    ///
    /// # Errors
    /// A file is missing or damaged, or these keys cannot decrypt a value.
    pub fn open(dir: &Path, encryption: Option<Arc<Encryption>>) -> Result<(Disk, Restored)> {
        stead_io::files::make_dirs(dir, 0o700).with_context(|| format!("make {}", dir.display()))?;
        // A disk that has become read-only must not keep anybody from stopping what runs: what is written waits for it.
        is_done(name::forget_unfinished(dir))?;
        let files = name::list(dir)?;
        // Asked of what was replaced and removed since, too: it is still in the files.
        let is_outdated = AtomicBool::new(false);
        let mut replayed = replay::replay(dir, &files, &|key, stored| {
            if encryption.as_ref().is_some_and(|encryption| !encryption.writes_so(kind_of(key), stored)) {
                is_outdated.store(true, Ordering::Relaxed);
            }
        })
        .map_err(advise_repair)?;
        let revision = replayed.revision;
        let values = std::mem::take(&mut replayed.values);
        let records = open_values(values, encryption.as_deref())?;
        let cluster = records.iter().find_map(|record| witness::cluster_of(&record.key, &record.json));
        let cluster = cluster.unwrap_or_default();
        // An empty directory is not left in the way of a backup that somebody moves here.
        Witness::check(dir, &replayed, &cluster).inspect_err(|_| drop(std::fs::remove_dir(dir)))?;
        let mut log = match replayed.tail {
            Some(tail) => Log::closed(tail),
            None => Log::create(dir, revision)?,
        };
        let is_writable = is_done(log.reopen())?;
        // A base that was finished just before the end left what it replaces behind.
        if let Some(base) = files.bases.last() {
            is_done(name::forget_before(dir, *base).map(drop))?;
        }
        let (base_bytes, earlier_bytes) = (replayed.base_bytes, replayed.earlier_bytes);
        let rebase_at = rebase_at(base_bytes);
        let witness = Witness::open(dir, Claim { revision, log: log.start(), salt: log.salt(), cluster });
        let mut disk = Disk {
            dir: dir.to_owned(),
            encryption,
            log,
            witness,
            reserve: Reserve::beside(dir),
            earlier_bytes,
            base_bytes,
            rebase: None,
            rebase_at,
        };
        if is_outdated.into_inner() && is_writable {
            disk.rewrite(revision, &records)?;
        }
        Ok((disk, Restored { revision, records }))
    }

    /// Closes and opens the log: nothing is trusted after an error.
    pub fn reopen(&mut self) -> Result<()> {
        self.log.reopen()
    }

    /// The store's directory.
    pub fn place(&self) -> &Path {
        &self.dir
    }

    /// The size of its files in bytes.
    pub fn length(&self) -> u64 {
        self.base_bytes + self.earlier_bytes + self.log.length()
    }

    /// Makes a batch durable. Returns after the disk has it.
    pub fn commit(&mut self, revision: Revision, writes: &[(Key, Option<Bytes>)]) -> Result<()> {
        let writes: Vec<_> =
            writes.iter().map(|(key, json)| (key.clone(), json.clone().map(StoredJson::from))).collect();
        self.commit_packed(revision, &writes)
    }

    /// The same for objects as the store keeps them.
    pub fn commit_packed(&mut self, revision: Revision, writes: &[(Key, Option<StoredJson>)]) -> Result<()> {
        if writes.is_empty() && revision == self.log.revision() {
            return Ok(());
        }
        self.log.append(revision, writes, self.encryption.as_deref())?;
        self.witness.saw(revision, writes);
        Ok(())
    }

    pub fn refill_reserve(&mut self) {
        self.reserve.refill();
    }

    /// Moves space from the reserve to the log, for a batch of this length and some more. False if the reserve is used
    /// up.
    pub fn use_reserve(&mut self, bytes: u64) -> bool {
        let is_released = self.reserve.release(bytes + PORTION_BYTES).unwrap_or(false);
        // Whoever has filled the disk would take it. The file system needs some for itself.
        self.log.allocate(bytes + PORTION_BYTES / 2);
        is_released
    }

    /// Whether the log has grown so long that a base should take its place. Tells, too, how the last one ended.
    pub fn is_long(&mut self) -> bool {
        if let Some(done) = self.rebase.take_if(|rebase| rebase.is_finished()) {
            match done.join() {
                Ok(Ok(bytes)) => self.has_base(bytes),
                Ok(Err(error)) => warn(format_args!("shorten the store's log: {error:#}; it grows until that works")),
                Err(_) => warn(format_args!("shorten the store's log: a fault in Stead; it grows until that works")),
            }
        }
        self.rebase.is_none() && self.log.length() + self.earlier_bytes >= self.rebase_at
    }

    /// Begins to write a base of what was committed, beside what goes on.
    ///
    /// # Errors
    /// When no new log can be begun; the old one goes on.
    pub fn rebase(&mut self, snapshot: Snapshot) -> Result<()> {
        // Should it fail, it is tried again when as much has come again.
        self.rebase_at = self.log.length() + self.earlier_bytes + rebase_at(self.base_bytes);
        let revision = snapshot.revision();
        self.rotate(revision)?;
        let (dir, encryption) = (self.dir.clone(), self.encryption.clone());
        let work = move || {
            // Nobody waits for a base, and on a small machine it would delay commits. On Linux this changes only the
            // calling thread.
            let _ = rustix::process::nice(BASE_NICENESS);
            let objects = snapshot.all().map(|object| (&object.key, object.json.bytes()));
            let bytes = base::write(&dir, revision, objects, encryption.as_deref())?;
            release::gradually(name::forget_before(&dir, revision)?);
            Ok(bytes)
        };
        self.rebase = Some(std::thread::Builder::new().name("base".into()).spawn(work)?);
        Ok(())
    }

    /// Begins a new log, at whose start a base can stand.
    fn rotate(&mut self, revision: Revision) -> Result<()> {
        if self.log.revision() != revision {
            bail!("revision {revision} is not the last that was committed");
        }
        if self.log.start() != revision {
            let old = std::mem::replace(&mut self.log, Log::create(&self.dir, revision)?);
            self.earlier_bytes += old.length();
            self.witness.saw_log(revision, self.log.salt());
        }
        Ok(())
    }

    fn has_base(&mut self, bytes: u64) {
        self.base_bytes = bytes;
        self.earlier_bytes = 0;
        self.rebase_at = rebase_at(bytes);
    }

    /// Writes everything into a new base: what was stored otherwise is nowhere any more.
    fn rewrite(&mut self, revision: Revision, records: &[Record]) -> Result<()> {
        self.rotate(revision)?;
        let objects = records.iter().map(|record| (&record.key, record.json.clone()));
        let bytes = base::write(&self.dir, revision, objects, self.encryption.as_deref())?;
        name::forget_before(&self.dir, revision)?;
        self.has_base(bytes);
        Ok(())
    }
}

/// Whoever opens the store next finds nothing half done.
impl Drop for Disk {
    fn drop(&mut self) {
        if let Some(rebase) = self.rebase.take() {
            let _ = rebase.join();
        }
        // Without it the store is as whole; only less is known about its last batch.
        let _ = self.log.end();
    }
}

/// The file that tells what a store held at least.
pub fn witness_path(store: &Path) -> PathBuf {
    Witness::path(store)
}

fn advise_repair(error: anyhow::Error) -> anyhow::Error {
    if error.is::<io::Error>() || error.to_string().ends_with(format::OTHER_VERSION) {
        return error;
    }
    anyhow::anyhow!("{error:#}; `stead repair --dry-run` shows what can be saved")
}

/// Whether something was done, or not because the disk is read-only.
fn is_done(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(error) if is_read_only(&error) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// A file system that has met an error says only as it is written to that it takes nothing any more.
pub fn is_read_only(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

fn rebase_at(base_bytes: u64) -> u64 {
    LOG_BYTES_MIN.max(base_bytes * LOG_PER_BASE)
}

/// The kind that a stored key begins with.
fn kind_of(key: &[u8]) -> &str {
    key.split(|byte| *byte == 0).next().and_then(|kind| std::str::from_utf8(kind).ok()).unwrap_or_default()
}

/// The values as they are in memory.
fn open_values(
    values: impl IntoIterator<Item = (Vec<u8>, Bytes)>,
    encryption: Option<&Encryption>,
) -> Result<Vec<Record>> {
    let mut previous = None;
    let open = |(key, stored): (Vec<u8>, Bytes)| {
        let named = key_after(previous.as_ref(), &key)?;
        previous = Some(named.clone());
        if encryption.is_none() && !encryption::is_encrypted(&stored) {
            return Ok(Record { key: named, json: stored });
        }
        let json = encryption::open(encryption, named.kind, &key, &stored)
            .with_context(|| format!("stored object {named}"))?;
        Ok(Record { key: named, json: json.into() })
    };
    values.into_iter().map(open).collect()
}
