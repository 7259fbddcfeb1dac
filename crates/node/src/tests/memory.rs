//! Tests of a node that is short of memory.

use jiff::SignedDuration;
use stead_json::json;

use super::lifecycle::{container, ready, status_of};
use super::world::{Shows, World};
use crate::action::PodUsage;
use crate::eviction::gauge::SoftThreshold;
use crate::eviction::thresholds::Resource;
use crate::{EvictionHard, Threshold};

fn node() -> World {
    let mut world = ready();
    world.config.machine.memory_bytes = 8 << 30;
    world.config.eviction_hard = EvictionHard::of_real_machine();
    world.shows = Shows::All;
    world.boot();
    world
}

fn pod(world: &mut World, name: &str, priority: i32, request: &str, used_mib: u64) {
    let mut main = container("main");
    main["resources"] = json!({"requests": {"memory": request}});
    world.pod(name, name, json!({"containers": [main], "priority": priority, "terminationGracePeriodSeconds": 30}));
    let usage = PodUsage { total: used_mib << 20, containers: [("main".into(), used_mib << 20)].into() };
    world.machine.memory.pods.get_or_insert_default().insert(name.into(), usage);
}

fn is_evicted(world: &World, name: &str) -> bool {
    status_of(world, name).starts_with("Failed(Evicted)")
}

#[test]
fn pods_go_one_by_one_in_the_order_of_the_kubelet() {
    let mut world = node();
    pod(&mut world, "database", 0, "2Gi", 2000);
    pod(&mut world, "small", 0, "10Mi", 20);
    pod(&mut world, "large", 0, "10Mi", 500);
    pod(&mut world, "important", 7, "10Mi", 900);
    pod(&mut world, "critical", 2_000_000_000, "10Mi", 3000);
    world.run(5);
    world.machine.memory.available = 50 << 20;
    for pair in ["large", "small", "important", "database", "critical"].windows(2) {
        world.run(10);
        assert!(is_evicted(&world, pair[0]) && !is_evicted(&world, pair[1]), "{pair:?}\n{}", world.log);
    }
    world.run(60);
    assert!(!is_evicted(&world, "critical"));
    assert_eq!(
        world.get("pods", "large").unwrap().value()["status"]["message"],
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 50Mi. \
         Container main was using 500Mi, request is 10Mi, has larger consumption of memory. "
    );
}

#[test]
fn best_effort_pods_are_rejected_until_five_minutes_after_the_shortage() {
    let mut world = node();
    world.machine.memory.available = 0;
    world.run(15);
    world.machine.memory.available = 1 << 30;
    world.run(280);
    let containers = json!([container("main")]);
    world.pod("plain", "u1", json!({"containers": containers}));
    world.pod("tolerant", "u2", json!({"containers": containers, "tolerations": [{"operator": "Exists"}]}));
    pod(&mut world, "burstable", 0, "10Mi", 1);
    world.run(30);
    world.pod("later", "u3", json!({"containers": containers}));
    world.run(5);
    assert!(is_evicted(&world, "plain"));
    for name in ["tolerant", "burstable", "later"] {
        assert!(status_of(&world, name).starts_with("Running"), "{name}");
    }
}

#[test]
fn pods_that_near_the_reserve_get_time_to_stop_at_a_soft_threshold() {
    let mut world = node();
    let grace = SignedDuration::from_secs(60);
    world.config.policy.eviction.soft =
        vec![SoftThreshold { resource: Resource::Memory, threshold: Threshold::Bytes(2 << 30), grace }];
    world.config.policy.eviction.pod_grace_seconds = 20;
    world.config.reserved.insert("memory".into(), "4Gi".parse().unwrap());
    assert_eq!(world.config.allocatable("memory").unwrap().to_string(), "3996Mi");
    world.boot();
    pod(&mut world, "db", 0, "1Gi", 3072);
    world.machine.memory.held_by_pods = 3 << 30;
    world.run(55);
    assert!(world.log.contains("NodeHasInsufficientMemory") && !is_evicted(&world, "db"), "{}", world.log);
    world.run(20);
    assert!(world.log.contains("stop db/main#0 grace=20"), "{}", world.log);
}
