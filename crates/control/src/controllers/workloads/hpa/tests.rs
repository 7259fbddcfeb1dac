//! Tests of the autoscaler.

use expect_test::{Expect, expect};
use jiff::SignedDuration;
use stead_json::{Value, json};

use super::*;
use crate::fixture::{World, show};
use crate::plan::usage::{ContainerUsage, Measured, Usage};

/// A measurement in which the pods of `web` use these thousandths of a CPU.
fn measured(world: &World, millis: &[u64]) -> Measured {
    let pods = millis.iter().enumerate().map(|(index, millis)| {
        let one = ContainerUsage { name: "main".into(), cpu_nanos: millis * 1_000_000, memory_bytes: 64 << 20 };
        (format!("pod-web-{index}"), vec![one])
    });
    let usage = Usage { window: SignedDuration::from_secs(15), pods: pods.collect() };
    let absent = |query| (query, Err("no custom metrics API (custom.metrics.k8s.io) registered".into()));
    let adapters = adapters::queries(world.view().snapshot, world.view().registry).into_iter().map(absent).collect();
    Measured { adapters, at: world.now, usage: Ok(usage) }
}

/// A Deployment with pods that were ready for long and request 100m each, and its autoscaler.
fn world(replicas: usize, spec: &str) -> World {
    let mut text = format!(
        r#"deploy web {{"spec":{{"replicas":{replicas}}}}}
        hpa web {{"metadata":{{"generation":1}},"spec":{{"minReplicas":1,"maxReplicas":10,"scaleTargetRef":{{"apiVersion":"apps/v1","kind":"Deployment","name":"web"}}}}}}"#
    );
    for index in 0..replicas {
        text += &format!(
            "\npod web-{index} ready {}",
            r#"{"spec":{"containers":[{"name":"main","image":"x","resources":{"requests":{"cpu":"100m","memory":"64Mi"}}}]},"status":{"startTime":"1970-01-12T00:00:00Z"}}"#
        );
    }
    let mut world = World::of(&text);
    let mut scaler = world.store.snapshot().find(AUTOSCALER, "default", "web").expect("it is there").value();
    crate::fixture::merge(&mut scaler["spec"], &serde_json::from_str::<Value>(spec).expect("JSON"));
    world.put(AUTOSCALER, scaler);
    world
}

const HALF: &str = r#"{"metrics":[{"type":"Resource","resource":{"name":"cpu","target":{"type":"Utilization","averageUtilization":50}}}]}"#;

fn plan(world: &World, memory: Option<&Scaling>, measured: Option<&Measured>) -> Plan {
    let memory = memory.cloned().map(Memory::Scaling);
    let view = View { memory: memory.as_ref(), measured, ..world.view() };
    reconcile(&view, &Key::new(AUTOSCALER, "default", "web"))
}

fn check(world: &World, measured: Option<&Measured>, expected: Expect) -> Option<Scaling> {
    let plan = plan(world, None, measured);
    expected.assert_eq(&show(world, &plan));
    match plan.remember {
        Some(Memory::Scaling(memory)) => Some(memory),
        _ => None,
    }
}

#[test]
fn an_autoscaler_requests_a_measurement_first() {
    let world = world(2, HALF);
    let first = plan(&world, None, None);
    assert!(first.measure && first.actions.is_empty() && first.remember.is_none());
    let mut old = measured(&world, &[10, 10]);
    old.at = facts::after(world.now, -15);
    assert!(plan(&world, None, Some(&old)).measure, "what is old is not what pods use now");
}

#[test]
fn a_high_load_adds_pods() {
    let world = world(2, HALF);
    let memory = check(&world, Some(&measured(&world, &[90, 100])), expect![[r#"
        scale Scale web {"kind":"Scale","apiVersion":"autoscaling/v1","metadata":{"generation":null},"spec":{"replicas":4,"selector":null,"template":null},"status":{"selector":"app=web"}}
        status HorizontalPodAutoscaler web {"currentMetrics":[{"type":"Resource","resource":{"name":"cpu","current":{"averageValue":"95m","averageUtilization":95}}}],"desiredReplicas":4,"observedGeneration":1,"currentReplicas":2,"lastScaleTime":"1970-01-12T13:46:40Z","conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededRescale","message":"the HPA controller was able to update the target scale to 4"},{"type":"ScalingActive","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"ValidMetricFound","message":"the HPA was able to successfully calculate a replica count from cpu resource utilization (percentage of request)"},{"type":"ScalingLimited","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"DesiredWithinRange","message":"the desired count is within the acceptable range"}]}
        wake in 15 s
    "#]]).expect("a memory");
    assert_eq!(memory.recommendations.last().map(|(_, recommended)| *recommended), Some(4));
    let again = plan(&world, Some(&memory), None);
    assert!(!again.measure && again.actions.is_empty(), "not before 15 seconds have passed");
    assert_eq!(again.wake_at, Some(facts::after(world.now, 15)));
}

#[test]
fn idle_pods_stay_for_five_minutes_even_after_a_restart() {
    let mut world = world(4, HALF);
    let now = world.now;
    let look = |world: &World, memory: Option<&Scaling>| {
        let plan = plan(world, memory, Some(&measured(world, &[1, 1, 1, 1])));
        let Some(Memory::Scaling(memory)) = plan.remember else { panic!("a memory") };
        (plan.actions.len(), memory)
    };
    let (_, mut memory) = look(&world, None);
    for seconds in [15, 150, 285] {
        world.now = facts::after(now, seconds);
        let (_, next) = look(&world, Some(&memory));
        assert!(next.changes.is_empty());
        memory = next;
    }
    world.now = facts::after(now, 301);
    let plan = plan(&world, Some(&memory), Some(&measured(&world, &[1, 1, 1, 1])));
    let notes: Vec<&Action> =
        plan.actions.iter().filter(|one| matches!(one, Action::UpdateSubresource { .. })).collect();
    assert_eq!(notes.len(), 1, "now they may go");
}

#[test]
fn a_failed_measurement_sets_the_condition() {
    let world = world(1, HALF);
    let why = "the server could not find the requested resource (get pods.metrics.k8s.io)".to_owned();
    check(
        &world,
        Some(&Measured { adapters: Default::default(), at: world.now, usage: Err(why) }),
        expect![[r#"
        status HorizontalPodAutoscaler web {"currentMetrics":[{"type":""}],"desiredReplicas":0,"observedGeneration":1,"currentReplicas":1,"conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededGetScale","message":"the HPA controller was able to get the target's current scale"},{"type":"ScalingActive","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"FailedGetResourceMetric","message":"the HPA was unable to compute the replica count: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)"}]}
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedGetResourceMetric: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 1), first error is: failed to get cpu utilization: unable to get metrics for resource cpu: unable to fetch metrics from resource metrics API: the server could not find the requested resource (get pods.metrics.k8s.io)
        wake in 15 s
    "#]],
    );
}

#[test]
fn a_failed_metric_prevents_scaling_down_but_not_up() {
    let both = json!({"metrics": [
        {"type": "Pods", "pods": {"metric": {"name": "hits"}, "target": {"type": "AverageValue", "averageValue": "10"}}},
        {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "32Mi"}}}]});
    let world = world(2, &both.to_string());
    check(
        &world,
        Some(&measured(&world, &[1, 1])),
        expect![[r#"
        scale Scale web {"kind":"Scale","apiVersion":"autoscaling/v1","metadata":{"generation":null},"spec":{"replicas":4,"selector":null,"template":null},"status":{"selector":"app=web"}}
        status HorizontalPodAutoscaler web {"currentMetrics":[{"type":""},{"type":"Resource","resource":{"name":"memory","current":{"averageValue":"67108864"}}}],"desiredReplicas":4,"observedGeneration":1,"currentReplicas":2,"lastScaleTime":"1970-01-12T13:46:40Z","conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededRescale","message":"the HPA controller was able to update the target scale to 4"},{"type":"ScalingActive","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"ValidMetricFound","message":"the HPA was able to successfully calculate a replica count from memory resource"},{"type":"ScalingLimited","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"DesiredWithinRange","message":"the desired count is within the acceptable range"}]}
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedGetPodsMetric: unable to get metric hits: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        wake in 15 s
    "#]],
    );
    let less = both.to_string().replace("32Mi", "1Gi");
    let world = self::world(2, &less);
    check(
        &world,
        Some(&measured(&world, &[1, 1])),
        expect![[r#"
        status HorizontalPodAutoscaler web {"currentMetrics":[{"type":""},{"type":"Resource","resource":{"name":"memory","current":{"averageValue":"67108864"}}}],"desiredReplicas":0,"observedGeneration":1,"currentReplicas":2,"conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededGetScale","message":"the HPA controller was able to get the target's current scale"},{"type":"ScalingActive","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"FailedGetPodsMetric","message":"the HPA was unable to compute the replica count: unable to get metric hits: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"}]}
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedGetPodsMetric: unable to get metric hits: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedComputeMetricsReplicas: invalid metrics (1 invalid out of 2), first error is: unable to get metric hits: unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered
        wake in 15 s
    "#]],
    );
}

#[test]
fn a_missing_target_sets_the_condition() {
    let gone =
        world(1, r#"{"scaleTargetRef":{"apiVersion":"apps/v1","kind":"StatefulSet","name":"web"},"metrics":[]}"#);
    check(
        &gone,
        Some(&measured(&gone, &[])),
        expect![[r#"
        status HorizontalPodAutoscaler web {"currentMetrics":null,"desiredReplicas":0,"observedGeneration":1,"conditions":[{"type":"AbleToScale","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"FailedGetScale","message":"the HPA controller was unable to get the target's current scale: statefulsets.apps \"web\" not found"}]}
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedGetScale: statefulsets.apps "web" not found
        wake in 15 s
    "#]],
    );
    let none = world(0, HALF);
    check(
        &none,
        Some(&measured(&none, &[])),
        expect![[r#"
        status HorizontalPodAutoscaler web {"currentMetrics":null,"desiredReplicas":0,"observedGeneration":1,"currentReplicas":0,"conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededGetScale","message":"the HPA controller was able to get the target's current scale"},{"type":"ScalingActive","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"ScalingDisabled","message":"scaling is disabled since the replica count of the target is zero"}]}
        wake in 15 s
    "#]],
    );
    let many = world(1, r#"{"minReplicas":3,"metrics":[]}"#);
    check(
        &many,
        Some(&measured(&many, &[])),
        expect![[r#"
        scale Scale web {"kind":"Scale","apiVersion":"autoscaling/v1","metadata":{"generation":null},"spec":{"replicas":3,"selector":null,"template":null},"status":{"selector":"app=web"}}
        status HorizontalPodAutoscaler web {"currentMetrics":null,"desiredReplicas":3,"observedGeneration":1,"currentReplicas":1,"lastScaleTime":"1970-01-12T13:46:40Z","conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededRescale","message":"the HPA controller was able to update the target scale to 3"}]}
        wake in 15 s
    "#]],
    );
}

#[test]
fn two_autoscalers_of_the_same_pods_do_nothing() {
    let mut world = world(1, HALF);
    let mut other = world.store.snapshot().find(AUTOSCALER, "default", "web").expect("it is there").value();
    other["metadata"]["name"] = json!("also");
    other["metadata"]["uid"] = json!("hpa-also");
    world.put(AUTOSCALER, other);
    check(
        &world,
        Some(&measured(&world, &[90])),
        expect![[r#"
        status HorizontalPodAutoscaler web {"currentMetrics":[],"desiredReplicas":0,"observedGeneration":1,"currentReplicas":1,"conditions":[{"type":"AbleToScale","status":"True","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"SucceededGetScale","message":"the HPA controller was able to get the target's current scale"},{"type":"ScalingActive","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z","reason":"AmbiguousSelector","message":"pods by selector app=web are controlled by multiple HPAs: [{also default} {web default}]"}]}
        event horizontalpodautoscalers.autoscaling/default/web Warning AmbiguousSelector: pods by selector app=web are controlled by multiple HPAs: [{also default} {web default}]
        event horizontalpodautoscalers.autoscaling/default/web Warning FailedComputeMetricsReplicas: pods by selector app=web are controlled by multiple HPAs: [{also default} {web default}]
        wake in 15 s
    "#]],
    );
}

#[test]
fn a_large_target_is_read_in_parts_with_the_same_result() {
    let world = world(200, &HALF.replacen('{', r#"{"maxReplicas":900,"#, 1));
    let measured = measured(&world, &Vec::from_iter(0..190));
    let whole = show(&world, &plan(&world, None, Some(&measured)));
    assert!(whole.contains(r#""desiredReplicas":356"#), "{whole}");
    let mut last = Plan::none();
    for part in 1..=4 {
        let view = View { memory: last.remember.as_ref(), measured: Some(&measured), writes_max: 1, ..world.view() };
        last = reconcile(&view, &Key::new(AUTOSCALER, "default", "web"));
        assert_eq!(last.wake_at == Some(world.now) && last.is_empty(), part < 4);
    }
    assert_eq!(show(&world, &last), whole);
}

#[test]
fn the_metrics_of_adapters_size_the_target() {
    let average = json!({"type": "AverageValue", "averageValue": "10"});
    let total = json!({"type": "Value", "value": "20"});
    let other = json!({"kind": "Namespace", "name": "other"});
    for (kind, mut source, path) in [
        ("External", json!({"target": average}), "default/queue"),
        ("External", json!({"target": total}), "default/queue"),
        ("Object", json!({"target": total, "describedObject": other}), "default/metrics/queue"),
        ("Pods", json!({"target": average}), "default/pods/*/queue"),
    ] {
        source["metric"] = json!({"name": "queue"});
        let mut metric = json!({"type": kind});
        metric[kind.to_lowercase().as_str()] = source;
        let world = world(2, &json!({"metrics": [metric]}).to_string());
        let mut measured = measured(&world, &[]);
        measured.adapters.clear();
        assert!(plan(&world, None, Some(&measured)).measure);
        let query = adapters::queries(world.view().snapshot, world.view().registry).pop_first().unwrap();
        assert_eq!(query.path[1..].join("/"), path);
        measured.adapters.insert(query.clone(), Ok([("web-0".into(), 30_000)].into()));
        let shown = show(&world, &plan(&world, None, Some(&measured)));
        assert!(shown.contains("\"desiredReplicas\":3"), "{shown}");
        measured.adapters.insert(query, Err("it is down".into()));
        let shown = show(&world, &plan(&world, None, Some(&measured)));
        assert!(shown.contains(&format!("FailedGet{kind}Metric")) && !shown.contains("scale Scale"), "{shown}");
    }
}
