//! Idmapped mounts for pods with `hostUsers: false`: files that belong to root on disk belong to the pod's root in its
//! containers.
//!
//! Guarantees: the owners on disk are the same with and without a user namespace.
//! Upstream: idmapped mounts, see mount_setattr(2). Container runtimes also map layers and volumes, and give the
//! writable layer to the pod's ids.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::chown;
use std::path::{Component, Path, PathBuf};

use rustix::fs::AtFlags;
use rustix::mount::MountPropagationFlags;
use rustix::process::{Gid, Uid};

use crate::mount::{attach, open_tree};
use crate::{mount, sys};

/// Mounts a root file system like [`mount::overlay`], for a pod whose root has the uid `first` on the machine.
pub fn overlay(
    layers: &[PathBuf],
    dir: &Path,
    target: &Path,
    (users, first): (&Path, u32),
    no_devices: bool,
) -> io::Result<()> {
    let stacked = std::thread::scope(|scope| {
        let stack = || {
            // In a mount namespace of this thread, the layers can get mapped owners and keep their paths.
            sys::unshare(libc::CLONE_NEWNS)?;
            rustix::mount::mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
            let users = File::open(users)?;
            let parents: BTreeSet<&Path> = layers.iter().filter_map(|layer| layer.parent()).collect();
            for parent in parents {
                let tree = open_tree(parent, false)?;
                map_owners(&tree, &users, parent)?;
                attach(&tree, parent)?;
            }
            let upper = dir.join("upper");
            fs::create_dir_all(&upper)?;
            chown(&upper, Some(first), Some(first))?;
            mount::overlay(layers, &upper, &dir.join("work"), target, no_devices)?;
            open_tree(target, false)
        };
        let thread = std::thread::Builder::new().name("layers".into()).spawn_scoped(scope, stack)?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the overlay thread panicked")))
    })?;
    attach(&stacked, target)
}

/// Gives the directories on the path `inner` that were just created as root of the machine to the pod's root.
pub fn chown_created(root: &Path, inner: &Path, first: u32) -> io::Result<()> {
    let mut path = PathBuf::new();
    for part in inner.components().filter(|part| matches!(part, Component::Normal(_))) {
        path.push(part);
        let found = mount::open_or_make(root, &path, 0o755)?;
        // Files of the image never belong to root of the machine here.
        if rustix::fs::fstat(&found)?.st_uid == 0 {
            let (uid, gid) = (Uid::from_raw(first), Gid::from_raw(first));
            rustix::fs::chownat(&found, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        }
    }
    Ok(())
}

pub(crate) fn map_owners(tree: &OwnedFd, users: &File, source: &Path) -> io::Result<()> {
    sys::map_owners(tree.as_fd(), users.as_fd()).map_err(|e| {
        let hint = match e.raw_os_error() {
            Some(libc::EINVAL) => " (maybe the filesystem used doesn't support idmap mounts on this kernel?)",
            _ => "",
        };
        io::Error::new(e.kind(), format!("failed to set MOUNT_ATTR_IDMAP on {}: {e}{hint}", source.display()))
    })
}
