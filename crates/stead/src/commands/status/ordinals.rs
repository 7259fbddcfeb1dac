//! The pods of each StatefulSet as `stead status` shows them, with the reason why one does not run.

use std::collections::BTreeMap;

use serde::Serialize;
use stead_client::routes::findings::Finding;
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
pub fn of_sets<'a>(sets: &'a Value, pods: &'a Value, findings: &[Finding]) -> Vec<(&'a Value, Vec<Ordinal<'a>>)> {
    let problems: BTreeMap<&str, String> = findings
        .iter()
        .filter_map(|one| Some((one.uids.first()?.as_str(), format!("{}; {}", one.what, one.next))))
        .collect();
    let mut found: Vec<(&Value, Vec<Ordinal>)> = list(&sets["items"]).map(|set| (set, Vec::new())).collect();
    let places: BTreeMap<&str, usize> =
        list(&sets["items"]).map(|set| text(&set["metadata"]["uid"])).zip(0..).collect();
    for pod in list(&pods["items"]) {
        if let Some(place) = list(&pod["metadata"]["ownerReferences"]).find_map(|owner| places.get(text(&owner["uid"])))
        {
            let (set, ordinals) = &mut found[*place];
            ordinals.push(ordinal(set, pod, problems.get(text(&pod["metadata"]["uid"])).cloned()));
        }
    }
    found.iter_mut().for_each(|(_, ordinals)| ordinals.sort_by_key(|one| (one.name.len(), one.name)));
    found
}

fn ordinal<'a>(set: &Value, pod: &'a Value, problem: Option<String>) -> Ordinal<'a> {
    let labels = &pod["metadata"]["labels"];
    let leader = set["metadata"]["annotations"]["stead.local/leader-label"].as_str().unwrap_or("role");
    let state = state(pod);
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

fn state(pod: &Value) -> &str {
    let mut reasons = containers(pod).map(|container| text(&container["state"]["waiting"]["reason"]));
    let has = |name: &str, status: &str| {
        list(&pod["status"]["conditions"]).any(|one| one["type"] == name && one["status"] == status)
    };
    match (
        reasons.find(|reason| !["", "ContainerCreating", "PodInitializing"].contains(reason)),
        text(&pod["status"]["phase"]),
    ) {
        _ if !pod["metadata"]["deletionTimestamp"].is_null() => "Stopping",
        (Some(reason), _) => reason,
        _ if has("PodScheduled", "False") => "Unschedulable",
        _ if has("Ready", "True") => "Ready",
        (_, "Running") => "NotReady",
        (_, "Pending") => "Starting",
        (_, phase) => phase,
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
