//! Finds the volume for a claim (V-07): one that refers to the claim, or else the smallest one that is large enough.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::disks;

use crate::facts::matching::{BOUND_BY_CONTROLLER, mismatch, names_claim, reference, requested};
use crate::facts::names::VOLUME;
use crate::facts::volume::class_name;
use crate::index::storage::{BySize, Pool};
use crate::plan::View;

/// The volume with a claimRef to the claim.
pub fn reserved(volume: &Object, claim: &Object) -> Value {
    let mut value = volume.value();
    if value["spec"]["claimRef"].is_null() {
        value["metadata"]["annotations"][BOUND_BY_CONTROLLER] = json!("yes");
    } else if value["spec"]["claimRef"]["uid"].is_null() {
        // Its owner has chosen this claim, whoever had chosen the last one.
        put(&mut value["metadata"]["annotations"], BOUND_BY_CONTROLLER, None);
    }
    value["spec"]["claimRef"] = reference(claim);
    super::directory::claim_restored(&mut value);
    value
}

/// The volume for a claim that does not wait for a node.
pub fn find_volume<'a>(view: &View<'a>, claim: &Object) -> Option<&'a Arc<Object>> {
    if let Some(volume) = promised(view, claim) {
        return mismatch(volume, claim).is_none().then_some(volume);
    }
    first_available(view, claim, (Pool::All, &least_size(claim)), |_| true).map(|(_, volume)| volume)
}

/// Where the search for a claim's volume begins.
pub fn least_size(claim: &Object) -> BySize {
    (requested(claim), Key::new(VOLUME, "", ""))
}

/// The smallest available volume of a pool, from a size on, that matches the claim and suits the caller.
pub fn first_available<'a>(
    view: &View<'a>,
    claim: &Object,
    (pool, from): (Pool, &BySize),
    suits: impl Fn(&Object) -> bool,
) -> Option<(&'a BySize, &'a Arc<Object>)> {
    let free = view.index.scheduling.storage.free(&class_name(claim).unwrap_or_default(), pool, from);
    free.filter_map(|place| Some((place, view.snapshot.get(&place.1)?))).find(|(_, volume)| {
        !volume.meta.is_deleting()
            && volume.view::<PersistentVolume>().spec.as_ref().is_some_and(|s| s.claim_ref.is_none())
            && suits(volume)
            && mismatch(volume, claim).is_none()
    })
}

/// The volume that refers to the claim, whether it matches or not.
pub fn promised<'a>(view: &View<'a>, claim: &Object) -> Option<&'a Arc<Object>> {
    let volumes = view.index.scheduling.storage.volumes_for(&claim.key).filter_map(|key| view.at(key));
    let volumes = volumes.filter(|volume| !volume.meta.is_deleting() && names_claim(volume, claim));
    // Of several, it is the one that was provisioned for the claim.
    volumes.reduce(|first, other| {
        if disks::plain_name(&other.key.name) == super::provision::volume_name(claim) { other } else { first }
    })
}
