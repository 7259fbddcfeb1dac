//! Provisions a volume for a claim: a directory on one node (V-05, V-06, V-09).
//!
//! The volume is named `pvc-<claim uid>`, so a claim can never get two. Its path is in the directory from the node's
//! annotation. The path is only for people to read: the node finds the directory by the volume's name, because the data
//! may be moved. The node affinity keeps pods on that node. The node creates the directory once and records that in
//! another annotation. The finalizer keeps the object until the node has deleted the directory.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::machine::{JOINED, has_joined};
use stead_kinds::persistentvolume::directory::{COPY_FROM_REPOSITORY, place};
use stead_kinds::persistentvolume::disks;
use stead_kinds::persistentvolume::moves::{FOLLOW_POD, UNPLACED};
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_kinds::persistentvolume::{COPY_FROM, ENFORCE_SIZE, SHARED_FROM};

use super::directory::{COPY_OF, DIRECTORY_MADE, PROVISIONED_BY};
use super::disk_room::{self, Demand};
use super::parameters::{self, Parameters};
use super::{replicated, source};
use crate::facts::matching;
use crate::facts::names::{CLAIM, DIRECTORY_PROVISIONER, HOSTNAME, NODE, VOLUME, VOLUMES_DIRECTORY};
use crate::facts::state::SELECTED_NODE;
use crate::facts::volume::{VOLUME_PROTECTION, claim_spec, has_data_source, restored_from, selected_node};
use crate::plan::lookup::was_told;
use crate::plan::{Action, Note, Plan, View};

pub fn provision(view: &View, claim: &Arc<Object>, class_object: &Object, class: &StorageClass, plan: &mut Plan) {
    let disk = parameters::disk(class);
    let name = disks::name_on(volume_name(claim), disk);
    if view.get(VOLUME, "", &name).is_some() || waits_for_populator(view, claim, plan) {
        return;
    }
    let fail = |plan: &mut Plan, why: String| report_failure(view, claim, class_object, &why, plan);
    let spec = claim_spec(claim);
    if spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return fail(plan, "directories have no attributes: a VolumeAttributesClass needs a CSI driver".into());
    }
    let source = match source::of_claim(view, claim) {
        Ok(source) => source,
        Err(why) => {
            // The source may be bound or created later.
            plan.retry = true;
            return fail(plan, why);
        }
    };
    if spec.selector.is_some() {
        return fail(plan, "claim.Spec.Selector is not supported for dynamic provisioning".into());
    }
    let Parameters { is_shared, is_limited, follows, rebuild_after } = match Parameters::of(class_object, class) {
        Ok(parameters) => parameters,
        Err(why) => return fail(plan, why),
    };
    let pinned = source.as_ref().and_then(|source| source.pinned);
    let node = match choose_node(view, claim, class, is_shared, pinned) {
        Ok(node) => node,
        Err(NoNode::Never(why)) => return fail(plan, why),
        Err(NoNode::NotYet(why)) => {
            match disk {
                Some(_) => plan.wake(crate::facts::after(view.now, disk_room::POLL_SECONDS)),
                None => plan.retry = true,
            }
            return fail(plan, why);
        }
        Err(NoNode::SelectAgain) => {
            let mut value = claim.value();
            if let Some(annotations) = value["metadata"]["annotations"].as_object_mut() {
                annotations.remove(SELECTED_NODE);
            }
            return plan.update(CLAIM, value);
        }
    };
    let Some(directory) = node.meta.annotation(VOLUMES_DIRECTORY) else {
        return fail(plan, format!("node \"{}\" has not told its directory for volumes", node.key.name));
    };
    let hostname = node.meta.label(HOSTNAME).unwrap_or(&node.key.name);
    let mut volume = new_volume(claim, class_object, class, DIRECTORY_PROVISIONER);
    volume["metadata"]["name"] = json!(name);
    place(&mut volume["spec"], &disks::path_of(Path::new(directory), &name), hostname);
    if let Some(seconds) = rebuild_after {
        if let Err(why) = replicated::check_new(view, claim, node) {
            plan.wake(crate::facts::after(view.now, replicated::LOOK_EVERY_SECONDS));
            return fail(plan, why);
        }
        volume["metadata"]["annotations"][REPLICATED] = json!(seconds.to_string());
    } else if follows && !is_shared {
        volume["metadata"]["annotations"][FOLLOW_POD] = json!("true");
    }
    let is_immediate = selected_node(claim).or(view.selected_node).is_none();
    if is_immediate && source.is_none() && !is_shared && rebuild_after.is_none() && class.allowed_topologies.is_none() {
        volume["metadata"]["annotations"][UNPLACED] = json!("true");
    }
    if let Some(source) = &source {
        volume["metadata"]["annotations"][COPY_OF] = json!(source.directory);
        if let Some(backup) = &source.backup {
            volume["metadata"]["annotations"][COPY_FROM_REPOSITORY] = json!(backup);
        } else if *source.node != *node.key.name {
            volume["metadata"]["annotations"][COPY_FROM] = json!(source.node);
        }
    }
    if is_shared {
        volume["metadata"]["annotations"][SHARED_FROM] = json!(&*node.key.name);
        // Other machines cannot mount the directory.
        volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"] =
            json!([{"matchExpressions": [{"key": JOINED, "operator": "DoesNotExist"}]}]);
    }
    if crate::facts::backup::is_in_drill(view.snapshot, claim) {
        volume["spec"]["persistentVolumeReclaimPolicy"] = json!("Delete");
    }
    if is_limited {
        volume["metadata"]["annotations"][ENFORCE_SIZE] = json!("true");
    }
    if view.selected_node.is_some() {
        volume["status"] = json!({"phase": "Bound"});
        plan.with_status = true;
    }
    let success = match &source {
        Some(source) => {
            Note::normal(&claim.key, "Provisioning", format!("Volume {name} is being copied from {}", source.name))
        }
        None => provisioned(&claim.key, &name, DIRECTORY_PROVISIONER),
    };
    plan.actions.push(creation(claim, volume, success));
    if let Some(text) = parameters::unknown(class) {
        plan.note(Note::warning(&claim.key, "UnknownParameter", text));
    }
}

enum NoNode {
    Never(String),
    /// A node may get a label, a disk or room later.
    NotYet(String),
    /// The selected node was deleted or has no room any more, or the data source is on another one.
    SelectAgain,
}

fn choose_node<'a>(
    view: &View<'a>,
    claim: &Object,
    class: &StorageClass,
    is_shared: bool,
    pinned: Option<&'a Arc<Object>>,
) -> Result<&'a Arc<Object>, NoNode> {
    let selected = selected_node(claim).or(view.selected_node);
    let disk = parameters::disk(class);
    let demand = Demand::of(disk, disk_room::bytes_of(claim));
    let has_room = |node: &Object| demand.check(view, node).is_ok();
    let node = match (selected, pinned) {
        _ if is_shared => {
            let mut nodes = view.index.scheduling.nodes.own_first().map(|node| &node.object.0);
            nodes.find(|node| node.meta.annotation(VOLUMES_DIRECTORY).is_some() && !has_joined(node))
        }
        (Some(name), None) => view.get(NODE, "", name).filter(|node| has_room(node)),
        (Some(name), Some(pinned)) => Some(pinned).filter(|node| *node.key.name == *name && has_room(node)),
        (None, Some(pinned)) => Some(pinned),
        (None, None) => any_node(view, claim, |node| matching::allows_topology(class, node) && has_room(node)),
    };
    let Some(node) = node else {
        return Err(if is_shared && view.list(NODE, "").all(|node| has_joined(node)) {
            NoNode::Never("shared directories need a single server with a node; create the class with the provisioner nfs.csi.k8s.io".into())
        } else if selected.is_some() {
            NoNode::SelectAgain
        } else if let Some(disk) = disk {
            NoNode::NotYet(format!(
                "no ready node that it allows has a disk {disk} with {} unclaimed",
                matching::requested(claim)
            ))
        } else if class.allowed_topologies.is_some() {
            NoNode::NotYet("no node within its allowedTopologies is ready".into())
        } else {
            NoNode::Never("no node is ready".into())
        });
    };
    if selected.is_none() && !matching::allows_topology(class, node) {
        return Err(NoNode::NotYet(format!(
            "it has to be on node \"{}\", which its allowedTopologies forbid",
            node.key.name
        )));
    }
    demand.check(view, node).map_err(|shortage| NoNode::NotYet(shortage.to_string()))?;
    Ok(node)
}

/// The name without a disk.
pub fn volume_name(claim: &Object) -> String {
    format!("pvc-{}", claim.meta.uid)
}

/// Whether the claim's data source is of a populator, which fills the volume of a claim of its own and hands that over.
pub fn waits_for_populator(view: &View, claim: &Object, plan: &mut Plan) -> bool {
    let waits = has_data_source(claim)
        && claim_spec(claim)
            .data_source_ref
            .is_some_and(|source| source.kind != "PersistentVolumeClaim" && restored_from(claim).is_none());
    if waits && !was_told(view, claim, "Provisioning") {
        plan.note(Note::normal(&claim.key, "Provisioning", "Assuming an external populator will provision the volume"));
    }
    waits
}

pub fn report_failure(view: &View, claim: &Object, class: &Object, why: &str, plan: &mut Plan) {
    if !was_told(view, claim, "ProvisioningFailed") {
        let message = format!("failed to provision volume with StorageClass \"{}\": {why}", class.key.name);
        plan.note(Note::warning(&claim.key, "ProvisioningFailed", message));
    }
}

/// The volume for a claim, without its source.
pub fn new_volume(claim: &Object, class_object: &Object, class: &StorageClass, provisioner: &str) -> Value {
    let spec = claim_spec(claim);
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
    "metadata": {"name": volume_name(claim), "annotations": {PROVISIONED_BY: provisioner, DIRECTORY_MADE: "false"},
        "finalizers": [VOLUME_PROTECTION, DIRECTORY_PROVISIONER]},
    "spec": {
        "capacity": {"storage": matching::requested(claim).to_string()},
        "accessModes": spec.access_modes.unwrap_or_default(),
        "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
        "storageClassName": &*class_object.key.name,
        "volumeMode": spec.volume_mode,
        "claimRef": matching::reference(claim),
    }});
    if let Some(options) = class.mount_options.as_ref().filter(|options| !options.is_empty()) {
        volume["spec"]["mountOptions"] = json!(options);
    }
    volume
}

pub fn creation(claim: &Object, volume: Value, success: Note) -> Action {
    let on_failure = Some(Note::warning(&claim.key, "ProvisioningFailed", "{error}"));
    Action::Create { kind: VOLUME, value: volume, on_success: Some(success), on_failure }
}

/// A class that is created for the first claim that needs it, so that manifests can bring a class of that name.
/// `local-path` is that of k3s, and `csi-hostpath-sc` that of minikube.
pub fn built_in_class(name: &str) -> Value {
    let mode = if matches!(name, "shared" | "csi-hostpath-sc") { "Immediate" } else { "WaitForFirstConsumer" };
    let parameters = if matches!(name, "shared" | "replicated") { json!({name: "true"}) } else { json!({}) };
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
        "provisioner": DIRECTORY_PROVISIONER, "parameters": parameters, "allowVolumeExpansion": true, "volumeBindingMode": mode})
}

pub fn provisioned(claim: &Key, volume: &str, provisioner: &str) -> Note {
    let message = format!("Successfully provisioned volume {volume} using {provisioner}");
    Note::normal(claim, "ProvisioningSucceeded", message)
}

/// Selects a ready node for classes with immediate binding. Claims are distributed over the nodes.
fn any_node<'a>(view: &View<'a>, claim: &Object, suits: impl Fn(&Object) -> bool) -> Option<&'a Arc<Object>> {
    let mut nodes =
        view.index.scheduling.nodes.scattered(&claim.meta.uid, 0, 1).filter_map(|info| info.properties.as_ref());
    let found = nodes.find(|node| {
        !node.is_unschedulable
            && node.is_ready
            && node.object.0.meta.annotation(VOLUMES_DIRECTORY).is_some()
            && suits(&node.object.0)
    });
    found.map(|node| &node.object.0)
}
