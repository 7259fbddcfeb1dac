//! The files of a repository under restic's names, in a directory or a bucket.
//!
//! `rustic_backend` would bring a second HTTP client and a second library for cryptography.

mod bucket;
pub mod cache;
mod deadline;
mod directory;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use jiff::Timestamp;
use rustic_core::{BytesList, FileType, Id};

use self::cache::Cache;
use crate::access::Location;
use crate::failure::Kind;
use crate::parallel;

pub const CONFIG: &str = "config";
pub const LOCKS: &str = "locks";
/// Of packs in memory. Beyond this, and without a cache on disk, each tree takes a request of its own.
const CACHE_BYTES_MAX: usize = 64 << 20;
const LISTINGS_MAX: usize = 100;
/// How long an operation on a directory may be without progress.
pub const STALL_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, PartialEq)]
struct Listed {
    /// The last part of its path.
    name: String,
    size: u64,
    /// Changes when the file is written again.
    version: String,
    /// By the storage's clock.
    written: Option<Timestamp>,
}

/// [`Kind::of`] has to know the errors: a missing file must not look like an outage, nor the reverse.
trait Files: Send + Sync {
    /// The files at or below this path.
    fn list(&self, path: &str) -> Result<Vec<Listed>>;
    /// Returns less than the range if the file ends before.
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>>;
    /// The file appears whole and on disk, or not at all.
    fn write(&self, path: &str, content: &BytesList) -> Result<()>;
    /// A missing file is no error.
    fn remove(&self, path: &str) -> Result<()>;
    fn create(&self) -> Result<()>;
}

pub struct Backend {
    files: Box<dyn Files>,
    cache: OnceLock<Cache>,
    tree_packs: Mutex<BTreeMap<Id, Bytes>>,
}

pub fn path_of(kind: FileType, id: &Id) -> String {
    match kind {
        FileType::Config => CONFIG.into(),
        FileType::Pack => path_in(&format!("data/{}", &id.to_hex()[..2]), id),
        _ => path_in(kind.dirname(), id),
    }
}

pub fn path_in(directory: &str, id: &Id) -> String {
    format!("{directory}/{}", id.to_hex().as_str())
}

/// The name of the storage for [`stead_io::stall`]. A bucket is never stuck, because its sockets have timeouts.
pub fn part_of(location: &Location) -> String {
    match location {
        Location::Directory(path) => format!("the directory {}", path.display()),
        Location::Bucket(_) => "the bucket".into(),
    }
}

impl Backend {
    pub fn new(location: &Location) -> Result<Backend> {
        let files: Box<dyn Files> = match location {
            Location::Directory(path) => Box::new(deadline::Deadline {
                directory: Arc::new(directory::Directory(path.clone())),
                part: part_of(location),
                limit: STALL_MAX,
            }),
            Location::Bucket(access) => Box::new(bucket::Bucket::new(access)?),
        };
        Ok(Backend { files, cache: OnceLock::new(), tree_packs: Mutex::default() })
    }

    pub fn read_through(&self, cache: Cache) {
        self.cache.get_or_init(|| cache);
    }

    fn read_cached(&self, path: &str, id: &Id) -> Result<Bytes> {
        match self.cache.get() {
            Some(cache) => cache.read(id, || self.read(path)),
            None => self.read(path),
        }
    }

    pub fn create(&self) -> Result<()> {
        self.files.create().context("create it")
    }

    pub fn has_config(&self) -> Result<bool> {
        Ok(self.files.list(CONFIG).context("list config")?.iter().any(|file| file.name == CONFIG))
    }

    /// The sizes of the files in a directory.
    pub fn list(&self, directory: &str) -> Result<BTreeMap<Id, u64>> {
        let all = self.files.list(&format!("{directory}/")).with_context(|| format!("list {directory}/"))?;
        if let Some(cache) = self.cache.get()
            && directory != LOCKS
        {
            cache.note_listing(directory, &all);
        }
        Ok(all.into_iter().filter_map(|file| Some((file.name.parse().ok()?, file.size))).collect())
    }

    /// When the storage has last written each file of a directory.
    pub fn write_times(&self, directory: &str) -> Result<BTreeMap<Id, Timestamp>> {
        let all = self.files.list(&format!("{directory}/")).with_context(|| format!("list {directory}/"))?;
        Ok(all.into_iter().filter_map(|file| Some((file.name.parse().ok()?, file.written?))).collect())
    }

    pub fn read(&self, path: &str) -> Result<Bytes> {
        Ok(self.files.read(path, None).with_context(|| format!("read {path}"))?.into())
    }

    /// All files of a directory that other tasks may be changing. They write a file's successor before they remove it,
    /// so the listing is repeated until it shows nothing new.
    pub fn read_all(&self, directory: &str) -> Result<BTreeMap<Id, Bytes>> {
        let mut files = BTreeMap::new();
        for _ in 0..LISTINGS_MAX {
            let listed = self.list(directory)?;
            let new: Vec<Id> = listed.keys().filter(|id| !files.contains_key(*id)).copied().collect();
            if new.is_empty() {
                files.retain(|id, _| listed.contains_key(id));
                return Ok(files);
            }
            let read = parallel::map(&new, |id| match self.read_cached(&path_in(directory, id), id) {
                Err(error) if Kind::of(&error) == Kind::NotFound => Ok(None),
                content => Ok(Some((*id, content?))),
            })?;
            files.extend(read.into_iter().flatten());
        }
        bail!("the files in {directory}/ change faster than they can be read")
    }

    /// A pack of trees is read whole and kept, because its other trees are needed next.
    pub fn read_in_pack(&self, pack: &Id, is_tree: bool, offset: u32, length: u32) -> Result<Bytes> {
        let path = path_of(FileType::Pack, pack);
        let end = u64::from(offset) + u64::from(length);
        let whole = if is_tree { self.tree_pack(pack)? } else { None };
        let part = match whole {
            Some(whole) => whole.slice(whole.len().min(offset as usize)..whole.len().min(end as usize)),
            None => self.files.read(&path, Some(offset.into()..end)).with_context(|| format!("read {path}"))?.into(),
        };
        if part.len() != length as usize {
            return Err(Kind::Damaged.error(format!("{path} is shorter than its index says")));
        }
        Ok(part)
    }

    fn tree_pack(&self, pack: &Id) -> Result<Option<Bytes>> {
        let mut packs = self.tree_packs.lock().unwrap_or_else(PoisonError::into_inner);
        if !packs.contains_key(pack) {
            if packs.values().map(Bytes::len).sum::<usize>() >= CACHE_BYTES_MAX {
                if self.cache.get().is_none() {
                    return Ok(None);
                }
                packs.clear();
            }
            packs.insert(*pack, self.read_cached(&path_of(FileType::Pack, pack), pack)?);
        }
        Ok(packs.get(pack).cloned())
    }

    pub fn write(&self, path: &str, content: impl Into<BytesList>) -> Result<()> {
        self.files.write(path, &content.into()).with_context(|| format!("write {path}"))
    }

    /// Writes a file under its digest.
    pub fn add(&self, directory: &str, content: Vec<u8>) -> Result<Id> {
        let id = crate::cipher::id_of(&content);
        self.write(&path_in(directory, &id), content)?;
        Ok(id)
    }

    pub fn remove(&self, path: &str) -> Result<()> {
        self.files.remove(path).with_context(|| format!("remove {path}"))
    }
}
