//! The witness file: records outside of the store up to which revision it was written.
//!
//! If a log lost complete batches at its end, or the store was replaced by an older copy, another cluster's store or an
//! empty directory, its files look valid. So a small file beside the store's directory contains the cluster's id and
//! the last revision.
//!
//! Guarantees: it is updated after the log was synced, so an intact store is never rejected, however the server or the
//! machine ended. It is written for each batch but not synced: after a crash of the process it is up to date, after a
//! power failure it lacks what the kernel had not written yet (half a minute by default). It has two lines in different
//! sectors, which are written alternately, so that an interrupted write damages only one of them.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use stead_api::{Key, Revision};
use stead_io::files::write_private;
use stead_io::logging::warn;
use stead_json::Value;

use super::replay::Replayed;

/// The smallest unit that disks write.
const SECTOR: usize = 512;
const LINES: usize = 2;
/// After an error, the file is not written again for this many revisions.
const REVISIONS_BEFORE_RETRY: u64 = 1000;
/// A file that every server has created once it was ready, including versions without a witness.
const TRACE_OF_A_START: &str = "kubeconfig";

/// The recorded state of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The newest revision.
    pub revision: Revision,
    /// The start revision and the random number of its log.
    pub log: Revision,
    pub salt: u64,
    /// The uid of the namespace kube-system, which lives as long as its cluster; empty: not known yet.
    pub cluster: String,
}

pub struct Witness {
    path: PathBuf,
    /// None: it could not be written.
    file: Option<File>,
    /// From which revision on that is tried again.
    retry_at: Revision,
    claim: Claim,
    /// The line that is written next.
    turn: usize,
}

impl Witness {
    /// Where the witness of a store is.
    pub fn path(store: &Path) -> PathBuf {
        store.with_extension("witness")
    }

    /// Compares what the files of a store say with what was there at least, before any of them is touched.
    ///
    /// # Errors
    /// The store lacks batches that the witness has seen. The message says how to recover.
    pub fn check(store: &Path, replayed: &Replayed, cluster: &str) -> Result<()> {
        let path = Witness::path(store);
        if replayed.tail.is_none() {
            return check_new(store, &path);
        }
        let (store, file) = (store.display(), path.display());
        let accept = format!("or accept the loss by removing {file}, and start again");
        let Some(claim) = read(&path) else { return Ok(()) };
        if !cluster.is_empty() && !claim.cluster.is_empty() && claim.cluster != cluster {
            bail!(
                "{store} is of another cluster: its namespace kube-system has the uid {cluster}, not {}. Put the right store back, \
                 {accept} with this one",
                claim.cluster
            );
        }
        if replayed.revision < claim.revision {
            bail!(
                "{store} ends at revision {}, but revision {} was on disk: its end is cut off or damaged, or it is an older copy or \
                 one that was made while the server ran. Put \
                 the whole store back from a backup, {accept} with what is there",
                replayed.revision,
                claim.revision
            );
        }
        if replayed.salts.iter().any(|(log, salt)| *log == claim.log && *salt != claim.salt) {
            bail!(
                "{store} has another log than the one that this cluster wrote after revision {}. Put the right store back, {accept} \
                 with this one",
                claim.log
            );
        }
        Ok(())
    }

    /// The newest revision that the store is known to have had.
    pub fn revision(store: &Path) -> Revision {
        read(&Witness::path(store)).map_or(0, |claim| claim.revision)
    }

    /// The witness of a store that was found to be whole.
    pub fn open(store: &Path, claim: Claim) -> Witness {
        let mut witness = Witness { path: Witness::path(store), file: None, retry_at: 0, claim, turn: 0 };
        witness.write();
        witness
    }

    /// Tells of a batch that is on disk.
    pub fn saw(&mut self, revision: Revision, writes: &[(Key, Option<stead_api::StoredJson>)]) {
        self.claim.revision = revision;
        if self.claim.cluster.is_empty() {
            let mut objects = writes.iter().filter_map(|(key, json)| Some((key, json.as_ref()?.bytes())));
            self.claim.cluster = objects.find_map(|(key, json)| cluster_of(key, &json)).unwrap_or_default();
        }
        self.write();
    }

    /// Tells of a new log that has its name.
    pub fn saw_log(&mut self, log: Revision, salt: u64) {
        (self.claim.log, self.claim.salt) = (log, salt);
        self.write();
    }

    /// The store is complete without the witness, so an error here does not fail the batch.
    fn write(&mut self) {
        let line = self.claim.line();
        if let Some(file) = &self.file {
            if file.write_all_at(&line, (self.turn * SECTOR) as u64).is_ok() {
                self.turn = (self.turn + 1) % LINES;
                return;
            }
            self.file = None;
        } else if self.claim.revision < self.retry_at {
            return;
        }
        // For the first time, or because the file cannot be written any more: anew, and on disk with its name.
        let made = write_private(&self.path, &line.repeat(LINES))
            .and_then(|()| Ok(OpenOptions::new().write(true).open(&self.path)?));
        match made {
            Ok(file) => self.file = Some(file),
            Err(error) => {
                self.retry_at = self.claim.revision + REVISIONS_BEFORE_RETRY;
                warn(format_args!(
                    "{error:#}; until that works, a loss of the store's newest revisions would not be noticed"
                ));
            }
        }
    }
}

/// A store without files is new, unless its cluster was up before.
fn check_new(store: &Path, witness: &Path) -> Result<()> {
    let traces = [witness.to_owned(), witness.with_file_name(TRACE_OF_A_START)];
    let traces: Vec<String> =
        traces.iter().filter(|path| path.exists()).map(|path| path.display().to_string()).collect();
    if traces.is_empty() {
        return Ok(());
    }
    let revision = read(witness).map_or_else(String::new, |claim| format!(" and reached revision {}", claim.revision));
    bail!(
        "{} is missing or empty, but the cluster was up before{revision}: without its store nobody knows its pods, and they would be \
         ended. Run `stead recover` to put it back from a backup, or accept the loss by removing {}, and start again with an empty cluster",
        store.display(),
        traces.join(" and ")
    )
}

/// The cluster's uid, if this is the object that has it.
pub fn cluster_of(key: &Key, json: &[u8]) -> Option<String> {
    if key.kind != "namespaces" || &*key.name != "kube-system" {
        return None;
    }
    let namespace: Value = serde_json::from_slice(json).ok()?;
    namespace["metadata"]["uid"].as_str().map(str::to_owned)
}

impl Claim {
    /// Exactly a sector.
    fn line(&self) -> Vec<u8> {
        let Claim { revision, log, salt, cluster } = self;
        let mut line = format!("revision {revision} log {log} {salt:016x} cluster {cluster:?} ");
        line.push_str(&format!("sum {:08x}", crc32fast::hash(line.as_bytes())));
        let mut line = line.into_bytes();
        line.resize(SECTOR - 1, b' ');
        line.push(b'\n');
        line
    }

    fn of_line(line: &[u8]) -> Option<Claim> {
        let line = std::str::from_utf8(line).ok()?.trim_end();
        let (said, sum) = line.split_at_checked(line.rfind("sum ")?)?;
        if u32::from_str_radix(sum.strip_prefix("sum ")?, 16).ok()? != crc32fast::hash(said.as_bytes()) {
            return None;
        }
        let words: Vec<&str> = said.split_whitespace().collect();
        let ["revision", revision, "log", log, salt, "cluster", cluster] = words[..] else { return None };
        let salt = u64::from_str_radix(salt, 16).ok()?;
        let cluster = cluster.trim_matches('"').to_owned();
        Some(Claim { revision: revision.parse().ok()?, log: log.parse().ok()?, salt, cluster })
    }
}

/// The newest of what a witness says. None: there is no witness, or nothing of it can be read.
fn read(path: &Path) -> Option<Claim> {
    let bytes = fs::read(path).ok()?;
    bytes.chunks(SECTOR).filter_map(Claim::of_line).max_by_key(|claim| (claim.revision, claim.log))
}

#[cfg(test)]
mod tests;
