//! Gives up the volumes of a replica whose node is gone for good, if its set has a policy for that. `seed.rs`
//! fills the new ones.
//!
//! Guarantees: a volume is lost only if a user has deleted its node or marked it out of service, or if the node has
//! fenced the pod. A node that has taken the name of a deleted one and does not have the volume changes nothing about
//! that.
//! All claims of the replica go, and only when their replacement is within reach and the pod fits on a node.
//! Their PersistentVolumes stay, with reclaim policy Retain (Kept). If they are back before the pod has a node, it gets
//! them again.

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::has_fence;
use stead_kinds::persistentvolume::directory::is_unknown_to;
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_kinds::statefulset::options::LostVolume;
use stead_planner::history::RESTORED;
use stead_store::Event;

use super::set::{Set, note};
use super::{claims, seed};
use crate::controllers::cluster::garbage::pods::is_out_of_service;
use crate::controllers::storage::volume::directory;
use crate::controllers::storage::volume::search::reserved;
use crate::facts::names::{CLAIM, NODE, POD, SET_BACKUP, STATEFUL_SET, VOLUME};
use crate::facts::ordinal::parent_and_ordinal;
use crate::facts::owner::OwnerId;
use crate::facts::state::{has_same_spec, is_node_ready};
use crate::facts::statefulset::ABANDONED_BY;
use crate::facts::volume::{claim_of, volume_name};
use crate::facts::{self, matching};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::lookup::class_of;
use crate::plan::{Controller, Plan, Settles, View, Watch};
use stead_kinds::machine::is_fenced;

/// On such a volume: the reclaim policy that it had.
const EARLIER_POLICY: &str = "stead.local/earlier-reclaim-policy";
/// A replica may wait for anything that the scheduler looks at, or for its old node.
pub const LOOK_EVERY_SECONDS: i64 = 5;
/// A node that runs registers again after its deletion. This is how long a pod has to be without one.
const LOST_AFTER_SECONDS: i64 = 5;

pub const CONTROLLER: Controller = Controller {
    name: "statefulset-volume-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: POD, keys: woken_by_pod },
        Watch { kind: CLAIM, keys: woken_by_claim },
        Watch { kind: VOLUME, keys: |view, event| users_in_doubt(view, &event.object) },
        Watch { kind: NODE, keys: woken_by_new_node },
    ],
    group_watches: &[
        Watch { kind: NODE, keys: woken_by_node },
        Watch { kind: SET_BACKUP, keys: |_, event| pending(crate::facts::backup::set_of(&event.object)) },
        Watch {
            kind: STATEFUL_SET,
            keys: |_, event| if has_seeds(&event.object) { pending(Some(event.key().clone())) } else { Vec::new() },
        },
    ],
    reconcile,
};

fn has_seeds(set: &Object) -> bool {
    ["stead.local/lost-volume", "stead.local/before-snapshot", "stead.local/after-snapshot"]
        .iter()
        .any(|name| set.meta.annotation(name).is_some())
}

fn set_of<'a>(view: &View<'a>, pod: &Object) -> Option<&'a Arc<Object>> {
    let owner = pod.meta.controller().filter(|owner| owner.kind == "StatefulSet")?;
    view.get(STATEFUL_SET, &pod.key.namespace, &owner.name)
        .filter(|set| set.meta.uid == owner.uid && !set.meta.is_deleting())
        .filter(|set| has_seeds(set) || view.index.replica_sources.next(&OwnerId::of(set), 0).is_some())
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let is_news =
        event.old.as_ref().is_none_or(|old| old.field("spec.nodeName") != event.object.field("spec.nodeName"));
    if is_news && set_of(view, &event.object).is_some() { vec![event.key().clone()] } else { Vec::new() }
}

/// The pods of a volume that is missing or was given up.
fn users_in_doubt(view: &View, volume: &Object) -> Vec<Key> {
    let claim = (directory::error(volume).is_some() || is_marked(volume)).then(|| claim_of(volume)).flatten();
    claim.iter().flat_map(|claim| view.index.scheduling.storage.users_of(claim)).cloned().collect()
}

/// A new claim may name a volume that has returned.
fn woken_by_claim(view: &View, event: &Event) -> Vec<Key> {
    let volumes = view.index.scheduling.storage.volumes_for(event.key()).filter(|_| event.old.is_none());
    volumes.filter_map(|key| view.at(key)).flat_map(|volume| users_in_doubt(view, volume)).collect()
}

/// It may have taken the name of the node of a missing volume.
fn woken_by_new_node(view: &View, event: &Event) -> Vec<Key> {
    let missing = event.old.is_none().then(|| view.linked(&Link::DirectoryError)).into_iter().flatten();
    missing.flat_map(|volume| users_in_doubt(view, volume)).collect()
}

/// The node may be lost, be back, or take a pod now.
fn woken_by_node(view: &View, event: &Event) -> Vec<Group> {
    let (has_policies, node) = (view.index.links.with(&Link::ReplacesVolumes).next().is_some(), &event.object);
    let is_same =
        |old: &Arc<Object>| has_same_spec(old, node) && is_node_ready(&old.view()) == is_node_ready(&node.view());
    if !has_policies || !event.deleted && event.old.as_ref().is_some_and(is_same) {
        return Vec::new();
    }
    pending(None)
}

fn pending(set: Option<Key>) -> Vec<Group> {
    vec![Group::PendingWithClaims(set)]
}

/// The volumes that a replica has given up and not yet replaced.
pub fn abandoned<'a>(set: &Set<'a>, ordinal: i64) -> Vec<&'a Arc<Object>> {
    let claims: Vec<Key> = set
        .claim_templates()
        .map(|(name, _)| Key::new(CLAIM, set.namespace(), &claims::name_of(set, name, ordinal)))
        .collect();
    let volumes = claims
        .iter()
        .flat_map(|claim| set.view.index.scheduling.storage.volumes_for(claim))
        .filter_map(|key| set.view.at(key));
    volumes.filter(|volume| volume.meta.annotation(ABANDONED_BY) == Some(&set.object.meta.uid)).collect()
}

/// The volumes that a replica has given up, by their template, if all of them can be used again.
pub fn returned<'s, 'a>(set: &'s Set<'a>, ordinal: i64) -> Vec<(&'s str, &'a Arc<Object>)> {
    let abandoned = abandoned(set, ordinal);
    // A replacement may have been lost, too, before its pod started.
    let oldest = |template: &'s str| {
        let name = claims::name_of(set, template, ordinal);
        let of_claim = abandoned.iter().filter(|volume| claim_of(volume).is_some_and(|claim| *claim.name == name));
        Some((template, *of_claim.min_by_key(|volume| volume.meta.creation_timestamp)?))
    };
    let volumes: Vec<_> = set.claim_templates().filter_map(|(template, _)| oldest(template)).collect();
    if volumes.iter().all(|(_, volume)| is_within_reach(&set.view, volume)) { volumes } else { Vec::new() }
}

fn is_within_reach(view: &View, volume: &Object) -> bool {
    let is_unseen =
        |node: &Object| directory::is_directory(volume) && directory::is_made(volume) && is_unknown_to(volume, node);
    !volume.meta.is_deleting()
        && directory::error(volume).is_none()
        && directory::nodes_for(view, volume).any(|node| is_node_ready(&node.view()) && !is_unseen(node))
}

/// A node that is back may have the taint for another moment.
fn has_fenced(node: &Object) -> bool {
    is_fenced(node) && !is_node_ready(&node.view())
}

/// Whether the volume's node is a new machine under the old name. A directory that its own node misses may be on a disk
/// that is not mounted.
fn is_replaced(view: &View, volume: &Object) -> bool {
    directory::error(volume).is_some()
        && directory::node_of(view, volume).is_some_and(|node| is_unknown_to(volume, node))
}

fn is_lost(view: &View, volume: &Object, pod: &Object) -> bool {
    let is_gone = |node: &Arc<Object>| is_out_of_service(&node.view()) || has_fence(pod) && has_fenced(node);
    // Its other replica takes over, or has just done so.
    let is_there = |name: &String| view.get(NODE, "", name).is_some_and(|node| !is_gone(node));
    if Replicas::of(volume)
        .is_some_and(|all| is_there(&all.primary) || all.is_in_sync() && all.peer.iter().any(is_there))
    {
        return false;
    }
    // A pod that has a node may be running, unless that node says that it lacks the volume.
    is_replaced(view, volume)
        || !is_scheduled(pod)
            && volume.value()["spec"]["nodeAffinity"].is_object()
            && directory::nodes_for(view, volume).all(is_gone)
}

fn is_scheduled(pod: &Object) -> bool {
    pod.field("spec.nodeName").is_some_and(|node| !node.is_empty())
}

fn is_marked(volume: &Object) -> bool {
    volume.meta.annotation(ABANDONED_BY).is_some()
}

fn unmarked(mut volume: Value) -> Value {
    [ABANDONED_BY, EARLIER_POLICY].iter().for_each(|name| put(&mut volume["metadata"]["annotations"], name, None));
    volume
}

/// A claim and its volume.
type Bound<'a> = (&'a Arc<Object>, &'a Arc<Object>);

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some((pod, (_, ordinal))) = view.at(key).zip(parent_and_ordinal(&key.name)) else { return plan };
    let Some(set) = set_of(view, pod).map(|set| Set::of(*view, set)) else { return plan };
    let claims = set.claim_templates().filter_map(|(name, _)| claims::find(&set, name, ordinal));
    let bound: Vec<Bound> = claims.filter_map(|claim| Some((claim, directory::volume_of(view, claim)?))).collect();
    let (abandoned, has_policy) = (abandoned(&set, ordinal), set.options.lost_volume != LostVolume::Wait);
    let has_lost = has_policy && bound.iter().any(|(_, volume)| is_lost(view, volume, pod));
    if is_scheduled(pod) && !has_lost {
        // Its claims are bound, so they have their data. Those of a pod that ends may be gone already.
        if bound.len() == set.claim_templates().count() && bound.iter().all(|(claim, _)| !claim.meta.is_deleting()) {
            seed::find(&set, ordinal)
                .filter(|seed| !seed.meta.is_deleting())
                .into_iter()
                .for_each(|seed| plan.delete(seed));
            abandoned.iter().for_each(|volume| plan.update(VOLUME, unmarked(volume.value())));
        }
        return plan;
    }
    if !has_policy || !has_lost && abandoned.is_empty() {
        return plan;
    }
    plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
    let returned = returned(&set, ordinal);
    match facts::after(pod.meta.creation_timestamp.unwrap_or(view.now).max(view.started), LOST_AFTER_SECONDS) {
        _ if !has_lost && !returned.is_empty() => take_back(&set, ordinal, &returned, &mut plan),
        at if at > view.now => plan.wake(at),
        _ if has_lost || bound.iter().any(|(_, volume)| is_marked(volume)) => {
            give_up(&set, (pod, ordinal), &bound, &mut plan)
        }
        _ => {}
    }
    plan
}

/// What a replica has to wait for before it gives up its volumes.
fn obstacle(set: &Set, (pod, ordinal): (&Arc<Object>, i64), bound: &[Bound], plan: &mut Plan) -> Option<&'static str> {
    let is_own =
        |claim: &str| set.claim_templates().any(|(template, _)| claims::name_of(set, template, ordinal) == claim);
    if !is_scheduled(pod) && crate::controllers::scheduler::node_without(&set.view, pod, is_own, |_| true).is_none() {
        return Some("a node on which the pod fits");
    }
    if bound.iter().any(|(claim, _)| {
        class_of(&set.view, claim).is_none_or(|(_, class)| class.provisioner == "kubernetes.io/no-provisioner")
    }) {
        return Some("a storage class that can provision its claims");
    }
    let is_clone = set.options.lost_volume == LostVolume::CloneFromPeer;
    seed::replacement(set, ordinal, plan).is_none().then_some(if is_clone {
        "a copy of a ready peer"
    } else {
        "a complete backup within reach"
    })
}

fn give_up(set: &Set, (pod, ordinal): (&Arc<Object>, i64), bound: &[Bound], plan: &mut Plan) {
    if let Some(what) = obstacle(set, (pod, ordinal), bound, plan) {
        let text = format!("The node with the volumes of {} is gone; waiting for {what}", pod.key.name);
        return plan.note(note(set, false, "VolumeLost", text));
    }
    for (claim, volume) in bound.iter().filter(|(_, volume)| !is_marked(volume)) {
        let mut value = volume.value();
        value["metadata"]["annotations"][ABANDONED_BY] = json!(set.object.meta.uid);
        put(&mut value["metadata"]["annotations"], RESTORED, claim.meta.annotation(RESTORED).map(Value::from));
        value["metadata"]["annotations"][EARLIER_POLICY] =
            std::mem::replace(&mut value["spec"]["persistentVolumeReclaimPolicy"], json!("Retain"));
        plan.update(VOLUME, value);
    }
    let policy = set.options.lost_volume;
    for (claim, volume) in bound.iter().filter(|(claim, _)| !claim.meta.is_deleting()) {
        let text = format!(
            "Replacing claim {} by policy {policy:?}; its volume {} is retained",
            claim.key.name, volume.key.name
        );
        plan.delete_noted(claim, Some(note(set, false, "VolumeReplaced", text)), None);
    }
    if is_scheduled(pod) && !pod.meta.is_deleting() {
        plan.delete(pod);
    }
}

/// Deletes the replacements, which no pod has used. The set then creates claims that name the old volumes, and those
/// are bound here.
fn take_back(set: &Set, ordinal: i64, returned: &[(&str, &Arc<Object>)], plan: &mut Plan) {
    let is_returned = |volume: &Object| returned.iter().any(|(_, own)| own.key == volume.key);
    abandoned(set, ordinal)
        .iter()
        .filter(|volume| !is_returned(volume))
        .for_each(|volume| plan.update(VOLUME, unmarked(volume.value())));
    for (template, volume) in returned {
        let Some(claim) = claims::find(set, template, ordinal).filter(|claim| !claim.meta.is_deleting()) else {
            continue;
        };
        if volume_name(claim).as_deref() == Some(&volume.key.name) {
            let mut value = unmarked(reserved(volume, claim));
            value["spec"]["persistentVolumeReclaimPolicy"] =
                json!(volume.meta.annotation(EARLIER_POLICY).unwrap_or("Retain"));
            plan.update(VOLUME, value);
            plan.note(note(
                set,
                true,
                "VolumeReturned",
                format!("Claim {} has its volume {} again", claim.key.name, volume.key.name),
            ));
        } else if claim.meta.annotation(matching::NEEDS_SOURCE).is_some() {
            plan.delete(claim);
        }
    }
}
