//! The data on a node that is drained: what has to leave before the drain may end, and what stays.
//!
//! `kubectl drain` cordons the node, evicts each pod and waits until it is gone. So a drain can be held up only by a
//! refused eviction or by a pod's finalizer. Whatever else remains is named in warnings and by `stead status`.

mod confinement;

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use stead_api::{Key, Object};
use stead_kinds::machine::{FENCED, has_joined};
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE, bound_to};
use stead_kinds::persistentvolume::is_reserved_for;
use stead_kinds::persistentvolume::moves::{self, FINALIZER, KEEP_VOLUMES, MOVE, Move, MoveSpec, Phase, Purpose};
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_store::Snapshot;

pub use self::confinement::{is_claim_confined, is_confined};

const CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
const NODE_OF_CONTENT: &str = "snapshot.storage.kubernetes.io/managed-by";
/// After this time a skipped move is retried, because the cluster may have changed.
const SKIPPED_FOR: SignedDuration = SignedDuration::from_secs(30);
const NAMED_MAX: usize = 10;

/// A claim and its volume.
pub type Bound<'a> = (&'a Arc<Object>, &'a Arc<Object>);

pub fn is_cordoned(node: &Object) -> bool {
    node.view::<Node>().spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

pub fn keeps_volumes(node: &Object) -> bool {
    node.meta.annotation(KEEP_VOLUMES) == Some("true") && is_cordoned(node)
}

fn has_taint(node: &Node, key: &str) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == key)
}

/// Whether a node is ready, and has lost the taints of its absence.
pub fn is_up(node: &Object) -> bool {
    let node = node.view::<Node>();
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
        && !has_taint(&node, "node.kubernetes.io/not-ready")
        && !has_taint(&node, "node.kubernetes.io/unreachable")
        && !has_taint(&node, FENCED)
}

pub fn has_other_machine(snapshot: &Snapshot, node: &Object) -> bool {
    let mut others = snapshot.list("nodes", "").filter(|other| other.key != node.key);
    others.any(|other| moves::transfers(other) && (has_joined(other) || has_joined(node)))
}

/// Whether evictions from this node wait for its volumes. Within one machine they do not: there a move is a rename,
/// which is made for the pod's successor.
pub fn waits_for_volumes(snapshot: &Snapshot, node: &Object) -> bool {
    moves::transfers(node)
        && is_cordoned(node)
        && !keeps_volumes(node)
        && !has_taint(&node.view(), "node.kubernetes.io/out-of-service")
        && has_other_machine(snapshot, node)
}

pub fn last_move<'a>(snapshot: &'a Snapshot, volume: &Object) -> Option<&'a Arc<Object>> {
    snapshot.find(moves::KIND, "", volume.meta.annotation(MOVE)?)
}

/// Whether a volume follows, and no move has just found it tied to one that does not.
pub fn can_leave(snapshot: &Snapshot, (claim, volume): Bound, now: Timestamp) -> bool {
    let is_tied = last_move(snapshot, volume).is_some_and(|last| {
        let state = Move::of(last);
        state.phase == Phase::Skipped
            && MoveSpec::of(last).is_ok_and(|spec| spec.purpose() == Purpose::Follow)
            && state.end_time.is_some_and(|end| now.duration_since(end) < SKIPPED_FOR)
    });
    moves::is_movable(volume) && moves::follows(claim, volume) && !is_tied
}

fn volumes_on<'a>(snapshot: &'a Snapshot, node: &Object) -> Vec<&'a Arc<Object>> {
    let host = node.meta.label("kubernetes.io/hostname").unwrap_or(&node.key.name);
    let mut volumes = snapshot.with_any_computed("persistentvolumes", [host.to_owned(), node.key.name.to_string()]);
    volumes.retain(|volume| !volume.meta.is_deleting() && volume.meta.annotation(DIRECTORY_MADE) != Some("false"));
    volumes
}

fn claim_of<'a>(snapshot: &'a Snapshot, volume: &Object) -> Option<&'a Arc<Object>> {
    let typed = volume.view::<PersistentVolume>();
    let reference = typed.spec.as_ref()?.claim_ref.as_ref()?;
    let claim = snapshot.find("persistentvolumeclaims", reference.namespace.as_ref()?, reference.name.as_ref()?)?;
    is_reserved_for(volume, claim).then_some(claim)
}

/// The claim of an ephemeral volume is deleted with its pod.
fn is_ephemeral(claim: &Object) -> bool {
    claim.meta.controller().is_some_and(|owner| owner.kind == "Pod")
}

pub(crate) fn has_finished(pod: &Object) -> bool {
    matches!(pod.field("status.phase"), Some("Succeeded" | "Failed"))
}

/// The pods of a node whose eviction is still to come, or has left them waiting for their volumes.
fn pods_on<'a>(snapshot: &'a Snapshot, node: &Object) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    snapshot.indexed("pods", &format!("spec.nodeName={}", node.key.name)).filter(|pod| {
        pod.meta.finalizers.iter().any(|name| name == FINALIZER) || !pod.meta.is_deleting() && !has_finished(pod)
    })
}

/// The volumes that leave with a pod when it is evicted: all of its directories, or none.
pub fn leaving_with<'a>(snapshot: &'a Snapshot, pod: &Object, now: Timestamp) -> Vec<Bound<'a>> {
    let mut bound = bound_to(&pod.value(), |key| snapshot.get(key));
    bound.retain(|(_, volume)| moves::is_movable(volume));
    bound.sort_by_key(|(claim, _)| &claim.key);
    bound.dedup_by_key(|(claim, _)| &claim.key);
    let belongs_to_node = pod.meta.controller().is_some() && !moves::is_replaced(pod);
    if belongs_to_node || !bound.iter().all(|one| can_leave(snapshot, *one, now)) {
        bound.clear();
    }
    let node = pod.field("spec.nodeName").and_then(|name| snapshot.find("nodes", "", name));
    if !bound.is_empty() && node.is_some_and(|node| is_confined(snapshot, pod, node)) {
        bound.clear();
    }
    bound
}

/// The volumes on a node that have to leave, and that no pod there takes along.
pub fn unused_on<'a>(snapshot: &'a Snapshot, node: &Object, now: Timestamp) -> Vec<Bound<'a>> {
    let bound = pods_on(snapshot, node).flat_map(|pod| bound_to(&pod.value(), |key| snapshot.get(key)));
    let used: BTreeSet<&Key> = bound.map(|(_, volume)| &volume.key).collect();
    let mut unused = Vec::new();
    for volume in volumes_on(snapshot, node) {
        if !used.contains(&volume.key)
            && let Some(claim) = claim_of(snapshot, volume)
            && !is_ephemeral(claim)
            && can_leave(snapshot, (claim, volume), now)
            && !is_claim_confined(snapshot, &claim.key, node)
        {
            unused.push((claim, volume));
        }
    }
    unused
}

/// Data of which a node has the only copy.
pub struct Left {
    pub namespace: Option<String>,
    /// For people: `claim shop/data-db-0`.
    pub name: String,
    pub leaves_with_pod: bool,
}

/// All that would be lost if the node were wiped now.
pub fn left_on(snapshot: &Snapshot, node: &Object, now: Timestamp) -> Vec<Left> {
    let bound = pods_on(snapshot, node).flat_map(|pod| leaving_with(snapshot, pod, now));
    let leaving: BTreeSet<&Key> = bound.map(|(_, volume)| &volume.key).collect();
    let mut all = Vec::new();
    for volume in volumes_on(snapshot, node) {
        let claim = claim_of(snapshot, volume);
        if Replicas::of(volume).is_some_and(|record| record.is_in_sync()) || claim.is_some_and(|one| is_ephemeral(one))
        {
            continue;
        }
        let name = match claim {
            Some(claim) => format!("claim {}/{}", claim.key.namespace, claim.key.name),
            None => format!("retained volume {}", volume.key.name),
        };
        let namespace = claim.map(|claim| claim.key.namespace.to_string());
        all.push(Left { namespace, name, leaves_with_pod: leaving.contains(&volume.key) });
    }
    for content in snapshot.list(CONTENTS, "") {
        if content.meta.label(NODE_OF_CONTENT) != Some(&node.key.name)
            || content.meta.is_deleting()
            || directory::error(content).is_some()
        {
            continue;
        }
        let reference = &content.value()["spec"]["volumeSnapshotRef"];
        let namespace = reference["namespace"].as_str().unwrap_or_default();
        let name = format!("snapshot {namespace}/{}", reference["name"].as_str().unwrap_or_default());
        all.push(Left { namespace: Some(namespace.into()), name, leaves_with_pod: false });
    }
    all
}

/// The first names, and the number of the others.
pub fn listed(all: &[Left]) -> String {
    let names: Vec<&str> = all.iter().take(NAMED_MAX).map(|one| one.name.as_str()).collect();
    match all.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Names the data that no evicted pod takes along, of one namespace or of all. `node` is cordoned or about to be.
pub(crate) fn warning(snapshot: &Snapshot, node: &Object, namespace: Option<&str>, now: Timestamp) -> Option<String> {
    // Nobody expects the data to leave the only machine.
    if !has_other_machine(snapshot, node) {
        return None;
    }
    let can_send = moves::transfers(node) && node.meta.annotation(KEEP_VOLUMES) != Some("true");
    let mut left = left_on(snapshot, node, now);
    left.retain(|one| !(can_send && one.leaves_with_pod));
    left.retain(|one| namespace.is_none() || one.namespace.as_deref() == namespace);
    if left.is_empty() {
        return None;
    }
    Some(format!(
        "node {} has the only copy of {}, which no pod takes along; see `stead status` before you wipe the machine",
        node.key.name,
        listed(&left)
    ))
}
