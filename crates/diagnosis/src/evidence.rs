//! What objects of any kind say about themselves: Warnings, conditions, failed runs, and waits by design.

use std::collections::BTreeSet;

use stead_api::Object;
use stead_control::facts::{has_final_phase, list};
use stead_control::names::*;
use stead_json::Value;

use crate::{
    Advice, Cluster, PATIENCE_SECONDS, advice, condition, containers, is_ready, joined, text, with_log, workloads,
};

/// An Event that keeps repeating is written only every few minutes.
const RECENT_SECONDS: i64 = 600;
const WARNINGS_MAX: usize = 3;
/// A condition whose type ends like this should be true.
const GOOD: [&str; 10] = [
    "Ready",
    "Available",
    "Healthy",
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Established",
    "Synced",
    "Active",
    "Allowed",
];
/// A condition whose type ends like this should be false.
const BAD: [&str; 9] =
    ["Failed", "Failure", "Error", "Degraded", "Stalled", "Conflicted", "Pressure", "Unavailable", "Pending"];
/// These conditions are false in normal operation, or only repeat another one.
const NEUTRAL: [&str; 8] = [
    "ContainersReady",
    "Initialized",
    "PodReadyToStartContainers",
    "PodScheduled",
    "RolloutComplete",
    "ScalingLimited",
    "Suspended",
    "DisruptionTarget",
];

pub struct Sign {
    pub advice: Advice,
    /// Whether it shows a present fault. Otherwise it is over, or may be part of a normal start.
    pub is_fault: bool,
}

impl Sign {
    fn new(object: &Object, what: String, is_fault: bool) -> Sign {
        let key = &object.key;
        let scope = if key.namespace.is_empty() { String::new() } else { format!(" -n {}", key.namespace) };
        let next = format!("see more with: kubectl{scope} describe {} {}", key.kind, key.name);
        Sign { advice: Advice { what, next, log: None, may_be_intended: false }, is_fault }
    }
}

pub fn signs(cluster: &Cluster, object: &Object, value: &Value) -> Vec<Sign> {
    let mut all = warnings(cluster, object, value);
    match intended_wait(cluster, object, value) {
        Some(what) => all.push(Sign::new(object, what, false)),
        None if object.key.kind == POD => all.extend(of_pod(cluster, object, value)),
        None => all.extend(conditions(cluster, object, value)),
    }
    if cluster.is_new(value) || object.meta.is_deleting() {
        for sign in &mut all {
            sign.is_fault = false;
        }
    }
    all
}

fn time_of(event: &Value) -> &Value {
    let times = [&event["series"]["lastObservedTime"], &event["lastTimestamp"], &event["eventTime"]];
    times.into_iter().find(|time| time.is_string()).unwrap_or(&event["metadata"]["creationTimestamp"])
}

fn warnings(cluster: &Cluster, object: &Object, value: &Value) -> Vec<Sign> {
    // A tenant can write an Event about any object, but only into the tenant's own namespace.
    let home = if object.key.namespace.is_empty() { "default" } else { &*object.key.namespace };
    let about = |uid: &str| cluster.snapshot.indexed(EVENT, &format!("involvedObject.uid={uid}"));
    let mut events: Vec<_> = about(&object.meta.uid).collect();
    if object.key.kind == NODE {
        events.extend(about(&object.key.name));
    }
    events.retain(|event| *event.key.namespace == *home);
    events.sort_by_key(|event| event.revision());
    let mut all = Vec::new();
    let mut reasons = BTreeSet::new();
    let mut has_progressed = false;
    for event in events.iter().rev().map(|event| event.value()) {
        let age = cluster.seconds_since(time_of(&event)).max(0);
        let reason = text(&event["reason"]);
        if event["type"] != "Warning" {
            has_progressed = true;
        } else if age <= RECENT_SECONDS && all.len() < WARNINGS_MAX && reasons.insert(reason.to_owned()) {
            let what = format!("had the Warning {reason} {age} s ago: {}", text(&event["message"]));
            all.push(Sign::new(object, what, !has_progressed && still_holds(object, value, &event)));
        }
    }
    all
}

/// Nothing withdraws a Warning, so the object's state has to show whether it is over.
fn still_holds(object: &Object, value: &Value, event: &Value) -> bool {
    let status = &value["status"];
    let is_later_edit = |entry: &Value| entry["subresource"].is_null() && text(&entry["time"]) > text(time_of(event));
    if list(&value["metadata"]["managedFields"]).iter().any(is_later_edit) {
        return false;
    }
    match object.key.kind {
        // Probes fail during a normal start, and have rules of their own.
        POD => !is_ready(value) && !has_final_phase(object) && event["reason"] != "Unhealthy",
        STATEFUL_SET | DEPLOYMENT | REPLICA_SET | REPLICATION_CONTROLLER => {
            status["readyReplicas"].as_u64().unwrap_or(0) < value["spec"]["replicas"].as_u64().unwrap_or(0)
        }
        DAEMON_SET => status["numberReady"] != status["desiredNumberScheduled"],
        CLAIM => !stead_control::facts::matching::is_ready(object),
        SERVICE => value["spec"]["type"] == "LoadBalancer" && list(&status["loadBalancer"]["ingress"]).is_empty(),
        // These end when another object comes or goes, which the rules see.
        INGRESS => event["reason"] != "Missing" && !text(&event["message"]).contains("older Ingress"),
        // The rules read their present state from their conditions.
        NODE | AUTOSCALER | JOB => false,
        _ => {
            let is_done = matches!(text(&status["phase"]), "Ready" | "Bound" | "Succeeded" | "Completed");
            !is_done && !is_ready(value) && status["readyToUse"] != true
        }
    }
}

fn conditions(cluster: &Cluster, object: &Object, value: &Value) -> Vec<Sign> {
    let status = &value["status"];
    // The rules of a kind know better when one of its conditions is a fault.
    let has_rules = crate::kinds().contains(&object.key.kind) || object.key.kind == DISRUPTION_BUDGET;
    let parts = list(&status["parents"]).iter().chain(list(&status["listeners"])).chain([status]);
    let mut all = Vec::new();
    for one in parts.flat_map(|part| list(&part["conditions"])) {
        let name = text(&one["type"]);
        let is_bad = BAD.iter().any(|end| name.ends_with(end));
        let state = if is_bad { "True" } else { "False" };
        if one["status"] != state || NEUTRAL.contains(&name) {
            continue;
        }
        let is_known = is_bad || GOOD.iter().any(|end| name.ends_with(end));
        let has_lasted = cluster.seconds_since(&one["lastTransitionTime"]) >= PATIENCE_SECONDS;
        let what = format!(
            "has the condition {name}={state}: {}",
            one["message"].as_str().filter(|why| !why.is_empty()).unwrap_or(text(&one["reason"]))
        );
        all.push(Sign::new(object, what, is_known && has_lasted && !has_rules));
    }
    if status["phase"] == "Failed" {
        all.push(Sign::new(object, format!("has failed: {}", text(&status["message"])), !has_rules));
    }
    all
}

fn of_pod(cluster: &Cluster, pod: &Object, value: &Value) -> Vec<Sign> {
    if value["status"]["phase"] == "Succeeded" || pod.meta.is_deleting() {
        return Vec::new();
    }
    let mut all: Vec<Sign> =
        containers::statuses(value).filter_map(|status| failed_run(cluster, pod, status)).collect();
    if !all.is_empty() {
        return all;
    }
    let starting = containers::statuses(value).find(|one| one["state"]["running"].is_object() && one["ready"] != true);
    if let Some(status) = starting {
        let name = text(&status["name"]);
        let seconds = cluster.seconds_since(&status["state"]["running"]["startedAt"]);
        let advice = advice!("is still starting: container {name} has run for {seconds} s", "wait for it");
        all.extend(with_log(advice, name, false).map(|advice| Sign { advice, is_fault: false }));
    } else if let Some(refusal) = condition(value, "PodScheduled", "False") {
        all.push(Sign::new(pod, format!("has no node yet: {}", text(&refusal["message"])), false));
    } else {
        all.extend(conditions(cluster, pod, value));
    }
    all
}

/// A container that crashes after a while looks healthy for most of the time.
fn failed_run(cluster: &Cluster, pod: &Object, status: &Value) -> Option<Sign> {
    let name = text(&status["name"]);
    let is_running = status["state"]["running"].is_object();
    let end = status["state"].get("terminated").or(status["lastState"].get("terminated"))?;
    let code = end["exitCode"].as_i64().filter(|code| *code != 0 || is_running)?;
    let age = cluster.seconds_since(&end["finishedAt"]);
    if is_running && age > RECENT_SECONDS {
        return None;
    }
    let restarts = status["restartCount"].as_u64().unwrap_or(0);
    let last_run = cluster.seconds_since(&end["startedAt"]).saturating_sub(age);
    let this_run = cluster.seconds_since(&status["state"]["running"]["startedAt"]);
    // After `stead down` or a reboot, a pod gets a new sandbox.
    let has_new_sandbox =
        |event: &Value| event["reason"] == "SandboxChanged" && text(&event["lastTimestamp"]) > text(&end["startedAt"]);
    let was_stopped = containers::AFTER_SIGNAL.contains(&code) && cluster.event(pod, has_new_sandbox).is_some();
    let is_repeated = restarts > 1 && last_run < RECENT_SECONDS && this_run <= last_run + 1;
    let is_fault = is_repeated && end["reason"] == "Error" && !was_stopped;
    let ended = if code == 0 || was_stopped { "stopped" } else { "crashed" };
    let advice = advice!(
        "{ended} {age} s ago: container {name} exited with code {code} (restarts: {restarts})",
        "if nobody has stopped it, correct what the log of that run reports"
    );
    Some(Sign { advice: with_log(advice, name, is_running)?, is_fault })
}

/// Says what an object waits for because its owner has asked for that.
fn intended_wait(cluster: &Cluster, object: &Object, value: &Value) -> Option<String> {
    let spec = &value["spec"];
    let status = &value["status"];
    let awaited = workloads::awaited(cluster, object, value);
    if !awaited.is_empty() {
        return Some(format!("starts after {}", joined(awaited.iter().map(ToString::to_string))));
    }
    let is_outdated = status["updatedReplicas"].as_u64().unwrap_or(0) < status["replicas"].as_u64().unwrap_or(0);
    let partition = spec["updateStrategy"]["rollingUpdate"]["partition"].as_u64().unwrap_or(0);
    let gates = list(&spec["schedulingGates"]);
    Some(match object.key.kind {
        JOB | CRON_JOB if spec["suspend"] == true => "is suspended, and starts nothing until suspend is false".into(),
        DEPLOYMENT if spec["paused"] == true => "is paused, and rolls out nothing until it is resumed".into(),
        DEPLOYMENT | STATEFUL_SET if spec["replicas"] == 0 => "is scaled to zero".into(),
        STATEFUL_SET if is_outdated && spec["updateStrategy"]["type"] == "OnDelete" => {
            "has the strategy OnDelete, so its pods keep the old template until they are deleted".into()
        }
        STATEFUL_SET if is_outdated && partition > 0 => {
            format!("keeps the old template in the pods below its partition of {partition}")
        }
        POD if !gates.is_empty() => {
            format!("waits for its scheduling gates: {}", joined(gates.iter().map(|one| text(&one["name"]).to_owned())))
        }
        CLAIM if status["phase"] == "Pending" => {
            cluster.event(object, |event| event["reason"] == "WaitForFirstConsumer")?;
            "gets its volume when a pod that uses it is scheduled".into()
        }
        _ => return None,
    })
}
