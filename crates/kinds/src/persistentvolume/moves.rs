//! The marks by which evictions, controllers and machines agree on a VolumeMove.

use stead_api::{KindName, Object};

pub use crate::stead::volume_move::{Milestone, Move, MoveSpec, Phase, Purpose, VolumeMove};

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
/// On a volume that got its node before any pod asked for it. It follows until a pod has used it.
pub const UNPLACED: &str = "stead.local/unplaced";

/// Whether a volume is a directory that only one node can use.
pub fn is_movable(volume: &Object) -> bool {
    volume.meta.annotation("pv.kubernetes.io/provisioned-by") == Some("stead.local/directory")
        && volume.meta.annotation(super::SHARED_FROM).is_none()
        && !super::replicas::is_replicated(volume)
}

pub fn follows(claim: &Object, volume: &Object) -> bool {
    let is_asked = claim.meta.annotation(FOLLOW_POD).or(volume.meta.annotation(FOLLOW_POD)) == Some("true");
    (is_asked || is_unplaced(volume)) && !claim.meta.is_deleting()
}

pub fn is_unplaced(volume: &Object) -> bool {
    volume.meta.annotation(UNPLACED).is_some() && !super::directory::is_made(volume)
}

pub fn transfers(node: &Object) -> bool {
    node.meta.annotation(TRANSFERS).is_some()
}

/// Whether a controller creates the pod again, and may do so on another node.
pub fn is_replaced(pod: &Object) -> bool {
    pod.meta.controller().is_some_and(|owner| !matches!(owner.kind.as_str(), "DaemonSet" | "Node"))
}

/// Whether a custom resource controls the pod itself, without a workload between them.
pub fn is_of_operator(pod: &Object) -> bool {
    let group = pod.meta.controller().and_then(|owner| owner.api_version.split_once('/'));
    // Only the group of a custom resource has a dot.
    group.is_some_and(|(group, _)| group.contains('.'))
}
