//! `stead status -o json`: the same as `stead status`, for scripts.
//!
//! Guarantees: standard output is one JSON object, also when the cluster is down or absent (`state`); fields are only ever added. The exit
//! code is that of `stead status`.

use std::path::Path;

use anyhow::{Result, bail};
use stead_json::{Value, json};

use crate::{client, tell};

/// # Errors
/// When the cluster is not up.
pub fn run(data_dir: &Path) -> Result<()> {
    if !client::is_up(data_dir) {
        let state = if data_dir.join("store").exists() { "down" } else { "absent" };
        tell!("{}", json!({"state": state, "dataDir": data_dir.to_string_lossy()}));
        bail!("the cluster in {} is {state}; `stead up` starts one", data_dir.display());
    }
    let mut report = client::get(data_dir, "/-/status")?;
    report["state"] = json!("up");
    report["dataDir"] = json!(data_dir.to_string_lossy());
    report["nodes"] = ready(&client::get(data_dir, "/api/v1/nodes")?);
    report["pods"] = ready(&client::get(data_dir, "/api/v1/pods")?);
    let sets = client::get(data_dir, "/apis/apps/v1/statefulsets")?;
    report["statefulSets"] = items(&sets).map(set).collect();
    tell!("{report:#}");
    Ok(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

fn ready(list: &Value) -> Value {
    let is_ready = |object: &&Value| {
        let conditions = object["status"]["conditions"].as_array();
        conditions.into_iter().flatten().any(|one| one["type"] == "Ready" && one["status"] == "True")
    };
    json!({"ready": items(list).filter(is_ready).count(), "total": items(list).count()})
}

fn set(set: &Value) -> Value {
    json!({"namespace": set["metadata"]["namespace"], "name": set["metadata"]["name"],
        "ready": set["status"]["readyReplicas"].as_u64().unwrap_or(0), "total": set["spec"]["replicas"]})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_ready_is_counted() {
        let pod = |status: &str| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
        let list = json!({"items": [pod("True"), pod("False"), {}]});
        assert_eq!(ready(&list), json!({"ready": 1, "total": 3}));
        let one = json!({"metadata": {"namespace": "n", "name": "db"}, "spec": {"replicas": 3}, "status": {}});
        assert_eq!(set(&one), json!({"namespace": "n", "name": "db", "ready": 0, "total": 3}));
    }
}
