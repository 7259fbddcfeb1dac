//! The kinds of the group `stead.local` as Rust types. That of VolumeMoves is in `persistentvolume/moves.rs`.
//!
//! Their schemas are in `xtask/src/backups.rs`. The types are for reading, and have the fields that decisions use.

pub mod job;
pub mod repository;
pub mod set_backup;

use std::fmt;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use stead_api::Object;

/// The phase of a SetBackup, a SetRestore or a BackupRepository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The hook `before-snapshot` runs.
    Preparing,
    Copying,
    /// The hook `after-snapshot` runs.
    Resuming,
    /// A SetBackup that only runs hooks has ended.
    Resumed,
    Uploading,
    Restoring,
    Ready,
    /// The object has been Ready, and cannot be used now.
    Unavailable,
    Failed,
    Scheduled,
    /// The schedule belongs to a restored cluster that has not taken over.
    Suspended,
    #[default]
    #[serde(other)]
    Pending,
}

impl Phase {
    pub fn of(object: &Object) -> Phase {
        stead_json::from_value(object.value()["status"]["phase"].clone()).unwrap_or_default()
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// How many backups of a schedule stay.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeepRules {
    pub keep: Option<usize>,
    pub keep_daily: Option<usize>,
    pub keep_weekly: Option<usize>,
    pub keep_monthly: Option<usize>,
}

/// Reads the spec or the status. A status that does not decode must not hide the spec.
fn part<T: DeserializeOwned + Default>(object: &Object, name: &str) -> T {
    stead_json::from_value(object.value()[name].clone()).unwrap_or_default()
}

/// The schemas allow any text for a time, so one that does not parse counts as missing.
fn time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|text| text.parse().ok()))
}
