//! Carries out the [`Order`] of `stead volume adopt`.
//!
//! Guarantees: one plan reserves the volumes and deletes the claims and their pods, so a pod starts on all of the
//! adopted volumes or on none. Before that, it retains the volume of each claim that will go. No workload is scaled,
//! because that can delete other claims. An order changes nothing if one of its objects is not the one that it names.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::patch::merge_patch;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::reservation::{Change, ORDER, Order, Reservation};

use super::{directory, identity, users};
use crate::facts::matching::{claim_uid, names_claim};
use crate::facts::names::VOLUME;
use crate::facts::volume::{adopting_claim, volume_name};
use crate::facts::volume_start;
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "volume-adoption-controller",
    settles: Settles::Never,
    watches: &[Watch {
        kind: VOLUME,
        keys: |_, event| Vec::from_iter(event.object.meta.annotation(ORDER).map(|_| event.key().clone())),
    }],
    group_watches: &[],
    reconcile,
};

/// What is left to do of an order.
#[derive(Default)]
struct Work<'a> {
    reserved: Vec<Value>,
    occupants: Vec<&'a Arc<Object>>,
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(volume) = view.at(key).filter(|volume| volume.meta.annotation(ORDER).is_some()) else {
        return Plan::none();
    };
    let mut value = volume.value();
    let order = Order::of(&value).filter(|order| view.now < order.until);
    let mut plan = order.and_then(|order| Work::of(view, &order)).unwrap_or_default().plan(view);
    if plan.actions.is_empty() {
        put(&mut value["metadata"]["annotations"], ORDER, None);
        plan.update(VOLUME, value);
    } else {
        plan.wake(view.now);
    }
    plan
}

impl<'a> Work<'a> {
    /// `None` if the order no longer fits.
    fn of(view: &View<'a>, order: &Order) -> Option<Work<'a>> {
        let mut work = Work::default();
        for Change { volume: name, earlier_uid, patch, occupant } in &order.changes {
            let volume = view.get(VOLUME, "", name).filter(|volume| !volume.meta.is_deleting())?;
            let mut value = volume.value();
            if Reservation::of(&value).is_none_or(|reservation| reservation.until != order.until) {
                if claim_uid(volume) != *earlier_uid {
                    return None;
                }
                value = merge_patch(&value, patch).ok()?;
                work.reserved.push(value.clone());
            }
            let claim = view.at(&adopting_claim(&value)?);
            if let Some(claim) = claim.filter(|claim| volume_name(claim).as_ref() != Some(name)) {
                if occupant.as_deref() != Some(&*claim.meta.uid) {
                    return None;
                }
                work.occupants.push(claim);
            }
        }
        Some(work)
    }

    fn plan(self, view: &View<'a>) -> Plan {
        let mut pods = BTreeMap::new();
        let mut leaving = BTreeMap::new();
        for claim in &self.occupants {
            let present = volume_name(claim).and_then(|name| view.get(VOLUME, "", &name));
            leaving.extend(present.filter(|volume| names_claim(volume, claim)).map(|volume| (&volume.key, volume)));
            let users = view.index.scheduling.storage.users_of(&claim.key).filter_map(|key| view.at(key));
            // A pod without a node holds up no claim, and waits for the successor.
            pods.extend(users.filter(|pod| is_to_restart(pod)).map(|pod| (&pod.key, pod)));
        }
        let unusable = Vec::from_iter(leaving.values().copied().filter(|volume| is_unusable(view, volume)));
        // A claim that is being deleted goes with its last pod.
        for (claim, volume) in pods.values().flat_map(|pod| users::volumes_of(view, pod)) {
            if claim.meta.is_deleting() {
                leaving.insert(&volume.key, volume);
            }
        }

        let mut plan = Plan::none();
        for volume in self.reserved {
            plan.update(VOLUME, volume);
        }
        for volume in leaving.values() {
            let mut value = volume.value();
            if value["spec"]["persistentVolumeReclaimPolicy"] != "Retain" {
                value["spec"]["persistentVolumeReclaimPolicy"] = json!("Retain");
                let claim = claim_of_volume(view, volume).map(|claim| claim.value());
                let with_start = claim.and_then(|claim| volume_start::with_start_of(value.clone(), &claim));
                plan.update(VOLUME, with_start.unwrap_or(value));
            }
        }
        for object in self.occupants.into_iter().chain(unusable).chain(pods.into_values()) {
            if !object.meta.is_deleting() {
                plan.delete(object);
            }
        }
        plan
    }
}

fn is_to_restart(pod: &Object) -> bool {
    users::node_name(pod).is_some() && pod.meta.controller().is_some()
}

/// It would fail each backup of the cluster. It goes with its claim, and its data stays as an orphan.
fn is_unusable(view: &View, volume: &Object) -> bool {
    directory::error(volume).is_some() || identity::undecided_node(view, volume).is_some()
}

#[cfg(test)]
mod tests;
