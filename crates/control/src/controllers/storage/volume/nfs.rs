//! Provisions volumes for classes of `nfs.csi.k8s.io`: a directory in an NFS share for each claim, which any node can
//! mount.
//!
//! One node creates the directory before the claim is bound, and deletes it with the volume. Another node takes over if
//! that one fails.
//! Guarantee: a deletion that has begun moves only when its node is gone. Otherwise a node that was cut off could later
//! delete a directory that a new claim of the same name has got meanwhile.
//!
//! The cluster exports nothing itself: the clients of an exported directory can guess the handles of other files in
//! that file system, where the cluster's keys are.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::Object;
use stead_json::json;
use stead_kinds::persistentvolume::nfs::{DRIVER, MANAGED_BY, NfsDirectory, OnDelete};

use super::directory::{PROVISIONED_BY, is_complete};
use super::provision::{creation, new_volume, report_failure, volume_name, waits_for_populator};
use crate::facts;
use crate::facts::names::{CSI_DRIVER, DIRECTORY_PROVISIONER, VOLUME};
use crate::facts::state::SELECTED_NODE;
use crate::facts::volume::claim_spec;
use crate::plan::{Note, Plan, View};
pub use stead_kinds::persistentvolume::nfs::PROVISIONER;

/// How often a volume that waits for its node checks whether that is still ready.
const RECHECK_SECONDS: i64 = 10;

/// Whether this provisioner is the built-in one for NFS.
pub fn serves(view: &View, provisioner: &str) -> bool {
    provisioner == DRIVER && view.get(CSI_DRIVER, "", DRIVER).is_none()
}

/// Whether this provisioner has made the volume.
pub fn is_provisioned(volume: &Object) -> bool {
    volume.meta.annotation(PROVISIONED_BY) == Some(PROVISIONER)
}

pub fn provision(view: &View, claim: &Arc<Object>, class_object: &Object, class: &StorageClass, plan: &mut Plan) {
    let name = volume_name(claim);
    if view.get(VOLUME, "", &name).is_some() || waits_for_populator(view, claim, plan) {
        return;
    }
    let parameters = class.parameters.clone().unwrap_or_default();
    let directory = match check(claim).and_then(|()| NfsDirectory::of_class(&parameters, claim, &name)) {
        Ok(directory) => directory,
        Err(why) => return report_failure(view, claim, class_object, &why, plan),
    };
    let selected = claim.meta.annotation(SELECTED_NODE).filter(|node| is_ready(view, node));
    let Some(node) = selected.or_else(|| ready_node(view)) else {
        plan.retry = true;
        return report_failure(view, claim, class_object, "no node is ready", plan);
    };
    let mut volume = new_volume(claim, class_object, class, PROVISIONER);
    directory.write_into(&mut volume);
    volume["metadata"]["annotations"][MANAGED_BY] = json!(node);
    let message = format!("Node {node} creates a directory in {}:{}", directory.server, directory.share);
    plan.actions.push(creation(claim, volume, Note::normal(&claim.key, "Provisioning", message)));
}

fn check(claim: &Object) -> Result<(), String> {
    let spec = claim_spec(claim);
    let unsupported = [
        (spec.selector.is_some(), "claim.Spec.Selector is not supported for dynamic provisioning"),
        (spec.volume_mode.as_deref() == Some("Block"), "NFS has no block volumes"),
        (
            spec.data_source_ref.is_some(),
            "copies of NFS volumes need the driver nfs.csi.k8s.io, which is not installed",
        ),
        (spec.volume_attributes_class_name.is_some_and(|name| !name.is_empty()), "NFS volumes have no attributes"),
    ];
    unsupported.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, why)| Err(why.into()))
}

/// Keeps the directory of a volume that has lost its claim, if it has the data of another. Returns whether the volume
/// is written. That happens before it is Released, so before its node would delete anything.
pub fn spare_if_shared(view: &View, volume: &Object, plan: &mut Plan) -> bool {
    let Some(directory) = NfsDirectory::of_volume(volume) else { return false };
    if directory.on_delete == OnDelete::Retain || crate::plan::lookup::claim_of_volume(view, volume).is_some() {
        return false;
    }
    let Some(other) = view.list(VOLUME, "").find(|other| other.key != volume.key && directory.contains(other)) else {
        return false;
    };
    let mut value = volume.value();
    NfsDirectory { on_delete: OnDelete::Retain, ..directory }.write_into(&mut value);
    plan.update(VOLUME, value);
    plan.note(Note::normal(
        &volume.key,
        "DirectoryKept",
        format!("Its directory stays, because volume {} uses it", other.key.name),
    ));
    true
}

/// Gives the volume to a ready node if its own has work to do and cannot do it. Returns whether the volume is written.
pub fn hand_over(view: &View, volume: &Object, plan: &mut Plan) -> bool {
    let Some(own) = volume.meta.annotation(MANAGED_BY).filter(|_| is_provisioned(volume)) else { return false };
    let needs_another = if volume.meta.is_deleting() {
        crate::facts::finalizers::has(volume, DIRECTORY_PROVISIONER)
            && view.get(crate::facts::names::NODE, "", own).is_none()
    } else if !is_complete(volume) {
        plan.wake(facts::after(view.now, RECHECK_SECONDS));
        !is_ready(view, own)
    } else {
        volume.value()["status"]["phase"] == "Released" && !is_ready(view, own)
    };
    if !needs_another {
        return false;
    }
    let Some(node) = ready_node(view) else {
        plan.wake(facts::after(view.now, RECHECK_SECONDS));
        return false;
    };
    let mut value = volume.value();
    value["metadata"]["annotations"][MANAGED_BY] = json!(node);
    plan.update(VOLUME, value);
    true
}

fn is_ready(view: &View, name: &str) -> bool {
    view.index.scheduling.nodes.get(name).and_then(|node| node.properties.as_ref()).is_some_and(|node| node.is_ready)
}

fn ready_node<'a>(view: &View<'a>) -> Option<&'a str> {
    view.index.scheduling.nodes.own_first().find(|node| node.is_ready).map(|node| &*node.object.0.key.name)
}
