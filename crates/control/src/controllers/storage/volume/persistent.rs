//! Reconciles a PersistentVolume: protection, phase, waiting claims and reclaiming (V-07, V-11, V-12, V-13).

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::Object;
use stead_apiserver::admission::default_storage_class;
use stead_json::json;

use super::{directory, nfs, reservation};
use crate::controllers::storage::volume::search::{find_volume, promised, reserved};
use crate::facts::names::{CLAIM, DIRECTORY_PROVISIONER, VOLUME};
use crate::facts::volume::{VOLUME_PROTECTION, class_name, volume_name};
use crate::facts::{self, finalizers, matching, volume_start};
use crate::plan::lookup::{binds_for_first_consumer, claim_of_volume};
use crate::plan::{Note, Plan, View};

/// The end of a pod wakes only its claims, and that of a released volume is gone.
const MOUNTED_POLL_SECONDS: i64 = 2;

pub fn reconcile(view: &View, volume: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    if nfs::spare_if_shared(view, volume, &mut plan) || nfs::hand_over(view, volume, &mut plan) {
        return plan;
    }
    if volume.meta.is_deleting() {
        finish_deletion(view, volume, &mut plan);
        return plan;
    }
    if !finalizers::has(volume, VOLUME_PROTECTION) {
        plan.update(VOLUME, finalizers::with(volume, VOLUME_PROTECTION));
        return plan;
    }
    if reservation::keep_or_end(view, volume, &mut plan) {
        return plan;
    }
    let typed = volume.view::<PersistentVolume>();
    let reference = typed.spec.as_ref().and_then(|s| s.claim_ref.clone());
    let Some(reference) = reference else {
        set_phase(volume, "Available", &mut plan);
        if plan.actions.is_empty() {
            offer(view, volume, stead_kinds::persistentvolume::class_name(&typed), &mut plan);
        }
        return plan;
    };
    let namespace = reference.namespace.unwrap_or_default();
    let name = reference.name.unwrap_or_default();
    let uid = reference.uid.unwrap_or_default();
    if uid.is_empty() {
        // Reserved for a claim that does not exist yet.
        set_phase(volume, "Available", &mut plan);
        return plan;
    }
    match view.get(CLAIM, &namespace, &name).filter(|claim| claim.meta.uid == uid) {
        None => release(view, volume, &mut plan),
        Some(claim) => match volume_name(claim).unwrap_or_default() {
            bound if bound == *volume.key.name => {
                set_phase(volume, "Bound", &mut plan);
                if plan.actions.is_empty() {
                    record_start(volume, claim, &mut plan);
                }
            }
            none if none.is_empty() => {}
            _ => give_up(volume, &mut plan),
        },
    }
    plan
}

/// The volume may outlast its claim, and must then not pass for the one with the earlier data.
fn record_start(volume: &Object, claim: &Object, plan: &mut Plan) {
    // The claim gets the start of a volume that it names when it is bound.
    if matching::is_bound(claim)
        && let Some(changed) = volume_start::with_start_of(volume.value(), &claim.value())
    {
        plan.update(VOLUME, changed);
    }
}

/// V-07: reserves an available volume for a claim that has been waiting. Of claims with the same requirements, only the
/// first is compared.
fn offer(view: &View, volume: &Arc<Object>, class: &str, plan: &mut Plan) {
    if binds_for_first_consumer(view, class) || !directory::is_complete(volume) {
        return;
    }
    let is_open = |claim: &&Arc<Object>| {
        let gets_default_class = class_name(claim).is_none() && default_storage_class(view.snapshot).is_some();
        !claim.meta.is_deleting() && !gets_default_class && promised(view, claim).is_none()
    };
    let groups = view.index.scheduling.storage.claim_groups(class);
    let firsts = groups.filter_map(|claims| claims.iter().filter_map(|key| view.at(key)).find(is_open));
    let matches = firsts.filter(|claim| matching::mismatch(volume, claim).is_none());
    let Some(claim) = matches.min_by_key(|claim| &claim.key) else { return };
    // A smaller volume may have come at the same time. This one is then offered to the next claim.
    let best = find_volume(view, claim).filter(|best| directory::is_complete(best)).unwrap_or(volume);
    plan.update(VOLUME, reserved(best, claim));
    if best.key != volume.key {
        plan.wake(view.now);
    }
}

/// V-13: removes the protection finalizer when no claim is bound to the volume.
fn finish_deletion(view: &View, volume: &Arc<Object>, plan: &mut Plan) {
    let is_bound = volume.value()["status"]["phase"] == "Bound" && claim_of_volume(view, volume).is_some();
    if is_bound {
        return;
    }
    if finalizers::has(volume, VOLUME_PROTECTION) {
        plan.update(VOLUME, finalizers::without(volume, VOLUME_PROTECTION));
    } else if finalizers::has(volume, DIRECTORY_PROVISIONER)
        && !nfs::is_provisioned(volume)
        && directory::node_of(view, volume).is_none()
    {
        // The node of the directory is gone, so nobody can delete it.
        plan.update(VOLUME, finalizers::without(volume, DIRECTORY_PROVISIONER));
    }
}

fn set_phase(volume: &Arc<Object>, phase: &str, plan: &mut Plan) {
    let mut value = volume.value();
    if value["status"]["phase"] != phase {
        value["status"]["phase"] = json!(phase);
        if let Some(status) = value["status"].as_object_mut() {
            status.remove("message");
            status.remove("reason");
        }
        plan.update_status(VOLUME, value);
    }
}

/// Releases the volume of a deleted claim (V-11).
fn release(view: &View, volume: &Arc<Object>, plan: &mut Plan) {
    let typed = volume.view::<PersistentVolume>();
    let phase = typed.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default();
    let policy = typed.spec.as_ref().and_then(|s| s.persistent_volume_reclaim_policy.as_deref()).unwrap_or("Retain");
    if policy == "Retain"
        && let Some(changed) = volume_start::with_lasting_start(volume.value())
    {
        return plan.update(VOLUME, changed);
    }
    if !matches!(phase, "Released" | "Failed") {
        return set_phase(volume, "Released", plan);
    }
    let provisioner = volume.meta.annotation(directory::PROVISIONED_BY);
    match (policy, provisioner) {
        ("Retain", _) => {}
        ("Delete", Some(DIRECTORY_PROVISIONER | nfs::PROVISIONER)) if is_still_mounted(view, volume) => {
            plan.wake(facts::after(view.now, MOUNTED_POLL_SECONDS));
        }
        ("Delete", Some(DIRECTORY_PROVISIONER | nfs::PROVISIONER)) => plan.delete(volume),
        // An external provisioner deletes its own volumes.
        ("Delete", Some(_)) => {}
        ("Delete", None) if phase != "Failed" => {
            fail(
                volume,
                "VolumeFailedDelete",
                "error getting deleter volume plugin for volume: no deletable volume plugin matched",
                plan,
            );
        }
        ("Recycle", _) if phase != "Failed" => {
            fail(volume, "VolumeFailedRecycle", "no volume plugin found for volume; Recycle is deprecated", plan);
        }
        _ => {}
    }
}

/// Whether a pod runs on after the claim of this volume is gone, because somebody has removed the claim's finalizer.
fn is_still_mounted(view: &View, volume: &Object) -> bool {
    let Some(claim) = facts::volume::claim_of(volume) else { return false };
    // A pod that has started since a new claim got the name has that one's volume.
    let replaced_at = view.at(&claim).and_then(|successor| successor.meta.creation_timestamp);
    let has_mounted = |pod: &Arc<Object>| {
        let started = pod.value()["status"]["startTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
        let is_earlier = started.is_some_and(|started| replaced_at.is_none_or(|replaced_at| started < replaced_at));
        is_earlier && pod.field("status.phase") == Some("Running")
    };
    view.index.scheduling.storage.users_of(&claim).filter_map(|key| view.at(key)).any(has_mounted)
}

fn fail(volume: &Arc<Object>, reason: &'static str, message: &str, plan: &mut Plan) {
    let mut value = volume.value();
    value["status"]["phase"] = json!("Failed");
    value["status"]["message"] = json!(message);
    plan.update_status(VOLUME, value);
    plan.note(Note::warning(&volume.key, reason, message));
}

/// Handles a volume whose intended claim was bound to another one.
fn give_up(volume: &Arc<Object>, plan: &mut Plan) {
    if directory::is_directory(volume) || nfs::is_provisioned(volume) {
        return plan.delete(volume);
    }
    if volume.meta.annotation(matching::BOUND_BY_CONTROLLER).is_some() {
        let mut value = volume.value();
        if let Some(spec) = value["spec"].as_object_mut() {
            spec.remove("claimRef");
        }
        if let Some(annotations) = value["metadata"]["annotations"].as_object_mut() {
            annotations.remove(matching::BOUND_BY_CONTROLLER);
        }
        plan.update(VOLUME, value);
    }
}
