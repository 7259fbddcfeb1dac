//! The outcome of a backup that is written, although the snapshot hook of a set has failed.

use std::fmt;

use anyhow::Result;
use stead_backup_format::manifest::Manifest;

#[derive(Debug)]
pub struct HookFailure(String);

impl HookFailure {
    /// restic has this code for a snapshot that it has written with faults.
    pub const EXIT_CODE: i32 = 3;

    pub fn check(manifest: &Manifest) -> Result<()> {
        manifest.hook_error().map_or(Ok(()), |why| Err(HookFailure(why).into()))
    }
}

impl fmt::Display for HookFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the backup is written, but a hook has failed; correct it and back up again: {}", self.0)
    }
}

impl std::error::Error for HookFailure {}
