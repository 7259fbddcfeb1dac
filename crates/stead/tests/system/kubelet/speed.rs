//! Times real pods on both sides in one run, for `docs/benchmarks.md`.

use std::time::Instant;

use serde_json::{Value, json};

use super::sides::Side;
use super::{facts, pods};

const ROUNDS: usize = 3;
const ROWS: [&str; 5] = [
    "10 pods in order, s",
    "100 pods at once, s",
    "an exec, ms",
    "memory for each pod, MiB",
    "an exec probe, processor ms",
];
const PROBED_PODS: usize = 20;
const PROBE_SECONDS: usize = 10;

#[test]
#[ignore = "a measurement, which needs an idle machine"]
fn pods_are_timed_beside_a_real_node() {
    let images = pods::images();
    let mut stead = Vec::new();
    let mut kubernetes = Vec::new();
    for _ in 0..ROUNDS {
        stead.push(measure(&Side::stead("speed", &images)));
        kubernetes.push(measure(&Side::kubernetes("speed-peer", &images)));
    }
    for (row, name) in ROWS.iter().enumerate() {
        let ours = median(&stead, row);
        let theirs = median(&kubernetes, row);
        println!("| {name} | {ours:.2} | {theirs:.2} | {:.1} |", theirs / ours);
    }
}

fn median(rounds: &[[f64; ROWS.len()]], row: usize) -> f64 {
    let mut figures: Vec<f64> = rounds.iter().map(|round| round[row]).collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

fn measure(side: &Side) -> [f64; ROWS.len()] {
    // The first pod waits for the node to become schedulable.
    start_set(side, "first", 1, "Parallel");
    let in_order = start_set(side, "ordered", 10, "OrderedReady");
    side.sh("kubectl delete statefulsets --all --cascade=foreground");
    let probe = probe_milliseconds(side);
    let before = memory_mib(side);
    let at_once = start_set(side, "parallel", 100, "Parallel");
    let begun = Instant::now();
    side.sh("for pod in $(seq 20); do kubectl exec parallel-$pod -- true; done");
    let exec = begun.elapsed().as_secs_f64() * 1000.0 / 20.0;
    [in_order, at_once, exec, (memory_mib(side) - before) / 100.0, probe]
}

/// What the whole machine spends more on pods that are probed each second than on pods that are not.
fn probe_milliseconds(side: &Side) -> f64 {
    let [with, without] = [json!({"exec": {"command": ["true"]}, "periodSeconds": 1}), Value::Null].map(|probe| {
        start_probed_set(side, "probed", PROBED_PODS, "Parallel", &probe);
        // The second field of this file has the idle seconds of all processors.
        let busy = "{ sleep 3; cat /proc/uptime; sleep $0; cat /proc/uptime; nproc; } | xargs | awk '{print ($3 - $1) * $5 - ($4 - $2)}'";
        let seconds: f64 = side.sh(&busy.replace("$0", &PROBE_SECONDS.to_string())).trim().parse().unwrap();
        side.sh("kubectl delete statefulsets --all --cascade=foreground");
        seconds
    });
    (with - without) * 1000.0 / (PROBED_PODS * PROBE_SECONDS) as f64
}

/// Returns the seconds until all pods are Ready.
fn start_set(side: &Side, name: &str, replicas: usize, policy: &str) -> f64 {
    start_probed_set(side, name, replicas, policy, &Value::Null)
}

fn start_probed_set(side: &Side, name: &str, replicas: usize, policy: &str, probe: &Value) -> f64 {
    let pod = json!({"containers": [{"name": "main", "image": "look:root", "readinessProbe": probe}]});
    let spec = json!({"replicas": replicas, "podManagementPolicy": policy, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
    let begun = Instant::now();
    facts::create(
        side,
        &[json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec})],
    );
    side.sh(&format!(
        "kubectl wait statefulset/{name} --for=jsonpath={{.status.readyReplicas}}={replicas} --timeout=170s"
    ));
    begun.elapsed().as_secs_f64()
}

/// The proportional set size of the processes in the side's own network: control plane, node and shims, without pods.
fn memory_mib(side: &Side) -> f64 {
    let sum = "for pid in $(pgrep --ns $$ --nslist net); do cat /proc/$pid/smaps_rollup || true; done |
        awk '/^Pss:/ {sum += $2} END {print sum / 1024}'";
    side.sh(sum).trim().parse().unwrap()
}
