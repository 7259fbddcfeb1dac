//! The check that a volume which a claim has taken over still has files. Its object cannot tell that.
//!
//! Whoever binds the claim asks for the check. The node of its first pod answers before a container starts, and the
//! controller of claims turns the answer [`EMPTY`] into the start of the claim's data.

use stead_api::Object;
use stead_json::{Value, json};

/// On a claim: [`AWAITED`] or [`EMPTY`].
pub const FIRST_MOUNT: &str = "stead.local/first-mount";
pub const AWAITED: &str = "awaited";
pub const EMPTY: &str = "empty";

pub fn is_awaited(claim: &Object) -> bool {
    claim.meta.annotation(FIRST_MOUNT) == Some(AWAITED)
}

/// The merge patch with a node's answer, for this version of the claim.
pub fn report(resource_version: &str, is_empty: bool) -> Value {
    let answer = if is_empty { json!(EMPTY) } else { Value::Null };
    json!({"metadata": {"resourceVersion": resource_version, "annotations": {FIRST_MOUNT: answer}}})
}

/// Whether a merge patch says no more than that. The write itself checks the resourceVersion.
pub fn is_report(claim: &Object, patch: &Value) -> bool {
    let version = patch["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let is_version = version.parse::<u64>().is_ok_and(|number| number > 0);
    is_awaited(claim) && is_version && [true, false].iter().any(|is_empty| *patch == report(version, *is_empty))
}
