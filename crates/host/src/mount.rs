//! Mounts and the volumes of pods. Root file systems are in [`overlay`], mapped owners in [`idmap`], images as volumes
//! in [`image_volume`], NFS in [`nfs`].
//!
//! Guarantees: functions named "ensure" change nothing if everything is as requested. The files of one volume are
//! replaced atomically, by the symlink `..data`. A subPath cannot leave its volume, whatever symlinks a container
//! creates there: the kernel refuses to resolve it beyond the volume, and the result is pinned by a bind mount.
//! Upstream: the kubelet's AtomicWriter, SetVolumeOwnership, hostPath type checks and subPath handling.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use jiff::Timestamp;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags};
use rustix::mount::{MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags};
use stead_node::action::{FileContent, FsGroup, HostPathKind, Volume, VolumeSource};

pub mod blank;
mod device_use;
pub mod fs_group;
pub mod idmap;
pub mod image_volume;
pub mod local;
pub mod loop_device;
pub mod nfs;
pub mod nfs_directory;
pub mod overlay;
pub mod quota;
mod table;

pub use overlay::overlay;

fn mount(source: &str, kind: &str, target: &Path, flags: MountFlags, data: &str) -> rustix::io::Result<()> {
    let data = std::ffi::CString::new(data).map_err(|_| rustix::io::Errno::INVAL)?;
    rustix::mount::mount(source, target, kind, flags, Some(data.as_c_str()))
}

/// Mounts a tmpfs, unless something is mounted there.
pub fn tmpfs(target: &Path, options: &str, flags: MountFlags) -> io::Result<()> {
    if is_mount_point(target)? {
        return Ok(());
    }
    fs::create_dir_all(target)?;
    mount("tmpfs", "tmpfs", target, flags, options)?;
    // Without mount propagation, even if `/` of the machine is shared.
    rustix::mount::mount_change(target, MountPropagationFlags::PRIVATE)?;
    Ok(())
}

/// Mounts a file system of huge pages, unless something is mounted there.
fn hugetlbfs(target: &Path, page_bytes: u64) -> io::Result<()> {
    if is_mount_point(target)? {
        return Ok(());
    }
    fs::create_dir_all(target)?;
    let options = format!("pagesize={page_bytes},mode=777");
    Ok(mount("nodev", "hugetlbfs", target, MountFlags::NOSUID | MountFlags::NODEV, &options)?)
}

pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    let flags = rustix::fs::StatxFlags::BASIC_STATS;
    match rustix::fs::statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, flags) {
        Ok(stat) => Ok(stat.stx_attributes.contains(rustix::fs::StatxAttributes::MOUNT_ROOT)),
        Err(rustix::io::Errno::NOENT) => Ok(false),
        Err(e) => Err(e.into()),
    }
}

/// Unmounts everything at this mount point, including the mounts below. It is no error if there is none.
pub fn unmount(target: &Path) -> io::Result<()> {
    while is_mount_point(target)? {
        match rustix::mount::unmount(target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            Ok(()) | Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

/// The mount points at or below a path, deepest first.
pub fn mounts_below(path: &Path) -> io::Result<Vec<PathBuf>> {
    // mountinfo contains paths without symlinks.
    let path = match fs::canonicalize(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
        path => path?,
    };
    let mut below = table::read()?;
    below.retain(|mount| mount.point.starts_with(&path));
    Ok(below.into_iter().rev().map(|mount| mount.point).collect())
}

/// Where a volume is mounted for one pod.
pub fn pod_mount(pod_run: &Path, volume: &str) -> PathBuf {
    pod_run.join("volumes").join(volume)
}

/// The path of a volume on the node, unless `csi.rs` chooses it.
pub fn volume_path(volume: &Volume, sandbox: &Path, pod_run: &Path) -> PathBuf {
    match &volume.source {
        VolumeSource::EmptyDir => sandbox.join("volumes").join(&volume.name),
        VolumeSource::Memory { .. }
        | VolumeSource::HugePages { .. }
        | VolumeSource::Files { .. }
        | VolumeSource::Nfs(_)
        | VolumeSource::Csi(_) => pod_mount(pod_run, &volume.name),
        VolumeSource::HostPath { path, .. } | VolumeSource::Directory { path, .. } => path.clone(),
        VolumeSource::Local(source) if local::is_device(source) => pod_mount(pod_run, &volume.name),
        VolumeSource::Local(source) => source.path.clone(),
        VolumeSource::Block { device } => device.clone(),
        VolumeSource::Disk { path, .. } => path.join(loop_device::FILE),
    }
}

/// Refuses the volumes that an ordinary user cannot mount.
pub fn check_privileges(source: &VolumeSource) -> io::Result<()> {
    crate::rootless::require_root(match source {
        VolumeSource::Disk { .. } | VolumeSource::Block { .. } => "a block volume",
        VolumeSource::Local(source) if local::is_device(source) => "a volume on a block device",
        VolumeSource::Nfs(_) => "an NFS volume",
        VolumeSource::HugePages { .. } => "a volume of huge pages",
        VolumeSource::Directory { limit: Some(_), .. } => "an enforced size",
        _ => return Ok(()),
    })
}

/// Creates a volume and, for a mounted one, mounts it; `pod_run` is the pod's tmpfs. If containers may already use the
/// volume (`is_in_use`), owners and modes of its files are not changed.
pub fn ensure_volume(volume: &Volume, at: &Path, pod_run: &Path, is_in_use: bool, now: Timestamp) -> io::Result<()> {
    match &volume.source {
        VolumeSource::EmptyDir => return make_empty_directory(at, volume.fs_group),
        VolumeSource::Memory { size_bytes } => {
            let size = size_bytes.map(|n| format!(",size={n}")).unwrap_or_default();
            let root = volume.fs_group.map_or("mode=1777".into(), |group| format!("mode=3777,gid={}", group.gid));
            return tmpfs(at, &format!("{root}{size}"), MountFlags::empty());
        }
        VolumeSource::HugePages { page_bytes } => hugetlbfs(at, *page_bytes)?,
        VolumeSource::Directory { path, limit } => {
            make_persistent_directory(path)?;
            limit.map_or(Ok(()), |bytes| quota::enforce(path, bytes))?;
        }
        VolumeSource::Disk { path, bytes } => {
            return make_persistent_directory(path).and_then(|()| loop_device::ensure(path, *bytes));
        }
        VolumeSource::Local(source) => {
            return local::ensure(source, &pod_mount(pod_run, &volume.name), volume.fs_group.filter(|_| !is_in_use));
        }
        VolumeSource::HostPath { kind, .. } => return ensure_host_path(at, *kind),
        // Its driver has mounted it.
        VolumeSource::Csi(_) => return Ok(()),
        VolumeSource::Nfs(export) => return nfs::ensure(export, at),
        VolumeSource::Block { device } => {
            return match fs::metadata(device) {
                Ok(meta) if meta.file_type().is_block_device() => Ok(()),
                Ok(_) => Err(io::Error::other(format!("{} is not a block device", device.display()))),
                Err(e) => Err(io::Error::new(e.kind(), format!("{}: {e}", device.display()))),
            };
        }
        VolumeSource::Files { files } => return write_files(at, files, volume.fs_group, now),
    }
    match volume.fs_group {
        Some(group) if !is_in_use => fs_group::apply(at, group),
        _ => Ok(()),
    }
}

/// Creates an emptyDir under a temporary name and renames it when it is complete. An existing one is not changed.
fn make_empty_directory(at: &Path, group: Option<FsGroup>) -> io::Result<()> {
    if at.is_dir() {
        return Ok(());
    }
    // Volume names contain no dots, so this name is free.
    let fresh = at.with_extension("new");
    make_directory(&fresh, 0o777)?;
    if let Some(group) = group {
        fs_group::apply(&fresh, group)?;
    }
    fs::rename(&fresh, at)
}

/// Removes the permissions of other users from a directory of the cluster, which earlier releases did not set.
/// Containers can still access their files, because a bind mount does not need access to the parents of its source.
pub fn restrict_to_owner(directory: &Path) -> io::Result<()> {
    let mode = fs::metadata(directory)?.mode();
    if mode & 0o077 == 0 {
        return Ok(());
    }
    fs::set_permissions(directory, fs::Permissions::from_mode(mode & 0o700))
}

/// Creates a directory with this mode. The mode of an existing directory is not changed.
fn make_directory(path: &Path, mode: u32) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(path).map_err(|e| io::Error::new(e.kind(), format!("create {}: {e}", path.display())))?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Creates the directory of a persistent volume and syncs its parents: what is written to it must not be lost because a
/// power failure removed the directory.
pub fn make_persistent_directory(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), crate::volumes_disk::require)?;
    let kept = path.ancestors().find(|ancestor| ancestor.is_dir()).map(Path::to_path_buf);
    make_directory(path, 0o777)?;
    let made = path.ancestors().take_while(|ancestor| Some(*ancestor) != kept.as_deref());
    made.filter_map(Path::parent).try_for_each(|parent| fs::File::open(parent)?.sync_all())
}

fn ensure_host_path(path: &Path, kind: HostPathKind) -> io::Result<()> {
    let meta = fs::metadata(path);
    match (kind, &meta) {
        (HostPathKind::DirectoryOrCreate, Err(e)) if e.kind() == io::ErrorKind::NotFound => {
            return make_directory(path, 0o755);
        }
        (HostPathKind::FileOrCreate, Err(e)) if e.kind() == io::ErrorKind::NotFound => {
            fs::File::options().create(true).append(true).open(path)?;
            return fs::set_permissions(path, fs::Permissions::from_mode(0o644));
        }
        // Container runtimes create a directory if the path does not exist.
        (HostPathKind::Any, Err(e)) if e.kind() == io::ErrorKind::NotFound => return make_directory(path, 0o755),
        (HostPathKind::Any, _) => return Ok(()),
        _ => {}
    }
    let file_type = meta.ok().map(|m| m.file_type());
    let (fits, what): (fn(&fs::FileType) -> bool, &str) = match kind {
        HostPathKind::Directory | HostPathKind::DirectoryOrCreate => (fs::FileType::is_dir, "a directory"),
        HostPathKind::File | HostPathKind::FileOrCreate => (fs::FileType::is_file, "a file"),
        HostPathKind::Socket => (|t| t.is_socket(), "a socket file"),
        HostPathKind::CharDevice => (|t| t.is_char_device(), "a character device"),
        HostPathKind::BlockDevice => (|t| t.is_block_device(), "a block device"),
        HostPathKind::Any => (|_| true, ""),
    };
    match file_type.is_some_and(|t| fits(&t)) {
        true => Ok(()),
        false => Err(io::Error::other(format!("hostPath type check failed: {} is not {what}", path.display()))),
    }
}

const DATA: &str = "..data";

/// Replaces all files of a volume atomically.
fn write_files(
    dir: &Path,
    files: &BTreeMap<String, FileContent>,
    fs_group: Option<FsGroup>,
    now: Timestamp,
) -> io::Result<()> {
    if let Some(bad) = files.keys().find(|key| !is_inner_path(key)) {
        return Err(io::Error::other(format!("invalid path {bad:?} in a volume")));
    }
    fs::create_dir_all(dir)?;
    if let Some(group) = fs_group {
        lchown(dir, None, Some(group.gid))?;
    }
    fs::set_permissions(dir, fs::Permissions::from_mode(if fs_group.is_some() { 0o3777 } else { 0o1777 }))?;
    let current = fs::read_link(dir.join(DATA)).ok();
    if let Some(current) = &current
        && has_files(&dir.join(current), files)?
    {
        return link_names(dir, files);
    }
    let name = format!("..{}", now.strftime("%Y_%m_%d_%H_%M_%S.%9f"));
    let fresh = dir.join(&name);
    make_directory(&fresh, inner_mode(dir)?)?;
    for (path, content) in files {
        write_one(&fresh, path, content, fs_group)?;
    }
    let aside = dir.join("..data_tmp");
    let _ = fs::remove_file(&aside);
    symlink(&name, &aside)?;
    fs::rename(&aside, dir.join(DATA))?;
    link_names(dir, files)?;
    if let Some(old) = current {
        stead_io::tree::remove(dir.join(old))?;
    }
    Ok(())
}

/// The mode of the directories in a volume of files, which pass its `fsGroup` on.
fn inner_mode(volume: &Path) -> io::Result<u32> {
    Ok(0o755 | fs::metadata(volume)?.mode() & libc::S_ISGID)
}

fn write_one(fresh: &Path, path: &str, content: &FileContent, fs_group: Option<FsGroup>) -> io::Result<()> {
    let target = fresh.join(path);
    open_or_make(fresh, &Path::new(path).with_file_name(""), inner_mode(fresh)?)?;
    fs::write(&target, &content.data)?;
    lchown(&target, content.uid, fs_group.map(|g| g.gid))
        .map_err(|error| stead_io::user::require_mapped(content.uid.unwrap_or(0), &[]).err().unwrap_or(error))?;
    let readable = if fs_group.is_some() { 0o440 } else { 0 };
    fs::set_permissions(&target, fs::Permissions::from_mode(content.mode | readable))
}

fn is_inner_path(path: &str) -> bool {
    !path.is_empty()
        && !path.starts_with("..")
        && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

/// Whether the directory contains exactly these files, with the same contents and modes.
fn has_files(dir: &Path, files: &BTreeMap<String, FileContent>) -> io::Result<bool> {
    let mut found = BTreeSet::new();
    list_files(dir, Path::new(""), &mut found)?;
    // A mount point has no permissions.
    let is_mount_point =
        |path: &PathBuf| fs::metadata(dir.join(path)).is_ok_and(|meta| meta.len() == 0 && meta.mode() & 0o777 == 0);
    found.retain(|path| files.contains_key(path.to_string_lossy().as_ref()) || !is_mount_point(path));
    if found.len() != files.len() {
        return Ok(false);
    }
    for (path, content) in files {
        let target = dir.join(path);
        let Ok(meta) = fs::metadata(&target) else { return Ok(false) };
        let fits = meta.len() == content.data.len() as u64
            && meta.mode() & 0o7777 & !0o440 == content.mode & !0o440
            && content.uid.is_none_or(|uid| uid == meta.uid());
        if !fits || fs::read(&target)? != content.data {
            return Ok(false);
        }
    }
    Ok(true)
}

fn list_files(dir: &Path, prefix: &Path, found: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let path = prefix.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => list_files(&entry.path(), &path, found)?,
            false => drop(found.insert(path)),
        }
    }
    Ok(())
}

/// Creates the symlinks through `..data` that containers see, and removes those of deleted files.
fn link_names(dir: &Path, files: &BTreeMap<String, FileContent>) -> io::Result<()> {
    let wanted: BTreeSet<&str> = files.keys().filter_map(|path| path.split('/').next()).collect();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let text = name.to_string_lossy();
        // Other entries are mount points.
        if entry.file_type()?.is_symlink() && !text.starts_with("..") && !wanted.contains(text.as_ref()) {
            fs::remove_file(dir.join(&name))?;
        }
    }
    for name in wanted {
        match symlink(Path::new(DATA).join(name), dir.join(name)) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
            _ => {}
        }
    }
    Ok(())
}

/// Creates a mount point in a ConfigMap, Secret or projected volume, which is read-only in the container. In other
/// places the runtime creates it.
pub fn make_nested_mount_point(volume: &Path, inner: &Path, is_directory: bool) -> io::Result<()> {
    if !volume.join(DATA).is_symlink() {
        return Ok(());
    }
    let Some(name) = inner.file_name().filter(|_| !is_directory) else {
        return open_or_make(volume, inner, inner_mode(volume)?).map(drop);
    };
    let parent = open_or_make(volume, &inner.with_file_name(""), inner_mode(volume)?)?;
    match rustix::fs::mknodat(parent, name, rustix::fs::FileType::RegularFile, Mode::empty(), 0) {
        Err(rustix::io::Errno::EXIST) => Ok(()),
        made => Ok(made?),
    }
}

/// Resolves a subPath within its volume and pins the result with a bind mount at `pin`.
pub fn pin_sub_path(volume: &Path, sub_path: &str, pin: &Path) -> io::Result<()> {
    let inner = Path::new(sub_path);
    if inner.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(io::Error::other(format!("subPath {sub_path:?} must not be absolute or contain '..'")));
    }
    // Includes the sticky bit of the volume, and the setgid bit, so that new files belong to its group.
    let mode = fs::metadata(volume)?.mode() & 0o3777;
    let found = resolve_or_make(volume, inner, mode, ResolveFlags::BENEATH).map_err(|error| match error.kind() {
        io::ErrorKind::CrossesDevices => io::Error::other(format!("subPath {sub_path:?} is not within the volume")),
        _ => error,
    })?;
    let is_dir = rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode).is_dir();
    unmount(pin)?;
    if is_dir {
        fs::create_dir_all(pin)?;
    } else {
        if let Some(parent) = pin.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::File::options().create(true).append(true).open(pin)?;
    }
    bind_fd(found.as_fd(), pin)
}

/// Opens a path with `root` as `/`. Missing components are created as directories.
pub fn open_or_make(root: &Path, inner: &Path, mode: u32) -> io::Result<OwnedFd> {
    resolve_or_make(root, inner, mode, ResolveFlags::IN_ROOT)
}

fn resolve_or_make(root: &Path, inner: &Path, mode: u32, confinement: ResolveFlags) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::openat(CWD, root, flags | OFlags::DIRECTORY, Mode::empty())?;
    let resolve = confinement | ResolveFlags::NO_MAGICLINKS;
    let open = |path: &Path| {
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        rustix::fs::openat2(&root, path, flags, Mode::empty(), resolve)
    };
    match open(inner) {
        Err(rustix::io::Errno::NOENT) => {}
        found => return found.map_err(Into::into),
    }
    let mode = Mode::from_raw_mode(mode);
    let mut done = PathBuf::new();
    for part in inner.components().filter(|part| *part != Component::RootDir) {
        let above = open(&done)?;
        done.push(part);
        match rustix::fs::mkdirat(&above, part.as_os_str(), mode) {
            // mkdir applies the umask.
            Ok(()) => rustix::fs::chmodat(&above, part.as_os_str(), mode, AtFlags::empty())?,
            Err(rustix::io::Errno::EXIST) => {}
            Err(e) => return Err(e.into()),
        }
    }
    open(&done).map_err(Into::into)
}

/// Bind-mounts an open file or directory, wherever its path leads now.
pub fn bind_fd(source: std::os::fd::BorrowedFd<'_>, target: &Path) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH
        | OpenTreeFlags::AT_RECURSIVE;
    let tree = rustix::mount::open_tree(source, "", flags)?;
    attach(&tree, target)
}

/// A detached bind mount of a path.
pub(crate) fn open_tree(source: &Path, is_recursive: bool) -> io::Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    if is_recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    rustix::mount::open_tree(CWD, source, flags)
        .map_err(|e| io::Error::new(e.kind(), format!("mount {}: {}", source.display(), io::Error::from(e))))
}

pub(crate) fn attach(tree: &OwnedFd, target: &Path) -> io::Result<()> {
    Ok(rustix::mount::move_mount(tree.as_fd(), "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
}

/// Replaces all mounts by an empty tmpfs. The calling process must have a mount namespace of its own.
pub(crate) fn enter_empty_root() -> io::Result<()> {
    rustix::mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    let place = crate::run_dir("");
    mount("tmpfs", "tmpfs", &place, MountFlags::NOSUID | MountFlags::NODEV, "mode=755")?;
    rustix::process::chdir(&place)?;
    // The old root is now mounted on top of the new one.
    rustix::process::pivot_root(".", ".")?;
    rustix::mount::unmount(".", UnmountFlags::DETACH)?;
    Ok(rustix::process::chdir("/")?)
}

/// An open directory, named by its descriptor: the name is short, needs no escaping, and stays valid when the directory
/// is moved.
pub struct DirFd(OwnedFd);

impl DirFd {
    pub fn open(path: &Path) -> io::Result<DirFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(DirFd(rustix::fs::openat(CWD, path, flags, Mode::empty())?))
    }

    pub fn path(&self) -> String {
        format!("/proc/self/fd/{}", self.0.as_raw_fd())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dir(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-mount-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    fn files(list: &[(&str, &str)]) -> BTreeMap<String, FileContent> {
        let content = |text: &str| FileContent { data: text.as_bytes().to_vec(), mode: 0o640, uid: None };
        list.iter().map(|(path, text)| (path.to_string(), content(text))).collect()
    }

    fn show(dir: &Path) -> String {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.retain(|n| !n.starts_with(".."));
        names.iter().map(|n| format!("{n}>{} ", fs::read_link(dir.join(n)).unwrap().display())).collect()
    }

    #[test]
    fn files_are_replaced_atomically_through_one_symlink() {
        let dir = dir("files");
        let at = |s| Timestamp::new(s, 0).unwrap();
        write_files(&dir, &files(&[("a", "1"), ("sub/b", "2")]), None, at(1)).unwrap();
        assert_eq!(show(&dir), "a>..data/a sub>..data/sub ");
        assert_eq!(fs::read_to_string(dir.join("sub/b")).unwrap(), "2");
        assert_eq!(fs::metadata(dir.join("a")).unwrap().mode() & 0o777, 0o640);
        let before = fs::read_link(dir.join(DATA)).unwrap();
        write_files(&dir, &files(&[("a", "1"), ("sub/b", "2")]), None, at(2)).unwrap();
        assert_eq!(fs::read_link(dir.join(DATA)).unwrap(), before, "the same contents change nothing");
        write_files(&dir, &files(&[("a", "one")]), None, at(3)).unwrap();
        assert_eq!((show(&dir).as_str(), fs::read_to_string(dir.join("a")).unwrap().as_str()), ("a>..data/a ", "one"));
        assert!(!dir.join(before).exists());
        assert!(write_files(&dir, &files(&[("../x", "")]), None, at(4)).is_err());
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn a_sub_path_cannot_leave_its_volume() {
        let dir = dir("subpath");
        fs::create_dir_all(dir.join("volume/real")).unwrap();
        fs::write(dir.join("secret"), "no").unwrap();
        symlink("../../secret", dir.join("volume/escape")).unwrap();
        assert!(pin_sub_path(&dir.join("volume"), "../secret", &dir.join("pin")).is_err());
        symlink("..", dir.join("volume/up")).unwrap();
        symlink("/", dir.join("volume/top")).unwrap();
        for link in ["escape", "up", "top"] {
            let error = pin_sub_path(&dir.join("volume"), link, &dir.join("pin")).unwrap_err();
            assert_eq!(error.to_string(), format!("subPath {link:?} is not within the volume"));
        }
        pin_sub_path(&dir.join("volume"), "real/made", &dir.join("pin")).unwrap();
        fs::write(dir.join("pin/f"), "x").unwrap();
        assert_eq!(fs::read_to_string(dir.join("volume/real/made/f")).unwrap(), "x");
        unmount(&dir.join("pin")).unwrap();
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn fs_group_owns_the_tree() {
        let dir = dir("fsgroup");
        fs::create_dir(dir.join("d")).unwrap();
        fs::write(dir.join("d/f"), "").unwrap();
        fs::set_permissions(dir.join("d/f"), fs::Permissions::from_mode(0o600)).unwrap();
        fs_group::apply(&dir, FsGroup { gid: 1234, only_on_root_mismatch: true }).unwrap();
        let show = |p: &str| fs::metadata(dir.join(p)).map(|m| (m.gid(), format!("{:o}", m.mode() & 0o7777))).unwrap();
        assert_eq!(show("d/f"), (1234, "660".to_string()));
        assert_eq!(show("d"), (1234, "2775".to_string()));
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn host_path_types_are_checked() {
        let dir = dir("hostpath");
        let check = |kind| ensure_host_path(&dir.join("x"), kind).map_err(|e| e.to_string());
        let error = check(HostPathKind::File).unwrap_err();
        assert!(error.starts_with("hostPath type check failed: ") && error.ends_with(" is not a file"), "{error}");
        check(HostPathKind::DirectoryOrCreate).unwrap();
        check(HostPathKind::Directory).unwrap();
        assert!(check(HostPathKind::Socket).is_err());
        fs::remove_dir_all(dir).unwrap();
    }
}
