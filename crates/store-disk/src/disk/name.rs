//! The names of the store's files: `log-REVISION` and `base-REVISION` with twenty digits, so that they are sorted in
//! the order in which they are read.
//!
//! A file is written as `.new`, and renamed when it is complete and on disk.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_api::Revision;

use super::format::{FileType, Header};

const UNFINISHED: &str = ".new";

/// The files of a store, by revision, rising.
#[derive(Default)]
pub struct Files {
    pub bases: Vec<Revision>,
    pub logs: Vec<Revision>,
}

pub fn path(dir: &Path, file_type: FileType, revision: Revision) -> PathBuf {
    dir.join(format!("{}-{revision:020}", word(file_type)))
}

fn word(file_type: FileType) -> &'static str {
    match file_type {
        FileType::Log => "log",
        FileType::Base => "base",
    }
}

fn revision_of(file_type: FileType, name: &str) -> Option<Revision> {
    name.strip_prefix(word(file_type))?.strip_prefix('-')?.parse().ok()
}

/// Lists the complete files.
pub fn list(dir: &Path) -> Result<Files> {
    let mut files = Files::default();
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        files.logs.extend(revision_of(FileType::Log, &name));
        files.bases.extend(revision_of(FileType::Base, &name));
    }
    files.bases.sort_unstable();
    files.logs.sort_unstable();
    Ok(files)
}

/// Deletes incomplete files. Must not be called while a file is being written.
pub fn forget_unfinished(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(UNFINISHED) {
            fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    Ok(())
}

/// Deletes the files that a base at this revision replaces. Their blocks are freed when the returned files are closed.
pub fn forget_before(dir: &Path, revision: Revision) -> Result<Vec<File>> {
    let (files, mut deleted) = (list(dir)?, Vec::new());
    for (file_type, revisions) in [(FileType::Base, files.bases), (FileType::Log, files.logs)] {
        for old in revisions.into_iter().filter(|old| *old < revision) {
            let path = path(dir, file_type, old);
            deleted.extend(OpenOptions::new().write(true).open(&path));
            fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    Ok(deleted)
}

/// A file that is being written, with its header.
pub struct Unfinished {
    pub file: File,
    pub header: Header,
    path: TemporaryPath,
    name: PathBuf,
}

/// A temporary file name. Dropping it deletes the file, which would take space on a disk that may be full.
struct TemporaryPath(PathBuf);

impl Drop for TemporaryPath {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Unfinished {
    pub fn create(dir: &Path, file_type: FileType, revision: Revision) -> Result<Unfinished> {
        let name = path(dir, file_type, revision);
        let path = TemporaryPath(name.with_file_name(format!("{}-{revision:020}{UNFINISHED}", word(file_type))));
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(&path.0).with_context(|| format!("make {}", path.0.display()))?;
        let header = Header { salt: stead_io::random::number()?, revision };
        file.write_all(&header.bytes(file_type)).with_context(|| format!("write {}", path.0.display()))?;
        Ok(Unfinished { file, header, path, name })
    }

    /// Renames the complete file.
    pub fn finish(self) -> Result<(File, PathBuf)> {
        self.file.sync_all().with_context(|| format!("sync {}", self.path.0.display()))?;
        stead_io::files::rename(&self.path.0, &self.name)?;
        Ok((self.file, self.name))
    }
}
