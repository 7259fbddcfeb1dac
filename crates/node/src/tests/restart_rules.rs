//! Tests of `restartPolicyRules`.

use expect_test::expect;
use stead_json::json;

use super::lifecycle::{check, container, ready};

#[test]
fn a_rule_restarts_all_containers_from_the_first() {
    let mut world = ready();
    let mut worker = container("worker");
    worker["restartPolicy"] = json!("Never");
    worker["restartPolicyRules"] =
        json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [88]}}]);
    let spec = json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 30,
        "initContainers": [container("init")], "containers": [worker, container("helper")]});
    world.pod("p", "u1", spec);
    world.run(1);
    world.end("u1", "init", 0);
    world.run(3);
    world.log.clear();
    world.end("u1", "worker", 88);
    world.run(3);
    world.end("u1", "init", 0);
    world.run(3);
    // Another exit code ends the container as usual.
    world.end("u1", "worker", 1);
    world.end("u1", "helper", 0);
    world.run(3);
    check(
        &world,
        expect![[r#"
        5.0s stop u1/helper#0 grace=2
        5.0s find img:1
        5.0s start u1/init#1
        8.0s find img:1
        8.0s start u1/worker#1
        8.0s start u1/helper#1
        11.0s stop sandbox u1
    "#]],
    );
}
