//! A drain ends only when the volumes that follow have left.

use stead_kinds::persistentvolume::moves::{FOLLOW_POD, KEEP_VOLUMES};

use super::*;

/// The pod has stopped on `a`, and then its move to the only other machine has failed.
fn failed_after_the_stop() -> Site {
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.begin_drain("a", "web-0");
    site.refuses("web-0", "is being copied to node b");
    site.play_jobs();
    assert_eq!(site.evict("web-0"), Ok(String::new()));
    site.world.play_nodes();
    assert_eq!(site.the_move().phase, Phase::Finishing);
    site.fail_jobs();
    site
}

fn scale(site: &mut Site, replicas: i64) {
    site.world.merge_patch(&format!("{SETS}/web"), json!({"spec": {"replicas": replicas}}));
    site.world.play();
}

fn with_two_claims() -> Value {
    let mut set = parallel(1);
    let mut second = set["spec"]["volumeClaimTemplates"][0].clone();
    second["metadata"]["name"] = json!("wal");
    set["spec"]["volumeClaimTemplates"].as_array_mut().unwrap().push(second);
    set
}

#[test]
fn a_move_that_fails_after_the_stop_is_retried_while_the_drain_waits() {
    let mut site = failed_after_the_stop();
    assert!(site.the_move().message.contains("will be retried: no room"));
    site.world.restart();
    site.wait(400);
    assert!(site.is_terminating("web-0"));
    site.run(30);
    assert_eq!(site.node_of("web-0"), "b");
}

#[test]
fn an_uncordon_brings_a_stopped_pod_back() {
    let mut site = failed_after_the_stop();
    site.uncordon("a");
    site.run(15);
    assert!(site.node_of("web-0") == "a" && !site.is_terminating("web-0"));
    assert_eq!(site.active(), []);
}

#[test]
fn a_pod_that_finds_no_room_holds_the_drain_until_a_machine_joins() {
    let mut site = Site::new(&["a", "b"], strictly_apart(2), &["full"]);
    site.patch_node("full/status", json!({"status": {"allocatable": {"pods": "0"}}}));
    let node = site.node_of("web-0");
    site.begin_drain(&node, "web-0");
    site.run(60);
    site.refuses("web-0", "fits on no other node");
    assert_eq!(site.moves().len(), 1);
    site.join("c");
    site.drain(&node);
    assert_eq!(site.node_of("web-0"), "c");
}

#[test]
fn a_node_can_keep_its_volumes_for_a_reboot() {
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.begin_drain("a", "web-0");
    site.patch_node("a", json!({"metadata": {"annotations": {KEEP_VOLUMES: "true"}}}));
    assert!(site.evict("web-0").unwrap().contains("only copy of claim default/data-web-0"));
    site.run(60);
    assert_eq!(site.node_of("web-0"), "");
    site.uncordon("a");
    site.run(10);
    assert_eq!(site.node_of("web-0"), "a");
}

#[test]
fn the_only_machine_is_drained_as_in_kubernetes() {
    let mut site = Site::new(&["a"], parallel(1), &[]);
    assert_eq!(site.cordon("a"), "");
    assert_eq!(site.evict("web-0"), Ok(String::new()));
    site.run(10);
    assert!(site.node_of("web-0").is_empty() && site.moves().is_empty());
}

#[test]
fn a_volume_without_a_pod_leaves_before_the_last_pod() {
    let mut site = Site::new(&["a"], parallel(2), &["b"]);
    scale(&mut site, 1);
    assert!(site.cordon("a").contains("only copy of claim default/data-web-1, which"));
    site.run(10);
    assert!(site.moves().is_empty(), "a cordon moves nothing");
    site.refuses("web-0", "data-web-0");
    site.play_jobs();
    site.refuses("web-0", "the unused claim data-web-1");
    site.drain("a");
    assert_eq!(site.moves().values().filter(|state| state.phase == Phase::Moved).count(), 2);
}

#[test]
fn volumes_that_have_come_apart_meet_again() {
    let mut site = Site::new(&["a"], with_two_claims(), &["b", "c"]);
    scale(&mut site, 0);
    let spec = json!({"namespace": "default", "claim": "wal-web-0", "to": "c"});
    site.world.create(MOVES, json!({"metadata": {"name": "by-hand"}, "spec": spec}));
    site.run(20);
    scale(&mut site, 1);
    site.run(60);
    assert_eq!(site.node_of("web-0"), "c");
    assert_eq!(site.moves().len(), 2);
}

#[test]
fn what_stays_is_named() {
    let mut site = Site::new(&["a"], with_two_claims(), &["b"]);
    site.world.create(
        "/apis/snapshot.storage.k8s.io/v1/namespaces/default/volumesnapshots",
        json!({"metadata": {"name": "monday"}, "spec": {"source": {"persistentVolumeClaimName": "data-web-0"}}}),
    );
    assert!(site.cordon("a").contains("only copy of snapshot default/monday, which"));
    site.world.merge_patch(
        "/api/v1/namespaces/default/persistentvolumeclaims/wal-web-0",
        json!({"metadata": {"annotations": {FOLLOW_POD: "false"}}}),
    );
    let warning = site.evict("web-0").unwrap();
    assert!(["data-web-0", "wal-web-0", "monday"].iter().all(|name| warning.contains(name)), "{warning}");
    site.run(10);
    assert!(site.node_of("web-0").is_empty() && site.moves().is_empty());
}

#[test]
fn the_drain_of_a_node_that_is_down_waits_for_its_return() {
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.silent.push("a");
    site.wait(70);
    site.cordon("a");
    site.evict("web-0").unwrap();
    site.run(20);
    assert!(site.is_terminating("web-0"));
    site.silent.clear();
    site.run(40);
    assert_eq!(site.node_of("web-0"), "b");
}

#[test]
fn a_restored_move_gives_its_volume_free_until_the_copy_is_confirmed() {
    use stead_kinds::persistentvolume::identity::{Identity, RECORD, Record, State};
    let mut site = Site::new(&["a"], parallel(1), &["b"]);
    site.begin_drain("a", "web-0");
    let name = site.the_move().volumes.remove(0);
    let uid = site.world.snapshot().find("persistentvolumes", "", &name).unwrap().meta.uid.clone();
    let record = Record::new("a", Identity { uid, ..Identity::unknown(State::Restored) });
    let patch = json!({"metadata": {"annotations": {RECORD: record.text()}}});
    site.world.merge_patch(&format!("/api/v1/persistentvolumes/{name}"), patch);
    site.wait(10);
    let waiting = site.the_move();
    assert!(waiting.volumes.is_empty() && waiting.message.contains("was restored"), "{waiting:?}");
}
