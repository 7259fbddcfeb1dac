//! The snapshots of a backup, which it owns: one VolumeGroupSnapshot for its directories, and a VolumeSnapshot of each
//! claim of a CSI driver.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Event, ObjectReference};
use serde::Deserialize;
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::is_made;
use stead_kinds::persistentvolume::moves::is_movable;
use stead_kinds::stead::API_VERSION;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, SetBackup};

use crate::controllers::storage::volume::{directory, snapshot};
use crate::facts;
use crate::facts::names::{CLAIM, GROUP_SNAPSHOT, SNAPSHOT};
use crate::plan::{Plan, View, lookup};

/// On claims: the uid of their last backup, by which its group selects them.
const LABEL: &str = "stead.local/backup";
/// A snapshot that nobody takes must not leave the pods between their hooks for ever.
const SECONDS_MAX: i64 = 6 * 3600;
const REFUSAL_CHECK_SECONDS: i64 = 2;

/// What backups read of the spec of a VolumeSnapshotContent.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Content {
    pub driver: String,
    pub deletion_policy: String,
    pub volume_snapshot_ref: ObjectReference,
}

impl Content {
    pub fn of(content: &Object) -> Content {
        Content::deserialize(&content.value()["spec"]).unwrap_or_default()
    }
}

fn content_name(snapshot: &Object) -> Option<String> {
    snapshot.value()["status"]["boundVolumeSnapshotContentName"].as_str().map(str::to_owned)
}

/// Creates the snapshots, and notes those that are ready in the status. Returns whether all are.
pub fn take(view: &View, backup: &Object, state: &mut SetBackup, plan: &mut Plan) -> Result<bool, String> {
    let namespace = &*backup.key.namespace;
    let uid = &*backup.meta.uid;
    match facts::after(state.status.start_time.unwrap_or(view.now), SECONDS_MAX) {
        at if at > view.now => plan.wake(at),
        _ => return Err("the snapshots were not ready after six hours".into()),
    }
    super::contents::require_settled(view, backup, &state.status.volumes)?;
    let find = |one: &CopiedClaim| {
        view.get(CLAIM, namespace, &one.claim).ok_or_else(|| format!("claim {:?} is gone", one.claim))
    };
    let claims = state.status.volumes.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let is_directory =
        |claim: &Object| directory::volume_of(view, claim).is_some_and(|volume| directory::is_directory(volume));
    for (index, claim) in claims.iter().enumerate().filter(|(_, claim)| !is_directory(claim)) {
        let name = format!("backup-{uid}-{index}");
        if view.get(SNAPSHOT, namespace, &name).is_none() {
            plan.create(SNAPSHOT, new(backup, &name, json!({"persistentVolumeClaimName": &*claim.key.name})));
        }
    }
    let directories: Vec<_> = claims.into_iter().filter(|claim| is_directory(claim)).collect();
    let mut snapshots = lookup::controlled(view, SNAPSHOT, backup);
    if !directories.is_empty() {
        let Some(members) = take_group(view, backup, &directories, plan)? else { return Ok(false) };
        snapshots.extend(members);
    }
    for snapshot in snapshots {
        let claim = &snapshot.value()["spec"]["source"]["persistentVolumeClaimName"];
        if is_ready(snapshot)?
            && let Some(volume) = state.status.volumes.iter_mut().find(|one| *claim == *one.claim)
        {
            volume.snapshot = Some(snapshot.key.name.to_string());
            volume.content = content_name(snapshot);
        }
    }
    let is_complete = state.status.volumes.iter().all(|one| one.snapshot.is_some());
    if is_complete {
        // The members of a group are dated only when their copies are complete.
        let taken = [GROUP_SNAPSHOT, SNAPSHOT].into_iter().flat_map(|kind| lookup::controlled(view, kind, backup));
        let last = taken.filter_map(|one| one.value()["status"]["creationTime"].as_str()?.parse().ok()).max();
        state.status.data_time = state.status.start_time.max(last);
        super::contents::record_lost_files(view, backup, &mut state.status);
        super::retained::mark(view, backup, state, plan)?;
    }
    Ok(is_complete)
}

/// The snapshots of the directories, once all are ready.
fn take_group<'a>(
    view: &View<'a>,
    backup: &Object,
    claims: &[&Arc<Object>],
    plan: &mut Plan,
) -> Result<Option<Vec<&'a Arc<Object>>>, String> {
    let uid = &*backup.meta.uid;
    let name = format!("backup-{}", backup.meta.uid);
    let Some(group) = view.get(GROUP_SNAPSHOT, &backup.key.namespace, &name) else {
        for claim in claims.iter().filter(|claim| claim.meta.label(LABEL) != Some(uid)) {
            let mut value = claim.value();
            value["metadata"]["labels"][LABEL] = json!(uid);
            plan.update(CLAIM, value);
        }
        plan.create(
            GROUP_SNAPSHOT,
            json!({"apiVersion": "groupsnapshot.storage.k8s.io/v1", "kind": "VolumeGroupSnapshot",
            "metadata": metadata(backup, &name), "spec": {"source": {"selector": {"matchLabels": {LABEL: uid}}}}}),
        );
        return Ok(None);
    };
    if group.meta.is_deleting() {
        return Err("its snapshots were deleted".into());
    }
    let is_ready = is_ready(group)?;
    let members = lookup::controlled(view, SNAPSHOT, group);
    if !is_ready {
        members.iter().try_for_each(|member| require_same_node(view, member))?;
    }
    if members.iter().filter(|member| snapshot::bound_content(view, member).is_some()).count() < claims.len() {
        if is_ready {
            return Err(format!("a claim has lost the label {LABEL} before its snapshot was taken"));
        }
        plan.wake(facts::after(view.now, REFUSAL_CHECK_SECONDS));
        members.iter().chain([&group]).find_map(|one| refusal(view, one)).map_or(Ok(()), Err)?;
    }
    Ok(is_ready.then_some(members))
}

/// Why a quota or a policy has refused a write for a snapshot. Only an Event tells of that.
fn refusal(view: &View, snapshot: &Object) -> Option<String> {
    let mut events = lookup::events_about(view, snapshot).into_iter().map(|event| event.view::<Event>());
    let refused =
        events.find(|event| matches!(event.reason.as_deref(), Some("FailedSync" | "CreateSnapshotContentFailed")))?;
    refused.message.clone()
}

/// A snapshot stays on the node where it began, and would wait for ever once its claim has adopted another copy.
fn require_same_node(view: &View, member: &Object) -> Result<(), String> {
    let value = member.value();
    let name = value["spec"]["source"]["persistentVolumeClaimName"].as_str().unwrap_or_default();
    let volume = view.get(CLAIM, &member.key.namespace, name).and_then(|claim| directory::volume_of(view, claim));
    let home = volume.filter(|volume| is_movable(volume)).and_then(|volume| directory::node_of(view, volume));
    let content = snapshot::bound_content(view, member).filter(|content| !is_made(content));
    match (home, content.and_then(|content| content.meta.label(facts::backup::MANAGED_BY))) {
        (Some(home), Some(node)) if *home.key.name != *node => {
            Err(format!("claim {name} has left its copy on node {node} before the snapshot was taken"))
        }
        _ => Ok(()),
    }
}

fn metadata(backup: &Object, name: &str) -> Value {
    json!({"name": name, "namespace": &*backup.key.namespace,
        "ownerReferences": [facts::controller_reference(API_VERSION, "SetBackup", backup)]})
}

pub fn new(backup: &Object, name: &str, source: Value) -> Value {
    json!({"apiVersion": snapshot::API_VERSION, "kind": "VolumeSnapshot", "metadata": metadata(backup, name), "spec": {"source": source}})
}

/// Deletes the snapshots of a backup that has failed, or is in its repository.
pub fn discard(view: &View, backup: &Object, plan: &mut Plan) {
    let all = [GROUP_SNAPSHOT, SNAPSHOT].into_iter().flat_map(|kind| lookup::controlled(view, kind, backup));
    all.filter(|one| !one.meta.is_deleting()).for_each(|one| plan.delete(one));
}

/// Why a complete backup cannot be restored now.
pub fn trouble(view: &View, backup: &Object, status: &BackupStatus) -> Option<String> {
    status.volumes.iter().find_map(|volume| {
        let is_other = |found: &Object| {
            let content = content_name(found);
            volume.content.is_some() && content.is_some() && content != volume.content
        };
        let found = view.get(SNAPSHOT, &backup.key.namespace, volume.snapshot.as_ref()?);
        let why = match found
            .filter(|found| !snapshot::is_going(view, found) && !is_other(found))
            .map(|found| is_ready(found))
        {
            Some(Ok(true)) => return None,
            Some(Ok(false)) => "it is not ready".into(),
            Some(Err(why)) => why,
            None => "it was deleted".into(),
        };
        Some(format!("the snapshot of claim {}: {why}", volume.claim))
    })
}

fn is_ready(snapshot: &Object) -> Result<bool, String> {
    let status = &snapshot.value()["status"];
    status["error"]["message"].as_str().map_or(Ok(status["readyToUse"] == true), |why| Err(why.into()))
}
