//! Group snapshots of CSI volumes. The driver's snapshotter takes the group first, and this controller then creates a
//! member for each volume.
//!
//! Upstream: external-snapshotter, pkg/common-controller/groupsnapshot_controller_helper.go.

use stead_api::Object;
use stead_json::json;
use stead_kinds::csi::hashed;

use super::csi_snapshot::Names;
use super::group_snapshot::new_member;
use super::snapshot::content_of;
use crate::facts::names::{GROUP_CONTENT, SNAPSHOT, SNAPSHOT_CONTENT};
use crate::facts::status;
use crate::index::links::Link;
use crate::plan::{Plan, View};

pub const GROUP: Names = Names {
    kind: "volumegroupsnapshot",
    content: GROUP_CONTENT,
    annotations: "groupsnapshot.storage.kubernetes.io",
    secret_parameters: "csi.storage.k8s.io/group-snapshotter-secret",
};

/// Creates a member for each snapshot that the driver has reported, and copies the report to the member's content.
/// Returns whether all exist.
pub fn create_members(view: &View, group: &Object, content: &Object, plan: &mut Plan) -> Result<bool, String> {
    let value = content.value();
    let reports = status::list(&value["status"]["volumeSnapshotInfoList"]);
    let mut are_all_there = true;
    for report in reports {
        let handle = report["volumeHandle"].as_str().unwrap_or_default();
        let name = format!("snapshot-{}", hashed(&[&group.meta.uid, handle]));
        let Some(member) = view.get(SNAPSHOT, &group.key.namespace, &name) else {
            let link = Link::Handle(value["spec"]["driver"].as_str().unwrap_or_default().into(), handle.into());
            let volume = view.index.links.with(&link).find_map(|key| view.at(key));
            let volume = volume.ok_or_else(|| format!("no PersistentVolume has the handle {handle}"))?;
            plan.create(SNAPSHOT, new_member(group, &name, volume));
            are_all_there = false;
            continue;
        };
        let Some(own) = content_of(view, member, &member.value()) else { continue };
        let mut own = own.value();
        let mut wanted = json!({"volumeGroupSnapshotHandle": value["status"]["volumeGroupSnapshotHandle"]});
        for field in ["snapshotHandle", "creationTime", "restoreSize", "readyToUse"] {
            report.get(field).into_iter().for_each(|told| wanted[field] = told.clone());
        }
        // The snapshotter itself finds out when a member becomes ready later.
        if own["status"]["snapshotHandle"].is_null()
            || wanted["readyToUse"] == true && own["status"]["readyToUse"] != true
        {
            own["status"] = wanted;
            plan.update_status(SNAPSHOT_CONTENT, own);
        }
    }
    Ok(are_all_there && !reports.is_empty())
}
