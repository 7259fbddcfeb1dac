//! Gives up the volumes of a replica whose node is gone for good, if its set has a policy for that. `seed.rs` fills the new ones.
//!
//! Guarantees: a node is lost only if a user has deleted it or marked it out of service, or if it has fenced the pod.
//! All claims of the replica go, and only when their replacement is at hand.
//! Their PersistentVolumes stay, with reclaim policy Retain (Kept).

use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::machine::has_fence;
use stead_kinds::statefulset::options::LostVolume;
use stead_store::Event;

use super::ordinal::parent_and_ordinal;
use super::set::{Set, note};
use super::{claims, seed};
use crate::facts;
use crate::garbage::pods::is_out_of_service;
use crate::group::Group;
use crate::names::{CLAIM, NODE, POD, SET_BACKUP, STATEFUL_SET, VOLUME};
use crate::node::fence::is_fenced;
use crate::plan::{Controller, Plan, Settles, View, Watch};
use crate::volume::directory;
use crate::volume::objects::claim_of;

/// On a volume that was given up, until its replica has new ones: the uid of the set.
const ABANDONED_BY: &str = "stead.local/abandoned-by";
/// A node that runs registers again after its deletion. This is how long a pod has to be without one.
const LOST_AFTER_SECONDS: i64 = 5;

pub const CONTROLLER: Controller = Controller {
    name: "statefulset-volume-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: POD, keys: woken_by_pod }],
    group_watches: &[
        Watch {
            kind: NODE,
            keys: |_, event| {
                let state = |node: &Object| [is_out_of_service(&node.view()), is_fenced(node)];
                let is_news = || event.old.as_deref().map(state) != Some(state(&event.object));
                if event.deleted || state(&event.object).contains(&true) && is_news() {
                    pending(None)
                } else {
                    Vec::new()
                }
            },
        },
        Watch { kind: SET_BACKUP, keys: |_, event| pending(Some(seed::set_of(&event.object))) },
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
        .filter(|set| set.meta.uid == owner.uid && !set.meta.is_deleting() && has_seeds(set))
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let is_news =
        event.old.as_ref().is_none_or(|old| old.field("spec.nodeName") != event.object.field("spec.nodeName"));
    if is_news && set_of(view, &event.object).is_some() { vec![event.key().clone()] } else { Vec::new() }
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
        .flat_map(|claim| set.view.derived.scheduling.storage.volumes_for(claim))
        .filter_map(|key| set.view.at(key));
    volumes.filter(|volume| volume.meta.annotation(ABANDONED_BY) == Some(&set.object.meta.uid)).collect()
}

/// The uid of the set and the ordinal, if a replica has given up this volume.
pub fn abandoned_by(volume: &Object) -> Option<(String, i64)> {
    let uid = volume.meta.annotation(ABANDONED_BY)?;
    Some((uid.to_owned(), parent_and_ordinal(&claim_of(volume)?.name)?.1))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some((pod, (_, ordinal))) = view.at(key).zip(parent_and_ordinal(&key.name)) else { return plan };
    let Some(set) = set_of(view, pod).map(|set| Set::of(*view, set)) else { return plan };
    if pod.field("spec.nodeName").is_some_and(|node| !node.is_empty()) {
        // Its claims are bound, so they have their data.
        seed::find(&set, ordinal)
            .filter(|seed| !seed.meta.is_deleting())
            .into_iter()
            .for_each(|seed| plan.delete(seed));
        for mut volume in abandoned(&set, ordinal).into_iter().map(|volume| volume.value()) {
            stead_kinds::defaulting::put(&mut volume["metadata"]["annotations"], ABANDONED_BY, None);
            plan.update(VOLUME, volume);
        }
    } else if set.options.lost_volume != LostVolume::Wait {
        match facts::after(pod.meta.creation_timestamp.unwrap_or(view.now).max(view.started), LOST_AFTER_SECONDS) {
            at if at > view.now => plan.wake(at),
            _ => give_up(&set, ordinal, has_fence(pod), &mut plan),
        }
    }
    plan
}

fn give_up(set: &Set, ordinal: i64, has_fence: bool, plan: &mut Plan) {
    let view = &set.view;
    let claims = set
        .claim_templates()
        .filter_map(|(name, _)| claims::find(set, name, ordinal))
        .filter(|claim| !claim.meta.is_deleting());
    let bound: Vec<_> = claims.filter_map(|claim| Some((claim, directory::volume_of(view, claim)?))).collect();
    let is_marked = |volume: &Object| volume.meta.annotation(ABANDONED_BY).is_some();
    let is_lost = |volume: &Object| {
        let has_affinity = volume.value()["spec"]["nodeAffinity"].is_object();
        has_affinity
            && directory::nodes_for(view, volume)
                .all(|node| is_out_of_service(&node.view::<Node>()) || (has_fence && is_fenced(node)))
    };
    if !bound.iter().any(|(_, volume)| is_marked(volume) || is_lost(volume)) {
        return;
    }
    let (pod, policy) = (set.pod_name(ordinal), set.options.lost_volume);
    if seed::replacement(set, ordinal, plan).is_none() {
        let source = if policy == LostVolume::CloneFromPeer { "a copy of a ready peer" } else { "a complete backup" };
        return plan.note(note(
            set,
            false,
            "VolumeLost",
            format!("The node with the volumes of {pod} is gone; waiting for {source}"),
        ));
    }
    for (_, volume) in bound.iter().filter(|(_, volume)| !is_marked(volume)) {
        let mut value = volume.value();
        value["metadata"]["annotations"][ABANDONED_BY] = json!(set.object.meta.uid);
        value["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
        plan.update(VOLUME, value);
    }
    for (claim, volume) in bound {
        let text = format!(
            "Replacing claim {} by policy {policy:?}; its volume {} is retained",
            claim.key.name, volume.key.name
        );
        plan.delete_noted(claim, Some(note(set, false, "VolumeReplaced", text)), None);
    }
}
