//! `--wait`: until the nodes and all workloads are ready. If they are not in time, the findings say why.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use jiff::Timestamp;
use stead_cli::flags::{Wait, WaitFor};
use stead_client::Client;
use stead_client::routes::status::Status;
use stead_json::Value;

use crate::commands::status::condition;
use crate::commands::why;
use crate::complain;

pub const TIMEOUT: Duration = Duration::from_secs(300);
/// A container without a probe is ready from its start, also if it crashes a moment later. Its start time has whole
/// seconds, so it runs for at least two.
const LASTING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(25);
const WORKLOADS: [&str; 7] = [
    "/apis/batch/v1/jobs",
    "/apis/apps/v1/statefulsets",
    "/apis/apps/v1/deployments",
    "/apis/apps/v1/replicasets",
    "/apis/apps/v1/daemonsets",
    "/api/v1/replicationcontrollers",
    "/api/v1/pods",
];

pub fn as_asked(data_dir: &Path, asked: &Wait) -> Result<()> {
    let Some(what) = asked.wait.filter(|what| *what != WaitFor::Nothing) else { return Ok(()) };
    let begun = Instant::now();
    let timeout = asked.wait_timeout.unwrap_or(TIMEOUT);
    let failure = loop {
        let look = Instant::now();
        let (name, patience) = match first_unready(data_dir, what) {
            Ok(None) => return Ok(()),
            Ok(Some(Unready::Waiting(name))) => (name, timeout),
            Ok(Some(Unready::JustStarted(name))) => (name, timeout + LASTING),
            Err(error) => break format!("{error:#}"),
        };
        if begun.elapsed() >= patience {
            break format!("{name} was not ready within {} s", timeout.as_secs());
        }
        std::thread::sleep(PAUSE.max(look.elapsed() * 4));
    };
    why::sentences(&Client::new(data_dir).findings()?).iter().for_each(|line| complain!("problem   {line}"));
    super::evidence::print_failed_logs(data_dir);
    bail!(failure)
}

enum Unready {
    Waiting(String),
    JustStarted(String),
}

fn starts(pod: &Value) -> impl Iterator<Item = Timestamp> {
    let containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    containers.filter_map(|one| one["state"]["running"]["startedAt"].as_str()?.parse().ok())
}

fn has_just_started(pod: &Value) -> bool {
    pod["metadata"]["ownerReferences"][0]["kind"] != "Job"
        && starts(pod).any(|start| stead_io::clock::now().duration_since(start).unsigned_abs() < LASTING)
}

/// After a power cut, a pod's status says that it runs until its node has reported again.
fn has_stale_status(pod: &Value, server: &Status) -> bool {
    let since = server.containers_since.get(pod["spec"]["nodeName"].as_str().unwrap_or_default()).copied();
    condition(pod, "Ready") && starts(pod).any(|start| Some(start.as_second()) < since)
}

fn first_unready(data_dir: &Path, what: WaitFor) -> Result<Option<Unready>> {
    let client = Client::new(data_dir);
    let server = client.status()?;
    let expected: usize =
        ["--nodes", "--fake-nodes"].iter().filter_map(|flag| server.setting(flag)?.parse::<usize>().ok()).sum();
    if client.list::<Value>("/api/v1/nodes")?.iter().filter(|node| condition(node, "Ready")).count() < expected {
        return Ok(Some(Unready::Waiting("a node".into())));
    }
    for path in WORKLOADS.iter().filter(|_| what == WaitFor::Workloads) {
        let kind = path.rsplit('/').next().unwrap_or_default().trim_end_matches('s');
        let mut all: Vec<Value> = client.list(path)?;
        all.retain(|one| one["metadata"]["deletionTimestamp"].is_null());
        let name_of = |object: &Value| {
            let [namespace, name] =
                ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
            format!("{kind} {namespace}/{name}")
        };
        if let Some(object) = all.iter().find(|one| !is_ready(kind, one) || has_stale_status(one, &server)) {
            if condition(object, "Failed") || object["status"]["phase"] == "Failed" {
                bail!("{} has failed", name_of(object));
            }
            return Ok(Some(Unready::Waiting(name_of(object))));
        }
        if let Some(pod) = all.iter().find(|one| has_just_started(one)) {
            return Ok(Some(Unready::JustStarted(name_of(pod))));
        }
    }
    Ok(None)
}

fn is_ready(kind: &str, object: &Value) -> bool {
    let (spec, status, owner) = (&object["spec"], &object["status"], &object["metadata"]["ownerReferences"][0]["kind"]);
    let (count, strategy) = (|value: &Value| value.as_u64().unwrap_or(0), &spec["updateStrategy"]);
    let has_all = |wanted: &Value, ready: &str, updated: &str| {
        let is_held = strategy["type"] == "OnDelete" || spec["paused"] == true;
        count(&status[ready]) >= count(wanted)
            && (is_held || count(&status[updated]) + count(&strategy["rollingUpdate"]["partition"]) >= count(wanted))
    };
    match kind {
        "job" => condition(object, "Complete") || spec["suspend"] == true || *owner == "CronJob",
        "pod" if status["phase"] == "Failed" => !owner.is_null(),
        "pod" => condition(object, "Ready") || status["phase"] == "Succeeded" || *owner == "Job",
        _ if count(&status["observedGeneration"]) < count(&object["metadata"]["generation"]) => false,
        "daemonset" => has_all(&status["desiredNumberScheduled"], "numberAvailable", "updatedNumberScheduled"),
        "statefulset" | "deployment" => has_all(&spec["replicas"], "availableReplicas", "updatedReplicas"),
        _ => has_all(&spec["replicas"], "availableReplicas", "replicas"),
    }
}
