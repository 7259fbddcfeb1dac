//! The tracking finalizer, which keeps a Job's pods until they are counted.

use stead_api::Object;
use stead_json::Value;

use crate::finalizers;

/// Keeps a finished pod until it is counted.
pub const TRACKED: &str = "batch.kubernetes.io/job-tracking";

pub fn is_tracked(pod: &Object) -> bool {
    finalizers::has(pod, TRACKED)
}

/// The pod without the tracking finalizer.
pub fn untracked(pod: &Object) -> Value {
    finalizers::without(pod, TRACKED)
}
