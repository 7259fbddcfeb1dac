//! Reconciles a PersistentVolumeClaim: protection, storage class, binding and status.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use stead_api::Object;
use stead_apiserver::admission::default_storage_class;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::disks::Share;
use stead_kinds::persistentvolume::identity::{HELD, Report};
use stead_kinds::persistentvolumeclaim::first_mount::{EMPTY, FIRST_MOUNT};
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::{Claim, name_of};
use stead_planner::replacements::Beginning;
use stead_planner::seen_files::{self, GONE, SEEN_FILES};
use stead_planner::start::{DATA_START, Start};

use super::disk_room::{self, Demand};
use super::{directory, first_mount, nfs, provision, snapshot};
use crate::controllers::storage::volume::search::{find_volume, promised, reserved};
use crate::facts::matching::{self, BIND_COMPLETED, BOUND_BY_CONTROLLER};
use crate::facts::names::{CLAIM, DIRECTORY_PROVISIONER, SNAPSHOT, STORAGE_CLASS, VOLUME};
use crate::facts::state::SELECTED_NODE;
use crate::facts::volume::{class_name, selected_node, volume_name};
use crate::facts::{self, finalizers, volume_start};
use crate::index::links::Link;
use crate::plan::lookup::{class_of, was_told};
use crate::plan::{Note, Plan, View};

const BUILT_IN_CLASS_AFTER_SECONDS: i64 = 3;
/// Most pods are scheduled sooner, and their claims need no Event about the wait.
const TELL_OF_POD_AFTER_SECONDS: i64 = 2;
const PROTECTION: &str = "kubernetes.io/pvc-protection";
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";

pub fn reconcile(view: &View, claim: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    if claim.meta.annotation(FIRST_MOUNT) == Some(EMPTY) {
        plan.update(CLAIM, first_mount::started_empty(claim.value(), view.now));
        return plan;
    }
    if claim.meta.annotation(SEEN_FILES) == Some(GONE) {
        plan.update(CLAIM, seen_files::made_anew(claim.value(), view.now));
        return plan;
    }
    if claim.meta.is_deleting() {
        if finalizers::has(claim, PROTECTION) && !is_in_use(view, claim) {
            match waiting_clone(view, claim) {
                Some(clone) => {
                    let message =
                        format!("it stays until its clone {} is made for a first pod, or is deleted", clone.key.name);
                    tell_once(view, claim, Note::normal(&claim.key, "WaitForClone", message), &mut plan);
                }
                None => plan.update(CLAIM, finalizers::without(claim, PROTECTION)),
            }
        } else if matching::is_bound(claim) && view.get(VOLUME, "", &volume_name(claim).unwrap_or_default()).is_none() {
            keep(view, claim, &mut plan);
        }
        return plan;
    }
    if !finalizers::has(claim, PROTECTION) {
        plan.update(CLAIM, finalizers::with(claim, PROTECTION));
        return plan;
    }
    if matching::is_bound(claim) {
        keep(view, claim, &mut plan)
    } else {
        bind(view, claim, &mut plan)
    }
    plan
}

/// A clone that has no volume yet. From then on, that volume keeps the directory of the source. Other provisioners
/// refuse a source that is being deleted, so waiting would not help their clones.
fn waiting_clone<'a>(view: &View<'a>, claim: &Object) -> Option<&'a Arc<Object>> {
    if !directory::is_directory(directory::volume_of(view, claim)?) {
        return None;
    }
    let has_volume = |clone: &Object| {
        let mut reserved = view.index.scheduling.storage.volumes_for(&clone.key).filter_map(|key| view.at(key));
        reserved.any(|volume| matching::names_claim(volume, clone))
    };
    let link = Link::CloneOf(claim.key.clone());
    view.linked(&link).find(|clone| !clone.meta.is_deleting() && !has_volume(clone))
}

/// Whether a pod uses a claim: it is scheduled and has not terminated (V-13).
fn is_in_use(view: &View, claim: &Object) -> bool {
    let keeps = |pod: &Arc<Object>| pod.field("spec.nodeName") != Some("") && !is_shut_down(pod);
    view.index.scheduling.storage.users_of(&claim.key).filter_map(|key| view.snapshot.get(key)).any(keeps)
}

/// Whether the pod has terminated: its node has confirmed it, or somebody deleted the pod by force. Its object may
/// still have finalizers, such as that of a foreground deletion, which waits for the claim if the pod owns it.
pub fn is_shut_down(pod: &Object) -> bool {
    pod.meta.is_deleting() && pod.meta.deletion_grace_period_seconds() == Some(0)
}

fn bind(view: &View, claim: &Arc<Object>, plan: &mut Plan) {
    let named = volume_name(claim);
    if class_name(claim).is_none()
        && named.is_none()
        && let Some(class) = default_storage_class(view.snapshot)
    {
        // V-03: also applies to claims that are older than the default class.
        let mut value = claim.value();
        value["spec"]["storageClassName"] = json!(class);
        plan.update(CLAIM, value);
        return;
    }
    match &named {
        Some(name) => bind_to_named(view, claim, name, plan),
        None => bind_to_any(view, claim, plan),
    }
}

/// Binds a claim to the volume that the user has named.
fn bind_to_named(view: &View, claim: &Arc<Object>, name: &str, plan: &mut Plan) {
    let Some(volume) = view.get(VOLUME, "", name) else { return pending(claim, plan) };
    let is_free = volume.value()["spec"]["claimRef"].is_null();
    if matching::names_claim(volume, claim) {
        return bind_to(view, claim, volume, plan);
    }
    if !is_free {
        let message = format!("volume \"{name}\" already bound to a different claim.");
        tell_once(view, claim, Note::warning(&claim.key, "FailedBinding", message), plan);
        return pending(claim, plan);
    }
    match matching::mismatch(volume, claim) {
        Some(why) => {
            let message = format!("Cannot bind to requested volume \"{name}\": {why}");
            tell_once(view, claim, Note::warning(&claim.key, "VolumeMismatch", message), plan);
            pending(claim, plan);
        }
        None => bind_to(view, claim, volume, plan),
    }
}

fn bind_to_any(view: &View, claim: &Arc<Object>, plan: &mut Plan) {
    let class = class_of(view, claim);
    let waits = class.as_ref().is_some_and(|(_, c)| c.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"));
    // With WaitForFirstConsumer a claim takes only the volume that the scheduler has reserved for it (V-06).
    let found = if waits {
        promised(view, claim).filter(|volume| matching::mismatch(volume, claim).is_none())
    } else {
        find_volume(view, claim)
    };
    if let Some(volume) = found {
        return bind_to(view, claim, volume, plan);
    }
    let selected = selected_node(claim).or(view.selected_node);
    let note = match &class {
        Some(_) if waits && selected.is_none() => waiting_note(view, claim, plan),
        Some((object, class)) if directory::serves(view, &class.provisioner) => {
            return provision::provision(view, claim, object, class, plan);
        }
        Some((object, class)) if nfs::serves(view, &class.provisioner) => {
            return nfs::provision(view, claim, object, class, plan);
        }
        Some((_, class)) if class.provisioner == "kubernetes.io/no-provisioner" => None,
        Some((_, class)) => {
            let provisioner = &class.provisioner;
            if claim.meta.annotation(STORAGE_PROVISIONER) != Some(provisioner) {
                let mut value = claim.value();
                value["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-provisioner"] = json!(provisioner);
                value["metadata"]["annotations"][STORAGE_PROVISIONER] = json!(provisioner);
                plan.update(CLAIM, value);
            }
            let message = format!(
                "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the system administrator. If volume creation is delayed, please verify that the provisioner is running and correctly registered."
            );
            Some(Note::normal(&claim.key, "ExternalProvisioning", message))
        }
        None => match class_name(claim).unwrap_or_default().as_str() {
            "" => {
                let message = "no persistent volumes available for this claim and no storage class is set";
                Some(Note::normal(&claim.key, "FailedBinding", message))
            }
            // The same manifest may go on with a class or a volume for it.
            name @ ("shared" | "replicated" | "local-path" | "csi-hostpath-sc") => {
                match facts::after(claim.meta.creation_timestamp.unwrap_or(view.now), BUILT_IN_CLASS_AFTER_SECONDS) {
                    at if at > view.now => plan.wake(at),
                    _ => plan.create(STORAGE_CLASS, provision::built_in_class(name)),
                }
                None
            }
            name => {
                let message = format!("storageclass.storage.k8s.io \"{name}\" not found");
                Some(Note::warning(&claim.key, "ProvisioningFailed", message))
            }
        },
    };
    if let Some(note) = note {
        tell_once(view, claim, note, plan);
    }
    pending(claim, plan);
}

fn waiting_note(view: &View, claim: &Object, plan: &mut Plan) -> Option<Note> {
    let Some(pod) = view.index.scheduling.storage.users_of(&claim.key).next() else {
        let message = "waiting for first consumer to be created before binding";
        return Some(Note::normal(&claim.key, "WaitForFirstConsumer", message));
    };
    let due = facts::after(claim.meta.creation_timestamp.unwrap_or_default(), TELL_OF_POD_AFTER_SECONDS);
    if due > view.now {
        plan.wake(due);
        return None;
    }
    Some(Note::normal(&claim.key, "WaitForPodScheduled", format!("waiting for pod {} to be scheduled", pod.name)))
}

fn tell_once(view: &View, claim: &Object, note: Note, plan: &mut Plan) {
    if !was_told(view, claim, note.reason) {
        plan.note(note);
    }
}

fn pending(claim: &Object, plan: &mut Plan) {
    let value = claim.value();
    if value["status"]["phase"] != "Pending" {
        set_status(value, json!({"phase": "Pending"}), plan);
    }
}

fn set_status(mut claim: Value, status: Value, plan: &mut Plan) {
    merge_status(&mut claim, &status);
    plan.update_status(CLAIM, claim);
}

fn merge_status(claim: &mut Value, status: &Value) {
    for (field, value) in status.as_object().into_iter().flatten() {
        claim["status"][field] = value.clone();
    }
}

fn bound_status(volume: &Value) -> Value {
    json!({"phase": "Bound", "accessModes": volume["spec"]["accessModes"], "capacity": volume["spec"]["capacity"]})
}

/// Later changes of the VolumeAttributesClass are the resizer's to report.
fn first_bound_status(volume: &Value) -> Value {
    let mut status = bound_status(volume);
    if let Some(class) = volume["spec"]["volumeAttributesClassName"].as_str() {
        status["currentVolumeAttributesClassName"] = json!(class);
    }
    status
}

/// V-08: makes both objects refer to each other. Unless the scheduler waits for this, their statuses follow when each
/// is reconciled again.
fn bind_to(view: &View, claim: &Arc<Object>, volume: &Arc<Object>, plan: &mut Plan) {
    if !directory::is_complete(volume) {
        return pending(claim, plan);
    }
    if !matching::is_reserved_for(volume, claim) {
        plan.update(VOLUME, reserved(volume, claim));
    }
    let mut value = claim.value();
    if let Some(node) = view.selected_node {
        value["metadata"]["annotations"][SELECTED_NODE] = json!(node);
        merge_status(&mut value, &first_bound_status(&volume.value()));
        plan.with_status = true;
    }
    let of_source = start_of_source(view, &value, volume).filter(|start| *start != Start::Settled);
    let start = of_source.or_else(|| start_of_reserved(claim, volume));
    if value["spec"]["volumeName"].as_str().unwrap_or_default().is_empty() {
        value["spec"]["volumeName"] = json!(&*volume.key.name);
        value["metadata"]["annotations"][BOUND_BY_CONTROLLER] = json!("yes");
    }
    value["metadata"]["annotations"][BIND_COMPLETED] = json!("yes");
    put(&mut value["metadata"]["annotations"], DATA_START, start.map(Start::annotation));
    if starts_beside_orphan(view, claim, volume) {
        value["metadata"]["annotations"][EMPTIED] = facts::time(view.now);
    }
    first_mount::ask(&mut value, volume);
    if let Some(provisioner) = volume.meta.annotation(directory::PROVISIONED_BY) {
        value["metadata"]["annotations"][STORAGE_PROVISIONER] = json!(provisioner);
    }
    plan.update(CLAIM, value);
    if nfs::is_provisioned(volume) {
        plan.note(provision::provisioned(&claim.key, &volume.key.name, nfs::PROVISIONER));
    } else if volume.meta.annotation(directory::COPY_OF).is_some() {
        plan.note(provision::provisioned(&claim.key, &volume.key.name, DIRECTORY_PROVISIONER));
    }
}

/// How the data has started that a new claim asks for: that of a volume, or of a snapshot of a claim with its name.
fn start_of_source(view: &View, claim: &Value, volume: &Object) -> Option<Start> {
    let spec = &claim["spec"];
    if spec["volumeName"] == *volume.key.name {
        return Some(volume_start::of(&volume.value()));
    }
    let source = Some(&spec["dataSource"]).filter(|source| source["kind"] == "VolumeSnapshot")?;
    let snapshot = view.get(SNAPSHOT, claim["metadata"]["namespace"].as_str()?, source["name"].as_str()?)?;
    if snapshot.value()["spec"]["source"]["persistentVolumeClaimName"] != claim["metadata"]["name"] {
        return None;
    }
    let content = snapshot::bound_content(view, snapshot)?;
    // Earlier releases have noted nothing, so any older backup may have more.
    Start::noted_on(&content.value()).or(content.meta.creation_timestamp.map(Start::EmptyAt))
}

/// How the data has started in a retained volume whose owner has removed only the uid from its `claimRef`.
fn start_of_reserved(claim: &Object, volume: &Object) -> Option<Start> {
    let is_reserved_by_name =
        matching::names_claim(volume, claim) && volume.meta.annotation(BOUND_BY_CONTROLLER).is_none();
    let has_had_claim = [DATA_START, EMPTIED].iter().any(|name| volume.meta.annotation(name).is_some());
    // A claim that names the volume itself needs no note for settled data.
    (is_reserved_by_name && has_had_claim && volume_name(claim).is_none()).then(|| volume_start::of(&volume.value()))
}

/// Whether a claim gets a new, empty volume while a node has the directory of an earlier claim with its name.
///
/// The node does not know the age of that directory, so only now is it certain to be the older one.
fn starts_beside_orphan(view: &View, claim: &Object, volume: &Object) -> bool {
    let name = name_of(&claim.key);
    let has_orphan = view.linked(&Link::HoldsCopyOfClaim(name.clone())).any(|lease| {
        let copies = Report::of(lease, HELD).unwrap_or_default().copies;
        copies.iter().any(|(directory, copy)| copy.claim == name && view.get(VOLUME, "", directory).is_none())
    });
    if !has_orphan || !volume.key.name.contains(&claim.meta.uid) {
        return false;
    }
    let own = Claim::alone(&claim.value());
    own.beginning == Beginning::Unknown && !own.is_heir()
}

/// Keeps a claim Bound as long as its volume refers to it. Otherwise it becomes Lost.
fn keep(view: &View, claim: &Arc<Object>, plan: &mut Plan) {
    let name = volume_name(claim).unwrap_or_default();
    let volume = view.get(VOLUME, "", &name);
    if volume.is_some_and(|volume| is_settled(claim, volume)) {
        return;
    }
    let value = claim.value();
    let lost = |reason: &'static str, message: &str, plan: &mut Plan| {
        if value["status"]["phase"] != "Lost" {
            set_status(value.clone(), json!({"phase": "Lost"}), plan);
            plan.note(Note::warning(&claim.key, reason, message));
        }
    };
    let Some(volume) = volume else {
        return lost("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!", plan);
    };
    let pv = volume.value();
    if pv["spec"]["claimRef"].is_null() || matching::names_claim(volume, claim) && matching::claim_uid(volume).is_none()
    {
        return plan.update(VOLUME, reserved(volume, claim));
    }
    if !matching::names_claim(volume, claim) {
        let message = "Two claims are bound to the same volume, this one is bound incorrectly";
        return lost("ClaimMisbound", message, plan);
    }
    if expand(view, claim, volume, plan) {
        return;
    }
    if value["status"]["phase"] != "Bound" {
        return set_status(value, first_bound_status(&pv), plan);
    }
    let mut status = bound_status(&pv);
    if pv["spec"]["csi"].is_object() {
        // From now on the resizer and the node write it: the volume is larger before its file system is.
        status["capacity"] = value["status"]["capacity"].clone();
        if matching::capacity(volume) < matching::requested(claim) {
            tell_once(
                view,
                claim,
                Note::normal(&claim.key, "ExternalExpanding", "waiting for an external controller to expand this PVC"),
                plan,
            );
        }
    }
    if value["status"]["capacity"] != status["capacity"] {
        status["allocatedResources"] = status["capacity"].clone();
    }
    if ["accessModes", "capacity"].iter().any(|field| value["status"][*field] != status[*field]) {
        set_status(value, status, plan);
    }
}

/// Whether a claim is Bound, has exactly the size that it asks for, and shows what its volume offers. Most claims are,
/// and this needs no JSON.
fn is_settled(claim: &Object, volume: &Object) -> bool {
    let typed_claim = claim.view::<PersistentVolumeClaim>();
    let typed_volume = volume.view::<PersistentVolume>();
    let (Some(spec), Some(status), Some(offered)) = (&typed_claim.spec, &typed_claim.status, &typed_volume.spec) else {
        return false;
    };
    status.phase.as_deref() == Some("Bound")
        && spec.resources.as_ref().is_some_and(|resources| resources.requests == offered.capacity)
        && (&status.capacity, &status.access_modes) == (&offered.capacity, &offered.access_modes)
        && matching::is_reserved_for(volume, claim)
}

/// V-16: expands a volume. For a directory only the recorded size changes. Returns whether the volume has to be
/// written.
fn expand(view: &View, claim: &Object, volume: &Arc<Object>, plan: &mut Plan) -> bool {
    if matching::capacity(volume) >= matching::requested(claim) {
        return false;
    }
    let is_directory = directory::is_directory(volume) || nfs::is_provisioned(volume);
    let allows = class_of(view, claim).is_some_and(|(_, class)| class.allow_volume_expansion == Some(true));
    if !(is_directory && allows) {
        return false;
    }
    if let Some(share) = Share::of(volume)
        && let Some(node) = directory::node_of(view, volume)
        && let Err(shortage) =
            Demand::of(Some(share.disk), disk_room::bytes_of(claim).saturating_sub(share.bytes)).check(view, node)
    {
        plan.wake(facts::after(view.now, disk_room::POLL_SECONDS));
        tell_once(view, claim, Note::warning(&claim.key, "VolumeResizeFailed", format!("{shortage} more")), plan);
        return false;
    }
    let mut value = volume.value();
    value["spec"]["capacity"]["storage"] = json!(matching::requested(claim).to_string());
    plan.update(VOLUME, value);
    plan.note(Note::normal(
        &claim.key,
        "VolumeResizeSuccessful",
        format!("Resize volume {} succeeded", volume.key.name),
    ));
    true
}
