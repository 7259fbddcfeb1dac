//! Why a pod is not ready.

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_control::facts::list;
use stead_control::facts::volume::claim_of;
use stead_control::names::{CLAIM, JOB, NODE, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::identity::NOTICE;

use crate::storage::RETAIN;
use crate::{
    Advice, Cluster, PATIENCE_SECONDS, advice, condition, containers, message, note_unless, scheduling, text, with_log,
    workloads,
};

pub fn pod(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let (status, node) = (&value["status"], text(&value["spec"]["nodeName"]));
    match text(&status["phase"]) {
        "Succeeded" => return None,
        "Running" if let Some(advice) = deleted_claim(cluster, pod) => return Some(advice),
        "Failed" => return failed(cluster, pod, value),
        _ if node.is_empty() => return scheduling::unscheduled(cluster, pod, value),
        _ if condition(value, "Ready", "True").is_some() => return containers::first_fault(cluster, pod, value),
        _ => {}
    }
    match cluster.snapshot.find(NODE, "", node) {
        None if status["startTime"].is_string() => advice!(
            "is on node {node}, which was deleted",
            "if its volumes are still on that machine, `stead join` there brings them back"
        ),
        None => advice!("is bound to node {node}, which does not exist", "correct or remove nodeName"),
        Some(found) if condition(&found.value(), "Ready", "True").is_none() => {
            advice!("is on node {node}, which is not ready", "run `stead why node/{node}`")
        }
        Some(_) => match containers::first_fault(cluster, pod, value) {
            // A program crashes when its data is gone.
            Some(fault) => Some(missing_data(cluster, value).unwrap_or(fault)),
            None => waiting(cluster, pod, value),
        },
    }
}

/// Only the removal of its finalizer lets a claim go before its pod.
fn deleted_claim(cluster: &Cluster, pod: &Object) -> Option<Advice> {
    let is_gone = |name: &String| !pod.meta.is_deleting() && cluster.beside(pod, CLAIM, name).is_none();
    let claim = claim_names(pod).into_iter().find(is_gone)?;
    let key = Key::new(CLAIM, &pod.key.namespace, &claim);
    let is_doomed = |volume: &&Arc<Object>| {
        claim_of(volume).as_ref() == Some(&key) && volume.value()["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
    };
    if let Some(volume) = cluster.snapshot.list(VOLUME, "").find(is_doomed).map(|volume| &volume.key.name) {
        return advice!(
            "still runs on claim {claim}, which is gone",
            "its volume goes with the pod; to keep its data for `stead volume adopt`: kubectl patch pv {volume} -p '{RETAIN}'"
        );
    }
    advice!(
        "still runs on claim {claim}, which is gone",
        "delete the pod; `stead status` then leads to a retained volume or a backup"
    )
}

fn missing_data(cluster: &Cluster, value: &Value) -> Option<Advice> {
    let bound = bound_to(value, |key| cluster.snapshot.get(key));
    bound.iter().find_map(|(claim, volume)| crate::storage::missing_data(claim, volume))
}

/// A pod that its controller has made up for needs no attention.
fn failed(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let is_made_up_for = |owner: &Object| {
        owner.key.kind != JOB
            || condition(&owner.value(), "Complete", "True").is_some()
            || workloads::is_superseded(cluster, owner)
    };
    let why = text(&value["status"]["message"]);
    match text(&value["status"]["reason"]) {
        "Evicted" if is_evicted_again(cluster, pod, value) => {
            advice!(
                "was evicted, as were pods before it: {why}",
                "raise the limit in its template, or make room on the node"
            )
        }
        _ if cluster.controller_of(pod).is_some_and(is_made_up_for) => None,
        "" => containers::first_fault(cluster, pod, value),
        "SysctlForbidden" => {
            advice!("has failed: {why}", "allow it with `stead up --allowed-unsafe-sysctls`, and create the pod again")
        }
        "Evicted" if why.contains("resource: memory") || why.contains("MemoryPressure") => {
            advice!("was evicted: {why}", "request the memory that it needs, and create the pod again")
        }
        "Evicted" => advice!("was evicted: {why}", "free the node's disk or raise the limit, and create the pod again"),
        _ => advice!("has failed: {why}", "correct that, and create the pod again"),
    }
}

/// Whether a young pod has met the fate of an earlier one, so that replacing it does not help.
fn is_evicted_again(cluster: &Cluster, pod: &Object, value: &Value) -> bool {
    const YOUNG_SECONDS: i64 = 300;
    let Some(owner) = cluster.controller_of(pod).filter(|owner| owner.key.kind != JOB) else { return false };
    let mut earlier = cluster.pods_of(owner).filter(|one| one.meta.creation_timestamp < pod.meta.creation_timestamp);
    cluster.seconds_since(&value["metadata"]["creationTimestamp"]) < YOUNG_SECONDS
        && owner.value()["spec"]["replicas"] != 0
        && earlier.any(|one| one.value()["status"]["reason"] == "Evicted")
}

fn waiting(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let (namespace, name, status) = (&*pod.key.namespace, &*pod.key.name, &value["status"]);
    let is_running = |container: &&Value| container["state"]["running"].is_object();
    let waited = cluster.seconds_since(&condition(value, "Ready", "False")?["lastTransitionTime"]);
    if waited < PATIENCE_SECONDS {
        return None;
    }
    if !containers::statuses(value).any(|one| is_running(&one)) {
        if let Some(why) = cluster.warning(pod, &["FailedCreatePodSandBox"]) {
            return advice!("cannot be set up: {why}", "run `stead doctor` on its node");
        }
        if let Some(advice) = missing_data(cluster, value) {
            return Some(advice);
        }
        let bound = bound_to(value, |key| cluster.snapshot.get(key));
        return match cluster.warning(pod, &["FailedMount", "FailedAttachVolume"])? {
            why if why.contains("not found") => {
                advice!("waits for a volume: {why}", "create that in namespace {namespace}, or correct the name")
            }
            why if why.contains("Multi-Attach") => {
                advice!(
                    "waits for a volume that another node has: {why}",
                    "use a StatefulSet, or the strategy Recreate"
                )
            }
            why if bound.iter().any(|(_, volume)| volume.meta.annotation(NOTICE).is_some()) => {
                advice!("waits for a volume: {why}", "`stead volume list` shows its copies")
            }
            why => advice!("waits for a volume: {why}", "create or repair what the message names"),
        };
    }
    if let Some(init) =
        list(&status["initContainerStatuses"]).iter().rfind(is_running).filter(|_| status["phase"] == "Pending")
    {
        if waited < 6 * PATIENCE_SECONDS {
            return None;
        }
        let init = text(&init["name"]);
        let advice = advice!(
            "still waits for its init container {init}",
            "give it restartPolicy: Always if it never ends, or see what it waits for: kubectl -n {namespace} logs {name} -c {init}"
        );
        return note_unless(
            containers::seems_endless(cluster, pod, value, init, waited),
            with_log(advice, init, false),
        );
    }
    if condition(value, "ContainersReady", "True").is_some() {
        let why = message(value, "Ready", "False")?;
        return advice!("is not ready: {why}", "check the controller of that readiness gate");
    }
    let why = cluster.warning(pod, &["Unhealthy"]).filter(|why| !why.starts_with("Startup"))?;
    let mut next = String::from("compare the probe with what the program serves");
    if let Some(sockets) = cluster.observer.listeners(pod) {
        next += &format!("; it listens on: {}", crate::joined(sockets.iter().map(|one| one.address.to_string())));
        if sockets.is_empty() && why.contains("connection refused") {
            next = "its program has opened no port at all; see what it waits for".into();
        }
    }
    let unready = containers::statuses(value).find(|one| is_running(one) && one["ready"] != true)?;
    with_log(advice!("is not ready: {why}", "{next}"), text(&unready["name"]), false)
}

/// Whether an init container that names this host has been running for a while.
pub fn awaits_host(cluster: &Cluster, value: &Value, host: &str) -> bool {
    let mut all = list(&value["spec"]["initContainers"]).iter().zip(list(&value["status"]["initContainerStatuses"]));
    all.any(|(spec, status)| {
        let since = &status["state"]["running"]["startedAt"];
        spec["restartPolicy"] != "Always"
            && since.is_string()
            && cluster.seconds_since(since) >= 3 * PATIENCE_SECONDS
            && spec.to_string().contains(host)
    })
}

pub fn claim_names(pod: &Object) -> Vec<String> {
    stead_kinds::pod::references(&pod.view())
        .into_iter()
        .filter(|(kind, _)| *kind == CLAIM)
        .map(|(_, name)| name)
        .collect()
}
