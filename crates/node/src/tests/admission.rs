//! Tests of pod admission.

use stead_json::{Value, json};

use super::lifecycle::{container, ready, status_of};
use super::world::World;

fn with_port(port: u16) -> Value {
    let mut main = container("main");
    main["ports"] = json!([{"containerPort": 80, "hostPort": port}]);
    main
}

fn requesting(name: &str, amount: &str) -> Value {
    let mut main = container("main");
    main["resources"] = json!({"requests": {name: amount}});
    main
}

fn message(world: &World, name: &str) -> String {
    world.get("pods", name).unwrap().value()["status"]["message"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn pods_that_do_not_fit_their_node_are_rejected() {
    let mut world = ready();
    world.pod("first", "u1", json!({"containers": [with_port(8080)]}));
    world.run(5);
    world.pod("second", "u2", json!({"containers": [with_port(8080)]}));
    world.pod("other", "u3", json!({"containers": [with_port(8081)]}));
    world.pod("elsewhere", "u4", json!({"containers": [container("main")], "nodeSelector": {"disk": "ssd"}}));
    world.pod("huge", "u5", json!({"containers": [requesting("cpu", "900")]}));
    world.pod("foreign", "u6", json!({"containers": [requesting("example.com/gpu", "1")]}));
    let unsafe_one = json!({"sysctls": [{"name": "kernel.msgmax", "value": "65536"}]});
    world.pod("tuned", "u7", json!({"containers": [container("main")], "securityContext": unsafe_one}));
    world.pod("windows", "u8", json!({"containers": [container("main")], "os": {"name": "windows"}}));
    world.run(5);
    for name in ["first", "other", "foreign"] {
        assert!(status_of(&world, name).starts_with("Running"), "{name}: {}", status_of(&world, name));
    }
    for (name, reason, why) in [
        (
            "second",
            "NodePorts",
            "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports",
        ),
        (
            "elsewhere",
            "NodeAffinity",
            "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector",
        ),
        ("huge", "OutOfcpu", "Node didn't have enough resource: cpu, requested: 900000, used: 0, capacity: 4000"),
        ("tuned", "SysctlForbidden", "forbidden sysctl: \"kernel.msgmax\" not allowlisted"),
        ("windows", "PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS"),
    ] {
        assert_eq!(message(&world, name), format!("Pod was rejected: {why}"));
        assert!(status_of(&world, name).starts_with(&format!("Failed({reason})")), "{}", status_of(&world, name));
    }
    // After a restart of the agent rejections hold, and running pods are not checked again.
    world.boot();
    world.run(5);
    assert!(status_of(&world, "first").starts_with("Running"));
    assert!(status_of(&world, "second").starts_with("Failed(NodePorts)"));
}

#[test]
fn huge_pages_are_taken_from_the_memory_and_handed_out_once() {
    let mut world = ready();
    world.config.machine.memory_bytes = 8 << 30;
    world.config.machine.huge_pages = [(2 << 20, 1 << 30)].into();
    world.boot();
    world.run(15);
    assert_eq!(world.config.allocatable("memory").unwrap().to_string(), "7Gi");
    for (name, size, status) in [
        ("first", "hugepages-2Mi", "Running"),
        ("second", "hugepages-2Mi", "Failed(OutOfhugepages-2Mi)"),
        ("other", "hugepages-1Gi", "Failed(OutOfhugepages-1Gi)"),
    ] {
        world.pod(name, name, json!({"containers": [requesting(size, "1Gi")]}));
        world.run(5);
        assert!(status_of(&world, name).starts_with(status), "{name}: {}", status_of(&world, name));
    }
}

#[test]
fn reserves_and_the_threshold_have_to_fit_into_the_memory() {
    let mut config = ready().config;
    config.machine.memory_bytes = 1 << 30;
    config.eviction_hard = crate::EvictionHard::of_real_machine();
    assert_eq!(config.check_memory_threshold(), Ok(()));
    config.reserved.insert("memory".into(), "1000Mi".parse().unwrap());
    assert!(config.check_memory_threshold().unwrap_err().contains("reservation of 1100Mi but capacity of 1Gi"));
}
