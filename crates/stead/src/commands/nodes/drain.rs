//! Moves the pods of a node elsewhere, before the node goes.

use std::io::{BufRead, BufReader};
use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_client::{Client, Error};
use stead_json::Value;

/// How long the pods may take to end, each with its own grace period.
const WAIT_SECONDS: u64 = 300;

/// Deletes the node's pods and waits until they have ended. Those of DaemonSets end with the node.
///
/// # Errors
/// When a pod cannot be deleted or does not end in time.
pub fn drain(data_dir: &Path, node: &str) -> Result<()> {
    let client = Client::new(data_dir);
    let selector = format!("fieldSelector=spec.nodeName%3D{node}");
    let pods = client.get(&format!("/api/v1/pods?{selector}"))?;
    let mut left: Vec<&str> = Vec::new();
    for pod in pods["items"].as_array().into_iter().flatten().filter(|pod| !is_of_daemons(pod)) {
        let (namespace, name) = (text(pod, "namespace"), text(pod, "name"));
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        match client.delete_if_present(&path) {
            Err(Error::Refused(why)) => bail!("delete pod {namespace}/{name}: {why}"),
            deleted => deleted?,
        }
        left.push(text(pod, "uid"));
    }
    if left.is_empty() {
        return Ok(());
    }
    // From the list's revision on, so that no deletion is missed.
    let revision = text(&pods, "resourceVersion");
    let watch = format!("/api/v1/pods?watch=true&{selector}&resourceVersion={revision}&timeoutSeconds={WAIT_SECONDS}");
    for line in BufReader::new(client.open(&watch)?).lines() {
        let event: Value = serde_json::from_str(&line.context("read the watch")?).context("read the watch")?;
        if event["type"] == "DELETED" {
            left.retain(|uid| *uid != text(&event["object"], "uid"));
        }
        if left.is_empty() {
            return Ok(());
        }
    }
    bail!("{} pods of {node} have not ended within {WAIT_SECONDS} s; `kubectl get pods -A` shows them", left.len())
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

fn is_of_daemons(pod: &Value) -> bool {
    let owners = pod["metadata"]["ownerReferences"].as_array();
    owners.into_iter().flatten().any(|owner| owner["controller"] == true && owner["kind"] == "DaemonSet")
}
