//! Enforces the size of a provisioned volume: with a quota group on btrfs, and with a project quota on XFS and ext4.
//!
//! A limit applies to a subvolume or a project. A directory becomes one before its first mount, whether it is new, a
//! copy or restored from a backup: its contents are copied into an empty one, because not every kind of file can be
//! moved into a project.
//! Guarantee: the two change places in one step, so a crash leaves one of them whole.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_file_tree::copy;

use crate::{record, sys};

/// The inode of the root of every subvolume.
const SUBVOLUME_INODE: u64 = 256;
const NO_SUBVOLUME_LIMIT: u64 = u64::MAX;
const NO_PROJECT_LIMIT: u64 = 0;
/// The ids of projects begin here, far above those that people and the kubelet choose.
const FIRST_PROJECT: u32 = 1 << 30;

pub fn enforce(directory: &Path, bytes: u64) -> io::Result<()> {
    // Several nodes may mount a shared volume at once.
    static CONVERSION: Mutex<()> = Mutex::new(());
    let _alone = CONVERSION.lock().unwrap_or_else(PoisonError::into_inner);
    if is_btrfs(directory) { limit_subvolume(directory, bytes) } else { limit_project(directory, bytes) }
}

/// Removes the limit, if there is one: deleting files takes room, too, and the id of a project becomes free.
pub fn lift(directory: &Path) {
    let Ok(root) = File::open(directory) else { return };
    if is_btrfs(directory) && is_subvolume(directory) {
        let _ = sys::limit_subvolume(root.as_fd(), NO_SUBVOLUME_LIMIT);
    } else if let Some(project) = own_project(directory) {
        let _ = sys::limit_project(root.as_fd(), project, NO_PROJECT_LIMIT);
    }
}

pub fn is_possible(directory: &Path) -> bool {
    is_btrfs(directory) || File::open(directory).is_ok_and(|open| sys::enforces_project_quotas(open.as_fd()))
}

fn cannot(why: &str) -> io::Error {
    io::Error::other(format!("the size of the volume cannot be enforced: {why}"))
}

fn limit_subvolume(directory: &Path, bytes: u64) -> io::Result<()> {
    if !is_subvolume(directory) {
        convert(directory, |parent, fresh| {
            sys::create_subvolume(parent.as_fd(), fresh.file_name().unwrap_or_default().as_bytes())
        })?;
    }
    sys::limit_subvolume(File::open(directory)?.as_fd(), bytes).map_err(|error| match error.kind() {
        io::ErrorKind::NotConnected => {
            cannot(&format!("quotas are off; run `btrfs quota enable {}`", directory.display()))
        }
        _ => error,
    })
}

fn is_btrfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| found.f_type == libc::BTRFS_SUPER_MAGIC)
}

fn is_subvolume(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.ino() == SUBVOLUME_INODE)
}

fn limit_project(directory: &Path, bytes: u64) -> io::Result<()> {
    let file_system = File::open(directory.join(".."))?;
    if !sys::enforces_project_quotas(file_system.as_fd()) {
        return Err(cannot(
            "its file system is neither btrfs, nor XFS or ext4 mounted with prjquota; use a class without enforceSize, or volumeMode: Block",
        ));
    }
    let project = match own_project(directory) {
        Some(project) => project,
        None => {
            let project = free_project(&file_system, directory)?;
            convert(directory, |_, fresh| {
                fs::create_dir(fresh)?;
                sys::set_project(File::open(fresh)?.as_fd(), project)
            })?;
            project
        }
    };
    sys::limit_project(file_system.as_fd(), project, bytes)
}

/// The project of a directory, unless it is none of ours or that of its parent.
fn own_project(directory: &Path) -> Option<u32> {
    let of = |path: &Path| sys::project_of(File::open(path).ok()?.as_fd()).ok();
    of(directory).filter(|project| *project >= FIRST_PROJECT && Some(*project) != of(&directory.join("..")))
}

/// An id without files and limits. The search begins at a hash of the name, so that clusters on one file system do not
/// race for an id.
fn free_project(file_system: &File, directory: &Path) -> io::Result<u32> {
    let hash = stead_api::fnv1a(directory.as_os_str().as_bytes()) as u32;
    for project in FIRST_PROJECT + hash % FIRST_PROJECT..u32::MAX {
        if !sys::is_project_used(file_system.as_fd(), project)? {
            return Ok(project);
        }
    }
    Err(cannot("no project id is free"))
}

fn convert(directory: &Path, create: impl FnOnce(&File, &Path) -> io::Result<()>) -> io::Result<()> {
    let (fresh, parent) = (copy::partial(directory), File::open(directory.join(".."))?);
    record::remove_all(&fresh)?;
    create(&parent, &fresh)?;
    copy::fill(directory, &fresh).inspect_err(|_| drop(record::remove_all(&fresh)))?;
    rustix::fs::syncfs(&parent)?;
    renameat_with(CWD, &fresh, CWD, directory, RenameFlags::EXCHANGE)?;
    parent.sync_all()?;
    record::remove_all(&fresh)
}
