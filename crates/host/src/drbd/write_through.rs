//! Makes each write to a file durable before it completes, with the attribute that `chattr +S` sets.
//!
//! Opening the file with `O_DSYNC` would not do, because a direct loop device replaces the flags of its writes
//! (`lo_rw_aio`). The attribute counts for every write (`iocb_is_dsync`), and can change while the device is in use.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;

const PROBE: &str = ".attribute-probe";

/// Whether files in this directory can have the attribute. Some file systems take it and forget it.
pub fn is_possible_in(directory: &Path) -> io::Result<bool> {
    // Only one thread may use the name at a time.
    static PROBING: Mutex<()> = Mutex::new(());
    let _turn = PROBING.lock().unwrap_or_else(PoisonError::into_inner);
    let path = directory.join(PROBE);
    let outcome = change(&File::create(&path)?, true).map(|()| is_on(&path));
    std::fs::remove_file(path)?;
    outcome
}

pub fn is_on(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| ioctl_getflags(file).is_ok_and(|flags| flags.contains(IFlags::SYNC)))
}

/// Only flushes the file if its file system lacks the attribute.
pub fn set(path: &Path, is_on: bool) -> io::Result<()> {
    let file = File::open(path)?;
    change(&file, is_on)?;
    file.sync_all()
}

fn change(file: &File, is_on: bool) -> io::Result<()> {
    let changed = ioctl_getflags(file).and_then(|mut flags| {
        flags.set(IFlags::SYNC, is_on);
        ioctl_setflags(file, flags)
    });
    match changed {
        Ok(()) | Err(Errno::NOTTY | Errno::OPNOTSUPP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn the_attribute_changes_and_the_others_stay() {
        // The temporary directory may be a tmpfs, which lacks the attribute.
        let path = std::env::current_exe().unwrap().with_extension(format!("attribute-{}", std::process::id()));
        let file = File::create(&path).unwrap();
        let before = ioctl_getflags(&file).unwrap();
        set(&path, true).unwrap();
        let was_on = is_on(&path);
        set(&path, false).unwrap();
        std::fs::remove_file(path).unwrap();
        assert!(was_on);
        assert_eq!(ioctl_getflags(&file).unwrap(), before);
    }
}
