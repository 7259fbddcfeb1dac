//! Tests of the Node object and its Lease. A heartbeat that cannot be sent yet never makes the agent wake up in a loop.

use stead_api::{Key, Object, Status};
use stead_json::json;

use super::lifecycle::ready;
use super::world::{Message, Shows, World};
use crate::Input;

/// `World::run` panics if the agent wakes up in a loop.
#[test]
fn a_node_registers_once_even_if_the_reply_is_lost() {
    let mut world = World::new();
    let place = loop {
        match world.queue.iter().position(|message| matches!(message, Message::Request(..))) {
            Some(place) => break place,
            None => assert!(world.deliver(), "the agent asks for nothing"),
        }
    };
    world.deliver_at(place);
    for message in &mut world.queue {
        if let Message::Input(Input::Reply(_, answer)) = message {
            *answer = Err(Status::timeout("no answer came"));
        }
    }
    world.run(60);
    assert!(world.store.snapshot().find("nodes", "", "n1").is_some());
}

#[test]
fn a_deleted_node_registers_again_before_its_lease() {
    let mut world = World::new();
    world.run(15);
    world.is_api_down = true;
    let key = Key::new("nodes", "", "n1");
    let mut node = world.store.snapshot().get(&key).expect("the node is registered").value();
    node["metadata"]["resourceVersion"] = json!(world.store.next_revision().to_string());
    world.store.remove(Object::of_value(key.clone(), &node, &Default::default()).expect("an object"));
    world.changed(key.clone());
    world.run(60);
    world.is_api_down = false;
    world.run(60);
    assert!(world.store.snapshot().get(&key).is_some(), "the node is back");
}

#[test]
fn a_deleted_lease_comes_back_with_the_next_renewal() {
    let mut world = World::new();
    world.run(35);
    let lease = world.store.snapshot().list(crate::feed::LEASES, "").next().cloned().expect("a Lease");
    let mut last = lease.value();
    last["metadata"]["resourceVersion"] = world.store.next_revision().to_string().into();
    world
        .store
        .remove(stead_api::Object::of_value(lease.key.clone(), &last, &stead_api::object::Fields::NONE).unwrap());
    world.changed(lease.key.clone());
    world.run(11);
    assert!(world.store.snapshot().get(&lease.key).is_some());
}

#[test]
fn a_status_that_is_overwritten_just_before_a_report_is_repaired() {
    let mut world = World::new();
    world.run(295);
    let node = |world: &World| world.store.snapshot().find("nodes", "", "n1").unwrap().value();
    let (right, mut wrong) = (node(&world), node(&world));
    wrong["status"]["capacity"]["cpu"] = json!("999");
    world.put("nodes", wrong);
    // The agent learns of it only after its report.
    world.queue.clear();
    world.run(10);
    world.changed(Key::new("nodes", "", "n1"));
    world.run(20);
    assert_eq!(node(&world)["status"]["capacity"], right["status"]["capacity"]);
}

#[test]
fn a_report_renews_the_heartbeat_and_repairs_an_overwritten_message() {
    let mut world = World::new();
    world.run(15);
    let node = |world: &World| world.store.snapshot().find("nodes", "", "n1").unwrap().value();
    let right = node(&world)["status"]["conditions"][3].clone();
    for message in [right["message"].clone(), json!("wrong")] {
        let mut before = node(&world);
        before["status"]["conditions"][3]["message"] = message;
        world.put("nodes", before.clone());
        world.run(300);
        let mut after = node(&world)["status"]["conditions"][3].clone();
        assert_ne!(after["lastHeartbeatTime"], before["status"]["conditions"][3]["lastHeartbeatTime"]);
        after["lastHeartbeatTime"] = right["lastHeartbeatTime"].clone();
        assert_eq!(after, right);
    }
}

/// Found by the simulator: the content of a failed patch was taken for the stored status and never sent again.
#[test]
fn a_failed_status_patch_is_sent_again_when_the_server_is_back() {
    let mut world = World::new();
    world.held.push("start".into());
    world.pod("web-0", "u1", json!({"containers": [{"name": "main", "image": "i:1"}]}));
    world.run(5);
    world.is_api_down = true;
    world.release();
    while world.deliver() {}
    world.is_api_down = false;
    world.run(60);
    let status = world.get("pods", "web-0").expect("the pod").value()["status"].clone();
    assert_eq!(status["phase"], "Running", "{status}");
}

#[test]
fn a_full_disk_sets_disk_pressure_and_removes_unused_images() {
    let mut world = World::new();
    world.shows = Shows::All;
    world.machine.images = Some(["used:1".to_owned(), "old:1".to_owned()].into());
    world.pod("web-0", "u1", json!({"containers": [{"name": "main", "image": "used:1"}]}));
    world.run(70);
    let pressure = |world: &World| {
        let node = world.store.snapshot().find("nodes", "", "n1").expect("the node").value();
        let conditions = node["status"]["conditions"].as_array().expect("conditions").clone();
        conditions.into_iter().find(|one| one["type"] == "DiskPressure").expect("it says")["status"].clone()
    };
    assert_eq!(pressure(&world), "False");
    world.log.clear();
    world.machine.disk.free_bytes /= 256;
    world.run(60);
    assert_eq!(pressure(&world), "True");
    for told in [
        "Warning EvictionThresholdMet",
        "Normal NodeHasDiskPressure Node n1 status is now:",
        "remove image sha256:old:1",
    ] {
        assert!(world.log.contains(told), "{told}: {}", world.log);
    }
    assert!(!world.log.contains("remove image sha256:used:1"), "{}", world.log);
    world.machine.disk.free_bytes *= 100;
    world.run(240);
    assert_eq!(pressure(&world), "True", "not so soon");
    world.run(120);
    assert_eq!(pressure(&world), "False");
    assert!(world.log.contains("Normal NodeHasNoDiskPressure"), "{}", world.log);
}

#[test]
fn extended_resources_in_the_capacity_are_allocatable() {
    let mut world = ready();
    world.run(600);
    let node = |world: &World| world.store.snapshot().find("nodes", "", "n1").unwrap().value();
    let mut value = node(&world);
    value["status"]["capacity"]["example.com/fake"] = json!("5");
    world.put("nodes", value);
    world.run(60);
    assert_eq!(node(&world)["status"]["allocatable"]["example.com/fake"], "5");
    assert_eq!(node(&world)["status"]["capacity"]["example.com/fake"], "5");
    let settled = node(&world)["metadata"]["resourceVersion"].clone();
    world.run(60);
    assert_eq!(node(&world)["metadata"]["resourceVersion"], settled, "nothing is left to repair");
    let mut value = node(&world);
    value["status"]["capacity"].as_object_mut().unwrap().remove("example.com/fake");
    world.put("nodes", value);
    world.run(60);
    assert!(node(&world)["status"]["allocatable"]["example.com/fake"].is_null());
}

#[test]
fn an_expired_lease_stops_only_the_pods_with_a_fence() {
    let mut world = World::new();
    let mut config = super::world::config();
    config.fence_after = Some(jiff::SignedDuration::from_secs(40));
    world.agent = crate::NodeAgent::new(config, 9);
    world.run(1);
    let spec = json!({"containers": [{"name": "main", "image": "i:1", "imagePullPolicy": "IfNotPresent"}]});
    world.pod("free", "u1", spec.clone());
    world.pod("web-0", "u2", spec);
    let mut value = world.get("pods", "web-0").unwrap().value();
    value["metadata"]["annotations"] = json!({"stead.local/fence": "true"});
    world.put("pods", value);
    world.run(1);
    let running = |world: &World| -> Vec<String> { world.machine.running().map(|c| c.container.pod.clone()).collect() };
    assert_eq!(running(&world), ["u1", "u2"]);
    world.is_api_down = true;
    world.run(60);
    assert_eq!(running(&world), ["u1"]);
    world.is_api_down = false;
    world.run(60);
    assert_eq!(running(&world), ["u1", "u2"], "it comes back with the lease");
}
