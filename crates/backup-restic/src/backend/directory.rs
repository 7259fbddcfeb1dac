//! A repository in a directory.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use rustic_core::BytesList;
use stead_file_tree::room::Room;
use stead_io::files::{make_dirs, rename};

/// Has files while they are written. restic does not look there.
const UNFINISHED: &str = "tmp";
/// Such a file is what a killed writer has left, if it is this old.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

pub struct Directory(pub PathBuf);

impl super::Files for Directory {
    fn list(&self, path: &str) -> Result<Vec<super::Listed>> {
        let (mut found, mut left) = (Vec::new(), vec![self.0.join(path)]);
        while let Some(path) = left.pop() {
            match fs::metadata(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Ok(meta) if meta.is_dir() => {
                    fs::read_dir(path)?.try_for_each(|entry| entry.map(|entry| left.push(entry.path())))?;
                }
                Ok(meta) => found.push(super::Listed {
                    name: path.file_name().unwrap_or_default().display().to_string(),
                    size: meta.len(),
                    version: format!("{}.{}", meta.ctime(), meta.ctime_nsec()),
                    written: jiff::Timestamp::from_second(meta.mtime()).ok(),
                }),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        let Some(range) = range else { return Ok(fs::read(self.0.join(path))?) };
        let (mut file, length) = (File::open(self.0.join(path))?, range.end - range.start);
        let mut part = Vec::with_capacity(length.try_into()?);
        file.seek(SeekFrom::Start(range.start))?;
        file.take(length).read_to_end(&mut part)?;
        Ok(part)
    }

    fn write(&self, path: &str, content: &BytesList) -> Result<()> {
        // Also fails if the directory is gone. A disk that is nearly full still takes the lock of a pruning.
        let room = Room::of(&self.0)?;
        if !path.starts_with(super::LOCKS) {
            room.require(content.size() as u64, 1)?;
        }
        let path = self.0.join(path);
        let unfinished = self.0.join(UNFINISHED);
        [&unfinished, path.parent().unwrap_or(&self.0)].iter().try_for_each(|directory| make_dirs(directory, 0o700))?;
        remove_abandoned(&unfinished);
        let fresh = unfinished.join(stead_host::workspace::new_uuid()?);
        let write = || {
            let mut file = File::options().write(true).create_new(true).mode(0o600).open(&fresh)?;
            content.slice().iter().try_for_each(|piece| file.write_all(piece))?;
            file.sync_all()?;
            rename(&fresh, &path)
        };
        write().inspect_err(|_| drop(fs::remove_file(&fresh)))
    }

    fn remove(&self, path: &str) -> Result<()> {
        let path = self.0.join(path);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error.into()),
            Ok(()) => Ok(File::open(path.parent().unwrap_or(&self.0))?.sync_all()?),
        }
    }

    fn create(&self) -> Result<()> {
        Ok(["", "data", "index", "keys", "locks", "snapshots"]
            .iter()
            .try_for_each(|name| make_dirs(&self.0.join(name), 0o700))?)
    }
}

fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|meta| meta.modified()).ok().and_then(|time| time.elapsed().ok());
        if age > Some(ABANDONED_AFTER) && entry.file_name().to_str().is_some_and(stead_host::workspace::is_uuid) {
            let _ = fs::remove_file(entry.path());
        }
    }
}
