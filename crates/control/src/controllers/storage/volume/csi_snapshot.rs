//! What snapshots of CSI volumes need beyond those of directories. The driver's snapshotter takes and deletes them.
//!
//! Upstream: external-snapshotter, pkg/common-controller.

use stead_api::{KindName, Object};
use stead_json::{Value, json};

use super::directory::serves;
use super::snapshot::{AS_SOURCE, BOUND, CONTENT_BOUND};
use crate::facts::finalizers;
use crate::facts::names::{CLAIM, CUSTOM_RESOURCE, SNAPSHOT, SNAPSHOT_CONTENT};
use crate::index::links::Link;
use crate::plan::{Plan, View};

/// The names by which the snapshotter knows single snapshots or groups.
pub struct Names {
    /// The kind in lower case.
    pub kind: &'static str,
    pub content: KindName,
    /// The prefixes of a content's annotations, and of the parameters with which a class names its Secret.
    pub annotations: &'static str,
    pub secret_parameters: &'static str,
}

pub const SINGLE: Names = Names {
    kind: "volumesnapshot",
    content: SNAPSHOT_CONTENT,
    annotations: "snapshot.storage.kubernetes.io",
    secret_parameters: "csi.storage.k8s.io/snapshotter-secret",
};

/// Keeps a claim until its snapshots are ready.
const CLAIM_AS_SOURCE: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";

/// Whether the snapshots of a driver are left to another controller. Whoever installs the definitions brings the
/// controller, too.
pub fn is_left_to_others(view: &View, driver: &str) -> bool {
    !serves(view, driver) && view.get(CUSTOM_RESOURCE, "", SNAPSHOT).is_some()
}

/// The metadata of a new content, with the Secret that its class names.
pub fn metadata(name: &str, snapshot: &Object, class: &Value) -> Value {
    let mut metadata = json!({"name": name, "finalizers": [CONTENT_BOUND]});
    name_secret(&SINGLE, &mut metadata, snapshot, class);
    metadata
}

/// Names the Secret of the class in the metadata of a new content.
pub fn name_secret(names: &Names, metadata: &mut Value, snapshot: &Object, class: &Value) {
    let variable = |name: &str| format!("${{{}{name}}}", names.kind);
    for part in ["name", "namespace"] {
        let parameter = format!("{}-{part}", names.secret_parameters);
        let Some(template) = class["parameters"][parameter.as_str()].as_str() else { continue };
        let text = template
            .replace(&variable("content.name"), metadata["name"].as_str().unwrap_or_default())
            .replace(&variable(".namespace"), &snapshot.key.namespace);
        // The user chooses the name of a snapshot, which must not select a namespace.
        let text = if part == "name" { text.replace(&variable(".name"), &snapshot.key.name) } else { text };
        metadata["annotations"][format!("{}/deletion-secret-{part}", names.annotations).as_str()] = json!(text);
    }
}

/// Binds a content that somebody made for an existing snapshot of the driver. Returns whether that takes a write.
pub fn adopt(snapshot: &Object, content: &Object, plan: &mut Plan) -> bool {
    let mut value = finalizers::with(content, CONTENT_BOUND);
    if value["spec"]["volumeSnapshotRef"]["uid"] != *snapshot.meta.uid && !content.meta.is_deleting() {
        value["spec"]["volumeSnapshotRef"]["uid"] = json!(snapshot.meta.uid);
        super::directory::claim_restored(&mut value);
        plan.update(SNAPSHOT_CONTENT, value);
    }
    if !finalizers::has(snapshot, BOUND) {
        let mut value = finalizers::with(snapshot, AS_SOURCE);
        finalizers::add(&mut value, BOUND);
        plan.update(SNAPSHOT, value);
    }
    !plan.actions.is_empty()
}

/// Lets the snapshotter delete the data of a content that has lost its snapshot. Returns whether that takes a write.
pub fn abandon(names: &Names, content: &Object, plan: &mut Plan) -> bool {
    let annotation = format!("{}/{}-being-deleted", names.annotations, names.kind);
    let is_due = content.meta.annotation(&annotation).is_none();
    if is_due {
        let mut value = content.value();
        value["metadata"]["annotations"][annotation.as_str()] = json!("yes");
        plan.update(names.content, value);
    }
    is_due
}

pub fn protect_source(claim: &Object, plan: &mut Plan) {
    if !finalizers::has(claim, CLAIM_AS_SOURCE) {
        plan.update(CLAIM, finalizers::with(claim, CLAIM_AS_SOURCE));
    }
}

/// Lets the source of a snapshot go once none of its snapshots is being taken.
pub fn release_source(view: &View, snapshot: &Object, plan: &mut Plan) {
    let value = snapshot.value();
    let name = value["spec"]["source"]["persistentVolumeClaimName"].as_str();
    let claim = name.and_then(|name| view.get(CLAIM, &snapshot.key.namespace, name));
    let is_being_taken = |key| view.at(key).is_some_and(|one| !one.meta.is_deleting());
    if let Some(claim) = claim.filter(|claim| finalizers::has(claim, CLAIM_AS_SOURCE))
        && !view.index.links.with(&Link::Source(claim.key.clone())).any(is_being_taken)
    {
        plan.update(CLAIM, finalizers::without(claim, CLAIM_AS_SOURCE));
    }
}
