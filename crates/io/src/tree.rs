//! Removes directories with their contents.
//!
//! Guarantees: no removal follows a symbolic link or enters a mount, not even a bind mount of the same file system. A
//! btrfs subvolume is no mount, although it has a device number of its own. What can be removed is removed; if only
//! mounts are left, the error has the kind `ResourceBusy` and names them.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, unlinkat};
use rustix::io::Errno;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// Removes a directory, or a symbolic link in its place. A directory that is a mount point keeps its contents.
pub fn remove(path: impl AsRef<Path>) -> io::Result<()> {
    remove_with(path.as_ref(), open_within_mount)
}

fn remove_with(path: &Path, open: Open) -> io::Result<()> {
    let found = path.symlink_metadata()?;
    if !found.is_dir() && !found.is_symlink() {
        return Err(Errno::NOTDIR.into());
    }
    let (Some(above), Some(name)) = (path.parent(), path.file_name()) else { return Err(Errno::INVAL.into()) };
    let parent = rustix::fs::open(above.join("."), DIRECTORY | OFlags::PATH, Mode::empty())?;
    let mut removal = Removal::new(parent.as_fd(), above, open);
    removal.remove(name)?;
    removal.finish()
}

/// Removes an entry of any type from an open directory, if it exists.
pub fn remove_at(parent: impl AsFd, name: &OsStr) -> io::Result<()> {
    if name == "." || name == ".." || name.as_bytes().contains(&b'/') {
        return Err(Errno::INVAL.into());
    }
    let mut removal = Removal::new(parent.as_fd(), Path::new(""), open_within_mount);
    removal.remove(name)?;
    removal.finish()
}

/// Removes the contents of a directory, which may itself be a mount point.
pub fn empty(path: &Path) -> io::Result<()> {
    let directory = rustix::fs::open(path, DIRECTORY, Mode::empty())?;
    let mut removal = Removal::new(directory.as_fd(), path, open_within_mount);
    let mut entries = Dir::read_from(&directory)?;
    while let Some(name) = next_name(&mut entries)? {
        removal.remove(&name)?;
    }
    removal.finish()
}

/// The error for mount points that are in the way of a removal.
pub fn left_mounted(points: &[PathBuf]) -> io::Error {
    let names: Vec<String> = points.iter().map(|point| point.display().to_string()).collect();
    let text = format!("what is mounted at {} is left as it is; unmount it first", names.join(" and "));
    io::Error::new(io::ErrorKind::ResourceBusy, text)
}

/// Opens a subdirectory. Fails with `XDEV` or `BUSY` at a mount point.
type Open = fn(BorrowedFd, &OsStr) -> Result<OwnedFd, Errno>;

fn open_within_mount(parent: BorrowedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    match rustix::fs::openat2(parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty(), ResolveFlags::NO_XDEV) {
        // The helpers of `stead copy` run in other clusters, before Linux 5.6 or under an old seccomp profile.
        Err(Errno::NOSYS | Errno::PERM) => open_after_rmdir(parent, name),
        opened => opened,
    }
}

/// `rmdir` refuses a mount point with `BUSY` before it looks at the contents.
fn open_after_rmdir(parent: BorrowedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    match unlinkat(parent, name, AtFlags::REMOVEDIR) {
        Ok(()) => Err(Errno::NOENT),
        Err(Errno::NOTEMPTY | Errno::EXIST) => {
            rustix::fs::openat(parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())
        }
        Err(error) => Err(error),
    }
}

fn next_name(entries: &mut Dir) -> io::Result<Option<OsString>> {
    for entry in entries {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}

fn is_directory(parent: BorrowedFd, name: &OsStr) -> bool {
    let found = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW);
    found.is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::Directory)
}

struct Level {
    name: OsString,
    entries: Dir,
}

struct Removal<'a> {
    base: BorrowedFd<'a>,
    base_path: &'a Path,
    open: Open,
    /// The directories that are being emptied. A pod can nest them deeper than a thread's stack would allow.
    levels: Vec<Level>,
    mounts: Vec<PathBuf>,
    first_error: Option<Errno>,
}

impl<'a> Removal<'a> {
    fn new(base: BorrowedFd<'a>, base_path: &'a Path, open: Open) -> Removal<'a> {
        Removal { base, base_path, open, levels: Vec::new(), mounts: Vec::new(), first_error: None }
    }

    fn current(&self) -> Result<BorrowedFd<'_>, Errno> {
        self.levels.last().map_or(Ok(self.base), |level| level.entries.fd())
    }

    fn remove(&mut self, name: &OsStr) -> io::Result<()> {
        let outcome = self.unlink_or_enter(name);
        self.note(name, outcome);
        while let Some(level) = self.levels.last_mut() {
            if let Some(name) = next_name(&mut level.entries)? {
                let outcome = self.unlink_or_enter(&name);
                self.note(&name, outcome);
            } else if let Some(emptied) = self.levels.pop() {
                let outcome = unlinkat(self.current()?, &emptied.name, AtFlags::REMOVEDIR);
                self.note(&emptied.name, outcome);
            }
        }
        Ok(())
    }

    fn unlink_or_enter(&mut self, name: &OsStr) -> Result<(), Errno> {
        let parent = self.current()?;
        match unlinkat(parent, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => {}
            // The contents may be ours although the parent is not.
            Err(Errno::ACCESS | Errno::PERM | Errno::ROFS) if is_directory(parent, name) => {}
            outcome => return outcome,
        }
        let entries = Dir::new((self.open)(parent, name)?)?;
        self.levels.push(Level { name: name.to_owned(), entries });
        Ok(())
    }

    fn note(&mut self, name: &OsStr, outcome: Result<(), Errno>) {
        match outcome {
            Ok(()) | Err(Errno::NOENT) => {}
            // NFS gives such a name to a deleted file that is still open, and calls it busy.
            Err(Errno::XDEV | Errno::BUSY) if !name.as_bytes().starts_with(b".nfs") => {
                let mut point = self.base_path.to_owned();
                point.extend(self.levels.iter().map(|level| &level.name));
                self.mounts.push(point.join(name));
            }
            Err(Errno::NOTEMPTY | Errno::EXIST) if !self.mounts.is_empty() => {}
            Err(error) => self.first_error = self.first_error.or(Some(error)),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self.first_error {
            Some(error) => Err(error.into()),
            None if self.mounts.is_empty() => Ok(()),
            None => Err(left_mounted(&self.mounts)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rustix::mount::{UnmountFlags, mount_bind, unmount};

    use super::*;

    const WAYS: [Open; 2] = [open_within_mount, open_after_rmdir];

    fn scratch() -> PathBuf {
        let root = std::env::temp_dir().join(format!("stead-tree-{}", crate::random::number().unwrap()));
        for directory in ["share", "own/a/point", "own/b"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        for file in ["share/kept", "own/a/file", "own/b/file"] {
            fs::write(root.join(file), "data").unwrap();
        }
        root
    }

    #[test]
    fn links_are_removed_and_not_followed() {
        for open in WAYS {
            let root = scratch();
            for link in ["link", "own/a/link"] {
                std::os::unix::fs::symlink(root.join("share"), root.join(link)).unwrap();
            }
            fs::create_dir_all(root.join("own").join("d/".repeat(300))).unwrap();
            let outcome = |path: &str| remove_with(&root.join(path), open).map_err(|error| error.kind());
            assert_eq!(outcome("own/.."), Err(io::ErrorKind::InvalidInput));
            assert_eq!(outcome("link/"), Ok(()));
            assert_eq!(outcome("own"), Ok(()));
            assert_eq!(outcome("own"), Err(io::ErrorKind::NotFound));
            assert_eq!(outcome("share/kept"), Err(io::ErrorKind::NotADirectory));
            remove(root).unwrap();
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn bind_mounts_of_the_same_file_system_stay_and_are_named() {
        for open in WAYS {
            let root = scratch();
            let point = root.join("own/a/point");
            let file = root.join("own/a/file");
            mount_bind(root.join("share"), &point).unwrap();
            mount_bind(root.join("share/kept"), &file).unwrap();
            let refusals = [remove_with(&root.join("own"), open), remove_with(&point, open), empty(&root.join("own"))];
            let is_kept = point.join("kept").exists();
            unmount(&file, UnmountFlags::DETACH).unwrap();
            let emptied = empty(&point);
            unmount(&point, UnmountFlags::DETACH).unwrap();

            assert!(is_kept && !root.join("own/b").exists());
            for refusal in refusals {
                assert!(refusal.unwrap_err().to_string().contains(point.to_str().unwrap()));
            }
            assert!(emptied.is_ok() && !root.join("share/kept").exists());
            remove(root).unwrap();
        }
    }
}
