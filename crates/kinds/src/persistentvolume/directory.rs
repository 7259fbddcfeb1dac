//! What controllers and nodes tell each other about the directory of a provisioned volume or a VolumeSnapshotContent.
//!
//! Only a node knows whether a directory exists, so the status of snapshots and backups follows from these annotations.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use stead_api::{Key, Object};
use stead_json::{Value, json};

use super::replicas::Replicas;

/// The provisioner sets it to `false`, the node to `true`. Volumes of early releases do not have it.
pub const DIRECTORY_MADE: &str = "stead.local/directory-made";
/// Set by the node: why it could not make the directory, or that the directory is missing.
pub const DIRECTORY_ERROR: &str = "stead.local/directory-error";
/// Set by a node that has registered after the volume was made: the uid of its Node, once it has seen the directory.
pub const FOUND_BY: &str = "stead.local/directory-found-by";
/// The directory that this one starts as a copy of.
pub const COPY_OF: &str = "stead.local/copy-of";
/// On a claim, with the value `true`: backups do not copy its volume.
pub const EXCLUDE_FROM_BACKUP: &str = "stead.local/exclude-from-backup";
/// A label with the namespace that `stead restore` has made the object for. Binding removes it, so it marks what a
/// failed restore has left.
pub const RESTORED_FOR: &str = "stead.local/restored-for";

/// `REPOSITORY/BACKUP`, if [`COPY_OF`] names a claim of that backup.
pub const COPY_FROM_REPOSITORY: &str = "stead.local/copy-from-repository";
/// When the last backup of the cluster began that has this volume in a repository.
pub const LAST_BACKUP: &str = "stead.local/last-backup";

/// `stead restore` is replacing the files of this volume and others, so it gets no pod and is in no backup. The value
/// is the name under which the old files are kept.
pub const RESTORING: &str = "stead.local/restoring";
/// Beside [`RESTORING`]: the command that finishes the restore.
pub const RESTORE_COMMAND: &str = "stead.local/restore-command";
/// Beside [`RESTORING`]: the run of `stead restore` that may remove the mark. One that finishes another replaces it.
pub const RESTORE_RUN: &str = "stead.local/restore-run";
pub const BEING_RESTORED: &str =
    "is being restored, which has to end first; if `stead restore` was interrupted, run it again";

pub fn is_being_restored(volume: &Object) -> bool {
    volume.meta.annotation(RESTORING).is_some()
}

/// Why no new pod may have the volume now.
pub fn hindrance_to_pods(volume: &Object) -> Option<&'static str> {
    hindrance(volume).or(is_being_restored(volume).then_some(BEING_RESTORED))
}

/// The volumes of the claims that a pod names, each with its claim.
pub fn bound_to<'a>(
    pod: &Value,
    find: impl Fn(&Key) -> Option<&'a Arc<Object>>,
) -> Vec<(&'a Arc<Object>, &'a Arc<Object>)> {
    let bound = |source: &Value| {
        let name = source["persistentVolumeClaim"]["claimName"].as_str()?;
        let claim = find(&Key::new("persistentvolumeclaims", pod["metadata"]["namespace"].as_str()?, name))?;
        let typed = claim.view::<PersistentVolumeClaim>();
        let volume = find(&Key::new(super::PERSISTENTVOLUME.storage, "", typed.spec.as_ref()?.volume_name.as_ref()?))?;
        super::is_reserved_for(volume, claim).then_some((claim, volume))
    };
    pod["spec"]["volumes"].as_array().into_iter().flatten().filter_map(bound).collect()
}

/// Why the volume can be neither mounted nor copied now.
pub fn hindrance(volume: &Object) -> Option<&'static str> {
    if volume.meta.annotation(super::moves::SEALED).is_some() {
        return Some("is moving to another node");
    }
    let is_open = || Replicas::of(volume).is_some_and(|replicas| replicas.takes_pods());
    (super::replicas::is_replicated(volume) && !is_open()).then_some("waits for its primary replica")
}

/// Makes a volume's spec say where its directory is.
pub fn place(spec: &mut Value, path: &Path, node: &str) {
    match spec.get_mut("local") {
        Some(local) => local["path"] = json!(path),
        None => spec["hostPath"] = json!({"path": path, "type": "DirectoryOrCreate"}),
    }
    spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions":
        [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}]}});
}

pub fn is_made(object: &Object) -> bool {
    object.meta.annotation(DIRECTORY_MADE) == Some("true")
}

pub fn error(object: &Object) -> Option<&str> {
    object.meta.annotation(DIRECTORY_ERROR)
}

pub fn is_excluded_from_backup(claim: &Object) -> bool {
    claim.meta.annotation(EXCLUDE_FROM_BACKUP) == Some("true")
}

/// The handle by which a VolumeSnapshotContent names a snapshot that existed before it.
pub fn imported_handle(object: &Object) -> Option<String> {
    let content = Some(object).filter(|object| object.key.kind != super::PERSISTENTVOLUME.storage)?;
    content.value()["spec"]["source"]["snapshotHandle"].as_str().map(str::to_owned)
}

/// The name of the object's directory.
pub fn name(object: &Object) -> String {
    imported_handle(object).unwrap_or_else(|| object.key.name.to_string())
}

/// Whether this can be the name of a directory beside others.
pub fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('.') && !text.contains(['/', '\0'])
}

/// Whether a Node has only the name of the one that made the directory, and has never seen the directory itself.
pub fn is_unknown_to(object: &Object, node: &Object) -> bool {
    node.meta.creation_timestamp > object.meta.creation_timestamp
        && object.meta.annotation(FOUND_BY) != Some(&node.meta.uid)
}

/// A provisioned volume for a directory that has data already. `spec` has its size, class and claim.
pub fn volume_of_existing(path: &Path, node: &str, mut spec: Value) -> Value {
    const PROVISIONER: &str = "stead.local/directory";
    crate::defaulting::put(&mut spec, "local", None);
    place(&mut spec, path, node);
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec,
        "metadata": {"name": path.file_name().and_then(|name| name.to_str()), "finalizers": [super::PROTECTION, PROVISIONER],
            "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER}}})
}

/// Indexes a provisioned volume by the host that has its directory, so that a drain does not read all volumes.
pub fn host_terms(_: &Key, volume: &Value) -> Vec<String> {
    let annotations = &volume["metadata"]["annotations"];
    if annotations["pv.kubernetes.io/provisioned-by"] != "stead.local/directory" {
        return Vec::new();
    }
    let term = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    let host = annotations[super::SHARED_FROM].as_str().or(term["matchExpressions"][0]["values"][0].as_str());
    Vec::from_iter(host.map(str::to_owned))
}
