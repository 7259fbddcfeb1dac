//! Guarantee: a worker writes only to a volume that is empty, or in which nobody but workers has changed anything.
//!
//! After a whole pass, the proof is a checksum on the claim. After an interrupted one it is a stamp in the helper pod:
//! a file whose time says until when a worker was writing. Without either, the volume is refused.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};

use super::checksum;
use super::checksum::Depth;

const RENEWAL: Duration = Duration::from_millis(200);
/// The stamp runs ahead by this, so that it covers the last writes of a worker that is killed.
const LEAD: Duration = Duration::from_secs(2);

pub struct Guard {
    stamp: File,
}

impl Guard {
    pub fn take(root: &Path, stamp: &Path, recorded: &str) -> Result<Guard> {
        let stamp = File::options().append(true).create(true).open(stamp)?;
        stamp.try_lock().context("an earlier command still writes to the claim; retry when it has ended")?;
        ensure!(
            is_empty(root)? || is_covered(root, &stamp)? || checksum::of_tree(root, Depth::Metadata)? == recorded,
            "the claim has files that somebody else may have written, so it stays as it is; delete it to start over"
        );
        Ok(Guard { stamp })
    }

    pub fn write(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        // An empty stamp is only a lock.
        self.stamp.set_len(1)?;
        let renew = || self.stamp.set_modified(SystemTime::now() + LEAD);
        renew()?;
        let outcome = std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(
                move || while ended.recv_timeout(RENEWAL) == Err(RecvTimeoutError::Timeout) && renew().is_ok() {},
            );
            work()
        });
        self.stamp.set_modified(SystemTime::now())?;
        outcome
    }
}

fn is_empty(root: &Path) -> Result<bool> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if entry.file_name() != "lost+found" || fs::read_dir(entry.path())?.next().is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn is_covered(root: &Path, stamp: &File) -> Result<bool> {
    let stamp = stamp.metadata()?;
    if stamp.len() == 0 {
        return Ok(false);
    }
    let mut is_covered = true;
    checksum::walk(root, |_, file| {
        is_covered &= (file.ctime(), file.ctime_nsec()) <= (stamp.mtime(), stamp.mtime_nsec());
        Ok(())
    })?;
    Ok(is_covered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_worker_has_left_is_overwritten() {
        let scratch = std::env::temp_dir().join(format!("stead-guard-{}", std::process::id()));
        let root = scratch.join("volume");
        fs::create_dir_all(root.join("lost+found")).unwrap();
        let take = |pod: &str, recorded: &str| Guard::take(&root, &scratch.join(pod), recorded);
        let guard = take("first", "").unwrap();
        assert!(take("first", "").is_err(), "two workers write at once");
        guard.write(|| Ok(fs::write(root.join("file"), "half")?)).unwrap();
        assert!(is_covered(&root, &guard.stamp).unwrap());
        assert!(take("second", "").is_err());
        let recorded = checksum::of_tree(&root, Depth::Metadata).unwrap();
        assert!(take("third", &recorded).is_ok());

        guard.stamp.set_modified(SystemTime::now() - LEAD).unwrap();
        fs::write(root.join("file"), "used since").unwrap();
        assert!(!is_covered(&root, &guard.stamp).unwrap());
        assert!(take("fourth", &recorded).is_err());
        fs::remove_dir_all(scratch).unwrap();
    }
}
