//! What a copy has so far, as a tree in memory, and one pass that brings it up to date.
//!
//! A file is copied again unless its inode, size and change time are those that a pass saw when they had settled.
//! Pods control the names in the source. Each directory is opened by its parent, so that no symbolic link leads out of
//! it.

use std::collections::HashMap;
use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::changes::{Changes, Handle};
use super::file::Attributes;
use super::target::{New, Target};
use super::{Copied, Exclusions, Writers, named};
use crate::ledger::{FileId, Version};

/// Directories within directories.
const DEPTH_MAX: usize = 256;

/// What a pass knows before it begins.
pub struct Pass<'a> {
    pub changes: &'a Changes,
    pub writers: &'a Writers,
    /// A file with an earlier change time cannot change without getting another.
    pub settled_before: Timestamp,
}

#[derive(Default)]
pub struct Mirror {
    root: Entry,
    pub excluded: Exclusions,
}

#[derive(Default)]
struct Entry {
    name: CString,
    /// `None`: the copy has nothing of this name.
    source: Option<Source>,
    children: Vec<Entry>,
    /// Whether this pass has to look at it, or at something below it.
    is_due: bool,
}

/// The file that an entry was copied from.
#[derive(Clone, Copy)]
struct Source {
    inode: Inode,
    kind: FileType,
    handle: Option<Handle>,
    size: u64,
    has_links: bool,
    /// Its change time, if that had settled.
    changed: Option<i128>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    fn of(stat: &Stat) -> Inode {
        Inode { device: stat.st_dev, number: stat.st_ino }
    }
}

/// Tells the [`Version`] of each file of one tree.
pub struct Versions {
    device: u64,
    settled_before: Timestamp,
}

impl Versions {
    pub fn below(root: &File, settled_before: Timestamp) -> io::Result<Versions> {
        // No page of a tmpfs is ever written back, so a write through a mapping may change no time.
        let has_times = rustix::fs::fstatfs(root)?.f_type != libc::TMPFS_MAGIC;
        let settled_before = if has_times { settled_before } else { Timestamp::MIN };
        Ok(Versions { device: rustix::fs::fstat(root)?.st_dev, settled_before })
    }

    pub fn of(&self, stat: &Stat) -> Version {
        let device = if stat.st_dev == self.device { 0 } else { stat.st_dev };
        let changed = Some(change_time(stat)).filter(|time| *time < self.settled_before.as_nanosecond());
        Version { file: FileId { device, inode: stat.st_ino }, size: stat.st_size.unsigned_abs(), changed }
    }
}

fn change_time(stat: &Stat) -> i128 {
    i128::from(stat.st_ctime) * 1_000_000_000 + i128::from(stat.st_ctime_nsec)
}

impl Mirror {
    pub fn without(excluded: Exclusions) -> Mirror {
        Mirror { root: Entry::default(), excluded }
    }

    /// Whether the last pass has copied the directory that has this name now.
    pub fn is_of(&self, from: &Path) -> bool {
        self.root.source.zip(rustix::fs::stat(from).ok()).is_some_and(|(source, now)| source.inode == Inode::of(&now))
    }

    pub fn copied(&self) -> Copied {
        let mut copied = Copied::default();
        let mut left = vec![&self.root];
        while let Some(entry) = left.pop() {
            left.extend(&entry.children);
            if let Some(source) = entry.source.filter(|source| source.kind != FileType::Directory) {
                copied = Copied { files: copied.files + 1, bytes: copied.bytes + source.size };
            }
        }
        copied
    }

    pub fn update(&mut self, from: &Path, (target, to): (&mut dyn Target, &Path), pass: &Pass) -> io::Result<()> {
        // By its path in each pass, because another directory may have taken its place.
        let root = match File::open(from) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.root.source = None;
                return Ok(());
            }
            root => root.map_err(|error| named(&error, from))?,
        };
        let stat = rustix::fs::fstat(&root)?;
        let is_replaced = self.root.source.is_none_or(|source| source.inode != Inode::of(&stat));
        let nothing_known = Changes::default();
        self.root.mark_due(if is_replaced { &nothing_known } else { pass.changes }, pass.writers);
        let versions = Versions::below(&root, pass.settled_before)?;
        let mut walk = Walk { pass, from, to, versions, excluded: &self.excluded, target, links: HashMap::new() };
        walk.directory(&root, &stat, &mut self.root, to, 0)
    }
}

impl Entry {
    fn mark_due(&mut self, changes: &Changes, writers: &Writers) -> bool {
        // All names of a file are looked at together, so that they stay one file.
        let may_differ = |source: Source| {
            source.changed.is_none()
                || source.has_links
                || changes.may_include(source.inode.device, source.handle)
                || writers.has_open(source.inode.number)
        };
        self.is_due = self.source.is_none_or(may_differ);
        for child in &mut self.children {
            self.is_due |= child.mark_due(changes, writers);
        }
        self.is_due
    }
}

struct Walk<'a> {
    pass: &'a Pass<'a>,
    from: &'a Path,
    to: &'a Path,
    versions: Versions,
    excluded: &'a Exclusions,
    target: &'a mut dyn Target,
    /// The copy of the first name of each file with several names.
    links: HashMap<Inode, PathBuf>,
}

impl Walk<'_> {
    fn source(&self, stat: &Stat, handle: Option<Handle>) -> Source {
        let kind = FileType::from_raw_mode(stat.st_mode);
        Source {
            inode: Inode::of(stat),
            kind,
            handle,
            size: stat.st_size.unsigned_abs(),
            has_links: kind != FileType::Directory && stat.st_nlink > 1,
            changed: self.versions.of(stat).changed,
        }
    }

    fn is_unchanged(&self, entry: &Entry, stat: &Stat) -> bool {
        let now = (Inode::of(stat), stat.st_size.unsigned_abs(), Some(change_time(stat)));
        entry.source.is_some_and(|source| (source.inode, source.size, source.changed) == now)
            && !self.pass.writers.has_mapped(stat.st_ino)
    }

    fn directory(&mut self, from: &File, stat: &Stat, entry: &mut Entry, to: &Path, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(io::Error::other(format!(
                "{} is in more than {DEPTH_MAX} directories",
                self.shown(to).display()
            )));
        }
        if !self.is_unchanged(entry, stat) {
            list(from, entry, self.target, to)?;
            if !self.excluded.is_empty() {
                let inner = to.strip_prefix(self.to).unwrap_or(to);
                entry
                    .children
                    .retain(|child| !self.excluded.covers(&inner.join(OsStr::from_bytes(child.name.to_bytes()))));
            }
            entry.source = Some(self.source(stat, Handle::of(from.as_fd(), c"")));
        }
        for child in entry.children.iter_mut().filter(|child| child.is_due) {
            let to = to.join(OsStr::from_bytes(child.name.to_bytes()));
            match self.entry(from, child, &to, depth) {
                Ok(true) => {}
                Ok(false) => forget(child, self.target, &to)?,
                Err(error) => return Err(named(&error, &self.shown(&to))),
            }
        }
        self.target.attributes(to, Attributes::read(&reached(from, c"."), stat)?)
    }

    /// Returns false if the file was removed or replaced meanwhile.
    fn entry(&mut self, parent: &File, entry: &mut Entry, to: &Path, depth: usize) -> io::Result<bool> {
        let Some(stat) = unless_gone(rustix::fs::statat(parent, &entry.name, AtFlags::SYMLINK_NOFOLLOW))? else {
            return Ok(false);
        };
        let inode = Inode::of(&stat);
        let kind = FileType::from_raw_mode(stat.st_mode);
        if entry.source.is_some_and(|source| (source.inode, source.kind) != (inode, kind)) {
            forget(entry, self.target, to)?;
        }

        if kind == FileType::Directory {
            let Some(directory) = open(parent, &entry.name, &stat)? else { return Ok(false) };
            if entry.source.is_none() {
                self.target.create(to, New::Directory)?;
            }
            return self.directory(&directory, &stat, entry, to, depth + 1).map(|()| true);
        }
        if let Some(first) = self.links.get(&inode).filter(|_| stat.st_nlink > 1) {
            self.target.link(first, to)?;
            // Should the first name go, this one is compared.
            entry.source = Some(Source { changed: None, ..self.source(&stat, None) });
            return Ok(true);
        }
        if !self.is_unchanged(entry, &stat) {
            let Some(handle) = self.file(parent, &entry.name, &stat, to)? else { return Ok(false) };
            entry.source = Some(self.source(&stat, handle));
        }
        if stat.st_nlink > 1 {
            self.links.insert(inode, to.to_owned());
        }
        Ok(true)
    }

    /// Copies anything but a directory, and returns its handle if it has one. `None` if it is gone.
    fn file(&mut self, parent: &File, name: &CStr, stat: &Stat, to: &Path) -> io::Result<Option<Option<Handle>>> {
        let mut may_have_extended = true;
        let handle = match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => {
                let Some(from) = open(parent, name, stat)? else { return Ok(None) };
                self.target.contents(&from, self.versions.of(stat), to)?;
                // Far quicker than a lookup by path, and most files have none.
                may_have_extended = !crate::xattr::has_none(&from);
                Handle::of(from.as_fd(), c"")
            }
            FileType::Symlink => {
                let Some(target) = unless_gone(rustix::fs::readlinkat(parent, name, Vec::new()))? else {
                    return Ok(None);
                };
                self.target.create(to, New::Symlink(OsStr::from_bytes(target.to_bytes()).into()))?;
                Handle::of(parent.as_fd(), name)
            }
            _ => {
                self.target.create(to, New::Special { mode: stat.st_mode, device: stat.st_rdev })?;
                Handle::of(parent.as_fd(), name)
            }
        };
        let attributes =
            if may_have_extended { Attributes::read(&reached(parent, name), stat)? } else { Attributes::basic(stat) };
        self.target.attributes(to, attributes).map(|()| Some(handle))
    }

    /// The path in the source that belongs to one in the copy.
    fn shown(&self, to: &Path) -> PathBuf {
        self.from.join(to.strip_prefix(self.to).unwrap_or(to))
    }
}

/// Gives an entry the children that its directory has now, and removes the copies of the others.
fn list(from: &File, entry: &mut Entry, target: &mut dyn Target, to: &Path) -> io::Result<()> {
    let mut known: HashMap<CString, Entry> =
        entry.children.drain(..).map(|mut child| (std::mem::take(&mut child.name), child)).collect();
    for found in unless_gone(rustix::fs::Dir::read_from(from))?.into_iter().flatten() {
        let found = found?;
        if [c".", c".."].contains(&found.file_name()) {
            continue;
        }
        let mut child = known.remove(found.file_name()).unwrap_or_default();
        child.name = found.file_name().to_owned();
        child.is_due |= child.source.is_none_or(|source| source.inode.number != found.ino());
        entry.children.push(child);
    }
    // A name that is removed and made again meanwhile may be listed twice. The sort is stable, so the known entry
    // stays.
    entry.children.sort_by(|one, other| one.name.cmp(&other.name));
    entry.children.dedup_by(|later, first| later.name == first.name);
    known.keys().try_for_each(|name| target.remove(&to.join(OsStr::from_bytes(name.to_bytes()))))
}

fn forget(entry: &mut Entry, target: &mut dyn Target, to: &Path) -> io::Result<()> {
    (entry.source, entry.children) = (None, Vec::new());
    target.remove(to)
}

/// Opens the file or directory that was just looked at. `None` if its name is another's by now.
fn open(parent: &File, name: &CStr, stat: &Stat) -> io::Result<Option<File>> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let Some(file) = unless_gone(rustix::fs::openat(parent, name, flags, Mode::empty()))? else { return Ok(None) };
    let identity = |stat: &Stat| (Inode::of(stat), FileType::from_raw_mode(stat.st_mode));
    Ok((identity(&rustix::fs::fstat(&file)?) == identity(stat)).then(|| file.into()))
}

/// `None` for the errors of a name that was removed, or given to a file of another kind.
pub fn unless_gone<T>(outcome: rustix::io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::NXIO | Errno::INVAL) => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}

/// A path to a directory's entry that leads through the open directory.
fn reached(parent: &File, name: &CStr) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", parent.as_raw_fd())).join(OsStr::from_bytes(name.to_bytes()))
}
