//! `stead repair`: replaces a damaged store with one that has its intact objects, and keeps the old files beside it.
//!
//! Guarantees: a lost object never costs the data of a volume. Controllers cannot tell a lost claim or owner from a
//! deleted one, so the new store retains all volumes and snapshots (`repair/data.rs`).

mod data;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_api::Revision;
use stead_io::files::{make_dirs, rename};
use stead_store_disk::disk::salvage::{self, Salvaged};
use stead_store_disk::encryption::Encryption;

use crate::config::Config;

/// Clients may have seen revisions that the files no longer have. The new store starts above them, so that those
/// clients list again.
const REVISIONS_SKIPPED: Revision = 1_000_000_000;

/// A repair that has changed nothing yet. No server can start while it exists.
pub struct Repair {
    pub salvaged: Salvaged,
    /// What is changed to keep the data of volumes, for people.
    pub precautions: Vec<String>,
    store: PathBuf,
    encryption: Option<Encryption>,
    _lock: File,
}

impl Repair {
    /// `None` if the store is not damaged.
    ///
    /// # Errors
    /// If the cluster is up, or its files cannot be read or decrypted.
    pub fn plan(data_dir: &Path) -> Result<Option<Repair>> {
        let config =
            Config::read(data_dir)?.with_context(|| format!("there is no cluster in {}", data_dir.display()))?;
        let _lock = crate::process::take_lock(data_dir)?;
        stead_host::xfs_disk::mount(data_dir)?;
        let encryption = config.encryption_config.as_deref().map(Encryption::load).transpose()?;
        let store = data_dir.join("store");
        let Some(mut salvaged) = salvage::read(&store, encryption.as_ref())? else { return Ok(None) };
        let Salvaged { intact, losses } = &mut salvaged;
        intact.revision += REVISIONS_SKIPPED;
        let precautions =
            if losses.is_empty() { Vec::new() } else { data::protect(&mut intact.records, intact.revision, data_dir)? };
        Ok(Some(Repair { salvaged, precautions, store, encryption, _lock }))
    }

    /// Returns the directory that has the old files.
    ///
    /// # Errors
    /// If the new store cannot be written. The old one is then where it was.
    pub fn perform(self) -> Result<PathBuf> {
        let fresh = self.store.with_extension("repaired");
        if fresh.exists() {
            stead_io::tree::remove(&fresh).with_context(|| format!("remove {}", fresh.display()))?;
        }
        make_dirs(&fresh, 0o700).with_context(|| format!("make {}", fresh.display()))?;
        salvage::write(&fresh, &self.salvaged.intact, self.encryption.as_ref())?;
        let mut names = (1..u32::MAX).map(|number| self.store.with_extension(format!("damaged-{number}")));
        let aside = names.find(|name| !name.exists()).context("there is no name left for the old files")?;
        rename(&self.store, &aside)?;
        rename(&fresh, &self.store)?;
        Ok(aside)
    }
}
