//! Says where an object is that a command has not found, because people forget `-n`.

use anyhow::anyhow;
use stead_client::{Client, Error};
use stead_planner::target::Target;

/// Leaves all errors but NotFound as they are.
pub fn with_namespace(client: Client, error: Error, namespace: &str, name: &str) -> anyhow::Error {
    let message = error.to_string();
    let Some(kind) = message.strip_suffix(&format!(" {name:?} not found")) else { return error.into() };
    let all = client.objects_in(kind, "").unwrap_or_default();
    match all.iter().map(Target::of).find(|other| other.name == name) {
        Some(other) => anyhow!("{message} in namespace {namespace}; did you mean `-n {}`?", other.namespace),
        None => error.into(),
    }
}
