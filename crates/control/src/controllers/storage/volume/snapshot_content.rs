//! The VolumeSnapshotContents of directories: their status, their import by a handle, and their deletion (V-21, V-22).
//!
//! Guarantees: `readyToUse` is true only while the directory exists and its node is within reach. Several contents can
//! name one directory; it stays until the last of them is deleted, whose policy then decides.

use std::sync::Arc;

use stead_api::{Key, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::has_joined;
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE};
use stead_store::Event;

use super::directory::serves;
use super::group_snapshot::GROUP_HANDLE;
use super::snapshot::{CONTENT_BOUND, is_being_restored, refers_to};
use crate::facts::backup::MANAGED_BY;
use crate::facts::names::{DIRECTORY_PROVISIONER, NODE, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME};
use crate::facts::state::is_node_ready;
use crate::facts::{finalizers, status};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Plan, View};

/// The size of the volume when the snapshot was requested.
pub const SIZE: &str = "stead.local/restore-size";
/// On an imported content: the `creationTime` of the original.
pub const TAKEN_AT: &str = "stead.local/snapshot-time";
/// On an imported content whose author has named no node.
const SEARCHING: &str = "stead.local/search-nodes";
/// Says that the node is a machine that has joined, which its name does not tell once it is deleted.
pub(super) const ON_MACHINE: &str = "stead.local/on-joined-node";

pub(super) fn woken_by_node(view: &View, event: &Event) -> Vec<Group> {
    let link = Link::SnapshotOn(event.key().name.to_string());
    let is_news = || event.deleted || event.old.as_ref().is_none_or(|old| is_silent(old) != is_silent(&event.object));
    Vec::from_iter((view.index.links.with(&link).next().is_some() && is_news()).then_some(Group::Linked(link)))
}

pub(super) fn sync(view: &View, content: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    if !content.value()["spec"]["driver"].as_str().is_some_and(|driver| serves(view, driver)) {
        return plan;
    }
    let mut trouble = None;
    if content.meta.is_deleting() {
        release(view, content, &mut plan);
    } else if directory::imported_handle(content).is_some() && !finalizers::has(content, DIRECTORY_PROVISIONER) {
        trouble = import(view, content, &mut plan).err();
        plan.retry = trouble.is_some();
    } else {
        search_next_node(view, content, &mut plan);
    }
    if plan.actions.is_empty() {
        let trouble =
            trouble.or_else(|| directory::error(content).map(str::to_owned)).or_else(|| absence(view, content));
        show(view, content, trouble, &mut plan);
    }
    plan
}

/// The other contents of the same directory.
fn siblings<'a>(view: &View<'a>, content: &Object) -> impl Iterator<Item = &'a Arc<Object>> {
    view.linked(&Link::SnapshotDirectory(directory::name(content))).filter(|other| other.key != content.key)
}

/// Gives an imported content what the original knows of the directory. Without an original, the node has to find the
/// directory.
fn import(view: &View, content: &Object, plan: &mut Plan) -> Result<(), String> {
    let handle = directory::name(content);
    let mut value = finalizers::with(content, CONTENT_BOUND);
    if !directory::is_name(&handle) || view.get(VOLUME, "", &handle).is_some() {
        return Err(format!("{handle:?} is not the handle of a snapshot"));
    }
    let node = match siblings(view, content).min_by_key(|other| !finalizers::has(other, CONTENT_BOUND)) {
        Some(original) if !finalizers::has(original, CONTENT_BOUND) => {
            return Err(format!("snapshot {handle} is being deleted"));
        }
        Some(original) => {
            let known = original.value();
            let taken_at =
                known["status"]["creationTime"].as_i64().ok_or_else(|| format!("snapshot {handle} is not ready"))?;
            value["metadata"]["annotations"][TAKEN_AT] = json!(taken_at.to_string());
            for name in [SIZE, DIRECTORY_MADE, ON_MACHINE] {
                put(&mut value["metadata"]["annotations"], name, original.meta.annotation(name).map(Value::from));
            }
            if value["spec"]["sourceVolumeMode"].is_null() {
                put(&mut value["spec"], "sourceVolumeMode", known["spec"].get("sourceVolumeMode").cloned());
            }
            original.meta.label(MANAGED_BY)
        }
        None => content.meta.label(MANAGED_BY).or_else(|| {
            value["metadata"]["annotations"][SEARCHING] = json!("true");
            node_after(view, "")
        }),
    };
    let node = node.ok_or_else(|| {
        format!("no content has the handle {handle}; name the node with that directory in the label {MANAGED_BY}")
    })?;
    value["metadata"]["labels"][MANAGED_BY] = json!(node);
    finalizers::add(&mut value, DIRECTORY_PROVISIONER);
    plan.update(SNAPSHOT_CONTENT, value);
    Ok(())
}

/// The nodes look for the directory of an imported content in turn.
fn search_next_node(view: &View, content: &Object, plan: &mut Plan) {
    let is_sought = content.meta.annotation(SEARCHING).is_some() && !directory::is_made(content);
    if !is_sought || directory::error(content).is_none() {
        return;
    }
    let mut value = content.value();
    let meta = &mut value["metadata"];
    if let Some(next) = node_after(view, content.meta.label(MANAGED_BY).unwrap_or_default()) {
        meta["labels"][MANAGED_BY] = json!(next);
        put(&mut meta["annotations"], directory::DIRECTORY_ERROR, None);
    } else {
        let why = format!("{} is missing on all ready nodes", directory::name(content));
        meta["annotations"][directory::DIRECTORY_ERROR] =
            json!(format!("{why}; once one has it, name that in the label {MANAGED_BY}"));
        put(&mut meta["annotations"], SEARCHING, None);
    }
    plan.update(SNAPSHOT_CONTENT, value);
}

fn node_after<'a>(view: &View<'a>, name: &str) -> Option<&'a str> {
    let mut later = view.snapshot.list_after(NODE, "", Some(&Key::new(NODE, "", name)));
    later.find(|node| !is_silent(node)).map(|node| &*node.key.name)
}

fn is_silent(node: &Object) -> bool {
    has_joined(node) && !is_node_ready(&node.view())
}

/// Why the directory cannot be reached. A server reads the directories of its own nodes, `node-N`, even if they are
/// deleted.
fn absence(view: &View, content: &Object) -> Option<String> {
    let name = content.meta.label(MANAGED_BY)?;
    let Some(node) = view.get(NODE, "", name) else {
        let was_own = name.strip_prefix("node-").is_some_and(|number| number.parse::<u32>().is_ok())
            && content.meta.annotation(ON_MACHINE).is_none();
        return (!was_own).then(|| format!("node {name}, which has the data, does not exist"));
    };
    is_silent(node).then(|| format!("node {name}, which has the data, is not ready"))
}

fn show(view: &View, content: &Object, trouble: Option<String>, plan: &mut Plan) {
    let mut value = content.value();
    let old = &value["status"];
    let mut status = json!({});
    if directory::is_made(content) {
        let taken_at = old["creationTime"].as_i64().or_else(|| content.meta.annotation(TAKEN_AT)?.parse().ok());
        status = json!({"snapshotHandle": directory::name(content), "readyToUse": true,
            "creationTime": taken_at.unwrap_or_else(|| i64::try_from(view.now.as_nanosecond()).unwrap_or(i64::MAX))});
        put(&mut status, "volumeGroupSnapshotHandle", content.meta.annotation(GROUP_HANDLE).map(Value::from));
        let size = content.meta.annotation(SIZE).and_then(|size| size.parse::<Quantity>().ok());
        put(&mut status, "restoreSize", size.map(|size| json!(size.value())));
    } else if trouble.is_none() && old.is_null() {
        return;
    }
    status["readyToUse"] = json!(directory::is_made(content) && trouble.is_none());
    if let Some(why) = trouble {
        let is_known = old["error"]["message"] == *why;
        status["error"] =
            if is_known { old["error"].clone() } else { json!({"time": status::time(view.now), "message": why}) };
    }
    if *old != status {
        value["status"] = status;
        plan.update_status(SNAPSHOT_CONTENT, value);
    }
}

/// Lets the node delete the directory once nobody needs it.
fn release(view: &View, content: &Object, plan: &mut Plan) {
    if finalizers::has(content, CONTENT_BOUND) {
        let mut value = finalizers::without(content, CONTENT_BOUND);
        let part = |name: &str| value["spec"]["volumeSnapshotRef"][name].as_str().unwrap_or_default();
        let snapshot = view.get(SNAPSHOT, part("namespace"), part("name")).filter(|one| refers_to(content, one));
        if snapshot.is_some_and(|one| !super::snapshot::is_going(view, one) || is_being_restored(view, one)) {
            return;
        }
        if siblings(view, content).any(|other| finalizers::has(other, CONTENT_BOUND)) {
            finalizers::remove(&mut value, DIRECTORY_PROVISIONER);
        }
        plan.update(SNAPSHOT_CONTENT, value);
    } else if finalizers::has(content, DIRECTORY_PROVISIONER)
        && view.get(NODE, "", content.meta.label(MANAGED_BY).unwrap_or_default()).is_none()
    {
        // The node of the directory is gone, so nobody can delete it.
        plan.update(SNAPSHOT_CONTENT, finalizers::without(content, DIRECTORY_PROVISIONER));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, World};

    #[test]
    fn a_handle_is_sought_on_the_next_node_until_it_was_found_once() {
        for (is_made, moves_on) in [("false", true), ("true", false)] {
            let mut world = World::of("node n1\nnode n2");
            let content = json!({"metadata": {"name": "c", "uid": "c", "labels": {MANAGED_BY: "n1"},
                    "finalizers": [DIRECTORY_PROVISIONER],
                    "annotations": {SEARCHING: "true", DIRECTORY_MADE: is_made, directory::DIRECTORY_ERROR: "missing"}},
                "spec": {"driver": DIRECTORY_PROVISIONER, "source": {"snapshotHandle": "h"}}});
            world.put(SNAPSHOT_CONTENT, content);
            let view = world.view();
            let plan = fixture::show(&world, &sync(&view, view.get(SNAPSHOT_CONTENT, "", "c").unwrap()));
            assert_eq!(plan.contains("n2"), moves_on, "{plan}");
        }
    }
}
