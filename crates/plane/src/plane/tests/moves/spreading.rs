//! Sets spread again after drains.

use std::collections::BTreeSet;

use super::*;

const REPLICAS: [&str; 3] = ["web-0", "web-1", "web-2"];
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

fn rather_apart() -> Value {
    let mut set = parallel(3);
    let term = json!({"weight": 100, "podAffinityTerm": apart_from_web()});
    set["spec"]["template"]["spec"]["affinity"] =
        json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [term]}});
    set
}

fn nodes_in_use(site: &Site) -> usize {
    BTreeSet::from(REPLICAS.map(|pod| site.node_of(pod))).len()
}

/// All replicas are on `c`, and the other nodes are still cordoned.
fn gathered(set: Value) -> Site {
    let mut site = Site::new(&["a", "b", "c"], set, &[]);
    site.cordon("b");
    site.drain("a");
    site.drain("b");
    site.run(20);
    assert_eq!(nodes_in_use(&site), 1);
    site
}

fn run_with_one_down_at_most(site: &mut Site, seconds: i64) {
    for _ in 0..seconds / 5 {
        site.run(5);
        assert!(site.active().iter().filter(|state| state.phase > Phase::Pending).count() <= 1);
        let is_up = |pod: &str| site.world.value(POD, pod)["status"]["phase"] == "Running" && !site.is_terminating(pod);
        assert!(REPLICAS.iter().filter(|pod| is_up(pod)).count() >= 2);
    }
}

#[test]
fn a_set_is_spread_after_each_machine_was_drained_in_turn() {
    let mut constrained = parallel(3);
    let mut constraint = apart_from_web();
    constraint["maxSkew"] = json!(1);
    constraint["whenUnsatisfiable"] = json!("ScheduleAnyway");
    constrained["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([constraint]);
    for set in [rather_apart(), constrained] {
        let mut site = Site::new(&["a", "b", "c"], set, &[]);
        for node in ["a", "b", "c"] {
            site.drain(node);
            site.uncordon(node);
        }
        site.run(90);
        assert_eq!(nodes_in_use(&site), 3, "{:?}", site.moves());
        let count = site.moves().len();
        site.wait(310);
        assert_eq!(site.moves().len(), count, "nothing moves any more");
    }
}

#[test]
fn replicas_return_one_at_a_time_and_within_their_budget() {
    let mut site = gathered(rather_apart());
    let spec = json!({"minAvailable": 3, "selector": {"matchLabels": {"app": "web"}}});
    site.world.create(BUDGETS, json!({"metadata": {"name": "web"}, "spec": spec}));
    site.uncordon("a");
    site.uncordon("b");
    site.run(60);
    assert!(nodes_in_use(&site) == 1 && site.active().is_empty());
    site.world.merge_patch(&format!("{BUDGETS}/web"), json!({"spec": {"minAvailable": 1}}));
    run_with_one_down_at_most(&mut site, 120);
    assert_eq!(nodes_in_use(&site), 3, "{:?}", site.moves());
}

#[test]
fn other_sets_spread_only_on_request() {
    let mut unwilling = rather_apart();
    unwilling["metadata"]["annotations"] = json!({"stead.local/auto-rebalance": "false"});
    for mut set in [parallel(3), unwilling] {
        set["metadata"]["annotations"]["stead.local/leader-label"] = json!("role=primary");
        let mut site = gathered(set);
        site.world.merge_patch(&format!("{PODS}/web-0"), json!({"metadata": {"labels": {"role": "primary"}}}));
        site.uncordon("a");
        site.uncordon("b");
        site.run(60);
        assert_eq!(nodes_in_use(&site), 1);
        for pod in REPLICAS {
            let spec = json!({"namespace": "default", "claim": format!("data-{pod}"), "rebalance": true});
            site.world.create(MOVES, json!({"metadata": {"name": pod}, "spec": spec}));
        }
        run_with_one_down_at_most(&mut site, 120);
        assert_eq!(nodes_in_use(&site), 3, "{:?}", site.moves());
        assert_eq!(site.moves()["web-0"].message, "pod web-0 is the leader");
    }
}

#[test]
fn the_pods_of_an_operator_are_spread_like_those_of_a_set() {
    let mut site = gathered(rather_apart());
    let owner =
        json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "web", "uid": "1", "controller": true});
    let mut templates = Vec::new();
    for name in REPLICAS {
        site.world.merge_patch(&format!("{PODS}/{name}"), json!({"metadata": {"ownerReferences": [owner]}}));
        let mut pod = site.world.value(POD, name);
        pod["metadata"] = json!({"name": name, "labels": {"app": "web"}, "ownerReferences": [owner]});
        pod["spec"].as_object_mut().unwrap().remove("nodeName");
        templates.push((name, pod));
    }
    let orphan = json!({"propagationPolicy": "Orphan"});
    site.ask(Verb::Delete, &format!("{SETS}/web"), orphan).unwrap();
    site.uncordon("a");
    site.uncordon("b");
    for _ in 0..24 {
        site.run(5);
        let running = site.world.names(POD);
        let missing = Vec::from_iter(templates.iter().filter(|(name, _)| !running.contains(name)));
        assert!(missing.len() <= 1, "only {running} are left");
        for (_, pod) in missing {
            site.world.create(PODS, pod.clone());
        }
    }
    assert_eq!(nodes_in_use(&site), 3, "{:?}", site.moves());
}

#[test]
fn a_pod_with_a_budget_of_its_own_keeps_no_other_waiting() {
    let mut site = gathered(parallel(3));
    let spec = json!({"minAvailable": 1, "selector": {"matchLabels": {"statefulset.kubernetes.io/pod-name": "web-2"}}});
    site.world.create(BUDGETS, json!({"metadata": {"name": "primary"}, "spec": spec}));
    site.uncordon("a");
    site.run(5);
    let spec = json!({"namespace": "default", "claim": "data-web-2", "rebalance": true});
    site.world.create(MOVES, json!({"metadata": {"name": "web-2"}, "spec": spec}));
    site.run(5);
    assert_eq!(site.moves()["web-2"].phase, Phase::Skipped);
}

#[test]
fn a_move_by_hand_does_not_take_a_second_member_of_a_quorum_down() {
    let mut site = gathered(parallel(3));
    let spec = json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}});
    site.world.create(BUDGETS, json!({"metadata": {"name": "web"}, "spec": spec}));
    site.world.merge_patch(&format!("{PODS}/web-1"), json!({"metadata": {"finalizers": ["example.com/stuck"]}}));
    site.ask(Verb::Delete, &format!("{PODS}/web-1"), Value::Null).unwrap();
    site.uncordon("a");
    site.run(5);
    let spec = json!({"namespace": "default", "claim": "data-web-2", "to": "a"});
    site.world.create(MOVES, json!({"metadata": {"name": "web-2"}, "spec": spec}));
    site.run(20);
    assert!(site.moves()["web-2"].message.starts_with("another pod is down"), "{:?}", site.moves());
    assert_eq!(site.node_of("web-2"), "c");
}
