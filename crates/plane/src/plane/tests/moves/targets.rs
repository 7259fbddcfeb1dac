//! The choice of a move's target, and the place that is kept there.

use super::*;

fn take_one_pod(site: &mut Site, node: &str) {
    site.patch_node(&format!("{node}/status"), json!({"status": {"allocatable": {"pods": "1"}}}));
}

fn stranger(labels: Value) -> Value {
    json!({"metadata": {"name": "stranger", "labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}})
}

#[test]
fn two_moves_do_not_count_on_the_same_place() {
    let mut site = Site::new(&["a"], parallel(2), &["b", "c"]);
    take_one_pod(&mut site, "b");
    take_one_pod(&mut site, "c");
    site.patch_node("c", json!({"spec": {"taints": [{"key": "old", "effect": "PreferNoSchedule"}]}}));
    site.drain("a");
    assert_eq!([site.node_of("web-0"), site.node_of("web-1")], ["b", "c"]);
    assert_eq!(site.moves().len(), 2);
}

#[test]
fn the_place_is_kept_until_the_successor_has_it() {
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    take_one_pod(&mut site, "b");
    site.begin_drain("a", "web-0");
    site.world.create(PODS, stranger(json!({})));
    site.world.restart();
    site.drain("a");
    assert_eq!([site.node_of("web-0"), site.node_of("stranger")], ["b", ""]);
    assert_eq!(site.world.plane.index().scheduling.reservations.all().count(), 0);
}

#[test]
fn anti_affinity_holds_in_both_directions_until_the_move_fails() {
    let mut shy = stranger(json!({}));
    shy["spec"]["affinity"] = strictly_apart(1)["spec"]["template"]["spec"]["affinity"].clone();
    for (set, pod) in [(strictly_apart(1), stranger(json!({"app": "web"}))), (parallel(1), shy)] {
        let mut site = Site::new(&["a"], set, &["b"]);
        site.begin_drain("a", "web-0");
        site.world.create(PODS, pod);
        assert_eq!(site.node_of("stranger"), "");
        site.fail_jobs();
        assert_eq!(site.node_of("stranger"), "b");
    }
}

#[test]
fn another_target_is_chosen_at_once() {
    let faults: [fn(&mut Site); 3] = [
        |site| assert_eq!(site.cordon("b"), ""),
        |site| site.patch_node("b", json!({"spec": {"taints": [{"key": "full", "effect": "NoSchedule"}]}})),
        Site::fail_jobs,
    ];
    for fault in faults {
        let mut site = Site::new(&["a"], parallel(1), &["b", "c"]);
        site.begin_drain("a", "web-0");
        assert_eq!(site.the_move().to, "b");
        fault(&mut site);
        assert_eq!(site.the_move().to, "c");
    }
}

#[test]
fn no_volume_arrives_on_a_node_that_was_cordoned_after_the_stop() {
    let mut site = Site::new(&["a"], parallel(1), &["b", "c"]);
    site.begin_drain("a", "web-0");
    site.play_jobs();
    site.evict("web-0").unwrap();
    site.world.play_nodes();
    site.cordon("b");
    site.run(20);
    assert_eq!(site.node_of("web-0"), "c");
    assert!(site.moves().values().all(|state| state.from == "a"));
}

#[test]
fn a_move_waits_ten_minutes_for_its_target_while_the_pod_runs() {
    let mut site = Site::new(&["a"], parallel(1), &["b", "c"]);
    site.begin_drain("a", "web-0");
    site.play_jobs();
    site.silent.push("b");
    site.wait(70);
    site.silent.clear();
    site.wait(10);
    assert_eq!(site.moves().len(), 1, "{:?}", site.moves());
    site.silent.push("b");
    for _ in 0..6 {
        site.wait(100);
        site.refuses("web-0", "node b is not ready");
    }
    site.wait(100);
    assert_eq!(site.the_move().to, "c");
}

#[test]
fn a_stopped_pod_waits_for_a_failing_job_only_without_an_alternative() {
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.begin_drain("a", "web-0");
    site.play_jobs();
    site.evict("web-0").unwrap();
    site.world.play_nodes();
    let status = json!({"status": {"job": {"failure": {"kind": "Unreachable", "message": "no route"}}}});
    site.world.merge_patch(&format!("{MOVES}/{}/status", site.world.names(VOLUME_MOVE)), status);
    site.wait(180);
    assert_eq!(site.the_move().phase, Phase::Finishing);
    site.join("c");
    site.wait(5);
    assert_eq!(site.the_move().to, "c");
}

#[test]
fn a_volume_that_no_pod_has_used_goes_where_its_pod_fits() {
    let mut site = Site { world: World::new(), silent: Vec::new() };
    site.join("a");
    site.patch_node("a", json!({"spec": {"taints": [{"key": "reserved", "effect": "NoSchedule"}]}}));
    let class = json!({"metadata": {"name": "fast"}, "provisioner": "k8s.io/minikube-hostpath"});
    site.world.create("/apis/storage.k8s.io/v1/storageclasses", class);
    let mut set = web(1);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("fast");
    site.world.create(SETS, set);
    site.run(5);
    assert_eq!(site.world.value(CLAIM, "data-web-0")["status"]["phase"], "Bound");
    site.join("b");
    site.run(30);
    assert_eq!(site.node_of("web-0"), "b", "{:?}", site.moves());
}
