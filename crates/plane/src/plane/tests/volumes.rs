//! Volumes that are deleted, or lost with their node.

use stead_api::PatchType;
use stead_control::names::{GROUP_CONTENT, SET_BACKUP};
use stead_kinds::persistentvolume::directory::{DIRECTORY_ERROR, DIRECTORY_MADE, FOUND_BY};

use super::*;

#[test]
fn a_deleted_claim_takes_its_directory_once_no_pod_uses_it_v11_v13() {
    let mut world = with_web(1);
    world.play();
    let volume = world.names(VOLUME);
    world
        .send(Verb::Delete, "/api/v1/namespaces/default/persistentvolumeclaims/data-web-0", json!({}))
        .expect("a deletion");
    assert_eq!(world.names(CLAIM), "data-web-0", "in use");
    world.send(Verb::Delete, "/apis/apps/v1/namespaces/default/statefulsets/web", json!({})).expect("a deletion");
    world.play();
    assert_eq!(world.names(CLAIM), "");
    let mut left = world.value(VOLUME, &volume);
    assert_eq!(left["metadata"]["finalizers"], json!([DIRECTORY_PROVISIONER]), "the node has the last word");
    left["metadata"]["finalizers"] = json!([]);
    world.send(Verb::Update, &format!("/api/v1/persistentvolumes/{volume}"), left).expect("the node's word");
    assert_eq!(world.names(VOLUME), "");
}

impl World {
    pub(super) fn merge_patch(&mut self, path: &str, patch: Value) {
        self.send(Verb::Patch(PatchType::Merge), path, patch).unwrap();
    }

    fn volume_of_replica(&self) -> Value {
        self.value(CLAIM, "data-web-0")["spec"]["volumeName"].clone()
    }

    fn report(&mut self, volume: &Value, annotations: Value) {
        self.merge_patch(
            &format!("/api/v1/persistentvolumes/{}", volume.as_str().unwrap()),
            json!({"metadata": {"annotations": annotations}}),
        );
    }

    fn delete_node(&mut self, name: &str) {
        self.send(Verb::Delete, &format!("/api/v1/nodes/{name}"), json!({})).unwrap();
    }

    fn lose_node(&mut self, name: &str) {
        self.delete_node(name);
        self.send(Verb::Delete, "/api/v1/namespaces/default/pods/web-0", json!({"gracePeriodSeconds": 0})).unwrap();
        self.wait(6);
    }
}

/// One replica on this node, with a backup and the policy to use it. Returns the name of its volume, too.
fn backed_up_on(node: &str) -> (World, Value) {
    let (mut world, mut set) = (World::new(), web(1));
    world.node(node);
    set["metadata"]["annotations"] = json!({"stead.local/lost-volume": "RestoreFromBackup"});
    world.create("/apis/apps/v1/namespaces/default/statefulsets", set);
    world.play();
    let volume = world.volume_of_replica();
    world.report(&volume, json!({DIRECTORY_MADE: "true"}));
    world.create(
        "/apis/stead.local/v1/namespaces/default/setbackups",
        json!({"metadata": {"name": "b"}, "spec": {"statefulSet": "web"}}),
    );
    let group = world.snapshot().list(GROUP_CONTENT, "").next().unwrap().key.name.clone();
    let copied = json!({"status": {"readyToUse": true, "creationTime": facts::time(world.now)}});
    world.merge_patch(
        &format!("/apis/groupsnapshot.storage.k8s.io/v1/volumegroupsnapshotcontents/{group}/status"),
        copied,
    );
    assert_eq!(world.value(SET_BACKUP, "b")["status"]["phase"], "Ready");
    (world, volume)
}

#[test]
fn x15_a_volume_stays_while_its_backup_is_out_of_reach() {
    let (mut world, volume) = backed_up_on("far");
    world.node("other");
    world.lose_node("far");
    assert_eq!(
        (world.volume_of_replica(), &world.value(SET_BACKUP, "b")["status"]["phase"]),
        (volume, &json!("Unavailable"))
    );
}

#[test]
fn x15_a_volume_stays_until_the_pod_fits_elsewhere_and_returns_until_it_starts() {
    let (mut world, volume) = backed_up_on("node-1");
    world.lose_node("node-1");
    assert_eq!(world.volume_of_replica(), volume);
    world.node("node-0");
    world.wait(6);
    assert_eq!(world.value(CLAIM, "data-web-0")["spec"]["dataSource"]["kind"], "VolumeSnapshot");

    world.node("node-1");
    world.report(&volume, json!({FOUND_BY: world.value(NODE, "node-1")["metadata"]["uid"]}));
    world.wait(6);
    assert_eq!(world.value(VOLUME, volume.as_str().unwrap())["spec"]["persistentVolumeReclaimPolicy"], "Delete");
    assert_eq!((world.volume_of_replica(), &world.value(POD, "web-0")["spec"]["nodeName"]), (volume, &json!("node-1")));
}

#[test]
fn x15_a_missing_directory_is_lost_only_on_a_node_that_was_replaced() {
    let (mut world, volume) = backed_up_on("node-1");
    world.report(&volume, json!({DIRECTORY_ERROR: "missing"}));
    world.wait(6);
    world.play();
    assert_eq!(world.volume_of_replica(), volume);
    world.delete_node("node-1");
    world.node("node-1");
    world.wait(6);
    world.play();
    assert_eq!(world.value(CLAIM, "data-web-0")["spec"]["dataSource"]["kind"], "VolumeSnapshot");
}

#[test]
fn a_schedule_whose_backup_hangs_is_not_healthy() {
    let mut world = World::new();
    let spec = json!({"statefulSet": "typo", "schedule": "@every 10s"});
    world
        .create("/apis/stead.local/v1/namespaces/default/setbackups", json!({"metadata": {"name": "s"}, "spec": spec}));
    world.wait(80);
    let status = world.value(SET_BACKUP, "s")["status"].to_string();
    assert!(status.contains("BackupOverdue") && status.contains("not found"), "{status}");
}

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

fn claim_of_class(name: &str, class: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": {
        "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

#[test]
fn a_class_that_binds_at_once_keeps_to_its_topologies_and_reports_growth() {
    let mut world = World::new();
    ["a", "b", "c"].into_iter().for_each(|name| world.node(name));
    world.merge_patch("/api/v1/nodes/b", json!({"metadata": {"labels": {"zone": "east"}}}));
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "east"},
        "provisioner": DIRECTORY_PROVISIONER, "allowVolumeExpansion": true,
        "allowedTopologies": [{"matchLabelExpressions": [{"key": "zone", "values": ["east"]}]}]});
    world.create("/apis/storage.k8s.io/v1/storageclasses", class);
    for number in 0..6 {
        world.create(CLAIMS, claim_of_class(&format!("data-{number}"), "east"));
    }
    let is_on_b =
        |volume: &&Arc<stead_api::Object>| volume.value()["spec"]["nodeAffinity"].to_string().contains("\"b\"");
    assert_eq!(world.snapshot().list(VOLUME, "").filter(is_on_b).count(), 6);
    world.merge_patch(&format!("{CLAIMS}/data-0"), json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}));
    assert_eq!(world.value(CLAIM, "data-0")["status"]["allocatedResources"]["storage"], "2Gi");
}

#[test]
fn a_pod_is_scheduled_when_its_volume_is_created_again() {
    const VOLUMES: &str = "/api/v1/persistentvolumes";
    let mut world = World::new();
    world.node("a");
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"},
            "claimRef": {"namespace": "default", "name": "data"}}});
    world.create(VOLUMES, volume.clone());
    world.create(CLAIMS, claim_of_class("data", ""));
    world.send(Verb::Delete, &format!("{VOLUMES}/disk"), json!({})).unwrap();
    world.merge_patch(&format!("{VOLUMES}/disk"), json!({"metadata": {"finalizers": null}}));
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "user"}, "spec": {
        "containers": [{"name": "a", "image": "a"}], "volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}]}});
    world.create("/api/v1/namespaces/default/pods", pod);
    assert!(world.value(POD, "user")["spec"]["nodeName"].is_null());
    world.create(VOLUMES, volume);
    assert!(world.value(POD, "user")["spec"]["nodeName"].is_string());
}
