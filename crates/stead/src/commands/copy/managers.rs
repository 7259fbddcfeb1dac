//! Gives the fields of an object back to their managers.
//!
//! Whoever creates or changes a field owns it, and a server-side apply that wants another value is refused. Helm, Flux
//! and many operators apply that way, so the copy must own nothing in the end.

use stead_control::facts::list;
use stead_json::{Value, json};

/// The field manager of the copy's own writes.
pub const OWN: &str = "stead-copy";

/// Whether the copy has written to the object, and has not handed it over yet.
pub fn is_held(object: &Value) -> bool {
    list(&object["metadata"]["managedFields"]).iter().any(|entry| entry["manager"] == OWN)
}

/// The patch that sets the managers to those of `original`, without the copy.
pub fn hand_over(original: &Value) -> Value {
    let mut entries = list(&original["metadata"]["managedFields"]).to_vec();
    entries.retain(|entry| entry["manager"] != OWN);
    if entries.is_empty() {
        // This is how Kubernetes is told to forget all managers.
        entries.push(json!({}));
    }
    json!({"metadata": {"managedFields": entries}})
}
