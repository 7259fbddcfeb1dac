//! How a controller has a command run in a pod: it sets an annotation, and the node answers with a condition of the
//! same name.
//!
//! Guarantees: the command runs at least once if its container runs; it may run again after a crash. Only controllers
//! can set the annotation on a pod that exists.
//!
//! Because request and answer are in the pod, switchovers and backups survive a restart, work on any machine and run in
//! the simulator.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use serde::{Deserialize, Serialize};

/// The beginning of the annotations' names.
pub const PREFIX: &str = "hook.stead.local/";

/// The value of the annotation, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HookRequest {
    /// Why it runs, such as the uid of a backup.
    pub occasion: String,
    pub requested_at: Timestamp,
    pub container: String,
    pub command: Vec<String>,
    pub timeout_seconds: u32,
}

impl HookRequest {
    pub fn parse(text: &str) -> Option<HookRequest> {
        serde_json::from_str(text).ok()
    }

    /// The `reason` of the condition that answers it.
    pub fn id(&self) -> String {
        format!("Request{}", self.requested_at.as_nanosecond())
    }

    /// The message of the answer if the command could not begin.
    pub fn not_running(&self) -> String {
        format!("container {} is not running", self.container)
    }

    pub fn answer<'p>(&self, name: &str, pod: &'p Pod) -> Option<&'p PodCondition> {
        pod.status.as_ref()?.conditions.as_ref()?.iter().find(|one| one.type_ == name && one.reason == Some(self.id()))
    }
}
