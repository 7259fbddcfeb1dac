//! The attach/detach controller: a CSI volume has a VolumeAttachment for each node whose pods use it. The driver's
//! attacher does the rest.
//!
//! Guarantees: a volume for a single node is attached to the next one only when the last attachment is gone. It is not
//! detached while its node reports it in use, unless the node is deleted, out of service, or not ready for six minutes
//! and has no pod that uses it.
//!
//! Its keys are nodes and volumes. A volume for many nodes has a key for each of them, with the name `VOLUME/NODE`.
//! Upstream: pkg/controller/volume/attachdetach.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::csi::{attachment_name, unique_name};
use stead_store::Event;

use super::{claim, directory};
use crate::controllers::cluster::garbage::pods::is_out_of_service;
use crate::facts;
use crate::facts::names::{ATTACHMENT, CLAIM, CSI_DRIVER, NODE, POD, VOLUME};
use crate::facts::state::{claim_names, holder};
use crate::facts::volume::{ends_of, is_for_many, key_on};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::lookup::{self, was_told};
use crate::plan::{Action, Controller, Note, Plan, Settles, View, Watch};

const FORCE_DETACH_SECONDS: i64 = 360;

pub const CONTROLLER: Controller = Controller {
    name: "attachdetach-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: POD, keys: woken_by_pod },
        Watch { kind: VOLUME, keys: |_, event| Vec::from_iter(csi_of(&event.object).map(|_| event.key().clone())) },
        Watch { kind: ATTACHMENT, keys: woken_by_attachment },
        Watch {
            kind: NODE,
            keys: |view, event| attachments(view, event.key()).flat_map(|one| keys_of_attachment(view, one)).collect(),
        },
    ],
    group_watches: &[Watch {
        kind: CSI_DRIVER,
        keys: |_, event| vec![Group::Linked(Link::Driver(event.key().name.to_string()))],
    }],
    reconcile: |view, key| {
        let mut plan = Plan::none();
        let (name, node) = key.name.split_once('/').map_or((&*key.name, None), |(volume, node)| (volume, Some(node)));
        match view.get(key.kind, "", name) {
            Some(node) if key.kind == NODE => list_attached(view, node, &mut plan),
            Some(volume) if node.is_none() && is_for_many(volume) => {
                plan.wake_group = Some(Group::NodesOfVolume(key.clone()))
            }
            Some(volume) => attach_and_detach(view, volume, node.filter(|_| is_for_many(volume)), &mut plan),
            None => {}
        }
        plan
    },
};

/// The driver and the handle of a CSI volume.
pub fn csi_of(volume: &Object) -> Option<(String, String)> {
    let typed = volume.view::<PersistentVolume>();
    typed.spec.as_ref()?.csi.as_ref().map(|csi| (csi.driver.clone(), csi.volume_handle.clone()))
}

pub fn attachments<'a>(view: &View<'a>, of: &Key) -> impl Iterator<Item = &'a Arc<Object>> {
    view.index.scheduling.storage.attachments_of(of).filter_map(|key| view.at(key))
}

/// The node on which a pod needs its volumes.
fn node_of_user(pod: &Object) -> Option<String> {
    holder(&pod.view()).filter(|_| !claim::is_shut_down(pod)).map(str::to_owned)
}

fn keys_of_attachment(view: &View, attachment: &Object) -> [Key; 2] {
    let [volume, node] = ends_of(attachment);
    [view.at(&volume).map_or(volume, |volume| key_on(volume, &node.name)), node]
}

/// The pods that name the claim of a volume, on one node or on all. There are none if its driver needs no attachments.
fn users_of<'a>(view: &View<'a>, volume: &Object, node: Option<&str>) -> Vec<&'a Arc<Object>> {
    let driver = csi_of(volume).and_then(|(driver, _)| view.get(CSI_DRIVER, "", &driver));
    let is_required = driver.is_none_or(|one| one.value()["spec"]["attachRequired"] != false);
    let Some(claim) = lookup::claim_of_volume(view, volume).filter(|_| is_required) else { return Vec::new() };
    let storage = &view.index.scheduling.storage;
    let Some(node) = node else { return storage.users_of(&claim.key).filter_map(|key| view.at(key)).collect() };
    let on_node = lookup::with_field(view, POD, "spec.nodeName", node).into_iter();
    on_node.filter(|pod| storage.is_user(&claim.key, &pod.key)).collect()
}

fn volumes_of(view: &View, pod: &Object) -> Vec<Key> {
    let Some(node) = pod.field("spec.nodeName").filter(|node| !node.is_empty()) else { return Vec::new() };
    let volume = |name: &String| directory::volume_of(view, view.get(CLAIM, &pod.key.namespace, name)?);
    claim_names(&pod.key.name, &pod.view()).iter().filter_map(volume).map(|volume| key_on(volume, node)).collect()
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let has_moved = || event.deleted || event.old.as_deref().and_then(node_of_user) != node_of_user(&event.object);
    if view.index.scheduling.storage.has_csi_volumes() && has_moved() {
        volumes_of(view, &event.object)
    } else {
        Vec::new()
    }
}

fn woken_by_attachment(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = keys_of_attachment(view, &event.object).to_vec();
    if event.deleted {
        // Another PersistentVolume with the same handle may have relied on it.
        let pods = lookup::with_field(view, POD, "spec.nodeName", &keys[1].name);
        keys.extend(pods.into_iter().flat_map(|pod| volumes_of(view, pod)));
    }
    keys
}

/// Decides for one node, or for all.
fn attach_and_detach(view: &View, volume: &Object, only: Option<&str>, plan: &mut Plan) {
    let Some((driver, handle)) = csi_of(volume) else { return };
    let name = &*volume.key.name;
    let mut users = BTreeMap::<String, Vec<&Arc<Object>>>::new();
    for pod in users_of(view, volume, only) {
        node_of_user(pod).into_iter().for_each(|node| users.entry(node).or_default().push(pod));
    }
    let on_failure = || Some(Note::warning(&volume.key, "FailedSync", "{error}"));
    let mut is_attached = false;
    for attachment in attachments(view, &only.map_or_else(|| volume.key.clone(), |node| Key::new(NODE, "", node))) {
        let [of, node] = ends_of(attachment);
        if of != volume.key {
            continue;
        }
        is_attached = true;
        let is_ours = *attachment.key.name == attachment_name(&driver, &handle, &node.name);
        let is_surplus = is_ours && !attachment.meta.is_deleting() && !users.contains_key(&*node.name);
        if is_surplus && view.at(&node).is_none_or(|node| may_detach(view, node, &unique_name(&driver, &handle), plan))
        {
            plan.delete_noted(attachment, None, on_failure());
        }
    }
    for (node, pods) in users {
        let attachment = attachment_name(&driver, &handle, &node);
        let outcome = match view.get(ATTACHMENT, "", &attachment) {
            Some(known) if known.meta.is_deleting() => continue,
            Some(known) => match &known.value()["status"] {
                status if status["attached"] == true => {
                    Ok(format!("AttachVolume.Attach succeeded for volume \"{name}\""))
                }
                status => match status["attachError"]["message"].as_str() {
                    Some(why) => Err(format!("AttachVolume.Attach failed for volume \"{name}\" : {why}")),
                    None => continue,
                },
            },
            None if is_attached && !is_for_many(volume) => {
                Err(format!("Multi-Attach error for volume \"{name}\" {EXCLUSIVE}"))
            }
            None => {
                is_attached = true;
                let value = json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment", "metadata": {"name": attachment},
                    "spec": {"attacher": driver, "nodeName": node, "source": {"persistentVolumeName": name}}});
                plan.actions.push(Action::Create {
                    kind: ATTACHMENT,
                    value,
                    on_success: None,
                    on_failure: on_failure(),
                });
                continue;
            }
        };
        for pod in pods.into_iter().filter(|pod| pod.field("status.phase") == Some("Pending")) {
            match &outcome {
                Ok(_) if was_told(view, pod, "SuccessfulAttachVolume") => {}
                Ok(text) => plan.note(Note::normal(&pod.key, "SuccessfulAttachVolume", text)),
                Err(text) => plan.note(Note::warning(&pod.key, "FailedAttachVolume", text)),
            }
        }
    }
}

const EXCLUSIVE: &str = "Volume is already exclusively attached to one node and can't be attached to another";

fn may_detach(view: &View, node: &Object, volume: &String, plan: &mut Plan) -> bool {
    let node = node.view::<Node>();
    let Some(status) = &node.status else { return true };
    if is_out_of_service(&node) || !status.volumes_in_use.as_ref().is_some_and(|all| all.contains(volume)) {
        return true;
    }
    let unready = status.conditions.iter().flatten().find(|one| one.type_ == "Ready" && one.status != "True");
    let Some(since) = unready.and_then(|one| one.last_transition_time.as_ref()) else { return false };
    let at = facts::after(since.0, FORCE_DETACH_SECONDS);
    if at > view.now {
        plan.wake(at);
    }
    at <= view.now
}

/// Writes `status.volumesAttached`.
fn list_attached(view: &View, node: &Object, plan: &mut Plan) {
    let attached =
        attachments(view, &node.key).filter(|one| !one.meta.is_deleting() && one.value()["status"]["attached"] == true);
    let volumes = attached.filter_map(|one| csi_of(view.at(&ends_of(one)[0])?));
    let list: Vec<Value> =
        volumes.map(|(driver, handle)| json!({"name": unique_name(&driver, &handle), "devicePath": ""})).collect();
    let mut value = node.value();
    if !facts::list(&value["status"]["volumesAttached"])
        .iter()
        .map(|one| &one["name"])
        .eq(list.iter().map(|one| &one["name"]))
    {
        stead_kinds::defaulting::put_list(&mut value["status"], "volumesAttached", list);
        plan.update_status(NODE, value);
    }
}
