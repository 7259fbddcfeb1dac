//! VolumeGroupSnapshots: snapshots of several provisioned volumes at one moment (V-23).
//!
//! 1. This controller fixes the volumes in a VolumeGroupSnapshotContent, and creates a VolumeSnapshot for each.
//! 2. `snapshot.rs` gives those members their contents. Nodes do not copy these, but keep their sources.
//! 3. This controller lists the members' contents in the status of the group's content.
//! 4. It asks the server to copy all of them during one pause ([`Plan::transfer`]). The outcome sets `readyToUse`
//!    there. Members and group follow.
//!
//! Guarantees: no member is ready before all are copied. A CSI driver takes the groups of its volumes itself
//! (`csi_group_snapshot.rs`).
//! Upstream: external-snapshotter, pkg/common-controller/groupsnapshot_controller_helper.go.

use std::sync::Arc;

use stead_api::{Key, LabelSelector, Object};
use stead_json::{Value, json};
use stead_store::Snapshot;

use super::attach::csi_of;
use super::csi_group_snapshot;
use super::csi_snapshot::{self, is_left_to_others};
use super::directory::{COPY_OF, DIRECTORY_ERROR, DIRECTORY_MADE, is_directory, serves, volume_of};
use super::snapshot::{content_of, fail, woken_by_claim, woken_by_volume};
use crate::facts::backup::MANAGED_BY;
use crate::facts::names::{
    CLAIM, DIRECTORY_PROVISIONER, GROUP_CLASS, GROUP_CONTENT, GROUP_SNAPSHOT, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME,
};
use crate::facts::{self, finalizers, status};
use crate::index::links::Link;
use crate::plan::effect::MemberCopy;
use crate::plan::group::Group;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

pub const CONTROLLER: Controller = Controller {
    name: "group-snapshot-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: GROUP_SNAPSHOT, keys: |_, event| vec![event.key().clone(), content_key(&event.object.meta.uid)] },
        Watch { kind: GROUP_CONTENT, keys: |_, event| vec![event.key().clone(), group_key(&event.object)] },
        Watch {
            kind: SNAPSHOT,
            keys: |view, event| group_of(view, &event.object).map(|group| group.key.clone()).into_iter().collect(),
        },
        Watch { kind: CLAIM, keys: |view, event| woken_by_claim(view, event, waiting_for) },
        Watch { kind: VOLUME, keys: |view, event| woken_by_volume(view, event, waiting_for) },
    ],
    group_watches: &[Watch { kind: GROUP_CLASS, keys: |_, _| vec![Group::Linked(Link::Unfinished(GROUP_SNAPSHOT))] }],
    reconcile: |view, key| {
        let mut plan = Plan::none();
        match view.at(key) {
            Some(group) if key.kind == GROUP_SNAPSHOT => sync_group(view, group, &mut plan),
            Some(content) => {
                request_copies(view, content, &mut plan);
                release_content(view, content, &mut plan);
            }
            None => {}
        }
        plan
    },
};

/// All pods of a group are paused together, and each volume takes a file descriptor.
pub(crate) const MEMBERS_MAX: usize = 256;
const API_VERSION: &str = "groupsnapshot.storage.k8s.io/v1";
const KIND: &str = "VolumeGroupSnapshot";
const BOUND: &str = "groupsnapshot.storage.kubernetes.io/volumegroupsnapshot-bound-protection";
const CONTENT_BOUND: &str = "groupsnapshot.storage.kubernetes.io/volumegroupsnapshotcontent-bound-protection";
const IS_DEFAULT: &str = "groupsnapshot.storage.kubernetes.io/is-default-class";
/// On the content of a member: the name of the group's content, or the group's handle at its CSI driver.
pub(super) const GROUP_HANDLE: &str = "groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle";

/// The selector of any unfinished group in the claim's namespace may match it.
fn waiting_for(claim: &Key) -> Link {
    Link::UnfinishedIn(GROUP_SNAPSHOT, claim.namespace.clone())
}

/// What to copy for the content of a group. `None` if it is complete, failed, not prepared, being deleted or another
/// driver's.
pub fn pending_copies(snapshot: &Snapshot, content: &Object) -> Option<Vec<MemberCopy>> {
    let status = &content.value()["status"];
    let copy = |member: &Value| {
        let member = snapshot.find(SNAPSHOT_CONTENT, "", member["snapshotHandle"].as_str()?)?;
        let is_pending = member.meta.annotation(DIRECTORY_MADE) == Some("false")
            && finalizers::has(member, super::snapshot::CONTENT_BOUND);
        let volume = snapshot.find(VOLUME, "", member.meta.annotation(COPY_OF).filter(|_| is_pending)?)?;
        Some(MemberCopy {
            node: member.meta.label(MANAGED_BY)?.to_owned(),
            from: volume.key.name.to_string(),
            to: member.key.name.to_string(),
            upload: None,
            is_unused: volume.meta.annotation(DIRECTORY_MADE) == Some("false"),
        })
    };
    status["volumeSnapshotInfoList"]
        .as_array()
        .filter(|_| status["readyToUse"] != true && status["error"].is_null())?
        .iter()
        .map(copy)
        .collect()
}

fn request_copies(view: &View, content: &Object, plan: &mut Plan) {
    if pending_copies(view.snapshot, content).is_some() {
        plan.transfer(content);
        // The outcome may get lost. Each attempt pauses pods, so attempts become rarer.
        plan.retry = true;
    }
}

/// Whether a finished copy is still needed. A node may have deleted a member's directory before the copy created it.
pub fn is_wanted(snapshot: &Snapshot, member: &MemberCopy) -> bool {
    snapshot
        .find(SNAPSHOT_CONTENT, "", &member.to)
        .is_some_and(|content| finalizers::has(content, super::snapshot::CONTENT_BOUND))
}

pub(super) fn content_key(group_uid: &str) -> Key {
    Key::new(GROUP_CONTENT, "", &format!("groupsnapcontent-{group_uid}"))
}

fn group_key(content: &Object) -> Key {
    let reference = &content.value()["spec"]["volumeGroupSnapshotRef"];
    let part = |name: &str| reference[name].as_str().unwrap_or_default();
    Key::new(GROUP_SNAPSHOT, part("namespace"), part("name"))
}

/// The group that a VolumeSnapshot is a member of.
pub(super) fn group_of<'a>(view: &View<'a>, member: &Object) -> Option<&'a Arc<Object>> {
    let owner = member.meta.owner_references.iter().find(|owner| owner.kind == KIND)?;
    view.get(GROUP_SNAPSHOT, &member.key.namespace, &owner.name).filter(|group| group.meta.uid == owner.uid)
}

pub(super) fn members<'a>(view: &View<'a>, group: &Object) -> Vec<&'a Arc<Object>> {
    view.owned(&group.meta.uid)
        .filter(|one| one.key.kind == SNAPSHOT && one.key.namespace == group.key.namespace)
        .collect()
}

fn is_ours(view: &View, content: &Object) -> bool {
    content.value()["spec"]["driver"].as_str().is_some_and(|driver| serves(view, driver))
}

fn sync_group(view: &View, group: &Object, plan: &mut Plan) {
    let value = group.value();
    let named = value["spec"]["source"]["volumeGroupSnapshotContentName"].as_str();
    let content =
        view.at(&named.map_or_else(|| content_key(&group.meta.uid), |name| Key::new(GROUP_CONTENT, "", name)));
    let outcome = match content {
        Some(content)
            if content.value()["spec"]["driver"].as_str().is_some_and(|driver| is_left_to_others(view, driver)) =>
        {
            Ok(())
        }
        _ if group.meta.is_deleting() => {
            let is_its =
                |content: &&Arc<Object>| named.is_none() || !is_ours(view, content) && refers_to(content, group);
            return release(view, group, content.filter(is_its), plan);
        }
        Some(content) if named.is_some() && !is_ours(view, content) => adopt(view, group, content, plan),
        Some(_) if named.is_some() => {
            Err("a group of directories cannot be bound to an existing content: bind its VolumeSnapshots one by one"
                .into())
        }
        None if named.is_some() || value["status"]["boundVolumeGroupSnapshotContentName"].is_string() => {
            Err("VolumeGroupSnapshotContent is missing".into())
        }
        Some(content) => follow(view, group, content, plan),
        None => request_content(view, group, plan),
    };
    if let Err(why) = outcome {
        // Claims may get their labels later.
        plan.retry = true;
        fail(view, group, value, "GroupSnapshotContentCreationFailed", &why, plan);
    }
}

fn refers_to(content: &Object, group: &Object) -> bool {
    let uid = content.value()["spec"]["volumeGroupSnapshotRef"]["uid"].as_str().unwrap_or_default().to_owned();
    group_key(content) == group.key && (uid.is_empty() || uid == group.meta.uid)
}

/// Binds a content that somebody made for an existing group of a CSI driver. Its members are that person's to create.
fn adopt(view: &View, group: &Object, content: &Object, plan: &mut Plan) -> Result<(), String> {
    if !refers_to(content, group) {
        return Err("VolumeGroupSnapshotContent is not bound to the VolumeGroupSnapshot correctly".into());
    }
    if !finalizers::has(group, BOUND) {
        plan.update(GROUP_SNAPSHOT, finalizers::with(group, BOUND));
        return Ok(());
    }
    let mut bound = finalizers::with(content, CONTENT_BOUND);
    if bound["spec"]["volumeGroupSnapshotRef"]["uid"] != *group.meta.uid && !content.meta.is_deleting() {
        bound["spec"]["volumeGroupSnapshotRef"]["uid"] = json!(group.meta.uid);
        plan.update(GROUP_CONTENT, bound);
    }
    follow(view, group, content, plan)
}

/// The class that a group names, or the default class. Without either, the built-in driver deletes the data with the
/// group.
fn class_of(view: &View, group: &Value) -> Result<Value, String> {
    if let Some(name) = group["spec"]["volumeGroupSnapshotClassName"].as_str() {
        let missing = || format!("volumegroupsnapshotclass.groupsnapshot.storage.k8s.io \"{name}\" not found");
        return view.get(GROUP_CLASS, "", name).map(|class| class.value()).ok_or_else(missing);
    }
    let classes: Vec<_> =
        view.list(GROUP_CLASS, "").filter(|class| class.meta.annotation(IS_DEFAULT) == Some("true")).collect();
    match classes[..] {
        [] => Ok(json!({"driver": DIRECTORY_PROVISIONER, "deletionPolicy": "Delete"})),
        [class] => Ok(class.value()),
        _ => Err(format!("{} default snapshot classes were found", classes.len())),
    }
}

fn request_content(view: &View, group: &Object, plan: &mut Plan) -> Result<(), String> {
    let value = group.value();
    let key = &group.key;
    let class = class_of(view, &value)?;
    let driver = class["driver"].as_str().unwrap_or_default();
    if is_left_to_others(view, driver) {
        return Ok(());
    }
    let selector = LabelSelector::from_value(value["spec"]["source"].get("selector")).map_err(|error| error.0)?;
    let volume = |claim: &Arc<Object>| match volume_of(view, claim) {
        Some(volume) if is_directory(volume) && serves(view, driver) => Ok(volume.key.name.to_string()),
        Some(volume) => csi_of(volume).filter(|(own, _)| own == driver).map(|(_, handle)| handle).ok_or_else(|| {
            format!("the volume of PVC {} has another provisioner than the group snapshot class", claim.key.name)
        }),
        None => Err(format!(
            "the PVC {} is not yet bound to a PV, will not attempt to take a group snapshot",
            claim.key.name
        )),
    };
    let claims = lookup::select(view, CLAIM, &key.namespace, &selector);
    match claims.len() {
        0 => return Err(format!("label selector {selector} for group snapshot not applied to any PVC")),
        1..=MEMBERS_MAX => {}
        count => return Err(format!("the selector matches {count} claims; a group can have {MEMBERS_MAX}")),
    }
    let volumes = claims.into_iter().map(volume).collect::<Result<Vec<_>, _>>()?;
    if !finalizers::has(group, BOUND) {
        let mut protected = finalizers::with(group, BOUND);
        if let Some(name) = class["metadata"].get("name") {
            protected["spec"]["volumeGroupSnapshotClassName"] = name.clone();
        }
        plan.update(GROUP_SNAPSHOT, protected);
        return Ok(());
    }
    let mut content = json!({"apiVersion": API_VERSION, "kind": "VolumeGroupSnapshotContent",
        "metadata": {"name": &*content_key(&group.meta.uid).name, "finalizers": [CONTENT_BOUND]},
        "spec": {"driver": class["driver"], "deletionPolicy": class["deletionPolicy"],
            "volumeGroupSnapshotClassName": class["metadata"]["name"], "source": {"volumeHandles": volumes},
            "volumeGroupSnapshotRef": {"apiVersion": API_VERSION, "kind": KIND, "namespace": &*key.namespace,
                "name": &*key.name, "uid": group.meta.uid}}});
    csi_snapshot::name_secret(&csi_group_snapshot::GROUP, &mut content["metadata"], group, &class);
    plan.create(GROUP_CONTENT, content);
    Ok(())
}

/// Takes the next step for a group that has its content, and shows its state.
fn follow(view: &View, group: &Object, content: &Object, plan: &mut Plan) -> Result<(), String> {
    let mut value = group.value();
    let state = &content.value()["status"];
    let mut status = json!({"boundVolumeGroupSnapshotContentName": &*content.key.name, "readyToUse": false});
    let are_members_ready = || members(view, group).iter().all(|member| member.value()["status"]["readyToUse"] == true);
    if let Some(why) = state["error"]["message"].as_str().filter(|_| state["readyToUse"] != true) {
        tell_members(view, state, (DIRECTORY_ERROR, why), plan);
        return Err(why.into());
    } else if !is_ours(view, content) {
        let is_adopted = value["spec"]["source"]["selector"].is_null();
        let has_members = is_adopted || csi_group_snapshot::create_members(view, group, content, plan)?;
        state.get("creationTime").into_iter().for_each(|time| status["creationTime"] = time.clone());
        status["readyToUse"] = json!(has_members && state["readyToUse"] == true && are_members_ready());
    } else if state["readyToUse"] == true {
        tell_members(view, state, (DIRECTORY_MADE, "true"), plan);
        status["creationTime"] = state["creationTime"].clone();
        status["readyToUse"] = json!(are_members_ready());
    } else {
        prepare(view, group, content, plan)?;
    }
    if value["status"] != status {
        let is_ready = status["readyToUse"] == true;
        value["status"] = status;
        plan.update_status(GROUP_SNAPSHOT, value);
        if is_ready {
            let text = format!("GroupSnapshot {}/{} is ready to use.", group.key.namespace, group.key.name);
            plan.note(Note::normal(&group.key, "GroupSnapshotReady", text));
        }
    }
    Ok(())
}

/// Passes the outcome of the copy on to the contents of the members, as a node does for a single snapshot.
fn tell_members(view: &View, state: &Value, (name, text): (&str, &str), plan: &mut Plan) {
    let handles =
        status::list(&state["volumeSnapshotInfoList"]).iter().filter_map(|one| one["snapshotHandle"].as_str());
    for member in handles.filter_map(|handle| view.get(SNAPSHOT_CONTENT, "", handle)) {
        if member.meta.annotation(DIRECTORY_MADE) == Some("false") && member.meta.annotation(name) != Some(text) {
            let mut member = member.value();
            member["metadata"]["annotations"][name] = json!(text);
            plan.update(SNAPSHOT_CONTENT, member);
        }
    }
}

/// Creates the members, and lists their contents once all exist.
fn prepare(view: &View, group: &Object, content: &Object, plan: &mut Plan) -> Result<(), String> {
    let mut value = content.value();
    let volumes = status::list(&value["spec"]["source"]["volumeHandles"]);
    let mut listed = Vec::new();
    for (index, handle) in volumes.iter().enumerate() {
        let name = format!("snapshot-{}-{index}", group.meta.uid);
        let volume = view
            .get(VOLUME, "", handle.as_str().unwrap_or_default())
            .ok_or_else(|| format!("persistentvolume {handle} not found"))?;
        let Some(member) = view.get(SNAPSHOT, &group.key.namespace, &name) else {
            plan.create(SNAPSHOT, new_member(group, &name, volume));
            continue;
        };
        let state = member.value();
        if let Some(why) = state["status"]["error"]["message"].as_str() {
            return Err(why.into());
        }
        let own =
            content_of(view, member, &state).filter(|own| own.meta.annotation(GROUP_HANDLE) == Some(&content.key.name));
        listed.extend(own.map(|own| json!({"volumeHandle": handle, "snapshotHandle": &*own.key.name})));
    }
    let status =
        json!({"volumeGroupSnapshotHandle": &*content.key.name, "volumeSnapshotInfoList": listed, "readyToUse": false});
    if listed.len() == volumes.len() && value["status"] != status {
        value["status"] = status;
        plan.update_status(GROUP_CONTENT, value);
    }
    Ok(())
}

pub(super) fn new_member(group: &Object, name: &str, volume: &Object) -> Value {
    json!({"apiVersion": super::snapshot::API_VERSION, "kind": "VolumeSnapshot",
        "metadata": {"name": name, "namespace": &*group.key.namespace,
            "ownerReferences": [facts::controller_reference(API_VERSION, KIND, group)]},
        "spec": {"source": {"persistentVolumeClaimName": volume.value()["spec"]["claimRef"]["name"]}}})
}

/// Deletes the members of a deleted group, then its content if the policy says so, and then lets it go.
fn release(view: &View, group: &Object, content: Option<&Arc<Object>>, plan: &mut Plan) {
    // The garbage collector first has to set the members free.
    if finalizers::has(group, "orphan") {
        return;
    }
    if content.is_some_and(|content| {
        !is_ours(view, content) && csi_snapshot::abandon(&csi_group_snapshot::GROUP, content, plan)
    }) {
        return;
    }
    let mut left = members(view, group);
    if left.is_empty() {
        left.extend(content.filter(|content| content.value()["spec"]["deletionPolicy"] == "Delete"));
    }
    left.iter().filter(|one| !one.meta.is_deleting()).for_each(|one| plan.delete(one));
    if left.is_empty() && finalizers::has(group, BOUND) {
        plan.update(GROUP_SNAPSHOT, finalizers::without(group, BOUND));
    }
}

fn release_content(view: &View, content: &Object, plan: &mut Plan) {
    let is_bound = view
        .at(&group_key(content))
        .is_some_and(|group| !group.meta.is_deleting() && content_key(&group.meta.uid) == content.key);
    if content.meta.is_deleting() && !is_bound && finalizers::has(content, CONTENT_BOUND) && is_ours(view, content) {
        plan.update(GROUP_CONTENT, finalizers::without(content, CONTENT_BOUND));
    }
}
