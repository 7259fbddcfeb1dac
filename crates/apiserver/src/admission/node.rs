//! NodeRestriction: a kubelet may write only its own Node and the pods bound to it, and may not set labels that others
//! rely on.
//!
//! Contract: applies only to users that are nodes. The messages are those of upstream's
//! plugin/pkg/admission/noderestriction.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Volume};
use serde::Deserialize;
use stead_api::{Object, Request, Resource, Status};
use stead_json::Value;
use stead_kinds::pod::references;
use stead_kinds::{Kind, machine};

use super::certificates;
use crate::auth::node_authorizer::node_of;
use crate::write::pending_write::{Part, PendingWrite};
use crate::{Context, Head};

const LEASES: &str = "kube-node-lease";
const MIRROR: &str = "kubernetes.io/config.mirror";
/// Labels of the kubernetes.io domains that a kubelet may set on its Node, and the domains in which it may set all
/// labels.
const OWN_LABELS: &[&str] = &[
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];
const OWN_DOMAINS: &[&str] = &["kubelet.kubernetes.io", "node.kubernetes.io"];

/// A write of a node.
pub(super) fn restrict(ctx: &Context, request: &Request, pending: &PendingWrite) -> Result<(), Status> {
    super::joined_node::restrict(ctx, request, pending)?;
    let Some(node) = node_of(&request.user) else { return Ok(()) };
    let refused = match (pending.kind.storage, pending.part) {
        ("pods", Part::Whole) if pending.is_creation() => mirror_pod(ctx, node, pending)?,
        ("pods", Part::Whole) => {
            Some(format!("unexpected operation \"UPDATE\", node {node:?} can only create and delete mirror pods"))
        }
        ("pods", Part::Status) => pod_status(node, pending),
        ("nodes", _) => own_node(node, pending),
        ("persistentvolumeclaims", Part::Status) => claim_status(node, pending),
        ("persistentvolumeclaims", _) => Some("may only update PVC status".into()),
        ("leases.coordination.k8s.io", _) if &*pending.key.namespace != LEASES => {
            Some(format!("can only access leases in the {LEASES:?} system namespace"))
        }
        ("leases.coordination.k8s.io", _) if pending.name() != node => {
            Some("can only access node lease with the same name as the requesting node".into())
        }
        ("leases.coordination.k8s.io", _) => {
            let instance = pending.new["metadata"]["annotations"][machine::INSTANCE].as_str();
            instance
                .filter(|own| !machine::may_be(ctx.store.snapshot(), node, own))
                .map(|_| machine::twin_refusal(node))
        }
        ("csinodes.storage.k8s.io", _) if pending.name() != node => {
            Some("can only access CSINode with the same name as the requesting node".into())
        }
        ("resourceslices.resource.k8s.io", _) if pending.new["spec"]["nodeName"] != node => {
            Some("can only create ResourceSlice with the same NodeName as the requesting node".into())
        }
        (certificates::REQUESTS, Part::Whole) if pending.is_creation() => certificate(node, pending),
        _ => None,
    };
    match refused {
        Some(why) => Err(pending.forbidden(&why)),
        None => Ok(()),
    }
}

/// A deletion or an eviction by a node.
pub(crate) fn restrict_removal(request: &Request, kind: &Kind, object: &Object, verb: &str) -> Result<(), Status> {
    let Some(node) = node_of(&request.user) else { return Ok(()) };
    if kind.storage == "pods" && node_name(&object.value()) != node {
        let why = format!("node {node:?} can only {verb} pods with spec.nodeName set to itself");
        return Err(Status::forbidden(kind.group, kind.plural, &object.key.name, &why));
    }
    Ok(())
}

/// A kubelet may only request tokens that are bound to its own pods.
pub(crate) fn restrict_token(head: &Head, request: &Request, resource: &Resource) -> Result<(), Status> {
    let Some(node) = node_of(&request.user) else { return Ok(()) };
    let refused = |why: &str| Err(Status::forbidden("", "serviceaccounts", &resource.name, why));
    let spec = &request.body["spec"];
    let reference = &spec["boundObjectRef"];
    let text = |field: &str| reference[field].as_str().unwrap_or_default();
    if text("apiVersion") != "v1" || text("kind") != "Pod" || text("name").is_empty() {
        return refused("node requested token not bound to a pod");
    }
    let (name, uid) = (text("name"), text("uid"));
    if uid.is_empty() {
        return refused("node requested token with a pod binding without a uid");
    }
    let pod = head.store.snapshot.find("pods", &resource.namespace, name);
    let pod = pod.ok_or_else(|| Status::not_found("", "pods", name))?;
    if pod.meta.uid != uid {
        return refused(&format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
        ));
    }
    let typed = pod.view::<Pod>();
    if typed.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) != Some(node) {
        return refused("node requested token bound to a pod scheduled on a different node");
    }
    let audiences = spec["audiences"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let is_wanted = |one: &str| wants_audience(&typed, one) || driver_wants_audience(head, &typed, one);
    match audiences.into_iter().find(|one| !one.is_empty() && !head.issuer.accepts(one) && !is_wanted(one)) {
        Some(audience) => refused(&format!(
            "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens for this audience",
            request.user.name
        )),
        None => Ok(()),
    }
}

/// Whether a volume of the pod asks for a token for this audience.
fn wants_audience(pod: &Pod, audience: &str) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let sources = volumes.flat_map(|v| v.projected.iter().flat_map(|p| p.sources.iter().flatten()));
    let mut asked = sources.filter_map(|source| source.service_account_token.as_ref()?.audience.as_deref());
    asked.any(|one| one == audience)
}

/// Whether the CSI driver of one of the pod's volumes asks for a token for this audience.
fn driver_wants_audience(head: &Head, pod: &Pod, audience: &str) -> bool {
    let snapshot = &head.store.snapshot;
    let driver_of = |volume: &Volume| {
        if let Some(inline) = &volume.csi {
            return Some(inline.driver.clone());
        }
        let claim = match &volume.persistent_volume_claim {
            Some(source) => source.claim_name.clone(),
            None if volume.ephemeral.is_some() => format!("{}-{}", pod.metadata.name.as_ref()?, volume.name),
            None => return None,
        };
        let claim = snapshot.find("persistentvolumeclaims", pod.metadata.namespace.as_ref()?, &claim)?;
        let volume = snapshot.find("persistentvolumes", "", claim.value()["spec"]["volumeName"].as_str()?);
        let volume = volume.filter(|volume| stead_kinds::persistentvolume::is_reserved_for(volume, claim))?.value();
        Some(volume["spec"]["csi"]["driver"].as_str()?.to_owned())
    };
    let drivers = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(driver_of);
    drivers.filter_map(|name| snapshot.find("csidrivers.storage.k8s.io", "", &name)).any(|driver| {
        driver.value()["spec"]["tokenRequests"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|request| request["audience"] == audience)
    })
}

fn node_name(pod: &Value) -> &str {
    pod["spec"]["nodeName"].as_str().unwrap_or_default()
}

/// A mirror pod, which represents a static pod of the node. It may not refer to other objects of the cluster.
fn mirror_pod(ctx: &Context, node: &str, pending: &PendingWrite) -> Result<Option<String>, Status> {
    let pod = &pending.new;
    if pod["metadata"]["annotations"][MIRROR].is_null() {
        return Ok(Some(format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods")));
    }
    if node_name(pod) != node {
        return Ok(Some(format!("node {node:?} can only create pods with spec.nodeName set to itself")));
    }
    let owners = pod["metadata"]["ownerReferences"].as_array().map_or(&[][..], Vec::as_slice);
    let [owner] = owners else {
        return Ok(Some(match owners {
            [] => format!("node {node:?} can only create pods with an owner reference set to itself"),
            _ => format!("node {node:?} can only create pods with a single owner reference set to itself"),
        }));
    };
    if owner["apiVersion"] != "v1" || owner["kind"] != "Node" || owner["name"] != node {
        return Ok(Some(format!("node {node:?} can only create pods with an owner reference set to itself")));
    }
    if owner["controller"] != true {
        return Ok(Some(format!("node {node:?} can only create pods with a controller owner reference set to itself")));
    }
    if owner["blockOwnerDeletion"] == true {
        return Ok(Some(format!("node {node:?} must not set blockOwnerDeletion on an owner reference")));
    }
    let own = ctx.store.snapshot().find("nodes", "", node).ok_or_else(|| Status::not_found("", "nodes", node))?;
    let uid = owner["uid"].as_str().unwrap_or_default();
    if uid != own.meta.uid {
        return Ok(Some(format!("node {node} UID mismatch: expected {} got {uid}", own.meta.uid)));
    }
    let refers = |what: &str| Ok(Some(format!("node {node:?} can not create pods that reference {what}")));
    let account = |field: &str| pod["spec"][field].as_str().is_some_and(|name| !name.is_empty());
    if account("serviceAccountName") || account("serviceAccount") {
        return refers("a service account");
    }
    let typed = Pod::deserialize(pod).map_err(|error| Status::bad_request(error.to_string()))?;
    Ok(references(&typed).first().map(|(kind, _)| format!("node {node:?} can not create pods that reference {kind}")))
}

fn pod_status(node: &str, pending: &PendingWrite) -> Option<String> {
    if node_name(&pending.old_value) != node {
        return Some(format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself"));
    }
    let labels = |value: &Value| value["metadata"]["labels"].clone();
    let differs = labels(&pending.new) != labels(&pending.old_value);
    differs.then(|| format!("node {node:?} cannot update labels through pod status"))
}

fn claim_status(node: &str, pending: &PendingWrite) -> Option<String> {
    const OWN: &[&str] = &[
        "capacity",
        "conditions",
        "allocatedResources",
        "allocatedResourceStatuses",
        "currentVolumeAttributesClassName",
    ];
    let others = |value: &Value| {
        let mut status = value["status"].clone();
        if let Some(status) = status.as_object_mut() {
            status.retain(|field, _| !OWN.contains(&field.as_str()));
        }
        status
    };
    let differs =
        others(&pending.new) != others(&pending.old_value) || pending.new["spec"] != pending.old_value["spec"];
    differs.then(|| {
        format!("node {node:?} is not allowed to update fields other than status.capacity and status.conditions")
    })
}

fn own_node(node: &str, pending: &PendingWrite) -> Option<String> {
    if pending.is_creation() {
        let forbidden = forbidden_labels(&pending.new, &Value::Null);
        if !forbidden.is_empty() {
            return Some(format!("node {node:?} is not allowed to set the following labels: {}", forbidden.join(", ")));
        }
    }
    if pending.name() != node {
        return Some(format!("node {node:?} is not allowed to modify node {:?}", pending.name()));
    }
    if pending.is_creation() {
        return None;
    }
    let taints = |value: &Value| value["spec"]["taints"].as_array().cloned().unwrap_or_default();
    if taints(&pending.new) != taints(&pending.old_value) {
        return Some(format!("node {node:?} is not allowed to modify taints"));
    }
    let owners = |value: &Value| value["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
    if owners(&pending.new) != owners(&pending.old_value) {
        return Some(format!("node {node:?} is not allowed to modify ownerReferences"));
    }
    let forbidden = forbidden_labels(&pending.new, &pending.old_value);
    let is_refused = !forbidden.is_empty();
    is_refused.then(|| format!("node {node:?} is not allowed to modify labels: {}", forbidden.join(", ")))
}

/// The changed labels that a kubelet may not set.
fn forbidden_labels(new: &Value, old: &Value) -> Vec<String> {
    let labels = |value: &'_ Value| value["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    let (new, old) = (labels(new), labels(old));
    let names: BTreeSet<_> = new.keys().chain(old.keys()).collect();
    let changed = names.into_iter().filter(|name| new.get(name) != old.get(name));
    changed.filter(|name| is_restricted_label(name)).map(ToString::to_string).collect()
}

/// Whether a node may not give itself this label.
pub fn is_restricted_label(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let is_in = |wanted: &str| domain == wanted || domain.strip_suffix(wanted).is_some_and(|rest| rest.ends_with('.'));
    if is_in("node-restriction.kubernetes.io") {
        return true;
    }
    let is_own = OWN_LABELS.contains(&label) || OWN_DOMAINS.iter().any(|own| is_in(own));
    (is_in("kubernetes.io") || is_in("k8s.io")) && !is_own
}

fn certificate(node: &str, pending: &PendingWrite) -> Option<String> {
    let spec = &pending.new["spec"];
    let signer = spec["signerName"].as_str().unwrap_or_default();
    if !matches!(signer, "kubernetes.io/kube-apiserver-client-kubelet" | "kubernetes.io/kubelet-serving") {
        return None;
    }
    let request = certificates::parsed(&spec["request"])?;
    let name = format!("system:node:{node}");
    (request.common_name != name).then(|| format!("can only create a node CSR with CN={name}"))
}
