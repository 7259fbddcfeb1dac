//! Completes a new layer with information from the layers below it.
//!
//! A layer may omit parent directories that the image already has, and may contain hard links to files of lower layers.
//! A directory created for such a parent needs the attributes of the one below, because overlayfs shows the owner and
//! mode of the upper directory: otherwise a layer with only `tmp/x` would make `/tmp` unwritable. If the lower layers
//! have a symlink there (`bin` to `usr/bin`), the files belong into its target.
//!
//! Guarantees: nothing outside the layers is read or written, and the kernel never follows a symlink here.
//! Upstream: `mkparent` in containerd's archive package. On overlayfs, containerd hides a lower symlink instead, and
//! refuses a hard link to a lower file.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags, ResolveFlags, Stat, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;

/// The kernel's limit on symlinks in one path.
const LINKS_MAX: usize = 40;
const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// What cannot be completed without the lower layers. All paths are free of symlinks.
#[derive(Debug, Default)]
pub struct Unresolved {
    /// Parent directories without an entry of their own.
    pub parents: BTreeSet<PathBuf>,
    /// Hard links with their targets, which are missing in the layer.
    pub links: Vec<(PathBuf, PathBuf)>,
}

impl Unresolved {
    pub fn is_empty(&self) -> bool {
        self.parents.is_empty() && self.links.is_empty()
    }
}

/// What the lower layers have at a path.
enum Entry {
    Directory(OwnedFd),
    Link(PathBuf),
    /// The directory that contains the file.
    File(OwnedFd),
}

/// Completes the layer in the directory `layer`. `below` contains the directories of the lower layers, lowest first.
pub fn complete(layer: &Path, unresolved: Unresolved, below: &[PathBuf]) -> io::Result<()> {
    let layer = rustix::fs::openat(CWD, layer, DIRECTORY, Mode::empty())?;
    let below = below.iter().rev().map(|dir| rustix::fs::openat(CWD, dir, DIRECTORY, Mode::empty()));
    let below = below.collect::<Result<Vec<_>, _>>()?;
    let mut moved: Vec<(PathBuf, PathBuf)> = Vec::new();
    // Parents are processed before their children.
    for path in &unresolved.parents {
        let has_implied_parent = path.parent().is_some_and(|parent| unresolved.parents.contains(parent));
        let path = follow_moves(&moved, path.clone());
        // A later entry may have replaced the directory.
        let Ok(own) = beneath(&layer, &path) else { continue };
        match resolve(&below, &path)? {
            Some((place, Entry::Directory(lower))) if place == path => copy_attributes(lower.as_fd(), own.as_fd())?,
            Some((place, Entry::Directory(_))) => {
                move_directory(&layer, &path, &place, &below)?;
                moved.push((path, place));
            }
            // The directory is new in this layer, or replaces a file.
            _ if has_implied_parent => inherit_group(&own)?,
            _ => {}
        }
    }
    for (path, target) in unresolved.links {
        let path = follow_moves(&moved, path);
        let missing = || {
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("{}: the link's target {} does not exist in any layer", path.display(), target.display()),
            )
        };
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Err(missing()) };
        let (place, found) = resolve(&below, &target)?.ok_or_else(missing)?;
        let (Entry::File(from), Some(source)) = (found, place.file_name()) else { return Err(missing()) };
        copy_file(&from, source, &beneath(&layer, parent)?, name)?;
    }
    Ok(())
}

/// Does what mkdir would have done if the parent had had its setgid bit by then.
fn inherit_group(dir: &OwnedFd) -> io::Result<()> {
    let parent = rustix::fs::statat(dir, "..", AtFlags::empty())?;
    if parent.st_mode & libc::S_ISGID != 0 {
        rustix::fs::fchown(dir, None, Some(Gid::from_raw(parent.st_gid)))?;
    }
    Ok(())
}

/// The new path of a file whose parent directory may have been moved.
fn follow_moves(moved: &[(PathBuf, PathBuf)], path: PathBuf) -> PathBuf {
    let step = |path: PathBuf, (from, to): &(PathBuf, PathBuf)| match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.clone(),
        Ok(rest) => to.join(rest),
        Err(_) => path,
    };
    moved.iter().fold(path, step)
}

/// Opens a directory of a layer. The path must not contain symlinks.
fn beneath(root: &OwnedFd, path: &Path) -> io::Result<OwnedFd> {
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    rustix::fs::openat2(root, path, DIRECTORY, Mode::empty(), resolve).map_err(Into::into)
}

/// Finds what the layers have at a path, and its path without symlinks. `layers`: highest first.
fn resolve(layers: &[OwnedFd], path: &Path) -> io::Result<Option<(PathBuf, Entry)>> {
    let parts =
        |path: &Path| path.components().rev().map(|part| part.as_os_str().to_owned()).collect::<Vec<OsString>>();
    let (mut place, mut rest, mut links) = (PathBuf::new(), parts(path), 0);
    let mut found = None;
    while let Some(part) = rest.pop() {
        match Path::new(&part).components().next() {
            Some(Component::Normal(_)) => {}
            Some(Component::ParentDir) => {
                place.pop();
                continue;
            }
            Some(Component::RootDir) => {
                place.clear();
                continue;
            }
            _ => continue,
        }
        place.push(&part);
        found = look(layers, &place)?;
        match &found {
            None => return Ok(None),
            Some(Entry::Link(target)) => {
                links += 1;
                if links > LINKS_MAX {
                    return Ok(None);
                }
                place.pop();
                rest.extend(parts(target));
            }
            Some(Entry::File(_)) if !rest.is_empty() => return Ok(None),
            Some(_) => {}
        }
    }
    // The last symlink led to a parent directory or to the root.
    if !matches!(found, Some(Entry::Directory(_) | Entry::File(_))) {
        found = look(layers, &place)?;
    }
    Ok(found.map(|found| (place, found)))
}

/// Looks up a path as overlayfs would. Its parents must be directories.
fn look(layers: &[OwnedFd], path: &Path) -> io::Result<Option<Entry>> {
    'layers: for layer in layers {
        let mut dir = rustix::io::dup(layer)?;
        let mut is_last = false;
        for part in path.components() {
            is_last |= is_opaque(&dir);
            let name = part.as_os_str();
            let stat = match rustix::fs::statat(&dir, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => stat,
                Err(Errno::NOENT) if is_last => return Ok(None),
                Err(Errno::NOENT) => continue 'layers,
                Err(error) => return Err(error.into()),
            };
            match FileType::from_raw_mode(stat.st_mode) {
                FileType::Directory => dir = rustix::fs::openat(&dir, name, DIRECTORY, Mode::empty())?,
                FileType::Symlink => {
                    let target = rustix::fs::readlinkat(&dir, name, Vec::new())?;
                    return Ok(Some(Entry::Link(OsString::from_vec(target.into_bytes()).into())));
                }
                _ if is_whiteout(&stat) => return Ok(None),
                _ => return Ok(Some(Entry::File(dir))),
            }
        }
        return Ok(Some(Entry::Directory(dir)));
    }
    Ok(None)
}

pub fn is_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

fn is_opaque(dir: &OwnedFd) -> bool {
    let mut value = [0; 1];
    rustix::fs::fgetxattr(dir, crate::xattr::opaque_attribute(), &mut value[..]).is_ok() && value == *b"y"
}

/// Moves the contents of a directory to another path of the layer, whose directories are created like those of the
/// lower layers.
fn move_directory(layer: &OwnedFd, from: &Path, to: &Path, below: &[OwnedFd]) -> io::Result<()> {
    let mut done = PathBuf::new();
    for part in to.components() {
        let above = beneath(layer, &done)?;
        done.push(part);
        match rustix::fs::mkdirat(&above, part.as_os_str(), Mode::from_raw_mode(0o755)) {
            Ok(()) => {
                if let Some(Entry::Directory(lower)) = look(below, &done)? {
                    copy_attributes(lower.as_fd(), beneath(layer, &done)?.as_fd())?;
                }
            }
            Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
    }
    merge(&beneath(layer, from)?, &beneath(layer, to)?)?;
    let (Some(parent), Some(name)) = (from.parent(), from.file_name()) else { return Ok(()) };
    rustix::fs::unlinkat(beneath(layer, parent)?, name, AtFlags::REMOVEDIR).map_err(Into::into)
}

/// Moves all entries. Directories of the same name are merged; otherwise the existing entry is kept.
fn merge(from: &OwnedFd, to: &OwnedFd) -> io::Result<()> {
    for entry in rustix::fs::Dir::read_from(from)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name == "." || name == ".." {
            continue;
        }
        match rustix::fs::renameat_with(from, name, to, name, RenameFlags::NOREPLACE) {
            Ok(()) => continue,
            Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        let open = |dir: &OwnedFd| rustix::fs::openat(dir, name, DIRECTORY, Mode::empty());
        if let (Ok(from), Ok(to)) = (open(from), open(to)) {
            merge(&from, &to)?;
        }
        super::remove(from, name)?;
    }
    Ok(())
}

/// Copies owner, mode, extended attributes and times.
fn copy_attributes(from: BorrowedFd<'_>, to: BorrowedFd<'_>) -> io::Result<()> {
    let stat = rustix::fs::fstat(from)?;
    rustix::fs::fchown(to, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
    rustix::fs::fchmod(to, Mode::from_raw_mode(stat.st_mode & 0o7777))?;
    let mut names = vec![0; 64 << 10];
    let length = rustix::fs::flistxattr(from, &mut names[..]).unwrap_or(0);
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        // Attributes of overlayfs only apply to the lower layer itself.
        if name.starts_with(b"trusted.overlay.") || name.starts_with(b"user.overlay.") {
            continue;
        }
        let mut value = vec![0; 64 << 10];
        let length = rustix::fs::fgetxattr(from, name, &mut value[..])?;
        match rustix::fs::fsetxattr(to, name, &value[..length], XattrFlags::empty()) {
            Err(Errno::OPNOTSUPP) => {}
            result => result?,
        }
    }
    let time = |sec, nsec| Timespec { tv_sec: sec, tv_nsec: nsec as _ };
    let times = Timestamps {
        last_access: time(stat.st_atime, stat.st_atime_nsec),
        last_modification: time(stat.st_mtime, stat.st_mtime_nsec),
    };
    rustix::fs::futimens(to, &times).map_err(Into::into)
}

fn copy_file(from: &OwnedFd, source: &OsStr, to: &OwnedFd, name: &OsStr) -> io::Result<()> {
    let read = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut original = File::from(rustix::fs::openat(from, source, read, Mode::empty())?);
    if !original.metadata()?.is_file() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the target of a hard link is not a file"));
    }
    let write = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut copy = match rustix::fs::openat(to, name, write, Mode::from_raw_mode(0o600)) {
        Ok(file) => File::from(file),
        // A later entry has created a file with this name.
        Err(Errno::EXIST) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    io::copy(&mut original, &mut copy)?;
    copy_attributes(original.as_fd(), copy.as_fd())
}
