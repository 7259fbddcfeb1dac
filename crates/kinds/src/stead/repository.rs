//! BackupRepositories.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Object;

use super::{KeepRules, part, time};

pub struct BackupRepository {
    pub spec: Spec,
    pub status: Status,
}

impl BackupRepository {
    pub fn of(object: &Object) -> BackupRepository {
        BackupRepository { spec: part(object, "spec"), status: part(object, "status") }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Spec {
    pub url: String,
    pub access: Mode,
    pub secret_ref: SecretReference,
    /// `None` allows all namespaces.
    pub namespaces: Option<Vec<String>>,
    pub cluster_backups: Option<ClusterBackups>,
    pub check: Option<Check>,
    pub minimum_retention: MinimumRetention,
}

/// What a cluster may do in a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    #[default]
    ReadWrite,
    /// It removes nothing but locks.
    AppendOnly,
    /// It writes nothing, not even locks.
    ReadOnly,
}

#[derive(Default, Deserialize)]
pub struct SecretReference {
    pub namespace: String,
    pub name: String,
}

#[derive(Deserialize)]
pub struct ClusterBackups {
    pub schedule: String,
    #[serde(flatten)]
    pub rules: KeepRules,
}

#[derive(Deserialize)]
pub struct Check {
    pub schedule: Option<String>,
    pub parts: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MinimumRetention {
    pub days_after_change: Option<u16>,
    #[serde(flatten)]
    pub rules: KeepRules,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    pub id: Option<String>,
    pub observed_generation: Option<i64>,
    pub message: Option<String>,
    pub progress: Option<String>,
    /// The number of checks, which says what part of the data the next one reads.
    pub checks: i64,
    #[serde(deserialize_with = "time")]
    pub last_open_time: Option<Timestamp>,
    #[serde(deserialize_with = "time")]
    pub last_schedule_time: Option<Timestamp>,
    #[serde(deserialize_with = "time")]
    pub last_check_time: Option<Timestamp>,
    pub open_error: Option<String>,
    pub backup_error: Option<String>,
    pub prune_error: Option<String>,
    /// The damage that the last complete check has found.
    pub check_error: Option<String>,
    pub damaged_backups: Option<Vec<String>>,
    /// Why the last check did not run to its end.
    pub check_failure: Option<String>,
}
