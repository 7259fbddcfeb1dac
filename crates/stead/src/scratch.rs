//! A private directory beside a result that is being written, so that the result gets its name only when complete.
//!
//! Its name follows from that of the result, so the next run removes what a killed one has left.

use std::fs::{DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;
use stead_io::stall;

const STALL_MAX: Duration = Duration::from_secs(10);

/// Dropping this removes the directory.
pub struct Scratch {
    directory: PathBuf,
    result: PathBuf,
    _lock: File,
}

impl Scratch {
    pub fn beside(result: &Path) -> Result<Scratch> {
        let result: PathBuf = std::path::absolute(result)?.components().collect();
        ensure!(result.symlink_metadata().is_err(), "{} exists already; name a new path", result.display());
        let directory = result.with_added_extension("stead-partial");
        let shown = directory.display();
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                let found = directory.symlink_metadata()?;
                let is_private = found.uid() == rustix::process::geteuid().as_raw() && found.mode() & 0o077 == 0;
                ensure!(found.is_dir() && is_private, "{shown} is in the way; remove it");
            }
            made => made.with_context(|| format!("make {shown}"))?,
        }
        let lock = File::open(&directory)?;
        // NFS cannot lock a directory.
        let is_taken = matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock));
        ensure!(!is_taken, "another command is writing {}", result.display());
        stead_io::tree::empty(&directory)?;
        Ok(Scratch { directory, result, _lock: lock })
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Gives this entry the name of the result. It never replaces a file.
    pub fn finish(self, name: &str) -> Result<()> {
        match rustix::fs::renameat_with(CWD, self.join(name), CWD, &self.result, RenameFlags::NOREPLACE) {
            // NFS lacks the flag.
            Err(Errno::INVAL) if !self.result.exists() => std::fs::rename(self.join(name), &self.result)?,
            renamed => renamed.with_context(|| self.result.display().to_string())?,
        }
        Ok(File::open(self.result.with_file_name(""))?.sync_all()?)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let directory = self.directory.clone();
        let shown = self.directory.display().to_string();
        // A disk that hangs must not hold back the error that says so.
        if let Err(error) = stall::within(&shown, STALL_MAX, move || stead_io::tree::remove(directory)).flatten() {
            crate::complain!("stead: remove {shown}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_next_run_removes_what_a_killed_one_has_left() {
        let top = std::env::temp_dir().join(format!("stead-scratch-{}", std::process::id()));
        let result = top.join("found");
        DirBuilder::new().recursive(true).mode(0o700).create(top.join("found.stead-partial/keys")).unwrap();
        let scratch = Scratch::beside(&top.join("found/")).unwrap();
        assert!(!scratch.join("keys").exists());
        assert!(Scratch::beside(&result).is_err_and(|error| error.to_string().contains("another command")));
        fs::write(scratch.join("data"), "rows").unwrap();
        scratch.finish("data").unwrap();
        assert_eq!(fs::read_to_string(&result).unwrap(), "rows");
        assert_eq!(fs::read_dir(&top).unwrap().count(), 1);
        assert!(Scratch::beside(&result).is_err_and(|error| error.to_string().contains("exists already")));
        stead_io::tree::remove(top).unwrap();
    }
}
