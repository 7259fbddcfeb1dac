//! The rules that say what the data of a set or a claim survives, how full it is, and what its owner can do next.
//!
//! Guarantees: the answer for a loss is the plan of `stead_planner` for it, which a restore would carry out. What the
//! objects do not show, such as the disk behind a directory of backups, is [`Outcome::Depends`] and never a yes.

mod buckets;
mod earlier_snapshots;
pub mod fill;
pub mod mounts;
mod points;
mod promises;
pub mod protection;
mod remains;
pub mod replacements;
mod steps;
mod subjects;
#[cfg(test)]
mod tests;
mod verdicts;

pub use buckets::{Sighting, Sightings, bucket_host};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
pub use steps::Step;
pub use subjects::{assess, by_application, failed_single_drills};

/// A StatefulSet with its claims, or a claim that belongs to none.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subject {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// What a claim outside of a StatefulSet belongs to, such as `deploy/wiki` or `cluster/db`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<String>,
    /// For each hazard, the worst verdict of its claims.
    #[serde(deserialize_with = "known_verdicts")]
    pub verdicts: Vec<Verdict>,
    pub claims: Vec<Claim>,
    pub proof: Option<Proof>,
    /// Why a drill has failed, if none has passed since.
    pub drill_failure: Option<String>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub name: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    #[serde(deserialize_with = "known_verdicts")]
    pub verdicts: Vec<Verdict>,
    /// Only claims of running pods are measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fill: Option<fill::Fill>,
}

/// Leaves out those with a hazard or an outcome of a later release.
fn known_verdicts<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<Verdict>, D::Error> {
    let all = Vec::<stead_json::Value>::deserialize(from)?;
    Ok(all.iter().filter_map(|verdict| Verdict::deserialize(verdict).ok()).collect())
}

/// The last drill that has passed.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Proof {
    /// Whether the drill has only seen the pods start.
    #[serde(default)]
    pub lacks_check: bool,
    pub time: Timestamp,
    pub restore_seconds: Option<u64>,
    /// The backup that it has tried, unless a later drill has replaced that record.
    #[serde(default)]
    pub backup: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    pub hazard: Hazard,
    pub outcome: Outcome,
    /// The time of the copy that would be left. Later writes would be lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Timestamp>,
    pub why: String,
    /// The command that carries the plan out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hazard {
    Restart,
    Drain,
    LostMachine,
    LostSite,
    Delete,
}

impl Hazard {
    pub const ALL: [Hazard; 5] =
        [Hazard::Restart, Hazard::Drain, Hazard::LostMachine, Hazard::LostSite, Hazard::Delete];

    pub fn words(self) -> &'static str {
        match self {
            Hazard::Restart => "a restart",
            Hazard::Drain => "a drain",
            Hazard::LostMachine => "a lost machine",
            Hazard::LostSite => "a lost site",
            Hazard::Delete => "a mistaken delete",
        }
    }
}

/// From the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outcome {
    Lost,
    Depends,
    /// The data stays, but its pod cannot run meanwhile.
    Waits,
    FromCopy,
    Whole,
}
