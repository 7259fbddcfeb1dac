//! `stead status`: prints the state of the server, nodes, pods and StatefulSets, and problems that need attention.

use std::path::Path;

use anyhow::{Result, bail};
use stead_json::Value;

use crate::{client, pause, tell};

pub fn run(data_dir: &Path) -> Result<()> {
    if !client::is_up(data_dir) {
        match data_dir.join("store").exists() {
            true => bail!("the cluster in {} is down; `stead up` starts it", data_dir.display()),
            false => bail!("there is no cluster in {}; `stead up` makes one", data_dir.display()),
        }
    }
    let own = client::get(data_dir, "/-/status")?;
    tell!(
        "stead     up {} at {}, pid {}, {} MB",
        own["uptime"].as_str().unwrap_or_default(),
        own["server"].as_str().unwrap_or_default(),
        own["pid"],
        own["memoryMegabytes"]
    );
    tell!("data      {}", data_dir.display());
    if let Some(trouble) = own["trouble"].as_str() {
        tell!("trouble   {trouble}");
    }
    if let Some(paused) = pause::paused(&own) {
        tell!("paused    {paused}");
    }
    for line in firewall(data_dir).lines() {
        tell!("firewall  {line}");
    }
    let nodes = client::get(data_dir, "/api/v1/nodes")?;
    tell!("nodes     {}", summary(&nodes, ready_node));
    for trouble in troubles(&nodes) {
        tell!("node      {trouble}");
    }
    let pods = client::get(data_dir, "/api/v1/pods")?;
    tell!("pods      {}", summary(&pods, ready_pod));
    let sets = client::get(data_dir, "/apis/apps/v1/statefulsets")?;
    for set in sets["items"].as_array().into_iter().flatten() {
        let (meta, spec, status) = (&set["metadata"], &set["spec"], &set["status"]);
        let name =
            format!("{}/{}", meta["namespace"].as_str().unwrap_or_default(), meta["name"].as_str().unwrap_or_default());
        tell!("set       {name} {}/{} ready", status["readyReplicas"].as_u64().unwrap_or(0), spec["replicas"]);
    }
    Ok(())
}

/// What the server did about the machine's firewall. There is no such file if it did nothing.
fn firewall(data_dir: &Path) -> String {
    let description = std::fs::read(data_dir.join("cluster.json")).unwrap_or_default();
    let description: Value = serde_json::from_slice(&description).unwrap_or_default();
    let id = description["id"].as_str().unwrap_or_default();
    std::fs::read_to_string(Path::new("/run/stead").join(id).join("net/firewall")).unwrap_or_default()
}

fn summary(list: &Value, ready: fn(&Value) -> bool) -> String {
    let items = list["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    format!("{} of {} ready", items.iter().filter(|item| ready(item)).count(), items.len())
}

fn condition(object: &Value, name: &str) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|c| c["type"] == name && c["status"] == "True")
}

/// The messages of nodes that are not ready or have disk pressure.
pub fn troubles(nodes: &Value) -> Vec<String> {
    let wrong = [("Ready", "False"), ("Ready", "Unknown"), ("DiskPressure", "True")];
    let mut found = Vec::new();
    for node in nodes["items"].as_array().into_iter().flatten() {
        for condition in node["status"]["conditions"].as_array().into_iter().flatten() {
            let is_wrong =
                wrong.iter().any(|(name, status)| condition["type"] == *name && condition["status"] == *status);
            if is_wrong {
                let name = node["metadata"]["name"].as_str().unwrap_or_default();
                found.push(format!("{name}: {}", condition["message"].as_str().unwrap_or_default()));
            }
        }
    }
    found
}

fn ready_node(node: &Value) -> bool {
    condition(node, "Ready")
}

fn ready_pod(pod: &Value) -> bool {
    condition(pod, "Ready")
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::troubles;

    #[test]
    fn only_nodes_with_something_wrong_are_told_of() {
        let node = |name: &str, ready: &str, disk: &str| {
            let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "message": format!("{kind} is {status}")});
            json!({"metadata": {"name": name}, "status": {"conditions": [condition("DiskPressure", disk), condition("Ready", ready)]}})
        };
        let nodes =
            json!({"items": [node("a", "True", "False"), node("b", "True", "True"), node("c", "Unknown", "Unknown")]});
        assert_eq!(troubles(&nodes), ["b: DiskPressure is True", "c: Ready is Unknown"]);
    }
}
