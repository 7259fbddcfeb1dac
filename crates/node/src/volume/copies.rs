//! Copies the directory of a provisioned volume, for claims with a data source and for snapshots.
//!
//! Guarantees: the annotation [`DIRECTORY_MADE`] of the new volume becomes `true` only when its directory is complete, and no pod gets the
//! volume before. The source is not deleted while it is copied.

use std::path::Path;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_kinds::persistentvolume::COPY_FROM;

use crate::action::{Action, CopiedDirectory, Failure};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::event::{Event, InvolvedObject};
use crate::volume::directory_owner::{DirectoryOwner, SNAPSHOTS, VOLUMES};
use crate::volume::first_mount::DIRECTORY_MADE;
use crate::volume::{directory, directory_on};

/// The volume whose directory a volume starts as a copy of.
const COPY_OF: &str = "stead.local/copy-of";
/// Marks the members of a group snapshot. The server copies those together, on all nodes at once.
const GROUP_HANDLE: &str = "groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle";

impl NodeAgent {
    /// Starts the copy for a volume that needs one, unless it is under way.
    pub(crate) fn copy_directory(&mut self, key: &Key, object: &Object) {
        let source = object.meta.annotation(COPY_OF).filter(|source| is_name(source));
        let is_made = object.meta.annotation(DIRECTORY_MADE) == Some("true");
        let (is_here, from_node) =
            (|| DirectoryOwner::of(object, &self.config.name).is_here, object.meta.annotation(COPY_FROM));
        let Some(source) = source
            .filter(|_| is_here() || from_node == Some(&self.config.name))
            .filter(|_| !is_made && !object.meta.is_deleting())
        else {
            if let Some(source) = self.reclaim.copies.remove(key) {
                // Somebody may want to delete it.
                for kind in [VOLUMES, SNAPSHOTS] {
                    self.reclaim.look_at(Key::new(kind, "", &source));
                }
            }
            return;
        };
        self.reclaim.copies.insert(key.clone(), source.to_owned());
        if object.meta.annotation(GROUP_HANDLE).is_some() || !is_here() {
            return;
        }
        let step = self.reclaim.steps.entry(key.clone()).or_default();
        if step.is_busy || step.retry_at.is_some() {
            return;
        }
        step.is_busy = true;
        if self.reclaim.made.contains(key) {
            return self.mark_directory_made(key, object);
        }
        let from = self.has_directory(source).then(|| directory_on(&self.config, from_node, source));
        self.outputs.push(Output::Act(Action::CopyDirectory { from, to: directory(&self.config, &key.name) }));
    }

    /// Whether the directory of a source must exist. That of a volume is made when a pod uses it for the first time.
    fn has_directory(&self, source: &str) -> bool {
        let volume = self.snapshot.as_ref().and_then(|snapshot| snapshot.find(VOLUMES, "", source));
        volume.is_none_or(|volume| volume.meta.annotation(DIRECTORY_MADE) != Some("false"))
    }

    pub(crate) fn directory_copied(&mut self, now: Timestamp, path: &Path, copied: &CopiedDirectory) {
        let Some(key) = self.volume_at(path) else { return };
        if let Some(step) = self.reclaim.steps.get_mut(&key) {
            step.is_busy = false;
        }
        self.reclaim.made.insert(key.clone());
        self.reclaim.look_at(key.clone());
        // Without a time it was made before, or of nothing.
        if !copied.took.is_zero() {
            self.record_copy(now, &key, &Event::normal("VolumeCopied", copied.to_string()));
        }
    }

    pub(crate) fn directory_not_copied(&mut self, now: Timestamp, path: &Path, failure: Failure) {
        let Some(key) = self.volume_at(path) else { return };
        self.reclaim.failed(now, &key);
        self.record_copy(now, &key, &Event::warning("ProvisioningFailed", failure.message));
    }

    /// Records an Event about the claim or the VolumeSnapshot, where users look for it.
    fn record_copy(&mut self, now: Timestamp, owner: &Key, event: &Event) {
        let Some(object) = self.snapshot.as_ref().and_then(|snapshot| snapshot.get(owner)) else { return };
        let (kind, field) = match owner.kind {
            SNAPSHOTS => ("VolumeSnapshot", "volumeSnapshotRef"),
            _ => ("PersistentVolumeClaim", "claimRef"),
        };
        let reference = &object.value()["spec"][field];
        let part = |name: &str| reference[name].as_str().unwrap_or_default().to_owned();
        let about = InvolvedObject {
            kind,
            namespace: part("namespace"),
            name: part("name"),
            uid: part("uid"),
            field_path: None,
        };
        self.record_event(about, event, now);
    }
}

/// Whether this can be the name of a directory beside others.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with('.') && !text.contains('/')
}
