//! Reports the directories of volumes and snapshots that are missing, as when their disk is not mounted, and those that
//! are back.
//!
//! Each look at the disk lists the directories. A list may be older than an object, so the machine is asked again
//! before anything is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_ERROR, DIRECTORY_MADE, FOUND_BY};
use stead_kinds::persistentvolume::moves::SEALED;
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_kinds::persistentvolume::{disks, nfs};

use crate::action::Action;
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::volume::directory_owner::DirectoryOwner;

#[derive(Debug, Default)]
pub(crate) struct Presence {
    listed: Option<BTreeSet<String>>,
    /// The uid of the Node at the time of that list.
    node: Option<String>,
    /// The objects that wait for the machine's answer, by their directory.
    sought: BTreeMap<String, BTreeSet<Key>>,
    /// The objects that are compared with the next list even if it is the same: a report may have been lost, or a disk
    /// may come back.
    doubtful: BTreeSet<Key>,
}

impl Presence {
    pub fn forget(&mut self, key: &Key) {
        self.doubtful.remove(key);
    }
}

/// The reason for a named disk has advice, which is wrong once that disk was replaced.
fn is_reported_as_missing(object: &Object, why: &str) -> bool {
    directory::error(object).is_some_and(|known| known == why || disks::disk_of(&object.key.name).is_none())
}

impl NodeAgent {
    pub(crate) fn directories_listed(&mut self, now: Timestamp, listed: Option<BTreeSet<String>>) {
        let node = listed.as_ref().and_then(|_| self.own_node()).map(|node| node.meta.uid.clone());
        let presence = &mut self.reclaim.presence;
        self.reclaim.is_all |= (&presence.listed, &presence.node) != (&listed, &node);
        (presence.listed, presence.node) = (listed, node);
        if !presence.doubtful.is_empty() {
            self.reclaim.dirty.append(&mut presence.doubtful);
            self.disk.look_soon(now);
        }
    }

    /// Asks the machine for a directory of which the object and the list say different things.
    pub(crate) fn check_presence(&mut self, key: &Key, object: &Object) {
        let Some(listed) = &self.reclaim.presence.listed else { return };
        let has_to_exist = (directory::is_made(object) || directory::imported_handle(object).is_some())
            && [nfs::MANAGED_BY, SEALED, REPLICATED].iter().all(|name| object.meta.annotation(name).is_none())
            && object.meta.finalizers.iter().any(|one| one == super::DIRECTORY_FINALIZER)
            && !super::reclaim::is_being_reclaimed(object);
        if !has_to_exist || !DirectoryOwner::of(object, &self.config.name).is_here {
            return;
        }
        let name = directory::name(object);
        if listed.contains(&name) && self.is_reported_as_found(object) {
            return;
        }
        let path = super::directory(&self.config, &name);
        let waiting = self.reclaim.presence.sought.entry(name).or_default();
        if waiting.is_empty() {
            self.outputs.push(Output::Act(Action::FindDirectory { path }));
        }
        waiting.insert(key.clone());
    }

    pub(crate) fn directory_sought(&mut self, now: Timestamp, path: &Path, outcome: Result<(), String>) {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let presence = &mut self.reclaim.presence;
        let Some((keys, snapshot)) = presence.sought.remove(&name).zip(self.snapshot.clone()) else { return };
        if let (Some(listed), Ok(())) = (&mut presence.listed, &outcome) {
            listed.insert(name);
        }
        for object in keys.iter().filter_map(|key| snapshot.get(key)) {
            match &outcome {
                Ok(()) if self.is_reported_as_found(object) => continue,
                Ok(()) => {
                    let node = self.own_node().map(|node| &node.meta.uid);
                    self.annotate_volume(
                        object,
                        json!({DIRECTORY_MADE: "true", DIRECTORY_ERROR: null, FOUND_BY: node}),
                    );
                }
                Err(why) if is_reported_as_missing(object, why) => {}
                Err(why) => self.annotate_volume(object, json!({DIRECTORY_ERROR: why})),
            }
            self.reclaim.presence.doubtful.insert(object.key.clone());
            self.disk.look_soon(now);
        }
    }

    fn is_reported_as_found(&self, object: &Object) -> bool {
        directory::is_made(object)
            && directory::error(object).is_none()
            && !self.own_node().is_some_and(|node| directory::is_unknown_to(object, node))
    }

    fn own_node(&self) -> Option<&Object> {
        self.snapshot.as_ref()?.find("nodes", "", &self.config.name).map(|node| &**node)
    }
}
