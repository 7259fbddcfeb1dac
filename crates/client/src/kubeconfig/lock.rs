//! client-go's lock: a file beside the kubeconfig that exists while a program changes it.
//!
//! A killed program leaves that file, which must not keep a server from starting again. So Stead also holds an `flock`
//! on its own lock files, and takes over one without it. Those of client-go differ by their mode, which is 0.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::edit::beside;

/// How long to wait for another program's lock.
const WAIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);
const OWN_MODE: u32 = 0o600;

pub struct Lock {
    path: PathBuf,
    _flocked: File,
}

impl Lock {
    /// Returns `None` if no lock file can be made, as in a read-only directory.
    pub fn take(kubeconfig: &Path) -> Result<Option<Lock>> {
        let path = beside(kubeconfig, "lock");
        let until = Instant::now() + WAIT;
        loop {
            let held = match File::options().write(true).create_new(true).mode(OWN_MODE).open(&path) {
                // Another Stead may take it over first. A file system without `flock` lets none do that.
                Ok(file) => (!matches!(file.try_lock(), Err(TryLockError::WouldBlock))).then_some(file),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => take_over(&path),
                Err(_) => return Ok(None),
            };
            if let Some(file) = held.filter(|file| is_at(file, &path)) {
                return Ok(Some(Lock { path, _flocked: file }));
            }
            ensure!(
                Instant::now() < until,
                "{} is in use: another program is changing it, or ended while it did; if none is, remove {} and try again",
                kubeconfig.display(),
                path.display()
            );
            std::thread::sleep(PAUSE);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

fn take_over(path: &Path) -> Option<File> {
    let is_own = |metadata: &Metadata| metadata.is_file() && metadata.mode() & 0o777 == OWN_MODE;
    fs::symlink_metadata(path).ok().filter(is_own)?;
    let file = File::options().write(true).open(path).ok()?;
    (is_own(&file.metadata().ok()?) && file.try_lock().is_ok()).then_some(file)
}

/// The last holder removes the file before it gives up the `flock`.
fn is_at(file: &File, path: &Path) -> bool {
    let (Ok(open), Ok(named)) = (file.metadata(), fs::symlink_metadata(path)) else { return false };
    open.ino() == named.ino()
}
