//! `fsGroup`: gives the files of a volume to a group of the pod.
//!
//! Guarantees: permission bits are only added, never removed. A file that cannot be changed does not prevent changing
//! the others, nor the start of the pod.
//! Upstream: pkg/volume/volume_linux.go.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};

use stead_node::action::FsGroup;

use crate::host::warn;

/// Makes all files of a tree readable and writable for the group, and new files inherit it.
pub fn apply(root: &Path, group: FsGroup) -> io::Result<()> {
    // The path may be a symlink.
    let root = fs::canonicalize(root)?;
    let meta = fs::metadata(&root)?;
    let fits = meta.is_dir() && meta.gid() == group.gid && meta.mode() & 0o2770 == 0o2770;
    if group.only_on_root_mismatch && fits {
        return Ok(());
    }
    let mut walk = Walk { gid: group.gid, refused: None };
    walk.change(&root)?;
    if let Some((path, why)) = walk.refused {
        warn(format_args!("cannot apply fsGroup {} to {}: {why}", group.gid, path.display()));
    }
    Ok(())
}

struct Walk {
    gid: u32,
    /// The first file that could not be changed, and why.
    refused: Option<(PathBuf, io::Error)>,
}

impl Walk {
    /// A missing file is no error, because another pod may be using the volume.
    fn change(&mut self, path: &Path) -> io::Result<()> {
        match self.change_tree(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Changes a directory after its contents, so that after an interruption the root still shows that the work is
    /// incomplete.
    fn change_tree(&mut self, path: &Path) -> io::Result<()> {
        let meta = fs::symlink_metadata(path)?;
        if meta.is_dir() {
            for entry in fs::read_dir(path)? {
                self.change(&entry?.path())?;
            }
        }
        if let Err(e) = self.change_one(path, &meta) {
            self.refused.get_or_insert((path.to_path_buf(), e));
        }
        Ok(())
    }

    fn change_one(&self, path: &Path, meta: &fs::Metadata) -> io::Result<()> {
        if meta.gid() != self.gid {
            lchown(path, None, Some(self.gid))?;
        }
        if meta.is_symlink() {
            return Ok(());
        }
        let wanted = meta.mode() | 0o660 | if meta.is_dir() { 0o2110 } else { 0 };
        // Changing the group may have cleared setuid and setgid bits.
        if wanted & 0o7777 != meta.mode() & 0o7777 || meta.gid() != self.gid {
            fs::set_permissions(path, fs::Permissions::from_mode(wanted & 0o7777))?;
        }
        Ok(())
    }
}
