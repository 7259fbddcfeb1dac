//! VolumeMoves, and the marks by which evictions, controllers and machines agree on one.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::{Key, KindName, Object};
use stead_json::{Value, json};

use crate::stead::job::{FailureKind, JobStatus};

pub const KIND: KindName = "volumemoves.stead.local";
/// On a claim, or else on its volume: whether the volume follows its pod.
pub const FOLLOW_POD: &str = "stead.local/follow-pod";
/// On a volume: the name of its latest move.
pub const MOVE: &str = "stead.local/move";
/// On a volume that no new pod may get, because its last changes are about to be copied: the name of that move.
pub const SEALED: &str = "stead.local/sealed";
/// On a pod whose eviction waits for a move: when it was last asked for.
pub const EVICTING: &str = "stead.local/evicting";
/// Keeps an evicted pod, and with it `kubectl drain`, until its volumes have left. Keeps a move until the needless copy
/// is deleted.
pub const FINALIZER: &str = "stead.local/volume-move";
/// On a Node whose process can move volumes and send them to a repository. Simulated nodes and earlier releases do not
/// have it.
pub const TRANSFERS: &str = "stead.local/transfers-volumes";
/// On a Node, with the value `true`: its volumes stay while it is cordoned, as for a reboot.
pub const KEEP_VOLUMES: &str = "stead.local/keep-volumes";
/// On a volume that has left a cordoned node: the name of that node. The volume may move once more to spread its set.
pub const DISPLACED_FROM: &str = "stead.local/displaced-from";

/// The spec of a VolumeMove.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveSpec {
    pub namespace: String,
    pub claim: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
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
    pub fn of(object: &Object) -> MoveSpec {
        serde_json::from_slice(&object.value()["spec"].to_bytes()).unwrap_or_default()
    }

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

    /// A new VolumeMove with this spec.
    pub fn object(&self, metadata: Value) -> Value {
        json!({"apiVersion": "stead.local/v1", "kind": "VolumeMove", "metadata": metadata, "spec": self})
    }
}

/// In the order in which they come. Only the controller writes the phase. The comments say whose work ends each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
}

/// How far the server's job has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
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
#[serde(rename_all = "camelCase", default)]
pub struct Move {
    pub phase: Phase,
    pub from: String,
    pub to: String,
    /// All that the claim's pods need on one node.
    pub volumes: Vec<String>,
    pub message: String,
    pub copied_bytes: u64,
    pub total_bytes: u64,
    pub has_stopped_pods: bool,
    /// The pods for which the scheduler keeps a place on the target, with only the fields that it reads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reserved: Vec<Value>,
    pub reached: Milestone,
    #[serde(skip_serializing_if = "JobStatus::is_empty")]
    pub job: JobStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_time: Option<Timestamp>,
}

impl Move {
    pub fn of(object: &Object) -> Move {
        Move::of_value(&object.value())
    }

    pub fn of_value(object: &Value) -> Move {
        serde_json::from_slice(&object["status"].to_bytes()).unwrap_or_default()
    }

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

/// Whether a volume is a directory that only one node can use.
pub fn is_movable(volume: &Object) -> bool {
    volume.meta.annotation("pv.kubernetes.io/provisioned-by") == Some("stead.local/directory")
        && volume.meta.annotation(super::SHARED_FROM).is_none()
        && !super::replicas::is_replicated(volume)
}

pub fn follows(claim: &Object, volume: &Object) -> bool {
    claim.meta.annotation(FOLLOW_POD).or(volume.meta.annotation(FOLLOW_POD)) == Some("true")
        && !claim.meta.is_deleting()
}

pub fn transfers(node: &Object) -> bool {
    node.meta.annotation(TRANSFERS).is_some()
}

/// Whether a controller creates the pod again, and may do so on another node.
pub fn is_replaced(pod: &Object) -> bool {
    pod.meta.controller().is_some_and(|owner| !matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}
