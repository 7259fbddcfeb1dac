//! The PersistentVolume controller: provisions, binds, reclaims and protects claims and volumes.
//!
//! It reconciles claims and volumes separately, one step at a time. A change of one wakes the other.
//!
//! Guarantees:
//! - A volume serves one claim, and a claim one volume: both sides name the other with its uid (V-08).
//! - **Kept**: a volume is deleted only if its claim is gone, no pod runs on it and its reclaim policy is Delete; a
//!   claim is never deleted.
//! - A deleted claim stays while a pod uses it, and a deleted volume while a claim is bound to it (V-13).
//!
//! A provisioned volume is a directory on one node (`stead.local/directory`). The node creates it at the first mount,
//! and removes the volume's finalizer of that name when it has deleted the directory.
//! Upstream: pkg/controller/volume/{persistentvolume,pvcprotection,pvprotection}; rows V-03 … V-16.

pub mod adoption;
pub mod attach;
pub mod attributes_class;
mod claim;
mod csi_group_snapshot;
mod csi_snapshot;
pub mod directory;
pub mod disk_room;
pub mod ephemeral;
mod first_mount;
pub mod follow;
pub mod group_snapshot;
pub mod identity;
pub mod last_use;
pub mod local_type;
pub mod moves;
mod nfs;
mod parameters;
mod persistent;
pub mod provision;
pub mod rebalance;
pub mod replicated;
mod reservation;
pub mod search;
pub mod snapshot;
pub mod snapshot_content;
pub mod source;
mod users;

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, Object};
use stead_store::Event;

use crate::facts::matching;
use crate::facts::names::{CLAIM, NODE, POD, SNAPSHOT, STORAGE_CLASS, VOLUME, VOLUMES_DIRECTORY};
use crate::facts::state::claim_names;
use crate::facts::volume::cloned_from;
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Controller, Plan, Settles, View, Watch, lookup};

pub const CONTROLLER: Controller = Controller {
    name: "persistentvolume-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: CLAIM, keys: woken_by_claim },
        Watch { kind: VOLUME, keys: woken_by_volume },
        Watch { kind: POD, keys: woken_by_pod },
    ],
    group_watches: &[
        Watch { kind: STORAGE_CLASS, keys: woken_by_class },
        Watch { kind: NODE, keys: woken_by_node },
        Watch { kind: SNAPSHOT, keys: |_, event| vec![Group::Linked(Link::Source(event.key().clone()))] },
    ],
    reconcile: |view, key| {
        let Some(object) = view.snapshot.get(key) else { return Plan::none() };
        if key.kind == CLAIM { claim::reconcile(view, object) } else { persistent::reconcile(view, object) }
    },
};

fn woken_by_claim(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = vec![event.key().clone()];
    keys.extend(cloned_from(&event.object));
    keys.extend(crate::facts::volume::volume_name(&event.object).map(|volume| Key::new(VOLUME, "", &volume)));
    if event.deleted {
        // A volume may be reserved for the claim, or for its successor.
        keys.extend(view.index.scheduling.storage.volumes_for(event.key()).cloned());
    }
    keys
}

fn woken_by_volume(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = vec![event.key().clone()];
    match crate::facts::volume::claim_of(&event.object) {
        Some(claim) => {
            if event.old.is_none() {
                keys.extend(view.at(&claim).and_then(|clone| cloned_from(clone)));
            }
            keys.push(claim);
        }
        None if event.deleted => {}
        None => {
            keys.extend(view.index.scheduling.storage.claims_naming(&event.key().name).cloned());
            // The claim that it was reserved for may be of another class.
            keys.extend(
                event.old.as_ref().and_then(|old| lookup::claim_of_volume(view, old)).map(|claim| claim.key.clone()),
            );
        }
    }
    keys
}

/// Wakes the unbound claims of a class, and those without one, which wait for a default class.
fn woken_by_class(_: &View, event: &Event) -> Vec<Group> {
    [&*event.key().name, ""].map(|class| Group::Linked(Link::Unbound(class.to_owned()))).into()
}

/// Wakes the claims of a pod: a new pod may be their first consumer, and a deleted one may have been the last that
/// protected them.
fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let is_shut_down_now = |old: &Arc<Object>| claim::is_shut_down(&event.object) && !claim::is_shut_down(old);
    if !event.deleted && event.old.as_ref().is_some_and(|old| !is_shut_down_now(old)) {
        return Vec::new();
    }
    let pod = &event.object;
    let names = claim_names(&pod.key.name, &pod.view::<Pod>());
    let claims = names.iter().filter_map(|name| view.get(CLAIM, &pod.key.namespace, name));
    claims
        .filter(|claim| claim.meta.is_deleting() || !matching::is_bound(claim))
        .map(|claim| claim.key.clone())
        .collect()
}

/// Wakes claims that wait for a node's volumes directory, and the volumes of a deleted node, which can no longer delete
/// their directories.
fn woken_by_node(view: &View, event: &Event) -> Vec<Group> {
    let directory = |node: &Arc<Object>| node.meta.annotation(VOLUMES_DIRECTORY).map(str::to_owned);
    if event.deleted {
        return vec![Group::Linked(Link::DirectoryToDelete)];
    }
    if event.old.as_ref().is_some_and(|old| directory(old) == directory(&event.object)) {
        return Vec::new();
    }
    let classes = view.index.links.awaited_classes().filter(|class| view.get(STORAGE_CLASS, "", class).is_some());
    let immediate = classes.filter(|class| !lookup::binds_for_first_consumer(view, class));
    let selected = Link::SelectedNode(event.key().name.to_string());
    immediate.map(|class| Link::Unbound(class.to_owned())).chain([selected]).map(Group::Linked).collect()
}

#[cfg(test)]
mod tests;
