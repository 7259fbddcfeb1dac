//! `stead recover`.

use std::path::Path;

use anyhow::{Result, bail};

use crate::config::open_own_etcd;

/// Refuses a recovery that would split a working cluster.
pub fn check_quorum_is_lost(dir: &Path) -> Result<()> {
    let etcd = open_own_etcd(dir)?;
    match crate::process::new_runtime()?.block_on(etcd.peer_with_quorum()) {
        Some(member) => bail!(
            "etcd has a quorum at {member}; to go back to a snapshot, run `stead down` on the other servers first"
        ),
        None => Ok(()),
    }
}

/// Makes the member of a stopped server the only one, with its own data or that of a snapshot. If it is interrupted, it
/// can be run again.
pub fn recover(dir: &Path, snapshot: Option<&Path>) -> Result<()> {
    let _lock = crate::process::take_lock(dir)?;
    let etcd = open_own_etcd(dir)?;
    crate::process::new_runtime()?.block_on(etcd.recover(snapshot))
}
