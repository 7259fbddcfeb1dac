//! SetBackups and SetRestores.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_json::Value;

use super::{KeepRules, Phase, part, time};

pub struct SetBackup {
    pub spec: BackupSpec,
    pub status: BackupStatus,
}

impl SetBackup {
    pub fn of(object: &Object) -> SetBackup {
        SetBackup { spec: part(object, "spec"), status: part(object, "status") }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSpec {
    pub stateful_set: String,
    pub ordinal: Option<i64>,
    pub repository: Option<String>,
    pub schedule: Option<String>,
    #[serde(flatten)]
    pub rules: KeepRules,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    pub phase: Phase,
    pub message: Option<String>,
    #[serde(deserialize_with = "time")]
    pub start_time: Option<Timestamp>,
    pub volumes: Vec<CopiedClaim>,
    pub left_out: Vec<LeftOut>,
    /// The id of the backup in its repository.
    pub id: Option<String>,
    pub progress: Option<String>,
    pub repository_error: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct CopiedClaim {
    pub claim: String,
    /// The name of its VolumeSnapshotContent.
    pub content: String,
}

/// A claim that a backup has only in part, or not at all.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeftOut {
    pub claim: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrillPhase {
    Restoring,
    Checking,
    Passed,
    Failed,
}

impl DrillPhase {
    /// The phase of the running drill of a SetBackup, or else of its last one.
    pub fn of(backup: &Value) -> Option<DrillPhase> {
        stead_json::from_value(backup["status"]["drill"]["phase"].clone()).ok()
    }
}

pub struct SetRestore {
    pub spec: RestoreSpec,
    pub status: RestoreStatus,
}

impl SetRestore {
    pub fn of(object: &Object) -> SetRestore {
        SetRestore { spec: part(object, "spec"), status: part(object, "status") }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreSpec {
    pub backup: String,
    pub repository: Option<String>,
    pub from_namespace: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreStatus {
    /// The SetBackup as the repository has it.
    pub backup: Option<Value>,
    pub repository_error: Option<String>,
}
