//! The directories of provisioned volumes.

use expect_test::expect;
use stead_json::{Value, json};

use super::lifecycle::ready;

#[test]
fn a_provisioned_directory_is_deleted_if_the_reclaim_policy_is_delete() {
    for (policy, expected) in [("Delete", "delete /data/volumes/pvc-1\n"), ("Retain", "")] {
        let mut world = ready();
        world.machine.directories.insert("/data/volumes/pvc-1".into());
        world.put(
            "persistentvolumes",
            json!({"metadata": {"name": "pvc-1", "uid": "v1",
            "annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory"},
            "finalizers": ["stead.local/directory"], "deletionTimestamp": "2026-01-01T00:00:00Z"},
            "spec": {"persistentVolumeReclaimPolicy": policy, "local": {"path": "/data/volumes/pvc-1"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                    {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]}]}]}}}}),
        );
        world.run(1);
        let log: String = world.log.lines().filter_map(|l| l.split_once(' ')).map(|(_, l)| format!("{l}\n")).collect();
        assert_eq!(log, expected, "{policy}");
    }
}

pub fn provisioned(name: &str, change: impl FnOnce(&mut Value)) -> Value {
    let mut value = json!({"metadata": {"name": name, "uid": name, "finalizers": ["stead.local/directory"],
            "annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory", "stead.local/directory-made": "true"}},
        "spec": {"persistentVolumeReclaimPolicy": "Delete", "claimRef": {"namespace": "default", "name": "data", "uid": "c1"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]}]}]}}}});
    change(&mut value["metadata"]);
    value
}

#[test]
fn a_copy_is_made_once_and_its_source_is_not_deleted_meanwhile() {
    let mut world = ready();
    world.put("persistentvolumes", provisioned("old", |_| {}));
    let new = |meta: &mut Value| {
        meta["annotations"]["stead.local/copy-of"] = "old".into();
        meta["annotations"]["stead.local/directory-made"] = "false".into();
    };
    world.put("persistentvolumes", provisioned("new", new));
    world
        .put("persistentvolumes", provisioned("old", |meta| meta["deletionTimestamp"] = "2026-01-01T00:00:00Z".into()));
    world.run(5);
    // The annotation tells that the copy is complete.
    world
        .put("persistentvolumes", provisioned("new", |meta| meta["annotations"]["stead.local/copy-of"] = "old".into()));
    world.run(5);
    expect![[r#"
        1.0s copy "/data/volumes/old" to /data/volumes/new
        6.0s delete /data/volumes/old
    "#]]
    .assert_eq(&world.log);
}

fn snapshot_of(source: &str) -> Value {
    json!({"metadata": {"name": "snap", "uid": "s", "finalizers": ["stead.local/directory"],
        "labels": {"snapshot.storage.kubernetes.io/managed-by": "n1"},
        "annotations": {"stead.local/copy-of": source, "stead.local/directory-made": "false"}}})
}

#[test]
fn an_agent_that_starts_keeps_the_source_of_a_snapshot_until_that_has_failed() {
    const CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
    let (mut world, mut snapshot) = (ready(), snapshot_of("old"));
    world.held.push("copy".into());
    world.put(CONTENTS, snapshot.clone());
    world
        .put("persistentvolumes", provisioned("old", |meta| meta["deletionTimestamp"] = "2026-01-01T00:00:00Z".into()));
    world.boot();
    world.run(5);
    assert!(!world.log.contains("delete"), "{}", world.log);
    snapshot["metadata"]["annotations"]["stead.local/directory-error"] = "no room".into();
    world.put(CONTENTS, snapshot);
    world.log.clear();
    world.boot();
    world.run(5);
    assert!(world.log.contains("delete /data/volumes/old") && !world.log.contains("copy"), "{}", world.log);
}
