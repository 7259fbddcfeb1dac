//! The registry's files: blobs by their digest, and for each repository links to what it has.
//!
//! ```text
//! blobs/HASH                         manifests, configurations and layers
//! uploads/ID                         blobs that are not complete yet
//! repositories/NAME/_blobs/HASH      the repository has this blob
//! repositories/NAME/_manifests/HASH  the same of a manifest; holds its media type
//! repositories/NAME/_tags/TAG        holds a digest
//! repositories/NAME/_referrers/HASH/HASH   a manifest about another one; holds its descriptor
//! ```
//!
//! Guarantees: a blob has its name only when it is complete and on disk.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use stead_io::files;
use stead_json::Value;

use super::digest::hash;
use super::refusal::Refusal;

/// Older blobs that belong to no manifest are removed when the registry starts.
const UNUSED_MAX: Duration = Duration::from_secs(24 * 3600);

pub struct Storage {
    directory: PathBuf,
}

/// What a repository has links to.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Blob,
    Manifest,
    Tag,
    Referrer,
}

impl Kind {
    /// No repository is called so: their names do not begin with `_`.
    fn directory(self) -> &'static str {
        match self {
            Kind::Blob => "_blobs",
            Kind::Manifest => "_manifests",
            Kind::Tag => "_tags",
            Kind::Referrer => "_referrers",
        }
    }
}

impl Storage {
    /// # Errors
    /// The directory cannot be made.
    pub fn open(directory: &Path) -> io::Result<Storage> {
        for part in ["blobs", "uploads", "repositories"] {
            files::make_dirs(&directory.join(part), 0o700)?;
        }
        Ok(Storage { directory: directory.to_owned() })
    }

    pub fn blob(&self, digest: &str) -> PathBuf {
        self.directory.join("blobs").join(hash(digest))
    }

    pub fn upload(&self, id: &str) -> PathBuf {
        self.directory.join("uploads").join(id)
    }

    pub fn links(&self, repository: &str, kind: Kind) -> PathBuf {
        self.directory.join("repositories").join(repository).join(kind.directory())
    }

    pub fn link(&self, repository: &str, kind: Kind, name: &str, text: &str) -> Result<(), Refusal> {
        let links = self.links(repository, kind);
        let path = links.join(name);
        files::make_dirs(path.parent().unwrap_or(&links), 0o700)?;
        self.write(&path, text.as_bytes())
    }

    /// Writes a small file as a whole. All do so on one thread, so one name is enough for what is not finished.
    pub fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), Refusal> {
        let fresh = self.directory.join("unfinished");
        let mut file = File::create(&fresh)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        Ok(files::rename(&fresh, path)?)
    }

    /// The text of a link; `None` if the repository has none.
    pub fn linked(&self, repository: &str, kind: Kind, name: &str) -> Result<Option<String>, Refusal> {
        match fs::read_to_string(self.links(repository, kind).join(name)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes a link and returns whether there was one.
    pub fn unlink(&self, repository: &str, kind: Kind, name: &str) -> Result<bool, Refusal> {
        match fs::remove_file(self.links(repository, kind).join(name)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// The names of a repository's links, sorted.
    pub fn names(&self, repository: &str, kind: Kind) -> Vec<String> {
        let entries = fs::read_dir(self.links(repository, kind)).into_iter().flatten().flatten();
        let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }

    /// All repositories, sorted.
    pub fn repositories(&self) -> Vec<String> {
        let top = self.directory.join("repositories");
        let (mut found, mut waiting) = (BTreeSet::new(), vec![top.clone()]);
        while let Some(directory) = waiting.pop() {
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                if !entry.file_name().to_string_lossy().starts_with('_') {
                    waiting.push(entry.path());
                } else if let Ok(name) = directory.strip_prefix(&top) {
                    found.insert(name.to_string_lossy().into_owned());
                }
            }
        }
        found.into_iter().collect()
    }

    /// Gives a complete file its name among the blobs.
    pub fn keep(&self, file: &File, path: &Path, digest: &str) -> Result<(), Refusal> {
        file.sync_all()?;
        Ok(files::rename(path, &self.blob(digest))?)
    }

    /// Removes a blob that no repository has any more.
    pub fn forget(&self, digest: &str) -> Result<(), Refusal> {
        let has = |name: &String| {
            [Kind::Blob, Kind::Manifest].into_iter().any(|kind| self.links(name, kind).join(hash(digest)).exists())
        };
        if self.repositories().iter().any(has) {
            return Ok(());
        }
        match fs::remove_file(self.blob(digest)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Removes uploads that nobody goes on with, and blobs that no manifest names. Clients send blobs before their
    /// manifest, so young ones stay.
    pub fn sweep(&self) {
        let is_old = |path: &Path| {
            let changed = path.metadata().and_then(|about| about.modified()).ok();
            changed.and_then(|then| SystemTime::now().duration_since(then).ok()).is_some_and(|age| age > UNUSED_MAX)
        };
        let remove = |path: &Path| {
            if let Err(error) = fs::remove_file(path) {
                tracing::warn!("{} could not be removed: {error}", path.display());
            }
        };
        let mut used = BTreeSet::new();
        for repository in self.repositories() {
            let manifests = self.names(&repository, Kind::Manifest);
            let mut named: BTreeSet<String> = manifests.iter().cloned().collect();
            for manifest in &manifests {
                let text = fs::read(self.blob(manifest)).unwrap_or_default();
                let manifest: Value = serde_json::from_slice(&text).unwrap_or_default();
                named.extend(super::manifests::named(&manifest).map(|digest| hash(digest).to_owned()));
            }
            for blob in self.names(&repository, Kind::Blob) {
                let link = self.links(&repository, Kind::Blob).join(&blob);
                if named.contains(&blob) || !is_old(&link) {
                    used.insert(blob);
                } else {
                    remove(&link);
                }
            }
            used.extend(named);
        }
        for (part, keeps) in [("blobs", true), ("uploads", false)] {
            for entry in fs::read_dir(self.directory.join(part)).into_iter().flatten().flatten() {
                let is_used = keeps && used.contains(&*entry.file_name().to_string_lossy());
                if !is_used && is_old(&entry.path()) {
                    remove(&entry.path());
                }
            }
        }
    }
}
