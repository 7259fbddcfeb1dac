//! What snapshots of CSI volumes need beyond those of directories. The driver's snapshotter takes and deletes them.
//!
//! Upstream: external-snapshotter, pkg/common-controller.

use stead_api::Object;
use stead_json::{Value, json};

use super::directory::serves;
use super::snapshot::{AS_SOURCE, BOUND, CONTENT_BOUND};
use crate::finalizers;
use crate::names::{CLAIM, CUSTOM_RESOURCE, SNAPSHOT, SNAPSHOT_CONTENT};
use crate::plan::{Plan, View};

/// Lets the snapshotter delete the data of a deleted content.
const BEING_DELETED: &str = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted";
/// Keeps a claim until its snapshots are ready.
const CLAIM_AS_SOURCE: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";

/// Whether the snapshots of a driver are left to another controller. Whoever installs the definitions brings the controller, too.
pub fn is_left_to_others(view: &View, driver: &str) -> bool {
    !serves(view, driver) && view.get(CUSTOM_RESOURCE, "", SNAPSHOT).is_some()
}

/// The metadata of a new content, with the Secret that its class names.
pub fn metadata(name: &str, snapshot: &Object, class: &Value) -> Value {
    let mut metadata = json!({"name": name, "finalizers": [CONTENT_BOUND]});
    for part in ["name", "namespace"] {
        if let Some(template) =
            class["parameters"][format!("csi.storage.k8s.io/snapshotter-secret-{part}").as_str()].as_str()
        {
            let text = template
                .replace("${volumesnapshotcontent.name}", name)
                .replace("${volumesnapshot.namespace}", &snapshot.key.namespace);
            // The user chooses the name of a snapshot, which must not select a namespace.
            let text = if part == "name" { text.replace("${volumesnapshot.name}", &snapshot.key.name) } else { text };
            metadata["annotations"][format!("snapshot.storage.kubernetes.io/deletion-secret-{part}").as_str()] =
                json!(text);
        }
    }
    metadata
}

/// Binds a content that somebody made for an existing snapshot of the driver. Returns whether that takes a write.
pub fn adopt(snapshot: &Object, content: &Object, plan: &mut Plan) -> bool {
    let mut value = finalizers::with(content, CONTENT_BOUND);
    if value["spec"]["volumeSnapshotRef"]["uid"] != *snapshot.meta.uid && !content.meta.is_deleting() {
        value["spec"]["volumeSnapshotRef"]["uid"] = json!(snapshot.meta.uid);
        plan.update(SNAPSHOT_CONTENT, value);
    }
    if !finalizers::has(snapshot, BOUND) {
        let mut value = finalizers::with(snapshot, AS_SOURCE);
        finalizers::add(&mut value, BOUND);
        plan.update(SNAPSHOT, value);
    }
    !plan.actions.is_empty()
}

/// Tells the snapshotter that a content has lost its snapshot.
pub fn abandon(content: &Object, plan: &mut Plan) {
    if content.meta.annotation(BEING_DELETED).is_none() {
        let mut value = content.value();
        value["metadata"]["annotations"][BEING_DELETED] = json!("yes");
        plan.update(SNAPSHOT_CONTENT, value);
    }
}

pub fn protect_source(claim: &Object, plan: &mut Plan) {
    if !finalizers::has(claim, CLAIM_AS_SOURCE) {
        plan.update(CLAIM, finalizers::with(claim, CLAIM_AS_SOURCE));
    }
}

/// Lets the source of a snapshot go once none of its snapshots is being taken.
pub fn release_source(view: &View, snapshot: &Object, plan: &mut Plan) {
    let source =
        |snapshot: &Object| snapshot.value()["spec"]["source"]["persistentVolumeClaimName"].as_str().map(str::to_owned);
    let (namespace, name) = (&snapshot.key.namespace, source(snapshot));
    let claim = name.as_ref().and_then(|name| view.get(CLAIM, namespace, name));
    let is_being_taken =
        |one: &Object| !one.meta.is_deleting() && one.value()["status"]["readyToUse"] != true && source(one) == name;
    if let Some(claim) = claim.filter(|claim| finalizers::has(claim, CLAIM_AS_SOURCE))
        && !view.list(SNAPSHOT, namespace).any(|one| is_being_taken(one))
    {
        plan.update(CLAIM, finalizers::without(claim, CLAIM_AS_SOURCE));
    }
}
