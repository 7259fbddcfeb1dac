//! `stead status -o json`: the same as `stead status`, for scripts.
//!
//! Guarantees: standard output is one JSON object, also when the cluster is down or absent (`state`); fields are only
//! ever added. The exit code is that of `stead status`.

use std::path::Path;

use anyhow::{Result, bail};
use stead_client::client;
use stead_json::{Value, json};

use super::{ordinals, problems};
use crate::tell;

/// Returns the number of problems.
///
/// # Errors
/// When the cluster is not up.
pub fn run(data_dir: &Path) -> Result<usize> {
    if !client::is_up(data_dir) {
        let report = not_up(data_dir);
        tell!("{report}");
        let state = report["state"].as_str().unwrap_or_default();
        bail!("the cluster in {} is {state}; `stead up` starts one", data_dir.display());
    }
    let report = of(data_dir)?;
    tell!("{report:#}");
    Ok(problems::of_status(&report).len() + report["findings"].as_array().map_or(0, |all| all.len()))
}

pub(crate) fn not_up(data_dir: &Path) -> Value {
    let state = if crate::commands::lifecycle::has_cluster(data_dir) { "down" } else { "absent" };
    json!({"state": state, "dataDir": data_dir.to_string_lossy()})
}

pub(crate) fn of(data_dir: &Path) -> Result<Value> {
    let mut report = client::get(data_dir, problems::STATUS)?;
    report["problems"] = json!(problems::of_status(&report));
    report["state"] = json!("up");
    report["dataDir"] = json!(data_dir.to_string_lossy());
    if report["node"].is_string() || report["waiting"] == true {
        return Ok(report);
    }
    report["nodes"] = ready(&client::get(data_dir, "/api/v1/nodes?resourceVersion=0")?);
    let pods = client::get(data_dir, "/api/v1/pods?resourceVersion=0")?;
    report["pods"] = ready(&pods);
    let sets = client::get(data_dir, "/apis/apps/v1/statefulsets?resourceVersion=0")?;
    let findings = crate::commands::why::all(data_dir)?;
    report["findings"] = json!(findings);
    report["safety"] = json!(super::safety::all(data_dir)?);
    report["statefulSets"] = ordinals::of_sets(&sets, &pods, &findings).into_iter().map(set).collect();
    Ok(report)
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

fn set((set, pods): (&Value, Vec<ordinals::Ordinal>)) -> Value {
    json!({"namespace": set["metadata"]["namespace"], "name": set["metadata"]["name"],
        "ready": set["status"]["readyReplicas"].as_u64().unwrap_or(0), "total": set["spec"]["replicas"], "pods": pods})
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
        assert_eq!(
            set((&one, Vec::new())),
            json!({"namespace": "n", "name": "db", "ready": 0, "total": 3, "pods": []})
        );
    }
}
