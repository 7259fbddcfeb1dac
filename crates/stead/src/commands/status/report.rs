//! `stead status -o json`: the same as `stead status`, for scripts.
//!
//! Guarantees: standard output is one JSON object, also when the cluster is down or absent (`state`); fields are only
//! ever added. The exit code is that of `stead status`.

use std::path::Path;

use anyhow::{Result, bail};
use stead_client::Client;
use stead_client::routes::status::Status;
use stead_json::{Value, json};

use super::ordinals;
use crate::commands::lifecycle;
use crate::tell;

pub(crate) struct Report {
    /// The status as the server wrote it, whatever its release, and what the command adds.
    pub document: Value,
    /// With the findings.
    problems: usize,
}

/// Returns the number of problems.
///
/// # Errors
/// When the cluster is not up.
pub fn run(data_dir: &Path) -> Result<usize> {
    if !Client::new(data_dir).is_up() {
        let report = not_up(data_dir);
        tell!("{report}");
        let state = report["state"].as_str().unwrap_or_default();
        bail!("the cluster in {} is {state}; `stead up` starts one", data_dir.display());
    }
    let report = of(data_dir)?;
    tell!("{:#}", report.document);
    Ok(report.problems)
}

pub(crate) fn not_up(data_dir: &Path) -> Value {
    let state = if lifecycle::has_cluster(data_dir) { "down" } else { "absent" };
    json!({"state": state, "dataDir": data_dir.to_string_lossy()})
}

pub(crate) fn of(data_dir: &Path) -> Result<Report> {
    let client = Client::new(data_dir).within(super::CALL_TIMEOUT);
    let mut report = client.status_document()?;
    let status = Status::of(&report);
    let problems = status.all_problems();
    report["problems"] = json!(problems);
    report["state"] = json!("up");
    report["dataDir"] = json!(data_dir.to_string_lossy());
    if status.node.is_some() || status.is_waiting {
        return Ok(Report { document: report, problems: problems.len() });
    }
    report["nodes"] = ready(&client.get("/api/v1/nodes?resourceVersion=0")?);
    let pods = client.get("/api/v1/pods?resourceVersion=0")?;
    report["pods"] = ready(&pods);
    let sets = client.get("/apis/apps/v1/statefulsets?resourceVersion=0")?;
    let findings = client.findings()?;
    report["findings"] = json!(findings);
    report["safety"] = json!(client.safety()?.items);
    report["statefulSets"] = ordinals::of_sets(&sets, &pods, &findings).into_iter().map(set).collect();
    Ok(Report { document: report, problems: problems.len() + findings.len() })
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
