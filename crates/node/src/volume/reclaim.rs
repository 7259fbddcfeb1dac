//! Reclaims provisioned volumes: deletes their directories and then removes the finalizer from their objects.
//!
//! Guarantees: a directory is deleted only if the volume's object is being deleted, has no other protection and reclaim
//! policy Delete, and the directory is on this node (Kept). The finalizer is removed only after the machine has
//! confirmed the deletion. With policy Retain the finalizer is removed and the directory stays.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::request::{PatchType, Verb};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_kinds::persistentvolume::directory::name as directory_name;
use stead_kinds::persistentvolume::nfs::MANAGED_BY;

use crate::action::{Action, Failure, PodUid};
use crate::agent::NodeAgent;
use crate::agent::messages::{Output, Pending, request_retry};
use crate::event::{Event, InvolvedObject};
use crate::volume::directory_owner::{DirectoryOwner, SNAPSHOTS, VOLUMES, resource};
use crate::volume::presence::Presence;
use crate::volume::{DIRECTORY_FINALIZER, directory};

/// The finalizers of volumes in use, and of contents whose snapshot exists. The directory is kept until they are
/// removed.
const PROTECTIONS: [&str; 2] =
    ["kubernetes.io/pv-protection", "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"];

/// The progress of reclaiming one volume.
#[derive(Debug, Default)]
pub(crate) struct Reclaiming {
    pub is_busy: bool,
    pub is_deleted: bool,
    pub failures: u32,
    pub retry_at: Option<Timestamp>,
}

/// What the agent knows about provisioned volumes and their directories.
#[derive(Debug, Default)]
pub(crate) struct ProvisionedVolumes {
    pub is_all: bool,
    pub dirty: BTreeSet<Key>,
    pub steps: BTreeMap<Key, Reclaiming>,
    /// Volumes whose directory was created, so that it must exist.
    pub made: BTreeSet<Key>,
    /// Volumes that are being mounted for the first time, with the pod.
    pub first_mounts: BTreeMap<Key, PodUid>,
    /// Volumes that are to become copies, with the name of the source's directory.
    pub copies: BTreeMap<Key, String>,
    /// Why the last attempt at such a copy has failed.
    pub failures: BTreeMap<Key, String>,
    /// Deleted objects whose directory is the source of a copy.
    held: BTreeSet<Key>,
    /// Objects that have changed while they had a step under way.
    passed_over: BTreeSet<Key>,
    pub(super) presence: Presence,
}

impl ProvisionedVolumes {
    pub fn look_at(&mut self, key: Key) {
        self.dirty.insert(key);
    }

    pub fn look_at_all(&mut self) {
        self.is_all = true;
    }

    /// The volume's object is gone.
    pub fn forget(&mut self, key: &Key) {
        self.steps.remove(key);
        self.made.remove(key);
        self.first_mounts.remove(key);
        self.passed_over.remove(key);
        self.held.remove(key);
        self.presence.forget(key);
        self.release_source(key);
    }

    pub fn release_source(&mut self, key: &Key) {
        self.failures.remove(key);
        if self.copies.remove(key).is_some() {
            self.dirty.append(&mut self.held);
        }
    }

    pub fn failed(&mut self, now: Timestamp, key: &Key) {
        if let Some(step) = self.steps.get_mut(key) {
            fail(step, now);
        }
    }

    pub fn wake_at(&self) -> Option<Timestamp> {
        self.steps.values().filter_map(|s| s.retry_at).min()
    }

    pub fn replied(&mut self, now: Timestamp, key: &Key, is_done: bool) {
        let Some(step) = self.steps.get_mut(key) else { return };
        step.is_busy = false;
        if is_done {
            self.steps.remove(key);
            // Changes of the object were passed over while the request was under way.
            self.dirty.extend(self.passed_over.take(key));
        } else {
            fail(step, now);
        }
    }
}

fn fail(step: &mut Reclaiming, now: Timestamp) {
    step.is_busy = false;
    step.failures += 1;
    step.retry_at = Some(now + request_retry(step.failures + 2));
}

impl NodeAgent {
    pub(crate) fn reclaim_volumes(&mut self, now: Timestamp) {
        let Some(snapshot) = self.snapshot.clone() else { return };
        let mut keys = std::mem::take(&mut self.reclaim.dirty);
        if std::mem::take(&mut self.reclaim.is_all) {
            let owners = [VOLUMES, SNAPSHOTS].into_iter().flat_map(|kind| snapshot.list(kind, ""));
            keys.extend(owners.map(|o| o.key.clone()));
        }
        for (key, step) in &mut self.reclaim.steps {
            if step.retry_at.is_some_and(|at| at <= now) {
                step.retry_at = None;
                keys.insert(key.clone());
            }
        }
        // All sources have to be known before anything is deleted.
        for key in &keys {
            match snapshot.get(key) {
                Some(object) => self.track_source(key, object),
                None => self.reclaim.forget(key),
            }
        }
        keys.append(&mut self.reclaim.dirty);
        for object in keys.iter().filter_map(|key| snapshot.get(key)) {
            self.reclaim_one(&object.key, object);
        }
        self.require_made_directories(&snapshot);
        self.mark_mounted_directories(&snapshot);
    }

    fn reclaim_one(&mut self, key: &Key, object: &Object) {
        if self.reclaim.steps.get(key).is_some_and(|step| step.is_busy) {
            self.reclaim.passed_over.insert(key.clone());
        }
        self.load_directory_made(key, object);
        self.copy_directory(key, object);
        self.check_presence(key, object);
        self.create_nfs_directory(key, object);
        if !is_being_reclaimed(object) || !object.meta.finalizers.iter().any(|one| one == DIRECTORY_FINALIZER) {
            return;
        }
        let owner = DirectoryOwner::of(object, &self.config.name);
        if !owner.is_here {
            return;
        }
        let name = directory_name(object);
        if self.reclaim.copies.values().any(|source| *source == name) {
            self.reclaim.held.insert(key.clone());
            return;
        }
        let step = self.reclaim.steps.entry(key.clone()).or_default();
        if step.is_busy || step.retry_at.is_some() {
            return;
        }
        step.is_busy = true;
        let is_due = owner.is_deleted && !step.is_deleted;
        let deletion = match object.meta.annotation(MANAGED_BY) {
            Some(_) => self.nfs_deletion(object),
            None => {
                Some(Action::DeleteDirectory { path: directory(&self.config, &name), owner: object.meta.uid.clone() })
            }
        };
        match deletion.filter(|_| is_due) {
            Some(action) => self.outputs.push(Output::Act(action)),
            None => self.clear_finalizer(key, object),
        }
    }

    fn clear_finalizer(&mut self, key: &Key, object: &Object) {
        let meta = &object.meta;
        let rest: Vec<&String> = meta.finalizers.iter().filter(|f| *f != DIRECTORY_FINALIZER).collect();
        let body = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version.to_string(),
            "finalizers": rest}});
        self.patch_volume(key, body);
    }

    pub(super) fn annotate_volume(&mut self, object: &Object, annotations: Value) {
        self.patch_volume(&object.key, json!({"metadata": {"uid": object.meta.uid, "annotations": annotations}}));
    }

    pub(super) fn patch_volume(&mut self, key: &Key, body: Value) {
        self.request(Pending::Reclaim(key.clone()), Verb::Patch(PatchType::Merge), resource(key), body);
    }

    /// The volume that is being reclaimed and has this directory.
    pub(crate) fn volume_at(&self, path: &Path) -> Option<Key> {
        let snapshot = self.snapshot.as_ref()?;
        let mut busy =
            self.reclaim.steps.iter().filter(|(_, step)| step.is_busy).filter_map(|(key, _)| snapshot.get(key));
        busy.find(|object| directory(&self.config, &directory_name(object)) == path).map(|object| object.key.clone())
    }

    pub(crate) fn directory_deleted(&mut self, path: &Path) {
        let Some(key) = self.volume_at(path) else { return };
        if let Some(step) = self.reclaim.steps.get_mut(&key) {
            step.is_busy = false;
            step.is_deleted = true;
        }
        self.reclaim.look_at(key);
    }

    pub(crate) fn directory_not_deleted(&mut self, now: Timestamp, path: &Path, failure: Failure) {
        let Some(key) = self.volume_at(path) else { return };
        self.reclaim.failed(now, &key);
        self.record_failed_deletion(now, &key, failure.message);
    }

    pub(crate) fn record_failed_deletion(&mut self, now: Timestamp, key: &Key, message: String) {
        let uid = self.snapshot.as_ref().and_then(|s| s.get(key)).map(|o| o.meta.uid.clone()).unwrap_or_default();
        let name = key.name.to_string();
        let object_ref =
            InvolvedObject { kind: "PersistentVolume", namespace: String::new(), name, uid, field_path: None };
        self.record_event(object_ref, &Event::warning("VolumeFailedDelete", message), now);
    }
}

/// Whether an object is deleted, and nothing keeps its node from letting go of the directory.
pub fn is_being_reclaimed(object: &Object) -> bool {
    object.meta.is_deleting() && !object.meta.finalizers.iter().any(|one| PROTECTIONS.contains(&one.as_str()))
}

/// Whether the volume's node affinity names this node. A volume without node affinity is on every node.
pub(crate) fn is_on(volume: &PersistentVolume, node: &str) -> bool {
    hostnames(volume).is_none_or(|names| names.into_iter().any(|name| name == node))
}

/// The node of a shared or provisioned NFS volume, or those that a volume's node affinity names, if it has one.
pub(super) fn hostnames(volume: &PersistentVolume) -> Option<Vec<&String>> {
    if let Some(home) =
        volume.metadata.annotations.as_ref().and_then(|all| all.get(SHARED_FROM).or(all.get(MANAGED_BY)))
    {
        return Some(vec![home]);
    }
    let terms = &volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    let expressions = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
    Some(
        expressions
            .filter(|one| one.key == "kubernetes.io/hostname")
            .flat_map(|one| one.values.iter().flatten())
            .collect(),
    )
}
