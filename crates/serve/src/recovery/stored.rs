//! Reads objects that no server runs on.

use std::path::Path;

use anyhow::Result;
use stead_store::Snapshot;
use stead_store_disk::disk::{Disk, Restored};

use crate::config::{Config, open_own_etcd};

pub enum Stored {
    Objects(Snapshot),
    Lost(String),
}

/// `data` is the directory of a member of etcd, and stays as it is.
pub fn of_member(dir: &Path, config: &Config, data: &Path) -> Result<Stored> {
    if !data.join("member/wal").read_dir().is_ok_and(|mut files| files.next().is_some()) {
        return Ok(Stored::Lost("etcd's data is missing".into()));
    }
    crate::process::new_runtime()?.block_on(async {
        let mut inspection = open_own_etcd(dir)?.inspect(data)?;
        match inspection.refusal().await? {
            Some(why) => Ok(Stored::Lost(why)),
            None => Ok(Stored::Objects(crate::servers::read_objects(&inspection.client, config).await?)),
        }
    })
}

pub fn of_store(config: &Config, store: &Path) -> Result<Stored> {
    let (_, Restored { revision, records }) = Disk::open(store, config.encryption()?)?;
    let registry = stead_plane::Plane::kinds_of(revision, &records)?;
    Ok(Stored::Objects(stead_store_disk::restore::snapshot(revision, records, &registry)?))
}
