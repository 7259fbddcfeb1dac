//! Tests of probes and lifecycle hooks.

use expect_test::expect;
use stead_json::{Value, json};

use super::lifecycle::{container, ready};
use super::world::Shows;
use crate::action::{Observation, ProbeKind, ProbeResult};

/// The action of a probe or a postStart hook.
fn action_of(field: &str, handler: Value) -> String {
    let mut world = ready();
    let mut main = container("main");
    main["ports"] = json!([{"name": "web", "containerPort": 8080}]);
    main["env"] = json!([{"name": "A", "value": "1"}, {"name": "A", "value": "2"},
        {"name": "B", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]);
    main[field] = if field == "lifecycle" { json!({"postStart": handler}) } else { handler };
    world.pod("p", "u1", json!({"containers": [main]}));
    world.run(1);
    let line = world.log.lines().find_map(|line| line.split_once("u1/main#0 ").filter(|_| !line.contains("start")));
    line.expect("an action").1.to_owned()
}

#[test]
fn probes_and_hooks_resolve_hosts_ports_and_variables_like_the_kubelet() {
    let probe = |handler| action_of("readinessProbe", handler);
    let hook = |handler| action_of("lifecycle", handler);
    let lines = [
        probe(json!({"exec": {"command": ["x", "$(A)", "$(B)", "$(C)", "$$(A)"]}})),
        probe(json!({"httpGet": {"port": "web", "host": "db.example.com", "path": "/x"}})),
        probe(json!({"httpGet": {"port": "wep", "path": "/x"}})),
        probe(json!({"tcpSocket": {"port": "8081", "host": "db.example.com"}})),
        hook(json!({"exec": {"command": ["x", "$(A)"]}})),
        hook(json!({"tcpSocket": {"port": 8080}})),
    ];
    expect![[r#"
        Readiness exec x 2  $(C) $(A)
        Readiness http db.example.com:8080/x
        Readiness impossible: strconv.Atoi: parsing "wep": invalid syntax
        Readiness tcp db.example.com:8081
        PostStart exec x $(A)
        PostStart impossible: invalid handler
    "#]]
    .assert_eq(&(lines.join("\n") + "\n"));
}

#[test]
fn probe_warnings_count_as_successes_and_errors_are_ignored() {
    let mut world = ready();
    world.shows = Shows::All;
    let mut main = container("main");
    main["readinessProbe"] = json!({"httpGet": {"port": 80}, "failureThreshold": 1});
    main["livenessProbe"] = json!({"httpGet": {"port": 80}, "failureThreshold": 1});
    world.held = vec!["probe".into()];
    world.pod("p", "u1", json!({"containers": [main]}));
    world.run(1);
    world.log.clear();
    for (kind, result) in [
        (ProbeKind::Liveness, ProbeResult::Errored("unknown state: no such port".into())),
        (ProbeKind::Readiness, ProbeResult::Warning("Probe terminated redirects, Response body: ".into())),
    ] {
        let container = world.machine.running().next().unwrap().container.clone();
        world.observe(Observation::Probed { container, kind, result, at: world.now });
        world.run(0);
    }
    super::lifecycle::check(
        &world,
        expect![[r#"
        2.0s event Warning Unhealthy Liveness probe errored and resulted in unknown state: no such port
        2.0s event Warning ProbeWarning Readiness probe warning: Probe terminated redirects, Response body: 
        2.0s status Running 10.244.0.2 PodReadyToStartContainers Initialized Ready ContainersReady [main running #0 ready]
    "#]],
    );
}
