//! The repository as `rustic_core` sees it.
//!
//! Guarantees: the library only adds packs and index files. Its other writes and its removals are held back, so that
//! the caller can check them first. It reads the index and the snapshots that the caller shows it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::{Context, Result};
use bytes::Bytes;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, Progress, ProgressBars, ProgressType, ReadBackend, Repository,
    RepositoryBackends, RepositoryOptions, RusticError, RusticProgress, RusticResult, WriteBackend,
};
use stead_io::channel::Meter;

use crate::backend::{Backend, path_of};
use crate::failure::{Failure, Kind};

pub type Files = BTreeMap<Id, Bytes>;

#[derive(Default)]
pub struct Shown {
    pub config: Files,
    pub snapshots: Files,
    pub index: Files,
}

#[derive(Default)]
pub struct HeldBack {
    pub writes: Vec<(FileType, Vec<u8>)>,
    /// In the library's order, which has index files before packs.
    pub removals: Vec<(FileType, Id)>,
}

struct View {
    backend: Arc<Backend>,
    shown: Shown,
    held_back: Mutex<HeldBack>,
    /// The library may report only a consequence of it, or nothing.
    first_failure: OnceLock<Failure>,
}

pub fn run<T>(
    backend: &Arc<Backend>,
    shown: Shown,
    meter: &Arc<Meter>,
    work: impl FnOnce(Repository<()>) -> Result<T>,
) -> Result<(T, HeldBack)> {
    let view =
        Arc::new(View { backend: backend.clone(), shown, held_back: Mutex::default(), first_failure: OnceLock::new() });
    let backends = RepositoryBackends::new(view.clone(), None);
    let options = RepositoryOptions::default().no_cache(true);
    let outcome = work(Repository::new_with_progress(&options, &backends, ByteCounter(meter.clone()))?);
    if let Some(failure) = view.first_failure.get() {
        return Err(failure.clone().into());
    }
    let held_back = std::mem::take(&mut *view.held_back.lock().unwrap_or_else(PoisonError::into_inner));
    Ok((outcome.map_err(|error| Failure::of(&error))?, held_back))
}

impl View {
    /// After one failure all calls fail at once, so that a task neither goes on with a gap nor waits for each file.
    fn attempt<T>(&self, work: impl FnOnce() -> Result<T>) -> RusticResult<T> {
        let outcome = match self.first_failure.get() {
            Some(earlier) => Err(earlier),
            None => work().map_err(|error| self.first_failure.get_or_init(|| Failure::of(&error))),
        };
        outcome.map_err(|failure| RusticError::new(ErrorKind::Backend, failure.message.as_str()))
    }

    fn shown(&self, kind: FileType) -> Option<&Files> {
        match kind {
            FileType::Config => Some(&self.shown.config),
            FileType::Snapshot => Some(&self.shown.snapshots),
            FileType::Index => Some(&self.shown.index),
            FileType::Key | FileType::Pack => None,
        }
    }
}

impl ReadBackend for View {
    fn location(&self) -> String {
        "the repository".into()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        self.attempt(|| {
            let sizes = match self.shown(kind) {
                Some(files) => files.iter().map(|(id, file)| (*id, file.len() as u64)).collect(),
                None => self.backend.list(kind.dirname())?,
            };
            sizes
                .into_iter()
                .map(|(id, size)| Ok((id, size.try_into().context("a file has more than 4 GiB")?)))
                .collect()
        })
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        self.attempt(|| match self.shown(kind) {
            Some(files) => {
                files.get(id).cloned().ok_or_else(|| Kind::NotFound.error(format!("{} is gone", path_of(kind, id))))
            }
            None => self.backend.read(&path_of(kind, id)),
        })
    }

    fn read_partial(&self, _: FileType, pack: &Id, is_tree: bool, offset: u32, length: u32) -> RusticResult<Bytes> {
        self.attempt(|| self.backend.read_in_pack(pack, is_tree, offset, length))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path_of(kind, id)
    }
}

impl WriteBackend for View {
    fn create(&self) -> RusticResult<()> {
        self.attempt(|| self.backend.create())
    }

    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, content: BytesList) -> RusticResult<()> {
        if matches!(kind, FileType::Pack | FileType::Index) {
            return self.attempt(|| self.backend.write(&path_of(kind, id), content));
        }
        self.held_back.lock().unwrap_or_else(PoisonError::into_inner).writes.push((kind, content.slice().concat()));
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        self.held_back.lock().unwrap_or_else(PoisonError::into_inner).removals.push((kind, *id));
        Ok(())
    }
}

impl HeldBack {
    pub fn take(&mut self, kind: FileType) -> Result<Vec<u8>> {
        let place = self.writes.iter().position(|(own, _)| *own == kind);
        Ok(self.writes.remove(place.with_context(|| format!("the library has written no {kind:?} file"))?).1)
    }
}

/// Counts the bytes that the library reads.
#[derive(Clone, Debug)]
struct ByteCounter(Arc<Meter>);

impl ProgressBars for ByteCounter {
    fn progress(&self, kind: ProgressType, _: &str) -> Progress {
        if matches!(kind, ProgressType::Bytes) { Progress::new(self.clone()) } else { Progress::hidden() }
    }
}

impl RusticProgress for ByteCounter {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, bytes: u64) {
        self.0.start(bytes);
    }

    fn inc(&self, bytes: u64) {
        self.0.add(bytes);
    }

    fn set_title(&self, _: &str) {}

    fn finish(&self) {}
}
