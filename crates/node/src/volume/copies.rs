//! Copies the directory of a provisioned volume, for claims with a data source and for snapshots.
//!
//! Guarantees: the annotation [`DIRECTORY_MADE`] of the new volume becomes `true` only when its directory is complete,
//! and no pod gets the volume before. The source is not deleted while it is copied. A failure is reported in
//! [`DIRECTORY_ERROR`]. A volume is then tried again, but not a snapshot: it would show a later moment than the one
//! that was asked for.

use std::path::Path;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::COPY_FROM;
use stead_kinds::persistentvolume::directory::{COPY_OF, DIRECTORY_ERROR, DIRECTORY_MADE, error, is_made, is_name};

use crate::action::{Action, CopiedDirectory, Failure};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::event::{Event, InvolvedObject};
use crate::volume::directory_owner::{DirectoryOwner, SNAPSHOTS, VOLUMES};
use crate::volume::{directory, directory_on};

/// Marks the members of a group snapshot. The server copies those together, on all nodes at once.
const GROUP_HANDLE: &str = "groupsnapshot.storage.k8s.io/volumeGroupSnapshotHandle";

impl NodeAgent {
    /// Notes which directory an object is still to be copied from, if this node has to keep that one.
    pub(crate) fn track_source(&mut self, key: &Key, object: &Object) {
        let is_open = || {
            !is_made(object)
                && !super::reclaim::is_being_reclaimed(object)
                && (key.kind == VOLUMES || error(object).is_none())
        };
        let is_involved = || {
            object.meta.annotation(COPY_FROM) == Some(&self.config.name)
                || DirectoryOwner::of(object, &self.config.name).is_here
        };
        match object.meta.annotation(COPY_OF).filter(|source| is_name(source) && is_open() && is_involved()) {
            Some(source) => drop(self.reclaim.copies.insert(key.clone(), source.to_owned())),
            None => self.reclaim.release_source(key),
        }
    }

    /// Starts the copy for a volume that needs one, unless it is under way.
    pub(crate) fn copy_directory(&mut self, key: &Key, object: &Object) {
        let Some(source) = self.reclaim.copies.get(key).cloned() else { return };
        if object.meta.annotation(GROUP_HANDLE).is_some() || !DirectoryOwner::of(object, &self.config.name).is_here {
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
        if let Some(why) = self.reclaim.failures.get(key).filter(|_| error(object).is_none()) {
            return self.annotate_volume(object, json!({DIRECTORY_ERROR: why}));
        }
        self.outputs.push(Output::Act(Action::CopyDirectory {
            from: directory_on(&self.config, object.meta.annotation(COPY_FROM), &source),
            to: directory(&self.config, &key.name),
            is_unused: !self.has_directory(&source),
        }));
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
        if let Some(text) = crate::action::long_pause(copied.paused) {
            self.record_copy(now, &key, &Event::warning("LongPause", text));
        }
        // Without a time it was made before, or of nothing.
        if !copied.took.is_zero() {
            self.record_copy(now, &key, &Event::normal("VolumeCopied", copied.to_string()));
        }
    }

    pub(crate) fn directory_not_copied(&mut self, now: Timestamp, path: &Path, failure: Failure) {
        let Some(key) = self.volume_at(path) else { return };
        self.reclaim.failed(now, &key);
        self.reclaim.failures.insert(key.clone(), failure.message.clone());
        self.record_copy(now, &key, &Event::warning("ProvisioningFailed", failure.message));
    }

    /// Records an Event about the claim or the VolumeSnapshot, where users look for it.
    pub(crate) fn record_copy(&mut self, now: Timestamp, owner: &Key, event: &Event) {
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
