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

fn provisioned(name: &str, change: impl FnOnce(&mut Value)) -> Value {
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
        1.0s copy Some("/data/volumes/old") to /data/volumes/new
        10.0s delete /data/volumes/old
    "#]]
    .assert_eq(&world.log);
}
