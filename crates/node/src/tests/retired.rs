//! Tests of retired nodes, whose containers are still running when the cluster starts without them.

use stead_json::json;

use super::lifecycle::{container, ready};
use super::world::{Shows, World};

/// Restarts the agent with its node retired.
fn retire(world: &mut World) {
    world.config.retired = Some("`stead up --nodes 3`".into());
    world.shows = Shows::All;
    world.log.clear();
    world.boot();
    world.run(2);
}

#[test]
fn a_retired_node_terminates_its_pods_and_confirms_deletions() {
    let mut world = ready();
    for (name, uid) in [("db-2", "u1"), ("web", "u2")] {
        world.pod(name, uid, json!({"containers": [container("main")]}));
    }
    world.run(2);
    assert_eq!(world.machine.running().count(), 2);
    retire(&mut world);
    assert_eq!(world.machine.running().count(), 0, "nobody would look after them");
    assert!(world.log.contains("stop u1/main#0 grace=30"), "as a deletion would: {}", world.log);
    let back = "Warning NodeNotStarted the cluster was started without n1; `stead up --nodes 3` brings it back";
    assert_eq!(world.log.matches(back).count(), 3, "the node and both pods: {}", world.log);
    let node = world.store.snapshot().find("nodes", "", "n1").unwrap().value();
    let ready = node["status"]["conditions"].as_array().unwrap().iter().find(|one| one["type"] == "Ready").unwrap();
    assert_eq!((&ready["status"], &ready["reason"]), (&json!("False"), &json!("KubeletNotReady")));
    assert!(ready["message"].as_str().unwrap().contains("--nodes 3"), "{ready}");
    // The deletion is confirmed, so that the pod can be replaced.
    world.delete("db-2", 30);
    world.run(2);
    assert!(world.get("pods", "db-2").is_none());
    world.run(600);
    assert_eq!(world.machine.running().count(), 0);
    assert!(!world.agent.is_shut_down(), "it goes on looking after what is here");

    world.config.retired = None;
    world.boot();
    world.run(2);
    assert_eq!(world.machine.running().count(), 1, "the node is back, and its pod with it");
}

#[test]
fn a_pod_that_waits_for_a_volume_on_a_retired_node_gets_an_event() {
    let mut world = ready();
    retire(&mut world);
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]});
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv", "uid": "v1"},
        "spec": {"nodeAffinity": affinity}});
    world.put("persistentvolumes", volume);
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data-db-0", "namespace": "ns", "uid": "c1"}, "spec": {"volumeName": "pv"}});
    world.put("persistentvolumeclaims", claim);
    for (name, claim) in [("db-0", "data-db-0"), ("db-1", "data-db-1")] {
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
        let spec = json!({"containers": [container("main")], "volumes": volumes});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": spec,
            "metadata": {"name": name, "namespace": "ns", "uid": format!("uid-{name}")}});
        world.put("pods", pod);
    }
    world.log.clear();
    world.run(2);
    assert_eq!(world.log.matches("NodeNotStarted").count(), 1, "{}", world.log);
}

#[test]
fn a_deleted_retired_node_does_not_register_again() {
    let mut world = World::new();
    retire(&mut world);
    world.run(60);
    assert!(world.store.snapshot().find("nodes", "", "n1").is_none(), "it never registers");
}
