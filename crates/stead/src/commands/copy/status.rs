//! Copies the status of a custom resource, where operators keep facts such as a cluster's id or its primary.

use anyhow::{Context, Result};
use stead_api::Key;
use stead_control::names::CUSTOM_RESOURCE;
use stead_json::{Value, json};
use stead_planner::selection::Objects;

use super::kubectl::Kubectl;
use super::shown;

/// The status that a copy gets. That of Kubernetes' own kinds describes the old cluster.
pub fn portable(source: &Objects, key: &Key) -> Option<Value> {
    if !source.contains_key(&Key::new(CUSTOM_RESOURCE, "", key.kind)) || key.kind.ends_with(".k8s.io") {
        return None;
    }
    let old = &source[key];
    let mut status = old.get("status")?.clone();
    // A copy begins at generation 1. With a higher number here, an operator would skip the next changes.
    let renumber = |holder: &mut Value| {
        if let Some(seen) = holder["observedGeneration"].as_u64() {
            let is_current = old["metadata"]["generation"].as_u64() == Some(seen);
            holder["observedGeneration"] = json!(u64::from(is_current));
        }
    };
    renumber(&mut status);
    for condition in status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        renumber(condition);
    }
    Some(status)
}

/// A server drops the status of a new object if its kind has the subresource.
pub fn complete(target: &Kubectl, key: &Key, copy: &Value, wanted: &Value) -> Result<()> {
    if let Some(status) = wanted.get("status").filter(|status| **status != copy["status"]) {
        target.patch_status(key, status).with_context(|| {
            format!("write the status of {}; if the target refuses it, create that object there yourself", shown(key))
        })?;
    }
    Ok(())
}
