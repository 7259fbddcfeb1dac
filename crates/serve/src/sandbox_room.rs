//! What a machine can spare for a sandbox, so that the cluster beside it never runs short.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use stead_host::disk_pressure::require_without_pressure;
use stead_host::rootless::{allocations, sealed};
use stead_node::{EvictionHard, Resource};

use crate::config::Config;

/// A sandbox goes this long before the cluster's own thresholds, or with a twentieth of a small disk.
const MARGIN_BYTES: u64 = 256 << 20;

pub struct Room {
    sandbox: PathBuf,
    thresholds: EvictionHard,
}

impl Room {
    pub fn of(sandbox: &Path) -> Result<Room> {
        let own = Config::read(sealed::parent_of(sandbox))?.map(|config| config.eviction_hard);
        Ok(Room { sandbox: sandbox.into(), thresholds: own.unwrap_or_default().or(EvictionHard::of_real_machine()) })
    }

    pub fn require_disk(&self, bytes: u64) -> Result<()> {
        let disk = rustix::fs::statvfs(&self.sandbox)?;
        let needed = bytes.saturating_add(MARGIN_BYTES.min(disk.f_blocks * disk.f_frsize / 20));
        Ok(require_without_pressure(&self.sandbox, sealed::parent_of(&self.sandbox), &self.thresholds, needed, 0)?)
    }

    pub fn require(&self, disk_bytes: u64, memory_bytes: u64) -> Result<()> {
        self.require_disk(disk_bytes)?;
        let reserve = self.thresholds.amount(Resource::Memory, sealed::memory("MemTotal")?) + MARGIN_BYTES;
        let spare =
            sealed::memory("MemAvailable")?.checked_sub(reserve).context("no room: the machine is short of memory")?;
        ensure!(
            memory_bytes <= spare,
            "no room: the pods request {} MiB of memory, and the machine can spare {}",
            memory_bytes >> 20,
            spare >> 20
        );
        Ok(())
    }

    /// For the sandbox's server, before it starts threads and pods.
    pub(crate) fn guard(self) -> Result<()> {
        allocations::guard(move |bytes| self.require_disk(bytes).is_ok()).context("guard the disk against the sandbox")
    }
}
