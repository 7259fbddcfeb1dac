//! `spec.drill` and `status.drill` of SetBackups.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::reading::or_default;
#[cfg(test)]
use super::schema::rule;

/// Proves backups by restoring them into an isolated namespace.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schemars(transform = rule("has(self.command) || !has(self.container)", "container needs a command")))]
pub struct DrillSpec {
    /// When the newest backup is tried. The default is after each backup.
    pub schedule: Option<String>,
    /// Has to succeed in each pod of the restored set.
    #[cfg_attr(test, schemars(length(min = 1, max = 32), inner(length(max = 4096))))]
    pub command: Option<Vec<String>>,
    /// Where the command runs. The default is the first container.
    pub container: Option<String>,
    /// For the restore and the command together. The default is 1800.
    #[cfg_attr(test, schemars(range(min = 1, max = 86400)))]
    pub timeout_seconds: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum DrillPhase {
    Restoring,
    Checking,
    Passed,
    Failed,
}

/// The drill that is under way, or else the last one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct DrillStatus {
    /// Restoring, Checking, Passed or Failed.
    #[serde(deserialize_with = "or_default")]
    pub phase: Option<DrillPhase>,
    /// When it began.
    #[serde(deserialize_with = "or_default")]
    pub start_time: Option<Timestamp>,
    /// The last value of the annotation stead.local/drill-request that has caused a drill.
    pub request: Option<String>,
    /// The backup that is tried.
    pub backup: Option<String>,
    /// The temporary namespace.
    pub namespace: Option<String>,
    /// The details, in words.
    pub message: Option<String>,
    /// From the start until the set was ready.
    pub restore_seconds: Option<i64>,
    /// From the start until the result.
    pub seconds: Option<i64>,
}

impl DrillStatus {
    /// Whether no drill has begun yet.
    pub fn is_empty(&self) -> bool {
        *self == DrillStatus::default()
    }

    pub fn is_running(&self) -> bool {
        matches!(self.phase, Some(DrillPhase::Restoring | DrillPhase::Checking))
    }
}
