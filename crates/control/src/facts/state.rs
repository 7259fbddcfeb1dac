//! The state of pods and nodes as their own objects report it.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, PodCondition, Volume};
use stead_api::Object;

/// The name of the built-in scheduler, which serves pods that name no other one.
pub const SCHEDULER: &str = "default-scheduler";
/// The annotation of a claim that waits for its first consumer: the node that the scheduler has selected for the pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

pub fn after(at: Timestamp, seconds: i64) -> Timestamp {
    at.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX)
}

/// Versions share the value of an unchanged spec, so this is faster than comparing the typed ones.
pub fn has_same_spec(old: &Object, new: &Object) -> bool {
    old.value()["spec"] == new.value()["spec"]
}

pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|s| s.phase.as_deref()).unwrap_or_default()
}

/// Whether the pod is Failed or Succeeded, so that it never runs again.
pub fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Failed" | "Succeeded")
}

/// Why the node has refused to start a pod, if it has. The reasons are many, but the message always begins alike.
pub fn rejection(pod: &Pod) -> Option<&str> {
    let message = pod.status.as_ref()?.message.as_deref()?;
    message.strip_prefix("Pod was rejected: ").filter(|_| phase(pod) == "Failed")
}

/// The same as [`is_finished`], without decoding the pod.
pub fn has_final_phase(pod: &Object) -> bool {
    matches!(pod.field("status.phase"), Some("Failed" | "Succeeded"))
}

pub fn pod_condition<'p>(pod: &'p Pod, name: &str) -> Option<&'p PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == name)
}

/// Whether the condition Ready is True.
pub fn is_ready(pod: &Pod) -> bool {
    pod_condition(pod, "Ready").is_some_and(|c| c.status == "True")
}

/// Since when a ready pod is ready, if its condition has a time.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = pod_condition(pod, "Ready").filter(|condition| condition.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Available,
    /// Ready, and available at this time if it stays ready.
    At(Timestamp),
    NotReady,
}

/// Whether the pod was ready for at least `min_ready_seconds` (S-11).
pub fn availability(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Availability {
    let Some(ready) = pod_condition(pod, "Ready").filter(|c| c.status == "True") else {
        return Availability::NotReady;
    };
    if min_ready_seconds <= 0 {
        return Availability::Available;
    }
    // A condition without a time counts as set now.
    let since = ready.last_transition_time.as_ref().map_or(now, |t| t.0);
    match after(since, i64::from(min_ready_seconds)) {
        at if at <= now => Availability::Available,
        at => Availability::At(at),
    }
}

/// The nominated node of a pod, on which preemption frees resources for it.
pub fn nominated(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.nominated_node_name.as_deref().filter(|name| !name.is_empty())
}

/// The node whose resources a pod uses. `None` if the pod is not scheduled or has finished.
pub fn holder(pod: &Pod) -> Option<&str> {
    let node = pod.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())?;
    (!is_finished(pod)).then_some(node)
}

/// The node that the scheduler has chosen for a pod whose volumes are being provisioned there. Other pods must not take
/// its place meanwhile: the volumes would tie it to a node on which it no longer fits.
pub fn assumed(pod: &Pod) -> Option<&str> {
    let is_unschedulable = || {
        pod_condition(pod, "PodScheduled").is_some_and(|condition| condition.reason.as_deref() == Some("Unschedulable"))
    };
    nominated(pod).filter(|_| holder(pod).is_none() && !is_finished(pod) && uses_claims(pod) && !is_unschedulable())
}

/// The node on which the scheduler counts a pod.
pub fn placed(pod: &Pod) -> Option<&str> {
    holder(pod).or_else(|| assumed(pod))
}

/// The names of the claims that a pod's volumes use. The claim of an ephemeral volume is `<pod>-<volume>`.
pub fn claim_names(pod_name: &str, pod: &Pod) -> Vec<String> {
    let volumes = pod.spec.as_ref().and_then(|s| s.volumes.as_ref());
    let name = |volume: &Volume| match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(format!("{pod_name}-{}", volume.name)),
        _ => None,
    };
    volumes.into_iter().flatten().filter_map(name).collect()
}

pub fn uses_claims(pod: &Pod) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some())
}

/// Whether the condition Ready is True.
pub fn is_node_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    conditions.into_iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True")
}
