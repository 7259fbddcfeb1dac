//! Snapshots of provisioned volumes: VolumeSnapshots and their VolumeSnapshotContents (V-21, V-22).
//!
//! The node copies the directory of the volume to one that has the name of the content, in the same way as for clones
//! (`source.rs`). A CSI driver takes the snapshots of its volumes itself (`csi_snapshot.rs`).
//! Upstream: external-snapshotter, pkg/common-controller and pkg/sidecar-controller.
//!
//! A snapshot that names no class reads all snapshot classes in one plan.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::hindrance;
use stead_kinds::persistentvolume::disks;
use stead_planner::claims::Claim;
use stead_planner::start::DATA_START;
use stead_store::Event;

use super::directory::{COPY_OF, DIRECTORY_MADE, is_directory, node_of, serves, volume_of};
use super::group_snapshot::{GROUP_HANDLE, content_key, group_of, members};
use super::snapshot_content::{self, ON_MACHINE, SIZE};
use super::{attach, csi_snapshot};
use crate::controllers::storage::backup::retained;
use crate::facts::backup::MANAGED_BY;
use crate::facts::names::{
    CLAIM, DIRECTORY_PROVISIONER, GROUP_SNAPSHOT, NODE, SNAPSHOT, SNAPSHOT_CLASS, SNAPSHOT_CONTENT, VOLUME,
};
use crate::facts::state::has_same_spec;
use crate::facts::volume::{claim_of, claim_spec};
use crate::facts::{finalizers, matching, status};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::{Action, Controller, Note, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "snapshot-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: SNAPSHOT, keys: |view, event| with_content(view, &event.object) },
        Watch { kind: SNAPSHOT_CONTENT, keys: woken_by_content },
        Watch {
            kind: GROUP_SNAPSHOT,
            keys: |view, event| {
                members(view, &event.object).into_iter().flat_map(|member| with_content(view, member)).collect()
            },
        },
        Watch { kind: CLAIM, keys: |view, event| woken_by_claim(view, event, waiting_for) },
        Watch { kind: VOLUME, keys: |view, event| woken_by_volume(view, event, waiting_for) },
        Watch { kind: CLAIM, keys: released_by_claim },
    ],
    group_watches: &[
        Watch { kind: SNAPSHOT_CLASS, keys: |_, _| vec![Group::Linked(Link::Unfinished(SNAPSHOT))] },
        // A snapshot may be waiting for the node of its volume.
        Watch {
            kind: NODE,
            keys: |_, event| Vec::from_iter(event.old.is_none().then_some(Group::Linked(Link::Unfinished(SNAPSHOT)))),
        },
        Watch { kind: NODE, keys: snapshot_content::woken_by_node },
    ],
    reconcile: |view, key| {
        let Some(object) = view.at(key) else { return Plan::none() };
        if key.kind == SNAPSHOT { sync_snapshot(view, object) } else { snapshot_content::sync(view, object) }
    },
};

pub const API_VERSION: &str = "snapshot.storage.k8s.io/v1";
/// The finalizers of a snapshot.
pub(super) const AS_SOURCE: &str = "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
pub(super) const BOUND: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";
/// The finalizer that keeps a content while its snapshot exists.
pub const CONTENT_BOUND: &str = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";
const IS_DEFAULT: &str = "snapshot.storage.kubernetes.io/is-default-class";

fn woken_by_content(_: &View, event: &Event) -> Vec<Key> {
    let reference = &event.object.value()["spec"]["volumeSnapshotRef"];
    let part = |name: &str| reference[name].as_str().unwrap_or_default();
    vec![event.key().clone(), Key::new(SNAPSHOT, part("namespace"), part("name"))]
}

fn waiting_for(claim: &Key) -> Link {
    Link::Source(claim.clone())
}

/// A snapshot may have been waiting for its claim, and its error says whether that is missing or has no volume.
pub(super) fn woken_by_claim(view: &View, event: &Event, link: fn(&Key) -> Link) -> Vec<Key> {
    let is_news = event.deleted
        || event.old.as_ref().is_none_or(|old| matching::is_bound(old) != matching::is_bound(&event.object));
    if is_news { view.index.links.with(&link(event.key())).cloned().collect() } else { Vec::new() }
}

/// A bound claim may lose or regain its volume without a change of its own.
pub(super) fn woken_by_volume(view: &View, event: &Event, link: fn(&Key) -> Link) -> Vec<Key> {
    let mut woken = Vec::new();
    for volume in event.old.iter().chain([&event.object]) {
        if let Some(claim) = claim_of(volume) {
            woken.extend(view.index.links.with(&link(&claim)).cloned());
        }
    }
    // Comparing the specs copies both objects, and few volumes have a snapshot that waits.
    if woken.is_empty() || event.deleted {
        return woken;
    }
    let is_news = event.old.as_ref().is_none_or(|old| !has_same_spec(old, &event.object));
    if is_news { woken } else { Vec::new() }
}

/// A deleted snapshot, and its content, may have been waiting until a claim has its data.
fn released_by_claim(view: &View, event: &Event) -> Vec<Key> {
    let is_over = view.snapshot.count(SNAPSHOT) > 0 && (event.deleted || matching::is_bound(&event.object));
    let source = is_over.then(|| claim_spec(&event.object).data_source_ref).flatten();
    let snapshot = source.and_then(|source| view.get(SNAPSHOT, &event.key().namespace, &source.name));
    snapshot
        .filter(|snapshot| snapshot.meta.is_deleting())
        .map(|snapshot| with_content(view, snapshot))
        .unwrap_or_default()
}

/// A snapshot, and its content if that is deleted and may have been waiting for it.
fn with_content(view: &View, snapshot: &Object) -> Vec<Key> {
    let content = content_of(view, snapshot, &snapshot.value()).filter(|content| content.meta.is_deleting());
    [snapshot.key.clone()].into_iter().chain(content.map(|content| content.key.clone())).collect()
}

/// Whether a volume is a directory, or its CSI driver has a default snapshot class.
pub fn can_be_taken(view: &View, volume: &Object) -> bool {
    let mut defaults = view.list(SNAPSHOT_CLASS, "").filter(|class| class.meta.annotation(IS_DEFAULT) == Some("true"));
    is_directory(volume)
        || attach::csi_of(volume).is_some_and(|(driver, _)| defaults.any(|class| class.value()["driver"] == *driver))
}

/// Whether a snapshot is on its way out. A deleted member of a group stays as long as the group.
pub fn is_going(view: &View, snapshot: &Object) -> bool {
    snapshot.meta.is_deleting() && group_of(view, snapshot).is_none_or(|group| group.meta.is_deleting())
}

/// Whether a claim still waits for the data of a snapshot.
pub(super) fn is_being_restored(view: &View, snapshot: &Object) -> bool {
    view.index.links.with(&Link::Source(snapshot.key.clone())).next().is_some()
}

fn sync_snapshot(view: &View, snapshot: &Arc<Object>) -> Plan {
    let mut plan = Plan::none();
    let value = snapshot.value();
    let content = content_of(view, snapshot, &value);
    let driver = content.and_then(|content| content.value()["spec"]["driver"].as_str().map(str::to_owned));
    if driver.as_ref().is_some_and(|driver| csi_snapshot::is_left_to_others(view, driver)) {
        return plan;
    }
    csi_snapshot::release_source(view, snapshot, &mut plan);
    if snapshot.meta.is_deleting() {
        if let Some(content) = content
            .filter(|content| refers_to(content, snapshot) && driver.is_some_and(|driver| !serves(view, &driver)))
        {
            csi_snapshot::abandon(&csi_snapshot::SINGLE, content, &mut plan);
        }
        release(view, snapshot, content, &mut plan);
        if let Some(content) = content.filter(|content| plan.actions.is_empty() && refers_to(content, snapshot)) {
            show(view, snapshot, value, content, &mut plan);
        }
        return plan;
    }
    // A snapshot that has lost its content is never taken again: its name would stand for later data.
    let requested = value["spec"]["source"]["volumeSnapshotContentName"]
        .as_str()
        .or(value["status"]["boundVolumeSnapshotContentName"].as_str());
    let class = class_of(view, snapshot, &value);
    let driver = driver.or_else(|| class.as_ref().ok()?["driver"].as_str().map(str::to_owned));
    match (driver, content, &class) {
        (Some(driver), ..) if csi_snapshot::is_left_to_others(view, &driver) => {}
        (_, Some(content), _) if !refers_to(content, snapshot) => {
            let text = "VolumeSnapshotContent is not bound to the VolumeSnapshot correctly";
            fail(view, snapshot, value, "SnapshotMisbound", text, &mut plan);
        }
        (_, Some(content), _) if csi_snapshot::adopt(snapshot, content, &mut plan) => {}
        (_, Some(content), _) if waits_for_group(content) && group_of(view, snapshot).is_none() => {
            let text = "the group snapshot was deleted before this member was taken";
            fail(view, snapshot, value, "GroupSnapshotMissing", text, &mut plan);
        }
        (_, Some(content), _) => show(view, snapshot, value, content, &mut plan),
        (_, None, _) if requested.is_some() => {
            fail(view, snapshot, value, "SnapshotContentMissing", "VolumeSnapshotContent is missing", &mut plan);
        }
        (_, None, Ok(class)) => {
            if let Err(why) = request_content(view, snapshot, value.clone(), class, &mut plan) {
                let text = format!("Failed to create snapshot content with error {why}");
                fail(view, snapshot, value, "SnapshotContentCreationFailed", &text, &mut plan);
            }
        }
        (_, None, Err(why)) => fail(view, snapshot, value, "SetDefaultSnapshotClassFailed", why, &mut plan),
    }
    plan
}

fn waits_for_group(content: &Object) -> bool {
    content.meta.annotation(GROUP_HANDLE).is_some() && content.meta.annotation(DIRECTORY_MADE) == Some("false")
}

pub(super) fn content_of<'a>(view: &View<'a>, snapshot: &Object, value: &Value) -> Option<&'a Arc<Object>> {
    if let Some(name) = value["spec"]["source"]["volumeSnapshotContentName"].as_str() {
        return view.get(SNAPSHOT_CONTENT, "", name);
    }
    let name = format!("snapcontent-{}", snapshot.meta.uid);
    view.get(SNAPSHOT_CONTENT, "", &name).or_else(|| view.linked(&Link::PlainName(name)).next())
}

/// The class of a snapshot: the one that it names, or the default class. A member of a group has the driver and policy
/// of the group.
fn class_of(view: &View, snapshot: &Object, value: &Value) -> Result<Value, String> {
    if let Some(content) = group_of(view, snapshot).and_then(|group| view.at(&content_key(&group.meta.uid))) {
        return Ok(content.value()["spec"].clone());
    }
    if let Some(name) = value["spec"]["volumeSnapshotClassName"].as_str() {
        let missing = || {
            format!(
                "failed to retrieve snapshot class {name} from the informer: volumesnapshotclass.snapshot.storage.k8s.io \"{name}\" not found"
            )
        };
        return view.get(SNAPSHOT_CLASS, "", name).map(|class| class.value()).ok_or_else(missing);
    }
    let claim = value["spec"]["source"]["persistentVolumeClaimName"]
        .as_str()
        .and_then(|name| view.get(CLAIM, &snapshot.key.namespace, name));
    let csi = claim.and_then(|claim| attach::csi_of(volume_of(view, claim)?));
    let fits = |driver: String| csi.as_ref().map_or_else(|| serves(view, &driver), |(own, _)| *own == driver);
    let is_default = |class: &&Arc<Object>| {
        let driver = || class.value()["driver"].as_str().map(str::to_owned);
        class.meta.annotation(IS_DEFAULT) == Some("true") && driver().is_some_and(fits)
    };
    let mut classes = view.list(SNAPSHOT_CLASS, "").filter(is_default);
    match (classes.next(), classes.next()) {
        (Some(class), None) => Ok(class.value()),
        (Some(_), Some(_)) => Err(format!("{} default snapshot classes were found", 2 + classes.count())),
        (None, _) => Err(format!("cannot find default snapshot class for {}", snapshot.key.name)),
    }
}

/// The content that a snapshot and that content both say belong together.
pub fn bound_content<'a>(view: &View<'a>, snapshot: &Object) -> Option<&'a Arc<Object>> {
    content_of(view, snapshot, &snapshot.value()).filter(|content| refers_to(content, snapshot))
}

pub(super) fn refers_to(content: &Object, snapshot: &Object) -> bool {
    let reference = &content.value()["spec"]["volumeSnapshotRef"];
    let uid = reference["uid"].as_str().unwrap_or_default();
    reference["name"] == *snapshot.key.name
        && reference["namespace"] == *snapshot.key.namespace
        && (uid.is_empty() || uid == snapshot.meta.uid)
}

/// Creates the content, which makes the node copy the volume.
fn request_content(
    view: &View,
    snapshot: &Object,
    mut value: Value,
    class: &Value,
    plan: &mut Plan,
) -> Result<(), String> {
    let name = value["spec"]["source"]["persistentVolumeClaimName"].as_str().unwrap_or_default();
    let claim = view.get(CLAIM, &snapshot.key.namespace, name);
    let claim = claim.ok_or_else(|| {
        format!("failed to retrieve PVC {name} from the lister: persistentvolumeclaim \"{name}\" not found")
    })?;
    let volume = volume_of(view, claim)
        .ok_or_else(|| format!("the PVC {name} is not yet bound to a PV, will not attempt to take a snapshot"))?;
    // Its node is about to change.
    if hindrance(volume).is_some() {
        plan.wake(crate::facts::after(view.now, 1));
        return Ok(());
    }
    let driver = class["driver"].as_str().unwrap_or_default();
    let handle = attach::csi_of(volume).filter(|(own, _)| own == driver).map(|(_, handle)| handle);
    if handle.is_none() && !(is_directory(volume) && serves(view, driver)) {
        return Err(format!("the volume of PVC {name} has another provisioner than the snapshot class"));
    }
    // On the disk of its volume, a snapshot can share its blocks.
    let content_name = disks::name_on(format!("snapcontent-{}", snapshot.meta.uid), disks::disk_of(&volume.key.name));
    let metadata = if handle.is_some() {
        csi_snapshot::protect_source(claim, plan);
        csi_snapshot::metadata(&content_name, snapshot, class)
    } else {
        let node =
            node_of(view, volume).ok_or_else(|| format!("the node with the volume of PVC {name} does not exist"))?;
        let mut metadata = json!({"name": content_name, "labels": {MANAGED_BY: &*node.key.name}, "finalizers": [CONTENT_BOUND, DIRECTORY_PROVISIONER],
            "annotations": {COPY_OF: &*volume.key.name, DIRECTORY_MADE: "false", SIZE: matching::capacity(volume).to_string()}});
        if stead_kinds::machine::has_joined(node) {
            metadata["annotations"][ON_MACHINE] = json!("true");
        }
        metadata
    };
    let class_name = &class["metadata"]["name"];
    if !finalizers::has(snapshot, BOUND) || value["spec"]["volumeSnapshotClassName"] != *class_name {
        value["spec"]["volumeSnapshotClassName"] = class_name.clone();
        [AS_SOURCE, BOUND].iter().for_each(|name| finalizers::add(&mut value, name));
        plan.update(SNAPSHOT, value);
        return Ok(());
    }
    let kind = "VolumeSnapshot";
    let key = &snapshot.key;
    let mut content = json!({"apiVersion": API_VERSION, "kind": "VolumeSnapshotContent",
        "metadata": metadata,
        "spec": {"driver": class["driver"], "deletionPolicy": class["deletionPolicy"],
            "volumeSnapshotClassName": class_name, "sourceVolumeMode": claim_spec(claim).volume_mode,
            "source": {"volumeHandle": handle.as_deref().unwrap_or(&volume.key.name)},
            "volumeSnapshotRef": {"apiVersion": API_VERSION, "kind": kind, "namespace": &*key.namespace, "name": &*key.name,
                "uid": snapshot.meta.uid, "resourceVersion": snapshot.revision().to_string()}}});
    content["metadata"]["annotations"][DATA_START] = Claim::alone(&claim.value()).start().annotation();
    if let Some(group) = group_of(view, snapshot) {
        let key = content_key(&group.meta.uid);
        let of_driver = view
            .at(&key)
            .filter(|_| handle.is_some())
            .map(|all| all.value()["status"]["volumeGroupSnapshotHandle"].clone());
        content["metadata"]["annotations"][GROUP_HANDLE] = of_driver.unwrap_or_else(|| json!(&*key.name));
    }
    let text = format!("Waiting for a snapshot {}/{} to be created by the CSI driver.", key.namespace, key.name);
    plan.actions.push(Action::Create {
        kind: SNAPSHOT_CONTENT,
        value: content,
        on_success: Some(Note::normal(key, "CreatingSnapshot", text)),
        on_failure: Some(Note::warning(key, "CreateSnapshotContentFailed", "{error}")),
    });
    Ok(())
}

/// Copies the status of the content to the snapshot.
fn show(view: &View, snapshot: &Object, mut value: Value, content: &Object, plan: &mut Plan) {
    let from = content.value();
    let is_ready = from["status"]["readyToUse"] == true;
    let mut status = json!({"boundVolumeSnapshotContentName": &*content.key.name, "readyToUse": is_ready});
    if let Some(nanoseconds) = from["status"]["creationTime"].as_i64() {
        let at = Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default();
        status["creationTime"] = json!(status::time(at));
    }
    if let Some(bytes) = from["status"]["restoreSize"].as_i64() {
        status["restoreSize"] = json!(Quantity::from_bytes(bytes).to_string());
    }
    if let Some(group) = group_of(view, snapshot) {
        status["volumeGroupSnapshotName"] = json!(&*group.key.name);
    }
    if let Some(error) = from["status"].get("error") {
        status["error"] = error.clone();
    }
    if value["status"] == status {
        return;
    }
    let key = &snapshot.key;
    let was_ready = value["status"]["readyToUse"] == true;
    value["status"] = status;
    plan.update_status(SNAPSHOT, value);
    if is_ready && !was_ready {
        let text = format!("Snapshot {}/{} was successfully created by the CSI driver.", key.namespace, key.name);
        plan.note(Note::normal(key, "SnapshotCreated", text));
        plan.note(Note::normal(
            key,
            "SnapshotReady",
            format!("Snapshot {}/{} is ready to use.", key.namespace, key.name),
        ));
    }
}

pub(super) fn fail(
    view: &View,
    snapshot: &Object,
    mut value: Value,
    reason: &'static str,
    text: &str,
    plan: &mut Plan,
) {
    if value["status"]["error"]["message"] == text {
        return;
    }
    value["status"]["readyToUse"] = json!(false);
    value["status"]["error"] = json!({"time": status::time(view.now), "message": text});
    plan.update_status(snapshot.key.kind, value);
    plan.note(Note::warning(&snapshot.key, reason, text));
}

/// Deletes the content of a deleted snapshot, if its policy says so, and then removes the finalizers.
fn release(view: &View, snapshot: &Arc<Object>, content: Option<&Arc<Object>>, plan: &mut Plan) {
    let content = content.filter(|content| refers_to(content, snapshot));
    if let Some(group) = group_of(view, snapshot).filter(|group| content.is_some() && !group.meta.is_deleting()) {
        let text = format!("Snapshot belongs to group snapshot {}, and is deleted with it", group.key.name);
        return plan.note(Note::warning(&snapshot.key, "SnapshotDeletePending", text));
    }
    if content.is_some() && is_being_restored(view, snapshot) {
        plan.note(Note::warning(&snapshot.key, "SnapshotDeletePending", "Snapshot is being used to restore a PVC"));
        plan.retry = true;
        return;
    }
    match content {
        Some(content)
            if content.value()["spec"]["deletionPolicy"] == "Delete"
                && !retained::outlives(view, content, snapshot) =>
        {
            if !content.meta.is_deleting() {
                plan.delete(content);
            }
        }
        _ => {
            if [AS_SOURCE, BOUND].iter().any(|name| finalizers::has(snapshot, name)) {
                let mut value = finalizers::without(snapshot, AS_SOURCE);
                finalizers::remove(&mut value, BOUND);
                plan.update(SNAPSHOT, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::{World, merge, show};

    /// A claim with a volume on node n1, a class, and a snapshot of the claim.
    fn world(snapshot: Value) -> World {
        let mut world = World::of(
            r#"node n1
               pvc data annotation=pv.kubernetes.io/bind-completed:yes {"spec":{"volumeName":"pvc-1"}}
               pv pvc-1 annotation=pv.kubernetes.io/provisioned-by:stead.local/directory {"spec":{"claimRef":{"namespace":"default","name":"data","uid":"pvc-data"},"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":["n1"]}]}]}}}}"#,
        );
        world.put(
            SNAPSHOT_CLASS,
            json!({"apiVersion": API_VERSION, "kind": "VolumeSnapshotClass",
            "metadata": {"name": "standard", "uid": "c", "annotations": {IS_DEFAULT: "true"}},
            "driver": DIRECTORY_PROVISIONER, "deletionPolicy": "Delete"}),
        );
        let mut value = json!({"apiVersion": API_VERSION, "kind": "VolumeSnapshot",
            "metadata": {"name": "now", "namespace": "default", "uid": "s"},
            "spec": {"source": {"persistentVolumeClaimName": "data"}}});
        merge(&mut value, &snapshot);
        world.put(SNAPSHOT, value);
        world
    }

    fn plan(world: &World, kind: &'static str, name: &str) -> String {
        let namespace = if kind == SNAPSHOT { "default" } else { "" };
        show(world, &(CONTROLLER.reconcile)(&world.view(), &Key::new(kind, namespace, name)))
    }

    #[test]
    fn a_new_node_wakes_the_snapshots_that_wait() {
        let world = world(json!({}));
        let view = world.view();
        let event = Event::new(None, Arc::clone(view.get(NODE, "", "n1").unwrap()), false);
        let groups = CONTROLLER
            .group_watches
            .iter()
            .filter(|watch| watch.kind == NODE)
            .flat_map(|watch| (watch.keys)(&view, &event));
        assert_eq!(Vec::from_iter(groups.flat_map(|group| group.keys(&view))), [Key::new(SNAPSHOT, "default", "now")]);
    }

    #[test]
    fn a_volume_that_goes_or_returns_wakes_the_snapshots_that_wait_for_its_claim() {
        let mut world = world(json!({}));
        let bound = Arc::clone(world.view().get(VOLUME, "", "pvc-1").unwrap());
        let mut value = bound.value();
        value["spec"]["claimRef"] = Value::Null;
        world.put(VOLUME, value);
        let view = world.view();
        let free = view.get(VOLUME, "", "pvc-1").unwrap();
        let woken = |old: Option<&Arc<Object>>, new: &Arc<Object>, deleted: bool| {
            let event = Event::new(old.cloned(), Arc::clone(new), deleted);
            let watches = CONTROLLER.watches.iter().filter(|watch| watch.kind == VOLUME);
            watches.flat_map(|watch| (watch.keys)(&view, &event)).any(|key| key == Key::new(SNAPSHOT, "default", "now"))
        };
        assert!(woken(None, &bound, false));
        assert!(woken(Some(&bound), &bound, true));
        assert!(woken(Some(&bound), free, false));
        assert!(woken(Some(free), &bound, false));
        assert!(!woken(Some(&bound), &bound, false));
    }

    #[test]
    fn a_member_that_its_group_has_left_uncopied_says_so() {
        let mut world = world(json!({"metadata": {"finalizers": [AS_SOURCE, BOUND]}}));
        let content = json!({"metadata": {"name": "snapcontent-s", "annotations": {GROUP_HANDLE: "gone", DIRECTORY_MADE: "false"}},
            "spec": {"driver": DIRECTORY_PROVISIONER, "volumeSnapshotRef": {"namespace": "default", "name": "now", "uid": "s"}}});
        world.put(SNAPSHOT_CONTENT, content);
        assert!(plan(&world, SNAPSHOT, "now").contains("GroupSnapshotMissing"));
    }

    #[test]
    fn a_snapshot_gets_the_default_class_and_a_content_that_its_node_fills_v21() {
        expect![[r#"
            update VolumeSnapshot now {"metadata":{"finalizers":["snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection","snapshot.storage.kubernetes.io/volumesnapshot-bound-protection"]},"spec":{"volumeSnapshotClassName":"standard"}}
        "#]].assert_eq(&plan(&world(json!({})), SNAPSHOT, "now"));
        let classed =
            json!({"metadata": {"finalizers": [AS_SOURCE, BOUND]}, "spec": {"volumeSnapshotClassName": "standard"}});
        let mut world = world(classed);
        let requested = (CONTROLLER.reconcile)(&world.view(), &Key::new(SNAPSHOT, "default", "now"));
        let Some(Action::Create { mut value, .. }) = requested.actions.into_iter().next() else { panic!("no content") };
        expect![[r#"{"apiVersion":"snapshot.storage.k8s.io/v1","kind":"VolumeSnapshotContent","metadata":{"name":"snapcontent-s","labels":{"snapshot.storage.kubernetes.io/managed-by":"n1"},"finalizers":["snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection","stead.local/directory"],"annotations":{"stead.local/copy-of":"pvc-1","stead.local/directory-made":"false","stead.local/restore-size":"1Gi","stead.local/data-start":"settled"}},"spec":{"driver":"stead.local/directory","deletionPolicy":"Delete","volumeSnapshotClassName":"standard","sourceVolumeMode":"Filesystem","source":{"volumeHandle":"pvc-1"},"volumeSnapshotRef":{"apiVersion":"snapshot.storage.k8s.io/v1","kind":"VolumeSnapshot","namespace":"default","name":"now","uid":"s","resourceVersion":"5"}}}"#]].assert_eq(&value.to_string());
        value["metadata"]["annotations"][DIRECTORY_MADE] = json!("true");
        world.put(SNAPSHOT_CONTENT, value.clone());
        expect![[r#"
            status VolumeSnapshotContent snapcontent-s {"snapshotHandle":"snapcontent-s","readyToUse":true,"creationTime":1000000000000000,"restoreSize":1073741824}
        "#]].assert_eq(&plan(&world, SNAPSHOT_CONTENT, "snapcontent-s"));
        value["status"] = json!({"readyToUse": true, "creationTime": 5_000_000_000_i64, "restoreSize": 1 << 30});
        world.put(SNAPSHOT_CONTENT, value);
        expect![[r#"
            status VolumeSnapshot now {"boundVolumeSnapshotContentName":"snapcontent-s","readyToUse":true,"creationTime":"1970-01-01T00:00:05Z","restoreSize":"1Gi"}
            event volumesnapshots.snapshot.storage.k8s.io/default/now Normal SnapshotCreated: Snapshot default/now was successfully created by the CSI driver.
            event volumesnapshots.snapshot.storage.k8s.io/default/now Normal SnapshotReady: Snapshot default/now is ready to use.
        "#]].assert_eq(&plan(&world, SNAPSHOT, "now"));
    }

    #[test]
    fn what_a_snapshot_lacks_is_in_its_status() {
        let named = |class: &str, claim: &str| {
            let spec = json!({"volumeSnapshotClassName": class, "source": {"persistentVolumeClaimName": claim}});
            plan(&world(json!({"spec": spec})), SNAPSHOT, "now")
        };
        expect![[r#"
            status VolumeSnapshot now {"readyToUse":false,"error":{"time":"1970-01-12T13:46:40Z","message":"failed to retrieve snapshot class none from the informer: volumesnapshotclass.snapshot.storage.k8s.io \"none\" not found"}}
            event volumesnapshots.snapshot.storage.k8s.io/default/now Warning SetDefaultSnapshotClassFailed: failed to retrieve snapshot class none from the informer: volumesnapshotclass.snapshot.storage.k8s.io "none" not found
        "#]].assert_eq(&named("none", "data"));
        expect![[r#"
            status VolumeSnapshot now {"readyToUse":false,"error":{"time":"1970-01-12T13:46:40Z","message":"Failed to create snapshot content with error failed to retrieve PVC none from the lister: persistentvolumeclaim \"none\" not found"}}
            event volumesnapshots.snapshot.storage.k8s.io/default/now Warning SnapshotContentCreationFailed: Failed to create snapshot content with error failed to retrieve PVC none from the lister: persistentvolumeclaim "none" not found
        "#]].assert_eq(&named("standard", "none"));
    }

    #[test]
    fn a_deleted_snapshot_takes_its_content_along() {
        let deleted =
            json!({"metadata": {"finalizers": [AS_SOURCE, BOUND], "deletionTimestamp": "1970-01-01T00:00:00Z"}});
        let mut world = world(deleted);
        let reference = json!({"namespace": "default", "name": "now", "uid": "s"});
        world.put(
            SNAPSHOT_CONTENT,
            json!({"apiVersion": API_VERSION, "kind": "VolumeSnapshotContent",
            "metadata": {"name": "snapcontent-s", "uid": "x", "finalizers": [CONTENT_BOUND]},
            "spec": {"driver": DIRECTORY_PROVISIONER, "deletionPolicy": "Delete", "volumeSnapshotRef": reference}}),
        );
        expect![[r#"
            delete volumesnapshotcontents.snapshot.storage.k8s.io/snapcontent-s
        "#]]
        .assert_eq(&plan(&world, SNAPSHOT, "now"));
    }
}
