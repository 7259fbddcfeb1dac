//! The pods of each StatefulSet as `stead status` shows them, with the reason why one does not run.

use std::collections::BTreeMap;

use serde::Serialize;
use stead_json::Value;

#[derive(Serialize)]
pub struct Ordinal<'a> {
    pub name: &'a str,
    pub state: &'a str,
    pub role: Option<&'a str>,
    pub revision: &'a str,
    pub updated: bool,
    pub restarts: u64,
    pub node: Option<&'a str>,
    pub claims: Vec<&'a str>,
    pub problem: Option<String>,
}

/// Each set of a list with its pods in order.
pub fn of_sets<'a>(sets: &'a Value, pods: &'a Value) -> Vec<(&'a Value, Vec<Ordinal<'a>>)> {
    let mut found: Vec<(&Value, Vec<Ordinal>)> = list(&sets["items"]).map(|set| (set, Vec::new())).collect();
    let places: BTreeMap<&str, usize> =
        list(&sets["items"]).map(|set| text(&set["metadata"]["uid"])).zip(0..).collect();
    for pod in list(&pods["items"]) {
        if let Some(place) = list(&pod["metadata"]["ownerReferences"]).find_map(|owner| places.get(text(&owner["uid"])))
        {
            let (set, ordinals) = &mut found[*place];
            ordinals.push(ordinal(set, pod));
        }
    }
    found.iter_mut().for_each(|(_, ordinals)| ordinals.sort_by_key(|one| (one.name.len(), one.name)));
    found
}

fn ordinal<'a>(set: &Value, pod: &'a Value) -> Ordinal<'a> {
    let labels = &pod["metadata"]["labels"];
    let leader = set["metadata"]["annotations"]["stead.local/leader-label"].as_str().unwrap_or("role");
    let (state, problem) = state(pod);
    Ordinal {
        name: text(&pod["metadata"]["name"]),
        state,
        role: leader.split(['=', '!', ',', ' ']).next().and_then(|key| labels[key].as_str()),
        revision: text(&labels["controller-revision-hash"]),
        updated: labels["controller-revision-hash"] == set["status"]["updateRevision"],
        restarts: containers(pod).filter_map(|one| one["restartCount"].as_u64()).sum(),
        node: pod["spec"]["nodeName"].as_str(),
        claims: list(&pod["spec"]["volumes"])
            .filter_map(|one| one["persistentVolumeClaim"]["claimName"].as_str())
            .collect(),
        problem,
    }
}

fn state(pod: &Value) -> (&str, Option<String>) {
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        return ("Stopping", None);
    }
    for container in containers(pod) {
        let (name, waiting, last) =
            (text(&container["name"]), &container["state"]["waiting"], &container["lastState"]["terminated"]);
        let (reason, message) = (text(&waiting["reason"]), text(&waiting["message"]));
        let problem = match reason {
            "" | "ContainerCreating" | "PodInitializing" => continue,
            "CrashLoopBackOff" if last["reason"] == "OOMKilled" => {
                format!("runs out of memory in container {name}; raise its limit")
            }
            "CrashLoopBackOff" => {
                format!("keeps crashing: container {name} exited with code {}; read its log", last["exitCode"])
            }
            _ if reason.contains("Image") => {
                format!("cannot get its image: {message}; correct the name, roll back, or load the image")
            }
            _ => format!("cannot start container {name}: {message}"),
        };
        return (reason, Some(problem));
    }
    let condition = |name: &str, status: &str| {
        list(&pod["status"]["conditions"]).find(|one| one["type"] == name && one["status"] == status)
    };
    if let Some(message) = condition("PodScheduled", "False").map(|one| text(&one["message"])) {
        let what = if message.to_lowercase().contains("volume") { "waits for its volume" } else { "fits on no node" };
        return ("Unschedulable", Some(format!("{what}: {message}")));
    }
    match text(&pod["status"]["phase"]) {
        _ if condition("Ready", "True").is_some() => ("Ready", None),
        "Running" => ("NotReady", None),
        "Pending" => ("Starting", None),
        phase => (phase, None),
    }
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    list(&pod["status"]["initContainerStatuses"]).chain(list(&pod["status"]["containerStatuses"]))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
