//! VolumeMoves.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Key;
use stead_json::Value;

use super::job::{FailureKind, JobStatus};
use super::reading::or_default;
#[cfg(test)]
use super::schema::immutable;

/// Takes the volumes of a claim's pods to another node. Deleting it cancels that.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VolumeMove {
    #[cfg_attr(test, schemars(transform = immutable))]
    pub spec: MoveSpec,
    #[cfg_attr(test, schemars(default))]
    pub status: Move,
}

/// The spec of a VolumeMove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MoveSpec {
    /// The namespace of the claim.
    pub namespace: String,
    /// The name of the claim.
    pub claim: String,
    /// The node. The pods are deleted after the first copy. Without one the move follows a pod that is evicted or
    /// cannot be scheduled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// In place of `to`: a node that spreads the pod's StatefulSet better. The pod is evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebalance: bool,
}

/// Why volumes move, which decides who chooses the target and who stops the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose<'a> {
    /// Their node is drained, or their pod cannot run there.
    Follow,
    /// A user has chosen this node. The pods are deleted.
    To(&'a str),
    /// Their pod is to get away from the others of its StatefulSet. It is evicted.
    Rebalance,
}

impl MoveSpec {
    pub fn following(claim: &Key) -> MoveSpec {
        MoveSpec { namespace: claim.namespace.to_string(), claim: claim.name.to_string(), ..MoveSpec::default() }
    }

    pub fn purpose(&self) -> Purpose<'_> {
        match &self.to {
            Some(node) => Purpose::To(node),
            None if self.rebalance => Purpose::Rebalance,
            None => Purpose::Follow,
        }
    }
}

/// In the order in which they come. Only the controller writes the phase. The comments say whose work ends each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Phase {
    /// The controller, when it has found the volumes and the target.
    #[default]
    Pending,
    /// The server, when the target has the first copy.
    Copying,
    /// The controller, when the pods are evicted or may be deleted. It seals the volumes.
    Waiting,
    /// The controller, when the pods have stopped.
    Stopping,
    /// The server, when the last changes are on the target's disk.
    Finishing,
    /// The controller, which writes the new node into the volumes. From then on the move only goes forward.
    Copied,
    /// The server, when the target has given the copies their names.
    Switching,
    Moved,
    Failed,
    /// The pod has a volume that stays or may run nowhere else, or no other node would spread its set better.
    Skipped,
    /// A phase of a later release. It sorts first, so nothing counts as done, and nobody acts on the move.
    #[serde(other)]
    Unknown = -1,
}

/// How far the server's job has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Milestone {
    #[default]
    Nothing,
    /// The target's copy is close to the volume.
    FirstCopy,
    /// The last changes are on the target's disk.
    LastCopy,
    /// The target has given the copies their names.
    Installed,
}

/// The status of a VolumeMove.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct Move {
    /// Pending, Copying, Waiting, Stopping, Finishing, Copied, Switching, and Moved, Failed or Skipped.
    pub phase: Phase,
    /// The node that the volumes leave.
    pub from: String,
    /// The node that gets them.
    pub to: String,
    /// The PersistentVolumes that move: all that the claim's pods need on one node.
    pub volumes: Vec<String>,
    /// The details, in words.
    pub message: String,
    /// The bytes that are copied so far.
    #[serde(deserialize_with = "or_default")]
    #[cfg_attr(test, schemars(with = "i64"))]
    pub copied_bytes: u64,
    /// The bytes to copy in all.
    #[serde(deserialize_with = "or_default")]
    #[cfg_attr(test, schemars(with = "i64"))]
    pub total_bytes: u64,
    /// Whether the move has stopped the pods.
    pub has_stopped_pods: bool,
    /// The pods for which the scheduler keeps a place on the target, with only the fields that it reads.
    #[cfg_attr(test, schemars(with = "Vec<serde_json::Value>"))]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<Value>,
    /// How far the job has got: Nothing, FirstCopy, LastCopy or Installed.
    #[serde(deserialize_with = "or_default")]
    pub reached: Milestone,
    #[serde(skip_serializing_if = "JobStatus::is_empty")]
    pub job: JobStatus,
    /// When it ended.
    #[serde(deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Timestamp>,
}

impl Move {
    /// Whether the job's failure ends the move. Once the volumes name the target, only a lost copy does.
    pub fn has_job_failed(&self) -> bool {
        self.job.failure.as_ref().is_some_and(|failure| match self.phase {
            Phase::Switching => failure.kind == FailureKind::Damaged,
            _ => !failure.kind.may_retry(),
        })
    }

    /// Advances the phase by what the job has reported.
    pub fn follow_job(&mut self) {
        if self.phase == Phase::Pending || self.has_ended() {
            return;
        }
        self.message = self.job.failure.as_ref().map(ToString::to_string).unwrap_or_default();
        self.phase = match (self.phase, self.reached) {
            _ if self.has_job_failed() => Phase::Failed,
            (Phase::Copying, Milestone::FirstCopy) => Phase::Waiting,
            // No pod is evicted while the job catches up after an interruption.
            (Phase::Waiting, Milestone::Nothing) => Phase::Copying,
            (Phase::Finishing, Milestone::LastCopy) => Phase::Copied,
            (Phase::Switching, Milestone::Installed) => Phase::Moved,
            (phase, _) => phase,
        };
    }

    pub fn has_ended(&self) -> bool {
        self.phase >= Phase::Moved
    }

    /// The node whose copy is not needed after the end.
    pub fn node_to_clean(&self) -> &str {
        if self.phase == Phase::Moved { &self.from } else { &self.to }
    }
}
