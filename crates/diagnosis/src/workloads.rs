//! Why a workload has no pods, or makes no progress. What is wrong with a pod is a finding of the pod.

use stead_api::{KindName, Object};
use stead_control::facts::{has_final_phase, list, rejection};
use stead_control::names::{NODE, POD, REPLICA_SET, SERVICE};
use stead_json::Value;
use stead_kinds::workload::dependency::{self, Dependency};

use crate::{Advice, Cluster, PATIENCE_SECONDS, advice, condition, containers, labels, message, note_unless, text};

/// Runs of a CronJob that overlap this much pile up.
const OVERLAP_MIN: usize = 3;

fn refused(why: &str) -> Option<Advice> {
    let why = why.split_once("is forbidden: ").map_or(why, |(_, cause)| cause);
    let next = if why.contains("serviceaccount") {
        "create it, or correct serviceAccountName"
    } else if why.contains("must specify") {
        "add those to the template's resources"
    } else if why.contains("quota") {
        "lower replicas or requests, or raise the ResourceQuota"
    } else if why.contains("PodSecurity") {
        "set those fields in the template's securityContext"
    } else if why.contains("failed calling webhook") {
        "start that webhook, or delete its configuration"
    } else if why.contains("pvc ") && why.contains("is being deleted") {
        "it goes on when that claim is gone"
    } else {
        "correct the template, or what the message names"
    };
    advice!("cannot create pods: {why}", "{next}")
}

/// For kinds that tell of it in Events only. It counts until a creation succeeds.
fn last_refusal(cluster: &Cluster, workload: &Object) -> Option<Advice> {
    let last = cluster.event(workload, |event| text(&event["reason"]).ends_with("Create"));
    refused(&cluster.warning(workload, &["FailedCreate"]).filter(|why| Some(why) == last.as_ref())?)
}

/// The newest pod of a workload that a node has rejected. Such pods come and go, so the finding is the workload's.
fn rejected(cluster: &Cluster, workload: &Object) -> Option<Advice> {
    let finished = owned(cluster, workload, POD).filter(|pod| has_final_phase(pod));
    let pod = finished.filter(|pod| rejection(&pod.view()).is_some()).max_by_key(|pod| pod.meta.creation_timestamp)?;
    let why = rejection(&pod.view())?.to_owned();
    let value = pod.value();
    let node = text(&value["spec"]["nodeName"]);
    let reason = text(&value["status"]["reason"]);
    let next = match reason {
        "SysctlForbidden" => "remove the sysctl, or add it to the node's allowedUnsafeSysctls",
        _ => "correct the template or the node",
    };
    advice!("has its pods rejected by node {node} ({reason}): {why}", "{next}")
}

fn owned<'a>(cluster: &Cluster<'a>, owner: &Object, kind: KindName) -> impl Iterator<Item = &'a Object> {
    let all = cluster.snapshot.owned(&owner.meta.uid).map(|one| &**one);
    all.filter(move |one| one.key.kind == kind && one.key.namespace == owner.key.namespace)
}

/// A ReplicaSet keeps some rejected pods. They explain nothing once it has replaced them.
fn rejected_replicas(cluster: &Cluster, set: &Object) -> Option<Advice> {
    let value = set.value();
    let is_short = value["status"]["replicas"].as_u64().unwrap_or(0) < value["spec"]["replicas"].as_u64()?;
    if is_short { rejected(cluster, set) } else { None }
}

pub fn replicas(cluster: &Cluster, workload: &Object, value: &Value) -> Option<Advice> {
    // A Deployment repeats the conditions of its ReplicaSets.
    if cluster.controller_of(workload).is_some() {
        return None;
    }
    let mut sets = owned(cluster, workload, REPLICA_SET).chain([workload]);
    message(value, "ReplicaFailure", "True")
        .and_then(refused)
        .or_else(|| sets.find_map(|set| rejected_replicas(cluster, set)))
        .or_else(|| stuck(value))
}

fn stuck(value: &Value) -> Option<Advice> {
    condition(value, "Progressing", "False").filter(|one| one["reason"] == "ProgressDeadlineExceeded")?;
    advice!("has not finished its rollout in time", "correct its new pods, or go back with `kubectl rollout undo`")
}

/// The dependencies of a workload that has not started. Once it runs, it no longer needs them.
pub fn awaited(cluster: &Cluster, workload: &Object, value: &Value) -> Vec<Dependency> {
    let all = dependency::of(workload);
    if all.is_empty() || !dependency::is_workload(workload.key.kind) || value["spec"]["replicas"] == 0 {
        return Vec::new();
    }
    let has_started = value["status"]["startTime"].is_string()
        || [POD, REPLICA_SET].into_iter().any(|kind| owned(cluster, workload, kind).next().is_some());
    if has_started { Vec::new() } else { all }
}

/// To wait for a dependency is no fault, unless the wait cannot end.
pub fn dependencies(cluster: &Cluster, workload: &Object, value: &Value) -> Option<Advice> {
    if cluster.is_new(value) {
        return None;
    }
    for one in awaited(cluster, workload, value) {
        let Some(found) = cluster.snapshot.get(&one.key) else {
            return advice!("waits for {one}, which does not exist", "create it, or correct stead.local/depends-on");
        };
        if one.condition.is_none() && condition(&found.value(), "Failed", "True").is_some() {
            return advice!("waits for {one}, which has failed", "repair that first");
        }
    }
    None
}

pub fn stateful_set(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    if let Some(advice) = rejected(cluster, set) {
        return Some(advice);
    }
    let progress = list(&value["status"]["conditions"]).iter().find(|one| one["type"] == "Progressing")?;
    if let Some(why) = message(value, "RolledBack", "True") {
        return advice!("made no progress: {why}", "correct it before you apply it again");
    }
    if progress["reason"] == "WaitingForDependency" {
        return None;
    }
    let is_short = value["status"]["replicas"].as_u64().unwrap_or(0) < value["spec"]["replicas"].as_u64()?;
    last_refusal(cluster, set).filter(|_| is_short).or_else(|| stuck(value)).or_else(|| {
        let is_current = |event: &Value| {
            event["type"] == "Warning" && text(&event["lastTimestamp"]) >= text(&progress["lastTransitionTime"])
        };
        let why = cluster.event(set, is_current).filter(|_| condition(value, "RolloutComplete", "True").is_none())?;
        advice!("is held up: {why}", "read the set's Events")
    })
}

/// Members that wait for each other never become ready if a name or the next pod depends on readiness.
pub fn awaited_peers(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    let spec = &value["spec"];
    let is_unready = |pod: &Object| {
        let value = pod.value();
        let since = condition(&value, "Ready", "False").map(|one| cluster.seconds_since(&one["lastTransitionTime"]));
        since >= Some(3 * PATIENCE_SECONDS)
            && containers::statuses(&value).any(|one| one["state"]["running"].is_object())
    };
    let name = &owned(cluster, set, POD).find(|pod| is_unready(pod))?.key.name;
    let template = spec["template"].to_string();
    let made = value["status"]["replicas"].as_u64()?;
    let next = format!("{}-{}", set.key.name, made + spec["ordinals"]["start"].as_u64().unwrap_or(0));
    if spec["podManagementPolicy"] != "Parallel" && made < spec["replicas"].as_u64()? && template.contains(&next) {
        let advice = advice!(
            "creates {next} only when {name} is ready, and its template names {next}",
            "if they wait for each other, use podManagementPolicy: Parallel, and publishNotReadyAddresses in the Service"
        );
        return note_unless(false, advice);
    }
    let service = text(&spec["serviceName"]);
    let found = cluster.beside(set, SERVICE, service).filter(|one| cluster.is_visible(one))?;
    if found.value()["spec"]["publishNotReadyAddresses"] == true || !template.contains(&format!(".{service}")) {
        return None;
    }
    let advice = advice!(
        "names its own members, and {name}.{service} resolves only once that pod is ready",
        "if they wait for each other, set publishNotReadyAddresses in the Service {service}"
    );
    note_unless(false, advice)
}

pub fn daemon_set(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    let [wanted, made] =
        ["desiredNumberScheduled", "currentNumberScheduled"].map(|field| value["status"][field].as_u64().unwrap_or(0));
    // Charts bring sets for other systems, which select no node on purpose.
    let selector = &value["spec"]["template"]["spec"]["nodeSelector"];
    if wanted == 0
        && awaited(cluster, set, value).is_empty()
        && !cluster.is_new(value)
        && selector["kubernetes.io/os"] != "windows"
    {
        // A set may wait for special nodes. Only taints or a typing error keep it from nodes that it selects.
        let pairs = || selector.as_object().into_iter().flatten();
        let mut nodes = cluster.snapshot.list(NODE, "");
        let selects_some = value["spec"]["template"]["spec"]["affinity"]["nodeAffinity"].is_null()
            && nodes.any(|node| {
                pairs()
                    .all(|(key, value)| node.meta.label(key).is_some_and(|own| own.eq_ignore_ascii_case(text(value))))
            });
        let selector = labels(selector);
        let advice = advice!(
            "runs on no node (its nodeSelector: {selector})",
            "correct the selector, label a node, or add tolerations for the nodes' taints"
        );
        return note_unless(selects_some, advice);
    }
    last_refusal(cluster, set).filter(|_| made < wanted).or_else(|| rejected(cluster, set))
}

/// Whether the CronJob of a Job has succeeded since.
pub fn is_superseded(cluster: &Cluster, job: &Object) -> bool {
    let success =
        cluster.controller_of(job).and_then(|owner| text(&owner.value()["status"]["lastSuccessfulTime"]).parse().ok());
    success > job.meta.creation_timestamp
}

pub fn job(cluster: &Cluster, job: &Object, value: &Value) -> Option<Advice> {
    let Some(failure) = condition(value, "Failed", "True") else {
        return last_refusal(cluster, job).filter(|_| condition(value, "Complete", "True").is_none());
    };
    let (why, seconds) = (text(&failure["message"]), &value["spec"]["activeDeadlineSeconds"]);
    match text(&failure["reason"]) {
        _ if is_superseded(cluster, job) => None,
        "DeadlineExceeded" => {
            advice!("was stopped after its activeDeadlineSeconds of {seconds}", "raise that, and create the Job anew")
        }
        _ if owned(cluster, job, POD).next().is_some() => {
            advice!("has failed: {why}", "correct what made its pods fail, and create it anew")
        }
        _ => advice!(
            "has failed: {why}",
            "its pods and their logs are gone; create it anew with restartPolicy: Never, which keeps them"
        ),
    }
}

pub fn cron_job(cluster: &Cluster, cron_job: &Object, value: &Value) -> Option<Advice> {
    match list(&value["status"]["active"]).len() {
        count @ OVERLAP_MIN.. => {
            advice!("has {count} Jobs at once", "see why they do not end, and set concurrencyPolicy: Forbid")
        }
        _ => last_refusal(cluster, cron_job),
    }
}

pub fn autoscaler(cluster: &Cluster, _: &Object, value: &Value) -> Option<Advice> {
    if let Some(why) = message(value, "AbleToScale", "False").filter(|_| !cluster.is_new(value)) {
        return advice!("cannot scale: {why}", "correct scaleTargetRef");
    }
    let inactive = condition(value, "ScalingActive", "False").filter(|one| one["reason"] != "ScalingDisabled")?;
    match text(&inactive["message"]) {
        why if why.contains("missing request") => {
            advice!("cannot compute a utilization: {why}", "give each container resources.requests")
        }
        // New pods have no measurements yet.
        _ if cluster.seconds_since(&inactive["lastTransitionTime"]) < 12 * PATIENCE_SECONDS => None,
        why => advice!("gets no measurements: {why}", "check its pods and the name of its metric"),
    }
}
