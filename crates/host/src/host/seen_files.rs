//! Looks at the files of the pods' claims.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use stead_file_tree::contents::has_files;
use stead_node::action::{MountedClaim, SeenClaim, WatchedClaim};
use stead_planner::seen_files::{Directory, Sight};

use super::Host;
use crate::volumes_disk::ask;

/// Overlayfs and FUSE, for example, may number a directory anew at each mount.
const WITH_LASTING_INODES: [rustix::fs::FsWord; 3] =
    [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC, libc::BTRFS_SUPER_MAGIC];

/// `None` for a device, and for a path that cannot be read.
pub fn sight_of(volume: &Path) -> Option<Sight> {
    match volume.metadata() {
        Ok(found) if found.is_dir() => {
            let has_lasting_inodes =
                rustix::fs::statfs(volume).is_ok_and(|disk| WITH_LASTING_INODES.contains(&disk.f_type));
            let inode = if has_lasting_inodes { found.ino() } else { 0 };
            let created = found.created().ok().and_then(|time| time.try_into().ok());
            let directory = created.map(|created| Directory { created, inode });
            let is_mount_point = crate::mount::is_mount_point(volume).unwrap_or(false);
            Some(Sight { has_files: has_files(volume), directory, is_mount_point })
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Some(Sight { has_files: false, directory: None, is_mount_point: false })
        }
        _ => None,
    }
}

impl Host {
    pub(super) fn claims_with_files(&self, claims: &[MountedClaim]) -> Vec<SeenClaim> {
        let mut found = Vec::new();
        for mounted in claims {
            if let Some(sight) = self.look_at(mounted).filter(|sight| sight.has_files) {
                found.push(SeenClaim { claim: mounted.claim.clone(), sight });
            }
        }
        found
    }

    pub(crate) fn claims_with_loss(&self, claims: &[WatchedClaim]) -> Vec<WatchedClaim> {
        let has_loss = |one: &&WatchedClaim| self.look_at(&one.mounted).is_some_and(|sight| one.watch.is_loss(sight));
        claims.iter().filter(has_loss).cloned().collect()
    }

    /// `None` also if the volume hangs.
    fn look_at(&self, claim: &MountedClaim) -> Option<Sight> {
        ask(self.volumes_of(&claim.pod).ok()?.get(&claim.volume)?, sight_of)
    }
}
