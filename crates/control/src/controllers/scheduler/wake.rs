//! Decides which pending pods are tried again when something changes.
//!
//! Of pods with equal requirements only the first one is tried (`index/pending_pods.rs`). The next one has its turn
//! when the first one is scheduled, and the others get its message when that changes.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use stead_api::{Key, Object};
use stead_kinds::persistentvolume::directory::hindrance_to_pods;
use stead_kinds::persistentvolume::disks::{DISKS, disk_of};
use stead_kinds::persistentvolume::moves::Move;
use stead_kinds::persistentvolume::replicas::{has_drbd, is_replicated};
use stead_store::Event;

use crate::controllers::storage::volume::disk_room::disk_for;
use crate::facts::matching;
use crate::facts::resources::occupied_by;
use crate::facts::state::{SELECTED_NODE, assumed, has_same_spec, holder, is_node_ready, nominated};
use crate::index::pending_pods::{Classes, is_pending};
use crate::index::pod_class::message;
use crate::plan::View;
use crate::plan::group::Group;

/// If more pods share a claim, they are woken by class.
const USERS_READ_MAX: usize = 16;

pub fn first_pods(classes: Classes) -> Vec<Group> {
    vec![Group::FirstPending(classes)]
}

pub fn pod_itself(_: &View, event: &Event) -> Vec<Key> {
    let (object, pod) = (&event.object, event.object.view::<Pod>());
    let mut woken = Vec::new();
    let has_node = pod.spec.as_ref().is_some_and(|s| s.node_name.as_deref().is_some_and(|n| !n.is_empty()));
    if !event.deleted && !has_node && !object.meta.is_deleting() {
        // A status update does not affect the pod, unless somebody else has removed the outcome of its last attempt.
        let is_reset =
            |old: &Object| message(&pod).is_empty() && !message(&old.view()).is_empty() && assumed(&pod).is_none();
        let is_same =
            |old: &Arc<Object>| has_same_spec(old, object) && old.meta.labels == object.meta.labels && !is_reset(old);
        if !event.old.as_ref().is_some_and(is_same) {
            woken.push(object.key.clone());
        }
    }
    woken
}

/// Wakes unschedulable pods if another pod takes a place or leaves one.
pub fn by_pod(view: &View, event: &Event) -> Vec<Group> {
    if !view.index.scheduling.pending_pods.has_failed_pods() {
        return Vec::new();
    }
    let (object, pod) = (&event.object, event.object.view::<Pod>());
    let current_node = holder(&pod).filter(|_| !event.deleted);
    let Some(old) = &event.old else {
        return current_node.map_or_else(Vec::new, |_| first_pods(Classes::Dependent));
    };
    let before = old.view::<Pod>();
    let was_pending = is_pending(old, &before);
    let is_still_pending = !event.deleted && is_pending(object, &pod);
    let is_resized =
        || stead_kinds::pod::resource_list::is_resizing(&before) && occupied_by(&before) != occupied_by(&pod);
    let frees_resources =
        holder(&before).is_some() && (current_node.is_none() || affects_others(old, object) || is_resized());
    // The pod had nominated a node that it does not use now.
    let frees_nominated_node = was_pending
        && nominated(&before).is_some_and(|node| {
            let still = nominated(&pod).filter(|_| is_still_pending);
            Some(node) != current_node.or(still)
        });
    let assumed_node = assumed(&pod).filter(|_| !event.deleted);
    let frees_assumed_node = assumed(&before).is_some_and(|node| Some(node) != current_node.or(assumed_node));
    if frees_resources || frees_nominated_node || frees_assumed_node {
        first_pods(Classes::Failed)
    } else if current_node.is_some() && holder(&before).is_none()
        || assumed_node.is_some() && assumed(&before).is_none()
    {
        // The scheduled pod may satisfy the affinity or a spread constraint of others.
        first_pods(Classes::Dependent)
    } else {
        Vec::new()
    }
}

/// Whether a change of a scheduled pod affects others: its spec, its labels or its deletion.
fn affects_others(old: &Object, new: &Object) -> bool {
    !has_same_spec(old, new) || old.meta.labels != new.meta.labels || old.meta.is_deleting() != new.meta.is_deleting()
}

/// Wakes pending pods if a node is created, deleted, or changed in a way that affects filters.
pub fn by_node(_: &View, event: &Event) -> Vec<Group> {
    let node = event.object.view::<Node>();
    let same = event.old.as_ref().is_some_and(|old| {
        let before = old.view::<Node>();
        let allocatable = |n: &Node| n.status.as_ref().and_then(|s| s.allocatable.clone());
        before.spec == node.spec
            && old.meta.labels == event.object.meta.labels
            && old.meta.annotation(DISKS) == event.object.meta.annotation(DISKS)
            && has_drbd(old) == has_drbd(&event.object)
            && allocatable(&before) == allocatable(&node)
            && is_node_ready(&before) == is_node_ready(&node)
    });
    if same && !event.deleted { Vec::new() } else { first_pods(Classes::All) }
}

pub fn users_of_claim(view: &View, event: &Event) -> Vec<Key> {
    if !concerns_users(event) || has_many_users(view, event.key()) {
        return Vec::new();
    }
    let waits = |key: &&Key| view.snapshot.get(key).is_some_and(|pod| is_pending(pod, &pod.view()));
    view.index.scheduling.storage.users_of(event.key()).filter(waits).cloned().collect()
}

pub fn by_shared_claim(view: &View, event: &Event) -> Vec<Group> {
    // A claim that gives up its node before it has a volume leaves room on a named disk.
    let holds_room = |claim: &Object| claim.meta.annotation(SELECTED_NODE).is_some() && !matching::is_bound(claim);
    let frees_disk = event.old.as_ref().is_some_and(|old| holds_room(old) && disk_for(view, old).is_some());
    if concerns_users(event) && (frees_disk || has_many_users(view, event.key())) {
        first_pods(Classes::WithClaims)
    } else {
        Vec::new()
    }
}

fn has_many_users(view: &View, claim: &Key) -> bool {
    view.index.scheduling.storage.count_users(claim) > USERS_READ_MAX
}

/// Whether a claim is created, deleted or bound, loses its selected node, or loses or regains its volume.
fn concerns_users(event: &Event) -> bool {
    let claim = &event.object;
    let state = |c: &Arc<Object>| {
        (
            (matching::is_bound(c), super::claims::awaits_status(c)),
            (c.meta.is_deleting(), matching::is_lost(c)),
            c.meta.annotation(SELECTED_NODE).is_some(),
        )
    };
    let same = event.old.as_ref().is_some_and(|old| {
        let (before, after) = (state(old), state(claim));
        // The scheduler itself selects the node.
        before == after || (before.0, before.1, true) == after
    });
    !same || event.deleted
}

/// Wakes pods with claims if a volume becomes available, an available one changes, or a bound one has moved.
pub fn by_volume(view: &View, event: &Event) -> Vec<Group> {
    let free = |v: &Arc<Object>| v.view::<PersistentVolume>().spec.as_ref().is_some_and(|s| s.claim_ref.is_none());
    let is_same = |old: &Arc<Object>| has_same_spec(old, &event.object) && old.meta.labels == event.object.meta.labels;
    let is_news = free(&event.object) && !event.old.as_ref().is_some_and(is_same);
    let place =
        |volume: &Object| (hindrance_to_pods(volume), is_replicated(volume).then(|| matching::hostnames(volume)));
    // The volume may be back before its claim has noticed the loss.
    let claim = event.old.is_none().then(|| crate::facts::volume::claim_of(&event.object)).flatten();
    let is_back = claim
        .and_then(|claim| view.at(&claim))
        .is_some_and(|claim| matching::is_bound(claim) && claim.revision() < event.object.revision());
    let frees_disk = disk_of(&event.key().name).is_some()
        && (event.deleted || event.old.as_ref().is_some_and(|old| !has_same_spec(old, &event.object)));
    if is_news || is_back || frees_disk || event.old.as_ref().is_some_and(|old| place(old) != place(&event.object)) {
        first_pods(Classes::WithClaims)
    } else {
        Vec::new()
    }
}

/// Wakes unschedulable pods if a move reserves a place or gives it up.
pub fn by_move(_: &View, event: &Event) -> Vec<Group> {
    let reserves = |object: &Object| !object.value()["status"]["reserved"].is_null();
    let before = event.old.as_ref().is_some_and(|old| reserves(old));
    let after = !event.deleted && reserves(&event.object);
    let state = Move::of(&event.object);
    let frees_disk = (event.deleted || state.has_ended()) && state.volumes.iter().any(|name| disk_of(name).is_some());
    if before == after && !frees_disk { Vec::new() } else { first_pods(Classes::Failed) }
}

/// Wakes pending pods if the labels of a namespace change, because namespace selectors may match other pods then.
pub fn by_namespace(_: &View, event: &Event) -> Vec<Group> {
    let is_news = event.old.as_ref().is_some_and(|old| old.meta.labels != event.object.meta.labels);
    if is_news { first_pods(Classes::All) } else { Vec::new() }
}
