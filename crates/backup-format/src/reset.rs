//! The record of a `stead reset` that has begun and not ended.

use std::fs;
use std::path::Path;

use anyhow::Result;

/// In the data directory while it is between two states: the checkpoint's name and the next revision.
pub const UNFINISHED: &str = "reset.json";

pub fn unfinished(data_dir: &Path) -> Option<(String, u64)> {
    serde_json::from_slice(&fs::read(data_dir.join(UNFINISHED)).ok()?).ok()
}

pub fn check_no_reset(data_dir: &Path) -> Result<()> {
    unfinished(data_dir)
        .map_or(Ok(()), |(name, _)| anyhow::bail!("a reset was interrupted; `stead reset {name}` completes it"))
}
