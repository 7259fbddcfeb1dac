//! Copies of a repository's snapshots, index files, notes and packs of trees on this machine, still encrypted.
//!
//! Guarantee: a copy is used only if it matches its id, and if the last listing has shown the file with the size and
//! the time that it had when it was read. So the cache hides neither a removal nor an overwrite. Its failures cost only
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use bytes::Bytes;
use rustic_core::Id;
use stead_file_tree::room::Room;
use stead_io::files::make_dirs;

use super::Listed;
use crate::cipher::id_of;

/// In the data directory.
pub const CACHE: &str = "repository-cache";

pub struct Cache {
    root: PathBuf,
    /// For each listed file, the path of its copy.
    copies: Mutex<BTreeMap<Id, PathBuf>>,
}

impl Cache {
    pub fn of(all: &Path, repository: &str) -> Option<Cache> {
        make_dirs(all, 0o700).ok()?;
        // A user could not remove what root has added.
        let is_own = all.metadata().ok()?.uid() == rustix::process::geteuid().as_raw();
        is_own.then(|| Cache { root: all.join(repository), copies: Mutex::default() })
    }

    /// The place for what the last examination has found.
    pub fn memo_file(&self) -> PathBuf {
        self.root.join("examined.json")
    }

    pub fn clear(&self) {
        let _ = stead_io::tree::remove(&self.root);
    }

    /// Also removes the copies of files that are gone or have changed.
    pub(super) fn note_listing(&self, directory: &str, files: &[Listed]) {
        let directory = self.root.join(directory);
        let mut stale: BTreeSet<_> =
            fs::read_dir(&directory).into_iter().flatten().flatten().map(|entry| entry.file_name()).collect();
        let mut copies = self.copies.lock().unwrap_or_else(PoisonError::into_inner);
        for Listed { name, size, version, .. } in files {
            let Ok(id) = name.parse() else { continue };
            let copy = id_of(format!("{name} {size} {version}").as_bytes()).to_hex();
            stale.remove(std::ffi::OsStr::new(copy.as_str()));
            copies.insert(id, directory.join(copy.as_str()));
        }
        for name in stale {
            let _ = fs::remove_file(directory.join(name));
        }
    }

    pub(super) fn read(&self, id: &Id, fetch: impl FnOnce() -> Result<Bytes>) -> Result<Bytes> {
        let copy = self.copies.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned();
        let Some(copy) = copy else { return fetch() };
        if let Ok(bytes) = fs::read(&copy)
            && id_of(&bytes) == *id
        {
            return Ok(bytes.into());
        }
        let bytes = fetch()?;
        let _ = keep(&copy, &bytes);
        Ok(bytes)
    }
}

fn keep(copy: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let directory = copy.parent().unwrap_or(copy);
    fs::create_dir_all(directory)?;
    Room::of(directory)?.require(bytes.len() as u64, 1)?;
    fs::write(copy, bytes)
}
