//! Shows a container the node's `/dev`, which storage drivers ask for to see the disks that are attached while they
//! run.
//!
//! libcontainer fills whatever is mounted at `/dev` with its own links and devices, and must not do that to the node's.
//! So the node's directory waits at [`STAGED`], and an OCI hook moves it into place afterwards.

use std::io;
use std::path::Path;

use rustix::fs::CWD;
use rustix::mount::{MountPropagationFlags, MoveMountFlags, OpenTreeFlags, mount_change, move_mount, open_tree};

pub const STAGED: &str = "/dev/.node";

/// Runs in the container's mount namespace, before its root changes to `root`.
pub fn main(root: &Path) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::AT_RECURSIVE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let dev = root.join("dev");
    // A link in the image would lead out of the container's root.
    if dev.is_symlink() {
        return Err(io::Error::other("/dev is a symbolic link in the image"));
    }
    let mut own = Vec::new();
    for path in
        ["pts", "shm", "mqueue", "termination-log"].map(|name| dev.join(name)).into_iter().filter(|path| path.exists())
    {
        own.push((open_tree(CWD, &path, flags)?, path));
    }
    let of_node = open_tree(CWD, root.join(STAGED.trim_start_matches('/')), flags)?;
    move_mount(&of_node, "", CWD, &dev, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    // Otherwise the pod's shared memory and terminals could cover the node's.
    mount_change(&dev, MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    for (tree, path) in own.iter().filter(|(_, path)| path.exists()) {
        move_mount(tree, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    }
    Ok(())
}
