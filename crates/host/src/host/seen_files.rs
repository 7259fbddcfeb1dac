//! Finds out which of the pods' claims have files.

use std::path::Path;

use stead_file_tree::contents::has_files;
use stead_node::action::MountedClaim;

use super::Host;
use crate::volumes_disk::ask;

impl Host {
    /// A device is none of them, nor is a volume that hangs.
    pub(super) fn claims_with_files(&self, claims: &[MountedClaim]) -> Vec<MountedClaim> {
        self.claims_where(claims, |path| path.is_dir() && has_files(path))
    }

    /// A volume that hangs or cannot be read is none of them.
    pub(crate) fn claims_without_files(&self, claims: &[MountedClaim]) -> Vec<MountedClaim> {
        self.claims_where(claims, |path| path.try_exists().is_ok_and(|exists| !exists) || !has_files(path))
    }

    fn claims_where(&self, claims: &[MountedClaim], is_so: fn(&Path) -> bool) -> Vec<MountedClaim> {
        let mut found = Vec::new();
        for claim in claims {
            let paths = self.volumes_of(&claim.pod).unwrap_or_default();
            if paths.get(&claim.volume).and_then(|path| ask(path, move |path| Some(is_so(path)))) == Some(true) {
                found.push(claim.clone());
            }
        }
        found
    }
}
