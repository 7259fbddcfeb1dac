//! `status.job`, in which every kind that transfers data shows the progress and the failure of the server's job.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Unreadable;

/// The server's job that transfers the data.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JobStatus {
    /// The bytes that the job has transferred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Progress>,
    /// Why its last attempt has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
}

impl JobStatus {
    pub fn is_empty(&self) -> bool {
        *self == JobStatus::default()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Progress {
    /// The bytes so far.
    pub done: u64,
    /// The bytes in all.
    pub total: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Failure {
    /// Unreachable, Busy, Transient, Damaged or Refused.
    pub kind: FailureKind,
    /// The details, in words.
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum FailureKind {
    /// The connection to a machine could not be made, or has ended.
    Unreachable,
    /// A container is starting, or another job holds a lock.
    Busy,
    /// Another attempt may succeed for another reason, as after an outage of a bucket.
    Transient,
    /// Data is missing or corrupt.
    Damaged,
    /// Another attempt would fail again, as on a full disk. A kind of a later release counts as this one.
    #[serde(other)]
    Refused,
}

impl FailureKind {
    pub fn because(self, message: impl Into<String>) -> Failure {
        Failure { kind: self, message: message.into() }
    }

    pub fn may_retry(self) -> bool {
        matches!(self, FailureKind::Unreachable | FailureKind::Busy | FailureKind::Transient)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<Unreadable> for Failure {
    fn from(why: Unreadable) -> Failure {
        FailureKind::Refused.because(why.to_string())
    }
}
