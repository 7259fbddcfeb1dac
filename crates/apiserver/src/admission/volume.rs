//! Claims and volumes: default class, resizing (V-03, V-16).

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{AdmissionOutput, Quantity, Request, Status};
use stead_json::{Value, json};
use stead_kinds::machine::FENCE;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::identity;
use stead_kinds::persistentvolume::moves::{FOLLOW_POD, KEEP_VOLUMES};
use stead_kinds::persistentvolume::replicas::{self, is_replicated};
use stead_kinds::persistentvolumeclaim::{
    ACCEPTED_AT, CLASS_ANNOTATION, COPY_HELPER, COPY_INCOMPLETE, MAY_START_EMPTY,
};
use stead_store::Snapshot;

use crate::Context;
use crate::write::pending_write::PendingWrite;

const CLASSES: &str = "storageclasses.storage.k8s.io";

/// The class of claims that name none: the newest of those marked, then by name.
pub fn default_storage_class(snapshot: &Snapshot) -> Option<String> {
    let marked = snapshot.with_computed(CLASSES, stead_kinds::default_class::TERM);
    let newest = marked.min_by_key(|class| (std::cmp::Reverse(class.meta.creation_timestamp), class.key.clone()));
    newest.map(|class| class.key.name.to_string())
}

/// A claim that names no class gets the default one; an empty name means none.
pub(super) fn default_class(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let has_class = !pending.new["spec"]["storageClassName"].is_null()
        || !pending.new["metadata"]["annotations"][CLASS_ANNOTATION].is_null();
    if !pending.is_creation() || has_class {
        return Ok(());
    }
    if let Some(name) = default_storage_class(ctx.store.snapshot()) {
        pending.new["spec"]["storageClassName"] = json!(name);
    }
    Ok(())
}

/// Only claims of a class that allows it may grow.
pub(super) fn resize(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let size = |value: &stead_json::Value| -> Option<Quantity> {
        value["spec"]["resources"]["requests"]["storage"].as_str()?.parse().ok()
    };
    let (Some(before), Some(after)) = (size(&pending.old_value), size(&pending.new)) else { return Ok(()) };
    if after <= before {
        return Ok(());
    }
    if pending.old_value["status"]["phase"] != "Bound" {
        return Err(pending.forbidden("Only bound persistent volume claims can be expanded"));
    }
    let class = [
        &pending.old_value["spec"]["storageClassName"],
        &pending.old_value["metadata"]["annotations"][CLASS_ANNOTATION],
    ]
    .into_iter()
    .find_map(|name| name.as_str())
    .unwrap_or_default();
    let allows = ctx
        .store
        .snapshot()
        .find(CLASSES, "", class)
        .is_some_and(|object| object.view::<StorageClass>().allow_volume_expansion == Some(true));
    if allows {
        return Ok(());
    }
    Err(pending.forbidden(
        "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
    ))
}

pub(super) fn follow_pod(_: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    check_switch(pending, FOLLOW_POD)
}

/// Records when the owner has accepted a new claim, because its earlier backups may have it before it was filled.
pub(super) fn may_start_empty(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    check_switch(pending, MAY_START_EMPTY)?;
    let is_accepted = |claim: &Value| claim["metadata"]["annotations"][MAY_START_EMPTY] == "true";
    if !pending.is_creation() && is_accepted(&pending.new) && !is_accepted(&pending.old_value) {
        pending.new["metadata"]["annotations"][ACCEPTED_AT] = json!(ctx.now);
    }
    Ok(())
}

/// An old manifest of a volume has an old record too, with which validation would let it point at a stale copy.
pub(super) fn moved_by_controller(
    _: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
) -> Result<(), Status> {
    let annotations = &pending.old_value["metadata"]["annotations"];
    let has_record = annotations[identity::RECORD].is_string() || annotations[replicas::RECORD].is_string();
    let is_moved = || pending.new["spec"]["nodeAffinity"] != pending.old_value["spec"]["nodeAffinity"];
    // With the same annotations, validation refuses it as Kubernetes does.
    if has_record
        && !request.user.is_controller()
        && is_moved()
        && pending.new["metadata"]["annotations"] != *annotations
    {
        return Err(pending.forbidden("its data is on another node; `stead volume move` and `adopt` change that"));
    }
    Ok(())
}

fn check_switch(pending: &PendingWrite, annotation: &str) -> Result<(), Status> {
    let new = pending.new["metadata"]["annotations"][annotation].as_str();
    let old = pending.old_value["metadata"]["annotations"][annotation].as_str();
    if new == old || matches!(new, None | Some("true" | "false")) {
        return Ok(());
    }
    Err(pending.forbidden(&format!("the annotation {annotation} must be \"true\" or \"false\"")))
}

/// Warns of the data on a node that is being cordoned. The drain of a node without pods makes no other write.
pub(super) fn cordon(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    let snapshot = ctx.store.snapshot();
    if pending.new["spec"]["unschedulable"] == true
        && pending.old_value["spec"]["unschedulable"] != true
        && let Some(node) = request.resource().and_then(|resource| snapshot.find("nodes", "", &resource.name))
    {
        admission_output.warnings.extend(crate::drain::warning(snapshot, node, None, ctx.now));
    }
    check_switch(pending, KEEP_VOLUMES)
}

/// A pod with a replicated volume gets a fence when it gets its node: the other replica takes over only once the pod is
/// known to have ended.
pub(crate) fn fence(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let is_placed = pending.new["spec"]["nodeName"].is_string() && pending.old_value["spec"]["nodeName"].is_null();
    if is_placed
        && bound_to(&pending.new, |key| ctx.store.snapshot().get(key)).iter().any(|(_, volume)| is_replicated(volume))
    {
        pending.new["metadata"]["annotations"][FENCE] = json!("true");
    }
    Ok(())
}

/// A database must not start on half of its files.
pub(super) fn complete_claims(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let metadata = &pending.new["metadata"];
    if !pending.is_creation() || metadata["labels"][COPY_HELPER].is_string() {
        return Ok(());
    }
    let namespace = metadata["namespace"].as_str().unwrap_or_default();
    for volume in pending.new["spec"]["volumes"].as_array().into_iter().flatten() {
        let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() else { continue };
        let claim = ctx.store.snapshot().find("persistentvolumeclaims", namespace, name);
        if claim.is_some_and(|claim| claim.meta.annotation(COPY_INCOMPLETE).is_some()) {
            return Err(pending.forbidden(&format!(
                "the data of claim {name} is incomplete: finish its copy or import, or remove its annotation \
                 {COPY_INCOMPLETE}"
            )));
        }
    }
    Ok(())
}
