//! The files that paused processes can change without the kernel telling of it: those that they have open or mapped.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// Files by their inode numbers alone: on btrfs, `/proc` names another device than `stat` does.
#[derive(Debug, Default)]
pub struct Writers {
    open: HashSet<u64>,
    mapped: HashSet<u64>,
}

impl Writers {
    /// Adds the files of a process. One that has ended has none.
    pub fn add_process(&mut self, pid: i32) -> io::Result<()> {
        // The first thread may have ended before the others, and then shows nothing.
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let maps = match fs::read(thread.path().join("maps")) {
                Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => continue,
                maps => maps?,
            };
            if maps.is_empty() {
                continue;
            }
            for (inode, is_writable) in String::from_utf8_lossy(&maps).lines().filter_map(shared_mapping) {
                self.open.insert(inode);
                self.mapped.extend(is_writable.then_some(inode));
            }
            let descriptors = fs::read_dir(thread.path().join("fd")).into_iter().flatten().flatten();
            descriptors.for_each(|descriptor| self.add_file(&descriptor.path()));
            break;
        }
        Ok(())
    }

    /// Adds a file that somebody has open.
    pub fn add_file(&mut self, path: &Path) {
        self.open.extend(fs::metadata(path).map(|meta| meta.ino()));
    }

    pub(super) fn has_open(&self, inode: u64) -> bool {
        self.open.contains(&inode)
    }

    /// Whether the file is mapped for writing, so that its times say nothing.
    pub(super) fn has_mapped(&self, inode: u64) -> bool {
        self.mapped.contains(&inode)
    }
}

/// The inode of a line of `/proc/PID/maps` if writes would reach the file, and whether the process may write now.
fn shared_mapping(line: &str) -> Option<(u64, bool)> {
    let mut fields = line.split_ascii_whitespace();
    let permissions = fields.nth(1).filter(|permissions| permissions.ends_with('s'))?;
    Some((fields.nth(2)?.parse().ok()?, permissions.contains('w')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shared_mappings_reach_their_file() {
        let line = |permissions: &str| format!("7f00-7f10 {permissions} 00000000 fe:00 4711    /data/a b (deleted)");
        let found = ["rw-s", "r--s", "rw-p"].map(|permissions| shared_mapping(&line(permissions)));
        assert_eq!(found, [Some((4711, true)), Some((4711, false)), None]);
    }
}
