//! `stead try`: starts the cluster, applies the counter example and prints each step until its pods are ready.

pub mod simulation;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use stead_api::document::parse_yaml_all;
use stead_cli::flags::Up;
use stead_client::Client;
use stead_json::Value;

use super::lifecycle;
use crate::tell;

/// A headless Service and a StatefulSet of three whose pods count their visitors on a volume each.
const MANIFEST: &str = include_str!("../../../../examples/counter/counter.yaml");
/// How long the pods may take to become ready.
const WATCH_SECONDS: u64 = 120;

pub fn run(up: &Up) -> Result<()> {
    let running = lifecycle::up(up)?;
    let status = Client::new(&up.cluster.data_dir).status()?;
    let has = |flag: &str| status.setting(flag).is_some_and(|count| count != "0");
    let is_simulated = has("--fake-nodes");
    if is_simulated {
        tell!(
            "The example runs on SIMULATED nodes: the API and the controllers are real, but no container starts there."
        );
    } else if !has("--nodes") && Client::new(&up.cluster.data_dir).get("/api/v1/nodes")?["items"][0].is_null() {
        bail!("this cluster has no node for the example; add one with `stead node add`, or choose a new --data-dir");
    }
    lifecycle::fill(up)?;
    let begun = Instant::now();
    for object in parse_yaml_all(MANIFEST).map_err(|error| anyhow::anyhow!("{error}"))? {
        apply(&up.cluster.data_dir, &object)?;
    }
    follow(&up.cluster.data_dir, begun)?;
    if is_simulated {
        tell!(
            "\nThree simulated pods are ready, in order, each with its name and claim. They run no program and store no data. Try next:\n\
             \n  kubectl get statefulset,pod,pvc\
             \n  kubectl delete pod counter-1        # comes back as counter-1, with its claim\
             \n  kubectl scale statefulset counter --replicas=1   # the highest goes first, claims stay\
             \n\nThe context is {}. For real pods, run `stead delete`, mend what `stead doctor` names, and run `stead try` again.",
            running.context
        );
        return Ok(());
    }
    tell!(
        "\nAll three are ready: each has a name, a volume and an address of its own. Try next:\n\
         \n  kubectl get statefulset,pod,pvc\
         \n  kubectl exec counter-0 -- /stead demo get http://counter-1.counter:8080/\
         \n  kubectl delete pod counter-1        # comes back as counter-1, and its count goes on\
         \n  kubectl scale statefulset counter --replicas=1   # the highest goes first, volumes stay\
         \n  kubectl get pods --watch\
         \n\nThe context is {}; `stead down` stops the cluster and keeps its data, `stead delete` forgets it.",
        running.context
    );
    Ok(())
}

/// Applies an object as `kubectl apply --server-side` does.
fn apply(data_dir: &Path, object: &Value) -> Result<()> {
    let (kind, name) =
        (object["kind"].as_str().unwrap_or_default(), object["metadata"]["name"].as_str().unwrap_or_default());
    let is_new = super::lifecycle::apply::send(data_dir, object).with_context(|| format!("{kind} {name}"))?;
    tell!("{:>8} {kind}/{name}", if is_new { "created" } else { "present" });
    Ok(())
}

/// Watches the pods and prints each change until all are ready.
fn follow(data_dir: &Path, begun: Instant) -> Result<()> {
    let path = format!(
        "/api/v1/namespaces/default/pods?watch=true&labelSelector=app%3Dcounter&timeoutSeconds={WATCH_SECONDS}"
    );
    let watch = Client::new(data_dir).open(&path)?;
    let (mut ready, mut said) = (std::collections::BTreeSet::new(), std::collections::BTreeMap::new());
    for line in BufReader::new(watch).lines() {
        let event: Value = serde_json::from_str(&line.context("read the watch")?).context("read the watch")?;
        let pod = &event["object"];
        let name = pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let step = step(pod);
        if said.insert(name.clone(), step.clone()).as_ref() != Some(&step) {
            tell!("{:>5} ms {name} {step}", begun.elapsed().as_millis());
        }
        if step == "ready" {
            ready.insert(name);
        }
        if ready.len() == 3 {
            return Ok(());
        }
    }
    bail!("the pods were not ready within {WATCH_SECONDS} s; `stead why statefulset/counter` tells why")
}

fn step(pod: &Value) -> String {
    let conditions = || pod["status"]["conditions"].as_array().into_iter().flatten();
    if conditions().any(|c| c["type"] == "Ready" && c["status"] == "True") {
        return "ready".into();
    }
    let waiting = pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].as_str();
    let bound = pod["spec"]["nodeName"].as_str();
    match (waiting, bound) {
        (Some(reason), _) => reason.into(),
        (None, Some(node)) if pod["status"]["phase"] == "Pending" => format!("bound to {node}"),
        (None, None) => "created".into(),
        (None, Some(_)) => pod["status"]["phase"].as_str().unwrap_or("Pending").to_lowercase(),
    }
}
