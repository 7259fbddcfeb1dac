//! The tracking finalizer, which keeps a Job's pods until they are counted.

use stead_api::{Key, Object};
use stead_json::Value;
use stead_kinds::job::JOB_NAME;

use crate::finalizers;
use crate::names::JOB;

/// Keeps a finished pod until it is counted.
pub const TRACKED: &str = "batch.kubernetes.io/job-tracking";

pub fn is_tracked(pod: &Object) -> bool {
    finalizers::has(pod, TRACKED)
}

/// The Job that has to remove a pod's finalizer: its controller, or the one that its label names.
pub fn tracking_job(pod: &Object) -> Option<Key> {
    if !is_tracked(pod) {
        return None;
    }
    let owner = pod.meta.controller().filter(|owner| owner.kind == "Job").map(|owner| owner.name.as_str());
    Some(Key::new(JOB, &pod.key.namespace, owner.or(pod.meta.label(JOB_NAME))?))
}

/// The pod without the tracking finalizer.
pub fn untracked(pod: &Object) -> Value {
    finalizers::without(pod, TRACKED)
}
