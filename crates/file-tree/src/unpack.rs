//! Unpacks an image layer, a tar stream, into a directory for overlayfs.
//!
//! Guarantees: nothing is written outside the directory, whatever paths and symlinks the stream contains, because the
//! kernel resolves every parent directory with that directory as its root. Owners, modes including setuid, times,
//! extended attributes and hard links are preserved. Whiteouts are converted to those of overlayfs. What depends on the
//! lower layers is left to [`lower`].
//! Upstream: the OCI image layer specification.

pub mod lower;
pub(crate) mod members;

use std::fs::File;
use std::io;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags};
use tar::EntryType;

use self::lower::{Unresolved, is_whiteout};
use self::members::{Member, Members};
use crate::compression::decompress_within;
use crate::digest::Hashing;

/// A layer with more entries is rejected, because it could use up the disk's inodes.
const ENTRIES_MAX: usize = 4_000_000;
/// openat2 fails with EAGAIN if any file was renamed on the machine while it resolved the path.
const OPEN_TRIES: usize = 1000;
/// Any tenant can name an image, and the zstd window of a layer takes the server's memory.
const WINDOW_LOG_MAX: u32 = 29;
const BUFFER_BYTES: usize = 128 << 10;
const WRITE_BACK_BYTES: u64 = 8 << 20;
const DEFAULT_ACL: &str = "system.posix_acl_default";

/// The result of unpacking a layer.
pub struct Unpacked {
    /// The digest of the uncompressed stream.
    pub diff_id: String,
    pub unresolved: Unresolved,
}

/// Unpacks the stream, which may be compressed, into the empty directory `dir`. Reads the stream to its end.
pub fn unpack(stream: impl Read, dir: &Path) -> io::Result<Unpacked> {
    let mut plain = Hashing::new(decompress_within(stream, WINDOW_LOG_MAX)?);
    let mut layer = Layer::at(dir, true)?;
    let mut members = Members::new(&mut plain);
    let mut count = 0;
    while let Some(member) = members.next()? {
        count += 1;
        if count > ENTRIES_MAX {
            return Err(io::Error::other(format!("the layer has more than {ENTRIES_MAX} entries")));
        }
        layer.take(&member, &mut members)?;
    }
    layer.finish()?;
    io::copy(&mut plain, &mut io::sink())?;
    let unresolved = layer.unresolved;
    Ok(Unpacked { diff_id: plain.digest(), unresolved })
}

/// A directory that members are unpacked into.
pub(crate) struct Layer {
    /// In an image, names may be whiteouts, and the attributes of overlayfs are left out.
    is_image: bool,
    /// Default ACLs are set last, because new files would inherit them.
    default_acls: Vec<(PathBuf, Vec<u8>)>,
    root: OwnedFd,
    buffer: Vec<u8>,
    /// The times of directories are set last, because adding files changes them.
    dirs: Vec<(PathBuf, Timestamps)>,
    unresolved: Unresolved,
}

impl Layer {
    pub fn at(dir: &Path, is_image: bool) -> io::Result<Layer> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(dir, flags, Mode::empty())?;
        Ok(Layer {
            is_image,
            default_acls: Vec::new(),
            root,
            buffer: vec![0; BUFFER_BYTES],
            dirs: Vec::new(),
            unresolved: Unresolved::default(),
        })
    }

    /// Adds a member. An error names it.
    pub fn take(&mut self, member: &Member, data: &mut impl Read) -> io::Result<()> {
        let path = Path::new(std::ffi::OsStr::from_bytes(&member.path));
        let added = self.add(member, path, data);
        added.map_err(|e| io::Error::new(e.kind(), format!("{}: {e}", path.display())))
    }

    fn add(&mut self, entry: &Member, path: &Path, data: &mut impl Read) -> io::Result<()> {
        let path = clean(path)?;
        let mut kind = entry.kind;
        // The oldest tar format has no type for directories, only names with a slash at the end.
        if kind.is_file() && entry.path.ends_with(b"/") {
            kind = EntryType::Directory;
        }
        let Some(name) = path.file_name() else {
            // No container sees the root of a layer, but new directories would inherit its group.
            return if self.is_image { Ok(()) } else { self.add_directory(entry, Path::new(".")) };
        };
        let parent = self.parent(path.parent().unwrap_or(Path::new("")))?;
        if let Some(hidden) = name.as_bytes().strip_prefix(b".wh.").filter(|_| self.is_image) {
            return whiteout(&parent, hidden);
        }
        if !kind.is_dir() {
            remove(&parent, name)?;
        }
        match kind {
            EntryType::Directory => self.add_directory(entry, &path),
            EntryType::Symlink => {
                rustix::fs::symlinkat(&entry.link[..], &parent, name)?;
                let (uid, gid) = owner(entry)?;
                rustix::fs::chownat(&parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
                rustix::fs::utimensat(&parent, name, &times(entry), AtFlags::SYMLINK_NOFOLLOW)?;
                Ok(())
            }
            EntryType::Link => {
                let target = clean(Path::new(std::ffi::OsStr::from_bytes(&entry.link)))?;
                let target_name = target.file_name().ok_or(io::ErrorKind::InvalidData)?;
                let linked = self
                    .open(target.parent().unwrap_or(Path::new("")))
                    .and_then(|dir| Ok(rustix::fs::linkat(&dir, target_name, &parent, name, AtFlags::empty())?));
                match linked {
                    Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_image => {
                        self.unresolved.links.push((self.real_path(&parent)?.join(name), target));
                        Ok(())
                    }
                    linked => linked,
                }
            }
            // An ordinary user cannot create devices, and a container gets its own /dev.
            EntryType::Char | EntryType::Block if self.is_image && stead_io::user::is_mapped() => Ok(()),
            EntryType::Char | EntryType::Block | EntryType::Fifo => add_node(entry, &parent, name, kind),
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.add_file(entry, data, &parent, name)
            }
            _ => Ok(()),
        }
    }

    fn add_file(
        &mut self,
        entry: &Member,
        data: &mut impl Read,
        parent: &OwnedFd,
        name: &std::ffi::OsStr,
    ) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let fd = rustix::fs::openat(parent, name, flags, Mode::from_raw_mode(0o600))?;
        let mut file = File::from(fd);
        match &entry.sparse {
            None => self.fill(&mut file, data)?,
            Some(sparse) => {
                file.set_len(sparse.size)?;
                for (offset, length) in &sparse.pieces {
                    file.seek(SeekFrom::Start(*offset))?;
                    io::copy(&mut data.take(*length), &mut file)?;
                }
            }
        }
        set_attributes(entry, file.as_fd(), self.is_image)?;
        rustix::fs::futimens(&file, &times(entry))?;
        Ok(())
    }

    /// The disk takes a large file while the next ones are unpacked, so the sync at the end has little left.
    fn fill(&mut self, file: &mut File, data: &mut impl Read) -> io::Result<()> {
        let (mut written, mut sent) = (0, 0);
        loop {
            let length = data.read(&mut self.buffer)?;
            file.write_all(&self.buffer[..length])?;
            written += length as u64;
            if written - sent >= if length == 0 { BUFFER_BYTES as u64 } else { WRITE_BACK_BYTES } {
                crate::sys::begin_write_back(file, sent, written - sent);
                sent = written;
            }
            if length == 0 {
                return Ok(());
            }
        }
    }

    /// Creates a directory. If it replaces a whiteout, the contents of lower layers stay hidden.
    fn add_directory(&mut self, entry: &Member, path: &Path) -> io::Result<()> {
        let fd = match path.file_name() {
            None => rustix::io::dup(&self.root)?,
            Some(name) => {
                let parent = self.parent(path.parent().unwrap_or(Path::new("")))?;
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                match rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755)) {
                    Ok(()) => {}
                    Err(rustix::io::Errno::EXIST) => {
                        let stat = rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)?;
                        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
                            remove(&parent, name)?;
                            rustix::fs::mkdirat(&parent, name, Mode::from_raw_mode(0o755))?;
                        }
                        if is_whiteout(&stat) {
                            hide_below(&rustix::fs::openat(&parent, name, flags, Mode::empty())?)?;
                        }
                    }
                    Err(e) => return Err(e.into()),
                }
                rustix::fs::openat(&parent, name, flags, Mode::empty())?
            }
        };
        set_attributes(entry, fd.as_fd(), self.is_image)?;
        let acl = entry.attributes.iter().find(|(name, _)| name == DEFAULT_ACL);
        self.default_acls.extend(acl.map(|(_, acl)| (path.to_path_buf(), acl.clone())));
        if !self.unresolved.parents.is_empty() {
            self.unresolved.parents.remove(&self.real_path(&fd)?);
        }
        self.dirs.push((path.to_path_buf(), times(entry)));
        Ok(())
    }

    /// Opens a directory of the layer, and creates it if necessary. Symlinks are resolved with the layer as root.
    fn parent(&mut self, path: &Path) -> io::Result<OwnedFd> {
        match self.open(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
        let mut done = PathBuf::new();
        for part in path.components() {
            let above = self.open(&done)?;
            done.push(part);
            match rustix::fs::mkdirat(&above, part.as_os_str(), Mode::from_raw_mode(0o755)) {
                Ok(()) => {
                    // containerd drops the setgid bit that the directory may have inherited.
                    if self.is_image {
                        rustix::fs::fchmod(self.open(&done)?, Mode::from_raw_mode(0o755))?;
                    }
                    self.unresolved.parents.insert(self.real_path(&above)?.join(part));
                }
                Err(rustix::io::Errno::EXIST) => {}
                Err(e) => return Err(e.into()),
            }
        }
        self.open(&done)
    }

    /// The path of a directory within the layer, without symlinks.
    fn real_path(&self, dir: &OwnedFd) -> io::Result<PathBuf> {
        let path = |fd: &OwnedFd| std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()));
        path(dir)?.strip_prefix(path(&self.root)?).map(Path::to_path_buf).map_err(io::Error::other)
    }

    fn open(&self, path: &Path) -> io::Result<OwnedFd> {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let mut opened = Err(rustix::io::Errno::AGAIN);
        for _ in 0..OPEN_TRIES {
            opened = rustix::fs::openat2(&self.root, path, flags, Mode::empty(), resolve);
            if !matches!(opened, Err(rustix::io::Errno::AGAIN)) {
                break;
            }
        }
        opened.map_err(Into::into)
    }

    pub fn finish(&self) -> io::Result<()> {
        for (path, acl) in &self.default_acls {
            if let Ok(dir) = self.open(path) {
                set_attribute(dir.as_fd(), DEFAULT_ACL, acl)?;
            }
        }
        for (path, times) in &self.dirs {
            // Missing if a later entry has replaced the directory.
            if let Ok(dir) = self.open(path) {
                rustix::fs::futimens(&dir, times)?;
            }
        }
        Ok(())
    }
}

/// Removes `/` and `.` from a path. `..` is an error.
fn clean(path: &Path) -> io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the path leads out of the layer"));
            }
        }
    }
    Ok(clean)
}

/// Creates a whiteout, which hides files of lower layers, but none of this one.
fn whiteout(parent: &OwnedFd, hidden: &[u8]) -> io::Result<()> {
    if hidden == b".wh..opq" {
        return hide_below(parent);
    }
    if hidden.starts_with(b".wh.") || hidden.is_empty() {
        return Ok(());
    }
    let name = std::ffi::OsStr::from_bytes(hidden);
    match rustix::fs::mknodat(parent, name, FileType::CharacterDevice, Mode::empty(), 0) {
        Err(rustix::io::Errno::EXIST) => {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            match rustix::fs::openat(parent, name, flags, Mode::empty()) {
                Ok(own) => hide_below(&own),
                Err(_) => Ok(()),
            }
        }
        result => result.map_err(Into::into),
    }
}

/// Marks the directory as opaque: the contents of lower layers are hidden.
fn hide_below(dir: &OwnedFd) -> io::Result<()> {
    rustix::fs::fsetxattr(dir, crate::xattr::opaque_attribute(), b"y", XattrFlags::empty()).map_err(Into::into)
}

pub fn remove(parent: &OwnedFd, name: &std::ffi::OsStr) -> io::Result<()> {
    stead_io::tree::remove_at(parent, name)
}

fn add_node(entry: &Member, parent: &OwnedFd, name: &std::ffi::OsStr, kind: EntryType) -> io::Result<()> {
    let kind = match kind {
        EntryType::Char => FileType::CharacterDevice,
        EntryType::Block => FileType::BlockDevice,
        _ => FileType::Fifo,
    };
    let mode = Mode::from_raw_mode(entry.mode);
    rustix::fs::mknodat(parent, name, kind, mode, rustix::fs::makedev(entry.device.0, entry.device.1))?;
    let (uid, gid) = owner(entry)?;
    rustix::fs::chownat(parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)?;
    rustix::fs::chmodat(parent, name, mode, AtFlags::empty())?;
    rustix::fs::utimensat(parent, name, &times(entry), AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(())
}

/// Sets the owner first, because changing it clears setuid bits and capabilities.
fn set_attributes(entry: &Member, fd: BorrowedFd<'_>, is_image: bool) -> io::Result<()> {
    let (uid, gid) = owner(entry)?;
    rustix::fs::fchown(fd, Some(uid), Some(gid))
        .map_err(|error| stead_io::user::require_mapped(uid.as_raw(), &[gid.as_raw()]).err().unwrap_or(error.into()))?;
    rustix::fs::fchmod(fd, Mode::from_raw_mode(entry.mode))?;
    for (name, value) in &entry.attributes {
        // Attributes of overlayfs are not the image's to set.
        let is_reserved = is_image && (name.starts_with("trusted.overlay.") || name.starts_with("user.overlay."));
        if !is_reserved && name != DEFAULT_ACL {
            set_attribute(fd, name, value)?;
        }
    }
    Ok(())
}

fn set_attribute(fd: BorrowedFd<'_>, name: &str, value: &[u8]) -> io::Result<()> {
    match rustix::fs::fsetxattr(fd, name, value, XattrFlags::empty()) {
        // The file system does not support them, for instance SELinux labels.
        Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
        Err(rustix::io::Errno::PERM) if name == "security.selinux" && stead_io::user::is_mapped() => Ok(()),
        result => Ok(result?),
    }
}

fn owner(entry: &Member) -> io::Result<(Uid, Gid)> {
    let narrow = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).ok_or(io::ErrorKind::InvalidData);
    Ok((Uid::from_raw(narrow(entry.uid)?), Gid::from_raw(narrow(entry.gid)?)))
}

fn times(entry: &Member) -> Timestamps {
    let at = Timespec { tv_sec: entry.modified.0, tv_nsec: entry.modified.1.into() };
    Timestamps { last_access: at, last_modification: at }
}

/// Waits until everything written below `dir` is on disk.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    let fd = rustix::fs::openat(CWD, dir, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::fs::syncfs(&fd).map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileTypeExt, MetadataExt};

    use super::*;
    use crate::digest::sha256;

    fn entry(builder: &mut tar::Builder<Vec<u8>>, kind: EntryType, path: &str, link: &str, mode: u32, data: &[u8]) {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(7);
        header.set_gid(8);
        header.set_mtime(1_000_000_000);
        header.set_size(data.len() as u64);
        // `set_path` would reject the paths that this test needs.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_cksum();
        builder.append(&header, data).unwrap();
    }

    fn dir(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-unpack-{}-{name}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(dir.join("layer")).unwrap();
        dir
    }

    #[test]
    #[ignore = "needs root"]
    fn modes_owners_links_and_whiteouts_are_preserved() {
        let dir = dir("keeps");
        let mut tar = tar::Builder::new(Vec::new());
        entry(&mut tar, EntryType::Directory, "usr/bin/", "", 0o755, b"");
        entry(&mut tar, EntryType::Regular, "usr/bin/su", "", 0o4755, b"setuid");
        entry(&mut tar, EntryType::Symlink, "bin", "/usr/bin", 0o777, b"");
        entry(&mut tar, EntryType::Regular, "bin/sh", "", 0o755, b"through an absolute link");
        entry(&mut tar, EntryType::Link, "usr/bin/again", "usr/bin/su", 0o755, b"");
        entry(&mut tar, EntryType::Regular, "etc/.wh.passwd", "", 0o644, b"");
        entry(&mut tar, EntryType::Regular, "var/.wh..wh..opq", "", 0o644, b"");
        let bytes = tar.into_inner().unwrap();
        let unpacked = unpack(&bytes[..], &dir.join("layer")).unwrap();
        assert_eq!(unpacked.diff_id, sha256(&bytes));
        let meta = |path: &str| std::fs::symlink_metadata(dir.join("layer").join(path)).unwrap();
        assert_eq!(
            (meta("usr/bin/su").mode() & 0o7777, meta("usr/bin/su").uid(), meta("usr/bin/su").gid()),
            (0o4755, 7, 8)
        );
        assert_eq!(meta("usr/bin/again").ino(), meta("usr/bin/su").ino());
        assert_eq!(meta("usr/bin").mtime(), 1_000_000_000);
        assert_eq!(std::fs::read(dir.join("layer/usr/bin/sh")).unwrap(), b"through an absolute link");
        assert!(meta("etc/passwd").file_type().is_char_device() && meta("etc/passwd").rdev() == 0);
        let mut value = [0; 4];
        let n = rustix::fs::getxattr(dir.join("layer/var"), "trusted.overlay.opaque", &mut value[..]).unwrap();
        assert_eq!(&value[..n], b"y");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn a_whiteout_hides_only_files_of_lower_layers() {
        let dir = dir("whiteouts");
        let mut tar = tar::Builder::new(Vec::new());
        entry(&mut tar, EntryType::Regular, "etc/.wh.first", "", 0o644, b"");
        entry(&mut tar, EntryType::Directory, "etc/first/", "", 0o750, b"");
        entry(&mut tar, EntryType::Directory, "etc/second/", "", 0o750, b"");
        entry(&mut tar, EntryType::Regular, "etc/.wh.second", "", 0o644, b"");
        entry(&mut tar, EntryType::Regular, "etc/file", "", 0o644, b"own");
        entry(&mut tar, EntryType::Regular, "etc/.wh.file", "", 0o644, b"");
        unpack(&tar.into_inner().unwrap()[..], &dir.join("layer")).unwrap();
        for name in ["first", "second"] {
            let mut value = [0; 4];
            let path = dir.join("layer/etc").join(name);
            assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o7777, 0o750, "{name}");
            let hides = rustix::fs::getxattr(&path, "trusted.overlay.opaque", &mut value[..]);
            assert_eq!(hides.map(|n| value[..n].to_vec()), Ok(b"y".to_vec()), "{name}");
        }
        assert_eq!(std::fs::read(dir.join("layer/etc/file")).unwrap(), b"own");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn old_and_rare_kinds_of_entries_are_unpacked() {
        let dir = dir("rare");
        std::fs::create_dir_all(dir.join("from")).unwrap();
        std::fs::write(dir.join("from/caps"), "x").unwrap();
        // File capabilities (chown, fowner) that contain a newline byte.
        let capability = [1, 0, 0, 2, b'\n', 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        rustix::fs::setxattr(dir.join("from/caps"), "security.capability", &capability, XattrFlags::empty()).unwrap();
        rustix::fs::mknodat(CWD, dir.join("from/fifo"), FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
        for format in ["gnu", "pax"] {
            let (options, layer) = (["--xattrs", "--xattrs-include=*"], dir.join(format));
            let mut tar = std::process::Command::new("tar");
            let made = tar
                .args(&options[..if format == "pax" { 2 } else { 0 }])
                .args([&format!("--format={format}"), "-cf", "-", "."])
                .current_dir(dir.join("from"))
                .output();
            std::fs::create_dir_all(&layer).unwrap();
            unpack(&made.unwrap().stdout[..], &layer).unwrap_or_else(|error| panic!("{format}: {error}"));
            assert!(std::fs::symlink_metadata(layer.join("fifo")).unwrap().file_type().is_fifo());
        }
        let mut value = [0; 64];
        let n = rustix::fs::getxattr(dir.join("pax/caps"), "security.capability", &mut value[..]).unwrap();
        assert_eq!(value[..n], capability);
        let mut tar = tar::Builder::new(Vec::new());
        entry(&mut tar, EntryType::Regular, "old/", "", 0o750, b"");
        unpack(&tar.into_inner().unwrap()[..], &dir.join("layer")).unwrap();
        assert!(dir.join("layer/old").is_dir());
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn nothing_is_written_outside_the_layer() {
        let dir = dir("stays");
        std::fs::write(dir.join("victim"), "safe").unwrap();
        for (kind, path, link) in [
            (EntryType::Regular, "../victim", ""),
            (EntryType::Regular, "a/../../victim", ""),
            (EntryType::Link, "stolen", "../victim"),
        ] {
            let mut tar = tar::Builder::new(Vec::new());
            entry(&mut tar, kind, path, link, 0o644, if link.is_empty() { b"bad" } else { b"" });
            let error = unpack(&tar.into_inner().unwrap()[..], &dir.join("layer")).err().unwrap();
            assert!(error.to_string().contains("leads out of the layer"), "{error}");
        }
        // A symlink in the layer can at most lead to the root of the layer.
        let mut tar = tar::Builder::new(Vec::new());
        entry(&mut tar, EntryType::Symlink, "up", "../../..", 0o777, b"");
        entry(&mut tar, EntryType::Regular, "up/victim", "", 0o644, b"bad");
        unpack(&tar.into_inner().unwrap()[..], &dir.join("layer")).unwrap();
        assert_eq!(std::fs::read_to_string(dir.join("victim")).unwrap(), "safe");
        assert_eq!(std::fs::read_to_string(dir.join("layer/victim")).unwrap(), "bad");
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn the_diff_id_of_a_compressed_layer_is_the_digest_of_the_plain_stream() {
        use std::io::Write;
        let mut tar = tar::Builder::new(Vec::new());
        entry(&mut tar, EntryType::Regular, "f", "", 0o644, b"x");
        let plain = tar.into_inner().unwrap();
        let mut gz = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gz.write_all(&plain).unwrap();
        let zst = zstd::encode_all(&plain[..], 1).unwrap();
        for (name, bytes) in [("gz", gz.finish().unwrap()), ("zst", zst)] {
            let dir = dir(name);
            assert_eq!(unpack(&bytes[..], &dir.join("layer")).unwrap().diff_id, sha256(&plain));
            std::fs::remove_dir_all(dir).unwrap();
        }
    }
}
