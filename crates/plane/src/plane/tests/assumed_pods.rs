//! Pods that wait for their volumes keep their place on the node.

use stead_control::controllers::scheduler::CONTROLLER;
use stead_control::facts::state::SELECTED_NODE;
use stead_control::fixture::{CLAIM_OF_CLASS, CLASS, World, cluster};
use stead_json::Value;
use stead_store::Record;

use super::*;
use crate::plane::Plane;

/// Schedules pods with a claim each on six nodes, with nobody to provision volumes. Returns the nodes that the claims
/// are given.
fn selected_nodes(pods: usize, mut spec: Value) -> Vec<String> {
    let mut lines = vec!["ns default".to_owned(), CLASS.to_owned()];
    lines.extend((0..6).map(|n| format!(r#"node n{n} {{"status":{{"allocatable":{{"cpu":"1","pods":"9"}}}}}}"#)));
    for n in 0..pods {
        spec["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{n}")}}]);
        lines.push(format!("pod db-{n} uid=db-{n} {}", json!({"metadata": {"labels": {"app": "db"}}, "spec": spec})));
        lines.push(format!("pvc data-{n} {CLAIM_OF_CLASS}"));
    }
    let world = World::of(&lines.join("\n"));
    let snapshot = world.store.snapshot();
    let records = snapshot.all().map(|one| Record { key: one.key.clone(), json: one.json.bytes() });
    let mut plane =
        Plane::restore_with(&[CONTROLLER], 1, cluster(), snapshot.revision(), records).expect("sound records");
    while plane.wake_at().is_some_and(|at| at <= world.now) {
        plane.step(world.now, Vec::new()).synced();
    }
    let snapshot = plane.head().store.snapshot;
    assert_eq!(*plane.index(), stead_control::index::Index::of(&snapshot), "Summed");
    assert!(plane.plans_left().is_empty(), "{:?}", plane.plans_left());
    let mut nodes: Vec<String> =
        snapshot.list(CLAIM, "").filter_map(|claim| Some(claim.meta.annotation(SELECTED_NODE)?.into())).collect();
    nodes.sort();
    nodes
}

#[test]
fn pods_that_cannot_share_a_node_get_their_volumes_on_different_ones() {
    let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}});
    let container = |more: (&str, Value)| json!({"containers": [{"name": "main", "image": "db", more.0: more.1}]});
    let all = ["n0", "n1", "n2", "n3", "n4", "n5"];
    for spec in [
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}),
        container(("resources", json!({"requests": {"cpu": "600m"}}))),
        container(("ports", json!([{"containerPort": 5432, "hostPort": 5432, "protocol": "TCP"}]))),
    ] {
        assert_eq!(selected_nodes(7, spec.clone()), all, "{spec}");
    }
}
