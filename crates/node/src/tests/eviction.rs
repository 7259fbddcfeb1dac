//! Tests of eviction: under disk pressure a node removes images first, then evicts pods one by one.

use std::collections::BTreeMap;

use expect_test::expect;
use stead_json::{Value, json};

use super::lifecycle::{check, container, ready, status_of};
use super::world::{Shows, World};
use crate::EvictionHard;
use crate::action::{FsStats, MountedClaim, PodDisk, VolumeDisk};

const GIB: u64 = 1 << 30;

fn pod(world: &mut World, name: &str, uid: &str, priority: i32, request: &str, used_gib: u64) {
    let mut main = container("main");
    main["resources"] = json!({"requests": {"ephemeral-storage": request}});
    world.pod(name, uid, json!({"containers": [main], "priority": priority, "terminationGracePeriodSeconds": 30}));
    let disk =
        PodDisk { containers: BTreeMap::from([("main".to_owned(), used_gib * GIB)]), inodes: 1, ..PodDisk::default() };
    world.machine.pods_on_disk.insert(uid.into(), disk);
}

#[test]
fn pods_that_exceed_their_own_storage_limit_are_evicted_without_disk_pressure() {
    let mut world = ready();
    let with_limit = |limit: &str| {
        let mut main = container("main");
        main["resources"] = json!({"limits": {"ephemeral-storage": limit}});
        json!({"containers": [main]})
    };
    let volume = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "1Gi"}}]);
    world.pod("volume", "u1", json!({"containers": [container("main")], "volumes": volume}));
    world.pod("container", "u2", with_limit("2Gi"));
    world.pod("modest", "u3", with_limit("4Gi"));
    for uid in ["u1", "u2", "u3"] {
        let both = |name: &str, gib: u64| BTreeMap::from([(name.to_owned(), gib * GIB)]);
        let disk = PodDisk { containers: both("main", 1), volumes: both("scratch", 2), ended: 9 * GIB, inodes: 1 };
        world.machine.pods_on_disk.insert(uid.into(), disk);
    }
    world.run(75);
    let message = |name: &str| world.get("pods", name).unwrap().value()["status"]["message"].clone();
    assert_eq!(message("volume"), json!("Usage of EmptyDir volume \"scratch\" exceeds the limit \"1Gi\". "));
    assert_eq!(
        message("container"),
        json!("Pod ephemeral local storage usage exceeds the total limit of containers 2Gi. ")
    );
    for (name, status) in [("volume", "Failed(Evicted)"), ("container", "Failed(Evicted)"), ("modest", "Running")] {
        assert!(status_of(&world, name).starts_with(status), "{name}: {}", status_of(&world, name));
    }
}

#[test]
fn the_storage_limit_of_a_sidecar_counts() {
    let mut world = ready();
    let mut sidecar = container("sidecar");
    sidecar["restartPolicy"] = json!("Always");
    sidecar["resources"] = json!({"limits": {"ephemeral-storage": "1Gi"}});
    let mut roomy = container("main");
    roomy["resources"] = json!({"limits": {"ephemeral-storage": "9Gi"}});
    for (name, main) in [("only-limit", container("main")), ("roomy", roomy)] {
        world.pod(name, name, json!({"initContainers": [sidecar.clone()], "containers": [main]}));
        let disk = PodDisk { containers: BTreeMap::from([("sidecar".to_owned(), 2 * GIB)]), ..PodDisk::default() };
        world.machine.pods_on_disk.insert(name.into(), disk);
    }
    world.run(75);
    let message = |name: &str| world.get("pods", name).unwrap().value()["status"]["message"].clone();
    assert_eq!(
        message("only-limit"),
        json!("Pod ephemeral local storage usage exceeds the total limit of containers 1Gi. ")
    );
    assert_eq!(message("roomy"), json!("Container sidecar exceeded its local ephemeral storage limit \"1Gi\". "));
}

fn conditions(world: &World, name: &str) -> Value {
    world.get("pods", name).unwrap().value()["status"]["conditions"].clone()
}

#[test]
fn pods_that_exceed_their_requests_are_evicted_first_and_only_under_disk_pressure() {
    let mut world = ready();
    world.config.eviction_hard = EvictionHard::parse("nodefs.available<10%").unwrap();
    world.boot();
    world.shows = Shows::All;
    // It uses most, but no more than it requests.
    pod(&mut world, "modest", "u1", 0, "50Gi", 40);
    pod(&mut world, "greedy", "u2", 0, "1Gi", 10);
    pod(&mut world, "greedier", "u3", 7, "1Gi", 20);
    pod(&mut world, "critical", "u4", 2_000_000_000, "0", 30);
    world.run(30);
    world.log.clear();
    world.machine.disk.total_bytes = 100 * GIB;
    world.machine.disk.free_bytes = 5 * GIB;
    world.run(35);
    check(
        &world,
        expect![[r#"
        61.0s event Normal NodeHasDiskPressure Node n1 status is now: NodeHasDiskPressure
        61.0s event Warning EvictionThresholdMet Attempting to reclaim ephemeral-storage
        61.0s event Warning FreeDiskSpaceFailed Failed to garbage collect required amount of images. Attempted to free 16106127360 bytes, but only found 0 bytes eligible to free.
        61.0s measure u1 u2 u3
        61.0s event Warning Evicted The node was low on resource: ephemeral-storage. Threshold quantity: 10Gi, available: 5Gi. Container main was using 10Gi, request is 1Gi, has larger consumption of ephemeral-storage. 
        61.0s stop u2/main#0 grace=1
        61.0s event Normal Killing Stopping container main
        61.0s status Running 10.244.0.3 PodReadyToStartContainers Initialized Ready ContainersReady DisruptionTarget [main running #0 ready]
        61.0s stop sandbox u2
        61.0s status Failed(Evicted) 10.244.0.3 PodReadyToStartContainers Initialized DisruptionTarget [main Error:143 #0]
        61.0s empty u2
        61.0s status Failed(Evicted) 10.244.0.3 Initialized DisruptionTarget [main Error:143 #0]
    "#]],
    );
    let evicted = conditions(&world, "greedy");
    let target = evicted.as_array().unwrap().iter().find(|c| c["type"] == "DisruptionTarget").unwrap();
    assert_eq!((&target["status"], &target["reason"]), (&json!("True"), &json!("TerminationByKubelet")));
    // With enough space no other pod is evicted, and the eviction holds after a restart of the agent.
    world.machine.disk.free_bytes = 50 * GIB;
    world.run(60);
    world.boot();
    world.run(60);
    assert!(status_of(&world, "greedy").starts_with("Failed(Evicted)"));
    for other in ["modest", "greedier", "critical"] {
        assert!(status_of(&world, other).starts_with("Running"), "{other}");
    }
}

#[test]
fn pods_whose_eviction_would_free_nothing_are_kept() {
    let mut world = ready();
    // Two databases with their data in persistent volumes, and a pod that writes to its container's writable layer.
    for (name, uid, priority) in [("db-0", "u1", 0), ("db-1", "u2", 0)] {
        pod(&mut world, name, uid, priority, "0", 0);
    }
    pod(&mut world, "writer", "u3", 7, "0", 40);
    world.run(30);
    let is_running = |world: &World, name: &str| status_of(world, name).starts_with("Running");
    // A tenth of the disk is free, and then too little for new pods. Neither is a reason for evictions.
    world.machine.disk.total_bytes = 4096 * GIB;
    for free in [400 * GIB, 3 * GIB] {
        world.machine.disk.free_bytes = free;
        world.run(120);
        assert!(["db-0", "db-1", "writer"].into_iter().all(|name| is_running(&world, name)), "{free}");
    }
    world.machine.disk.free_bytes = GIB / 2;
    world.run(300);
    assert!(status_of(&world, "writer").starts_with("Failed(Evicted)"));
    assert!(["db-0", "db-1"].into_iter().all(|name| is_running(&world, name)), "their end would free nothing");
}

#[test]
fn a_full_disk_of_volumes_is_reported_and_evicts_nothing() {
    let mut world = ready();
    world.shows = Shows::All;
    world.machine.disk.directories = Some(Default::default());
    pod(&mut world, "db", "u1", 0, "0", 40);
    let mut with_free = |mebibytes: u64| {
        let room = FsStats { total_bytes: 100 * GIB, free_bytes: mebibytes << 20, ..FsStats::default() };
        let claims = vec![MountedClaim { pod: "u1".into(), volume: "data".into(), claim: "shop/db".into() }];
        world.machine.volume_disks = vec![VolumeDisk { path: "/mnt".into(), room, claims }];
        world.run(70);
        let node = world.store.snapshot().find("nodes", "", "n1").unwrap().value();
        let all = node["status"]["conditions"].as_array().unwrap();
        let found = all.iter().find(|one| one["type"] == "VolumeDiskPressure" && one["status"] == "True");
        found.and_then(|one| one["message"].as_str()).unwrap_or_default().to_owned()
    };
    assert_eq!(with_free(5200), "");
    assert_eq!(with_free(5000), "the disk of /mnt has less than 5120 MiB free for shop/db");
    assert_ne!(with_free(5200), "", "the condition does not flap");
    assert_eq!(with_free(0), "the disk of /mnt has less than 1024 MiB free for shop/db");
    assert_eq!(with_free(9000), "");
    assert_eq!(world.log.matches("Warning VolumeDiskPressure").count(), 4, "twice for the node, twice for the pod");
    assert!(status_of(&world, "db").starts_with("Running"));
}
