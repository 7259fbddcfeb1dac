//! Copies the directory of a volume, for clones and snapshots.
//!
//! Guarantees: the copy has the contents, holes, owners, modes, times, extended attributes (with them ACLs) and hard links of the source. Files
//! share their blocks with the source where the file system has reflinks. The copy appears under its name only when all of it is on disk; what
//! a crash cut short is removed by the next attempt.
//!
//! Pods may write while their volume is copied. The copy is made in two passes: the first one while they run, the second one while they are
//! paused, for what has changed since. So it shows the volume at one moment, as after a power failure, and the pause is short.
//! Pods also control the names in the source. Each directory is opened by its parent, so that no symbolic link leads out of it.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, SeekFrom, Stat, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;

use crate::xattr;

/// Directories within directories.
const DEPTH_MAX: usize = 256;
/// The end of the name that a copy has until it is complete.
pub const PARTIAL: &str = "partial";
const CHUNK_BYTES: usize = 1 << 20;

/// What was copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Everything but directories.
    pub files: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
}

/// Copies the directory `from` to `to`, which must not exist. `pause` stops the writers until its result is dropped.
///
/// # Errors
/// When something cannot be read or written. The message names it.
pub fn copy<P>(from: &Path, to: &Path, pause: impl FnOnce() -> io::Result<P>) -> io::Result<Copied> {
    let mut copy = Copy::begin(from, to)?;
    let paused = pause()?;
    copy.settle()?;
    drop(paused);
    copy.finish()
}

/// Copies a directory that nobody writes to into an existing one.
pub fn fill(from: &Path, to: &Path) -> io::Result<()> {
    Copier::default().directory(&File::open(from)?.into(), to, Path::new(""), 0)
}

/// A copy after its first pass.
pub struct Copy {
    from: OwnedFd,
    to: PathBuf,
    copier: Copier,
}

impl Copy {
    /// The first pass, while others write.
    pub fn begin(from: &Path, to: &Path) -> io::Result<Copy> {
        let partial = partial(to);
        match fs::remove_dir_all(&partial) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let root = File::open(from).map_err(|error| named(&error, from))?;
        fs::create_dir(&partial).map_err(|error| named(&error, &partial))?;
        // From here on every write changes a file's time, also one through mapped memory: its pages are clean.
        rustix::fs::syncfs(&root)?;
        let mut copy = Copy { from: root.into(), to: to.to_owned(), copier: Copier::default() };
        copy.copier.directory(&copy.from, &partial, Path::new(""), 0)?;
        Ok(copy)
    }

    /// The second pass, for what has changed since. Nobody may write meanwhile.
    pub fn settle(&mut self) -> io::Result<()> {
        self.copier.links.clear();
        self.copier.copied = Copied::default();
        // The directory is read again from its start.
        let root =
            rustix::fs::openat(&self.from, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        self.copier.directory(&root, &partial(&self.to), Path::new(""), 0)
    }

    /// Gives the copy its name when all of it is on disk.
    pub fn finish(self) -> io::Result<Copied> {
        let partial = partial(&self.to);
        rustix::fs::syncfs(File::open(&partial)?)?;
        fs::rename(&partial, &self.to)?;
        File::open(self.to.parent().unwrap_or(Path::new("/")))?.sync_all()?;
        Ok(self.copier.copied)
    }
}

/// Where a copy is made until it is complete.
pub fn partial(to: &Path) -> PathBuf {
    let mut name = to.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(PARTIAL);
    to.with_file_name(name)
}

#[derive(Default)]
struct Copier {
    /// What the first pass has copied, by path.
    known: HashMap<PathBuf, Version>,
    /// Where the first name of a file with several names was copied to, by inode.
    links: HashMap<u64, PathBuf>,
    copied: Copied,
}

/// Differs if a file was changed or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version {
    inode: u64,
    size: i64,
    changed: (i64, u64),
}

impl Version {
    fn of(stat: &Stat) -> Version {
        Version { inode: stat.st_ino, size: stat.st_size, changed: (stat.st_ctime, stat.st_ctime_nsec) }
    }
}

impl Copier {
    fn directory(&mut self, from: &OwnedFd, to: &Path, path: &Path, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other(format!("{} is in more than {DEPTH_MAX} directories", path.display())));
        }
        let mut names = BTreeSet::new();
        for entry in rustix::fs::Dir::read_from(from)? {
            let entry = entry?;
            let name = std::ffi::OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                names.insert(name.to_owned());
            }
        }
        for left in fs::read_dir(to)? {
            let left = left?;
            if !names.contains(&left.file_name()) {
                remove(&left.path())?;
            }
        }
        for name in names {
            let (to, path) = (to.join(&name), path.join(&name));
            match self.entry(from, Path::new(&name), &to, &path, depth) {
                // It was removed or replaced meanwhile.
                Err(error)
                    if matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)) =>
                {
                    remove(&to)?;
                    self.known.remove(&path);
                }
                result => result.map_err(|error| named(&error, &path))?,
            }
        }
        attributes(&reached(from, Path::new(".")), to, &rustix::fs::fstat(from)?)
    }

    fn entry(&mut self, parent: &OwnedFd, name: &Path, to: &Path, path: &Path, depth: usize) -> io::Result<()> {
        let stat = rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
            if !to.symlink_metadata().is_ok_and(|known| known.is_dir()) {
                remove(to)?;
                fs::create_dir(to)?;
            }
            return self.directory(&directory, to, path, depth + 1);
        }
        self.copied.files += 1;
        self.copied.bytes += u64::try_from(stat.st_size).unwrap_or(0);
        let version = Version::of(&stat);
        let is_same = self.known.get(path) == Some(&version);
        self.known.insert(path.to_owned(), version);
        let has_links = stat.st_nlink > 1;
        if has_links && let Some(first) = self.links.get(&stat.st_ino) {
            if is_same {
                return Ok(());
            }
            remove(to)?;
            return fs::hard_link(first, to);
        }
        if has_links {
            self.links.insert(stat.st_ino, to.to_owned());
        }
        if is_same {
            return Ok(());
        }
        match kind {
            FileType::RegularFile => {
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                let file = File::from(rustix::fs::openat(parent, name, flags, Mode::empty())?);
                if !file.metadata()?.is_file() {
                    return Err(Errno::NOENT.into());
                }
                let is_alone = to.symlink_metadata().is_ok_and(|known| known.is_file() && known.nlink() == 1);
                if has_links || !is_alone {
                    remove(to)?;
                }
                let target = File::options().read(true).write(true).create(true).truncate(false).open(to)?;
                contents(&file, &target)?;
            }
            FileType::Symlink => {
                remove(to)?;
                let target = rustix::fs::readlinkat(parent, name, Vec::new())?;
                std::os::unix::fs::symlink(std::ffi::OsStr::from_bytes(target.to_bytes()), to)?;
            }
            _ => {
                remove(to)?;
                rustix::fs::mknodat(rustix::fs::CWD, to, kind, Mode::RUSR | Mode::WUSR, stat.st_rdev)?;
            }
        }
        attributes(&reached(parent, name), to, &stat)
    }
}

/// A path to a directory's entry that leads through the open directory.
fn reached(parent: &OwnedFd, name: &Path) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name)
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = match path.symlink_metadata() {
        Ok(known) if known.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    removed.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Makes a file equal to another. Only what differs is written.
fn contents(from: &File, to: &File) -> io::Result<()> {
    if rustix::fs::ioctl_ficlone(to, from).is_ok() {
        return Ok(());
    }
    let size = from.metadata()?.len();
    let is_new = to.metadata()?.len() == 0;
    to.set_len(size)?;
    let (mut wanted, mut found) = (vec![0; CHUNK_BYTES], vec![0; if is_new { 0 } else { CHUNK_BYTES }]);
    let mut at = 0;
    while at < size {
        let mut end = size;
        if is_new {
            // What was never written need not be read, and stays a hole.
            at = match rustix::fs::seek(from, SeekFrom::Data(at)) {
                Err(Errno::NXIO) => break,
                start => start?,
            };
            end = rustix::fs::seek(from, SeekFrom::Hole(at))?.min(size);
        }
        while at < end {
            let length = usize::try_from(end - at).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let read = from.read_at(&mut wanted[..length], at)?;
            if read == 0 {
                // It was made shorter meanwhile; the second pass sees that.
                return to.set_len(at);
            }
            let wanted = &wanted[..read];
            let is_same = !is_new && to.read_at(&mut found[..read], at)? == read && found[..read] == *wanted;
            if !is_same {
                to.write_all_at(wanted, at)?;
            }
            at += read as u64;
        }
    }
    Ok(())
}

/// Gives a copy the owner, mode, attributes and times of its source. The order matters: another owner takes capabilities and modes away.
fn attributes(from: &Path, to: &Path, stat: &Stat) -> io::Result<()> {
    std::os::unix::fs::lchown(to, Some(stat.st_uid), Some(stat.st_gid))?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Symlink {
        fs::set_permissions(to, Permissions::from_mode(stat.st_mode & 0o7777))?;
    }
    let (wanted, found) = (xattr::read(from)?, xattr::read(to)?);
    for (name, _) in found.iter().filter(|(name, _)| !wanted.iter().any(|(wanted, _)| wanted == name)) {
        rustix::fs::lremovexattr(to, name.as_slice())?;
    }
    for (name, value) in wanted.iter().filter(|attribute| !found.contains(attribute)) {
        rustix::fs::lsetxattr(to, name.as_slice(), value, XattrFlags::empty())?;
    }
    let times = Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as _ },
    };
    Ok(rustix::fs::utimensat(rustix::fs::CWD, to, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// The error with the path that it is about, unless it names one.
fn named(error: &io::Error, path: &Path) -> io::Error {
    match error.raw_os_error() {
        Some(_) => io::Error::new(error.kind(), format!("{}: {error}", path.display())),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// A directory that is removed with the value.
    struct Scratch(PathBuf);

    impl Scratch {
        fn new(name: &str) -> Scratch {
            let path = std::env::temp_dir().join(format!("stead-{name}-{}", std::process::id()));
            fs::create_dir_all(&path).unwrap();
            Scratch(path)
        }

        fn path(&self) -> &Path {
            &self.0
        }
    }

    impl Drop for Scratch {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn shell(directory: &Path, script: &str) -> String {
        let output = Command::new("bash").args(["-euc", script]).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Everything that a copy has to keep, as text.
    const DESCRIBE: &str = "find . -printf '%p %y %m %U:%G %s %n %T@ %l\\n' | sort; \
        find . -type f -print0 | sort -z | xargs -0 sha256sum; getfattr -Rhd -m - . 2>/dev/null | sort";

    #[test]
    fn a_copy_keeps_all_that_a_file_has() {
        let scratch = Scratch::new("copy-all");
        let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
        fs::create_dir(&from).unwrap();
        shell(
            &from,
            "mkdir -p deep/er; echo text > deep/er/file; chown 12:34 deep deep/er/file; chmod 4711 deep/er/file; chmod 2770 deep; \
             ln -s /etc/passwd link; ln deep/er/file same; mkfifo fifo; truncate -s 3M holes; printf x | dd of=holes bs=1 seek=2000000 conv=notrunc 2>/dev/null; \
             touch -d 2001-02-03T04:05:06.789 deep/er; touch -h -d 2002-01-01 link",
        );
        rustix::fs::lsetxattr(from.join("deep"), "trusted.note", b"kept", XattrFlags::empty()).unwrap();
        let copied = copy(&from, &to, || Ok(())).unwrap();
        assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE));
        assert_eq!(copied, Copied { files: 5, bytes: 5 + 5 + 11 + 3 * 1024 * 1024 });
        let blocks = fs::metadata(to.join("holes")).unwrap().blocks() * 512;
        assert!(blocks <= 64 * 1024, "{blocks} bytes on disk for one that was written");
        assert!(!partial(&to).exists());
        assert!(copy(&from, &to, || Ok(())).is_err(), "the target exists");
    }

    #[test]
    fn what_changes_during_the_first_pass_is_copied_in_the_second() {
        let scratch = Scratch::new("copy-passes");
        let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
        fs::create_dir(&from).unwrap();
        shell(
            &from,
            "seq 400000 > large; echo old > changed; echo x > removed; mkdir gone; echo x > gone/x; echo 1 > one; ln one two; echo k > kind",
        );
        copy(&from, &to, || {
            shell(
                &from,
                "printf X | dd of=large bs=1 seek=1500000 conv=notrunc 2>/dev/null; echo new > changed; rm -r removed gone; \
                 echo 2 > one; mv two three; rm kind; mkdir kind; echo in > kind/in; echo added > added",
            );
            Ok(())
        })
        .unwrap();
        assert_eq!(shell(&from, DESCRIBE), shell(&to, DESCRIBE));
    }

    #[test]
    fn a_copy_that_was_cut_short_is_made_anew() {
        let scratch = Scratch::new("copy-again");
        let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
        fs::create_dir(&from).unwrap();
        fs::write(from.join("file"), "text").unwrap();
        assert!(copy(&from, &to, || Err::<(), _>(io::Error::other("cut"))).is_err());
        assert!(!to.exists() && partial(&to).exists());
        fs::write(partial(&to).join("leftover"), "").unwrap();
        copy(&from, &to, || Ok(())).unwrap();
        assert!(to.join("file").exists() && !to.join("leftover").exists());
    }
}
