//! A drain does not wait for the volumes of a pod that its own rules keep off all other nodes.

use super::*;

fn with_rule(mut set: Value, field: &str, rule: Value) -> Value {
    set["spec"]["template"]["spec"][field] = rule;
    set
}

fn spread(max_skew: i64, taints_policy: &str) -> Value {
    let mut constraint = apart_from_web();
    constraint["maxSkew"] = json!(max_skew);
    constraint["whenUnsatisfiable"] = json!("DoNotSchedule");
    constraint["nodeTaintsPolicy"] = json!(taints_policy);
    with_rule(parallel(2), "topologySpreadConstraints", json!([constraint]))
}

fn together(replicas: i64) -> Value {
    let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart_from_web()]}});
    with_rule(parallel(replicas), "affinity", affinity)
}

fn with_host_port(replicas: i64) -> Value {
    let container = json!({"name": "c", "image": "x", "ports": [{"containerPort": 80, "hostPort": 80}]});
    with_rule(parallel(replicas), "containers", json!([container]))
}

/// If the scheduler knew another node, the volume would follow the pending pod there.
#[track_caller]
fn waits_for_its_node(mut site: Site) {
    let node = site.node_of("web-0");
    let volumes = site.world.names(VOLUME);
    assert!(site.cordon(&node).contains("claim default/data-web-0"));
    assert!(site.evict("web-0").unwrap().contains("claim default/data-web-0"));
    site.run(15);
    assert_eq!(site.node_of("web-0"), "");
    site.uncordon(&node);
    site.run(10);
    assert_eq!(site.node_of("web-0"), node);
    assert!(site.moves().is_empty() && site.world.names(VOLUME) == volumes);
}

#[test]
fn the_pod_is_evicted_and_its_volume_is_named_and_stays() {
    let pinned = with_rule(parallel(1), "nodeSelector", json!({HOSTNAME: "a"}));
    for set in [strictly_apart(2), spread(1, "Ignore"), together(2), with_host_port(2), pinned] {
        waits_for_its_node(Site::new(&["a", "b"], set, &[]));
    }
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.patch_node("b", json!({"spec": {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}}));
    waits_for_its_node(site);
}

#[test]
fn rules_that_leave_a_node_let_the_volume_move() {
    for set in [strictly_apart(1), spread(2, "Ignore"), spread(1, "Honor"), together(1), with_host_port(1)] {
        let mut site = Site::new(&["a", "b"], set, &[]);
        site.begin_drain(&site.node_of("web-0"), "web-0");
        site.wait(5);
        assert_eq!(site.the_move().phase, Phase::Copying);
    }
}

#[test]
fn the_volumes_of_evicted_pods_do_not_leave_as_unused() {
    let mut site = Site::new(&["a", "b"], with_rule(web(3), "nodeSelector", json!({HOSTNAME: "a"})), &[]);
    site.cordon("a");
    // The first gets a successor. The second does not, because that one is not ready.
    for pod in ["web-0", "web-1", "web-2"] {
        site.evict(pod).unwrap();
        site.run(10);
    }
    assert_eq!(site.world.names(POD), "web-0");
    assert!(site.moves().is_empty());
}

#[test]
fn all_machines_can_be_drained_together() {
    let mut site = Site::new(&["a", "b"], strictly_apart(2), &[]);
    site.drain("a");
    site.drain("b");
    assert!(site.moves().is_empty());
}

#[test]
fn a_waiting_drain_ends_when_the_last_allowed_node_is_deleted() {
    let mut site = Site::new(&["a", "b"], strictly_apart(2), &["c"]);
    let node = site.node_of("web-0");
    site.cordon("c");
    site.begin_drain(&node, "web-0");
    site.ask(Verb::Delete, "/api/v1/nodes/c", json!({})).unwrap();
    site.drain(&node);
    assert_eq!(site.active(), []);
}

#[test]
fn a_long_reboot_gives_up_no_volume() {
    let mut set = strictly_apart(2);
    set["metadata"]["annotations"] = json!({"stead.local/lost-volume": "CloneFromPeer"});
    set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/fence": "true"});
    let mut site = Site::new(&["a", "b"], set, &[]);
    let volumes = site.world.names(VOLUME);
    site.drain("b");
    site.silent.push("b");
    site.run(400);
    site.silent.clear();
    site.uncordon("b");
    site.run(20);
    assert!(site.node_of("web-0") == "b" || site.node_of("web-1") == "b");
    assert_eq!(site.world.names(VOLUME), volumes);
}
