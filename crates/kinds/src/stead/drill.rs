//! `spec.drill` and `status.drill` of SetBackups.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::reading::or_default;
#[cfg(test)]
use super::schema::rule;

const TIMEOUT_SECONDS_DEFAULT: u32 = 1800;
/// The members of a quorum are ready some seconds before they have elected a leader.
const REPEAT_FOR_SECONDS_DEFAULT: i64 = 60;
pub const REPEAT_AFTER_SECONDS: i64 = 2;

/// Tries backups by restoring them into a sandbox.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schemars(transform = rule("has(self.command) || has(self.prepare) || !has(self.container)", "container needs a command")))]
pub struct DrillSpec {
    /// When the newest backup is tried. The default is after each backup.
    pub schedule: Option<String>,
    /// Has to succeed in each restored pod with a claim. It is repeated until it does.
    #[cfg_attr(test, schemars(length(min = 1, max = 32), inner(length(max = 4096))))]
    pub command: Option<Vec<String>>,
    /// Runs in each restored pod as soon as its container does, and is repeated until it succeeds or the pod is ready.
    #[cfg_attr(test, schemars(length(min = 1, max = 32), inner(length(max = 4096))))]
    pub prepare: Option<Vec<String>>,
    /// Where the commands run. The default is the first container.
    pub container: Option<String>,
    /// For the restore and the command together. The default is 1800, and a command that fails is then repeated for
    /// only 60 seconds.
    #[cfg_attr(test, schemars(range(min = 1, max = 86400)))]
    pub timeout_seconds: Option<u32>,
}

impl DrillSpec {
    pub fn has_commands(&self) -> bool {
        self.command.is_some() || self.prepare.is_some()
    }

    pub fn timeout(&self) -> u32 {
        self.timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT)
    }

    /// The second of a drill from which a failed check is its result.
    pub fn last_attempt(&self, restore_seconds: i64) -> i64 {
        let usual = self.timeout_seconds.map_or(restore_seconds + REPEAT_FOR_SECONDS_DEFAULT, i64::from);
        usual.min(i64::from(self.timeout()) - REPEAT_AFTER_SECONDS)
    }
}

/// What a drill has seen in its sandbox.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Report {
    /// Passed or Failed. There is none if the sandbox could not try the backup.
    pub result: Option<DrillResult>,
    /// Why it has not passed.
    pub error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum DrillPhase {
    Restoring,
    Checking,
    Passed,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum DrillResult {
    Passed,
    Failed,
    // The drill has failed in a namespace, where a good backup may fail too.
    Inconclusive,
}

impl DrillResult {
    /// Whether this takes the place of a backup's earlier result.
    pub fn replaces(self, earlier: Option<DrillResult>) -> bool {
        self != DrillResult::Inconclusive || earlier.is_none()
    }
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
    /// Whether it runs a command. Without one it sees only that the pods have started.
    pub has_check: Option<bool>,
    /// What the sandbox has reported, for a moment.
    #[serde(deserialize_with = "or_default")]
    pub report: Option<Report>,
    /// The temporary namespace, if no sandbox could run the set.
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

    pub fn needs_sandbox(&self) -> bool {
        self.is_running() && self.namespace.is_none() && self.report.is_none()
    }

    pub fn is_running(&self) -> bool {
        matches!(self.phase, Some(DrillPhase::Restoring | DrillPhase::Checking))
    }
}
