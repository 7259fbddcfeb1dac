//! The first mount of a provisioned volume, which creates its directory. Later mounts require that the directory
//! exists.
//!
//! Guarantees: once the directory was created, an annotation of the volume's object says so ([`DIRECTORY_MADE`]). From
//! then on a missing directory is an error and the pod waits. With a new, empty directory a database would start from
//! scratch while its data is on a disk that is not mounted, or was left out of a copy.

use std::path::Path;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_ERROR, DIRECTORY_MADE};
use stead_store::Snapshot;

use crate::action::{Action, HostPathKind, Volume, VolumeSource};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::volume::directory_owner::VOLUMES;
use crate::volume::is_provisioned;
use crate::volume::reclaim::is_on;

/// Set on a claim when its first pod is scheduled.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

impl NodeAgent {
    /// Reads the annotation of a volume. Without one, finds out whether the volume was used, and writes the annotation.
    pub(crate) fn load_directory_made(&mut self, key: &Key, object: &Object) {
        match object.meta.annotation(DIRECTORY_MADE) {
            Some("true") => {
                self.reclaim.made.insert(key.clone());
            }
            Some(_) => {}
            None if self.reclaim.made.contains(key) || object.meta.is_deleting() => {}
            None if key.kind != VOLUMES => {}
            None => {
                let volume = object.view::<PersistentVolume>();
                let is_ours = is_provisioned(&volume) && is_on(&volume, &self.config.name);
                if is_ours && self.snapshot.as_ref().is_some_and(|snapshot| was_used(&volume, snapshot)) {
                    self.mark_directory_made(key, object);
                }
            }
        }
    }

    pub(crate) fn mark_directory_made(&mut self, key: &Key, object: &Object) {
        self.reclaim.made.insert(key.clone());
        let mut annotations = json!({DIRECTORY_MADE: "true"});
        if directory::error(object).is_some() {
            annotations[DIRECTORY_ERROR] = json!(null);
        }
        self.annotate_volume(object, annotations);
    }

    /// Makes the machine check that a directory exists before it mounts it, because it would create a missing one.
    pub(crate) fn require_made_directories(&mut self, snapshot: &Snapshot) {
        for output in &mut self.outputs {
            let Output::Act(Action::EnsureVolumes { pod, volumes }) = output else { continue };
            let mut checks = Vec::new();
            for volume in volumes.iter() {
                let (VolumeSource::Directory { path, .. } | VolumeSource::Disk { path, .. }) = &volume.source else {
                    continue;
                };
                let key = key_of(path);
                if self.reclaim.made.contains(&key) {
                    let source = VolumeSource::HostPath { path: path.clone(), kind: HostPathKind::Directory };
                    // The FailedMount Event of a missing directory has this name, so it is that of the volume's object.
                    checks.push(Volume::plain(&key.name, source));
                } else if snapshot.get(&key).is_some() {
                    self.reclaim.first_mounts.insert(key, pod.clone());
                }
            }
            volumes.splice(..0, checks);
        }
    }

    /// Annotates the volumes whose directories the machine has created.
    pub(crate) fn mark_mounted_directories(&mut self, snapshot: &Snapshot) {
        for (key, pod) in std::mem::take(&mut self.reclaim.first_mounts) {
            let Some(pod_state) = self.pods.get(&pod) else { continue };
            let is_mounted = pod_state.volumes.iter().flat_map(|all| &all.directories).any(|path| key_of(path) == key);
            match snapshot.get(&key) {
                Some(object) if is_mounted => self.mark_directory_made(&key, object),
                Some(_) => drop(self.reclaim.first_mounts.insert(key, pod)),
                None => {}
            }
        }
    }
}

/// The key of the volume that a directory belongs to.
fn key_of(path: &Path) -> Key {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Key::new("persistentvolumes", "", &name)
}

/// Whether a pod has used a volume without the annotation: a container of such a pod has run, or the claim was
/// scheduled for a pod that is gone. A pod that is not younger than the volume is the one that it was provisioned for.
fn was_used(volume: &PersistentVolume, snapshot: &Snapshot) -> bool {
    let Some(holder) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else { return false };
    let (namespace, name) =
        (holder.namespace.as_deref().unwrap_or_default(), holder.name.as_deref().unwrap_or_default());
    let uses = |pod: &Object| {
        let references = stead_kinds::pod::references(&pod.view());
        references.iter().any(|(kind, of)| *kind == "persistentvolumeclaims" && of == name)
    };
    let pods: Vec<_> = snapshot.list("pods", namespace).filter(|pod| uses(pod)).map(|pod| pod.view::<Pod>()).collect();
    let claim = snapshot.find("persistentvolumeclaims", namespace, name);
    let had_pod = claim.is_some_and(|claim| claim.meta.annotation(SELECTED_NODE).is_some());
    let is_first = |pod: &Pod| pod.metadata.creation_timestamp <= volume.metadata.creation_timestamp;
    pods.iter().any(|pod| has_run(pod)) || had_pod && !pods.iter().any(|pod| is_first(pod))
}

fn has_run(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    let all = status.into_iter().flat_map(|s| [&s.container_statuses, &s.init_container_statuses]);
    all.flatten().flatten().any(|container| container.container_id.is_some())
}
