//! `stead copy`, `stead volume import` and `stead volume export`, which need only the API of a cluster.
//!
//! The user's kubectl makes all requests. Helper pods mount the claims and run this binary as a worker, and the data
//! flows through `kubectl exec`. Start at `namespace.rs`. `plan.rs` and `workloads.rs` decide without I/O.

mod archive;
mod checksum;
mod guard;
mod helper;
mod kubectl;
mod lease;
mod managers;
pub mod namespace;
mod objects;
mod plan;
mod source;
mod status;
mod transfer;
pub mod volume;
pub mod worker;
mod workloads;

use stead_kinds::persistentvolumeclaim::{COPY_HELPER as HELPER, COPY_INCOMPLETE as INCOMPLETE};

/// On each copied object: the uid of its original.
const COPIED_FROM: &str = "stead.local/copied-from";
/// On a claim that is never written to again: the checksum that it had in common with the stopped source.
const VERIFIED: &str = "stead.local/copy-verified";
/// On a stopped workload: the earlier value of the field that stops it, in JSON.
const BEFORE_STOP: &str = "stead.local/before-copy";

fn text(value: &stead_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn annotation<'a>(object: &'a stead_json::Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

/// An object's name as kubectl takes it.
fn shown(key: &stead_api::Key) -> String {
    format!("{}/{}", key.kind, key.name)
}
