//! Selects the pod to evict when memory is short, or when the disk is nearly full and no image can be removed.
//!
//! Pods that use more than they request go first, then those with lower priority, then those that exceed their requests
//! most. Critical pods are never evicted, nor are pods whose eviction frees next to nothing of the disk: the data of a
//! database is in a persistent volume, which outlives its pod.
//! Upstream: `rankMemoryPressure`, `rankDiskPressureFunc` and `evictionMessage` of pkg/kubelet/eviction.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use stead_api::Quantity;

use crate::action::{PodDisk, PodUid, PodUsage};
use crate::eviction::gauge::Shortage;
use crate::eviction::thresholds::Resource;
use crate::pod;
use crate::pod::spec::quantity;
use crate::pod::state::PodState;

/// A pod is evicted only if that frees a tenth of the eviction threshold or this amount, whichever is less.
const HELPFUL_BYTES: u64 = 100 << 20;
const HELPFUL_INODES: u64 = 10_000;
/// The lowest priority of critical pods (`SystemCriticalPriority`).
const CRITICAL_PRIORITY: i32 = 2_000_000_000;

pub fn spec(pod: &PodState) -> Option<&PodSpec> {
    pod.spec()?.spec.as_ref()
}

fn priority(pod: &PodState) -> i32 {
    spec(pod).and_then(|s| s.priority).unwrap_or(0)
}

/// Whether a pod can be evicted: it is running, has a sandbox and is not critical.
pub fn is_evictable(pod: &PodState, now: Timestamp) -> bool {
    let goes_on = pod.object.as_ref().is_some_and(|object| !object.meta.is_deleting());
    let has_ended = pod.spec().is_some_and(|typed| pod::outcome(pod, typed, now).is_some());
    goes_on && !has_ended && pod.sandbox.is_some() && !is_critical(pod)
}

pub fn is_critical(pod: &PodState) -> bool {
    priority(pod) >= CRITICAL_PRIORITY
}

fn requested(resources: Option<&ResourceRequirements>, resource: Resource) -> Option<Quantity> {
    quantity(resources?.requests.as_ref()?.get(resource.name())?)
}

/// What the pod uses of the disk's scarce resource. `None` if its eviction would free next to nothing.
pub fn helpful_usage(disk: &PodDisk, shortage: &Shortage) -> Option<PodUsage> {
    let is_enough = |amount: u64, most: u64| amount >= (shortage.threshold / 10).clamp(1, most);
    if shortage.resource == Resource::Inodes {
        return is_enough(disk.inodes, HELPFUL_INODES).then(|| PodUsage { total: disk.inodes, ..PodUsage::default() });
    }
    let total = disk.containers.values().chain(disk.volumes.values()).sum::<u64>() + disk.ended;
    is_enough(total, HELPFUL_BYTES).then(|| PodUsage { total, containers: disk.containers.clone() })
}

/// The pod to evict, and the message for its status.
pub fn select<'p>(
    pods: impl Iterator<Item = (&'p PodState, PodUsage)>,
    shortage: &Shortage,
    now: Timestamp,
) -> Option<(PodUid, String)> {
    let rank = |(pod, usage): &(&PodState, PodUsage)| {
        let requests = pod.spec().map(|typed| pod::resize::requests(typed)).unwrap_or_default();
        let asked = requests.get(shortage.resource.name()).map_or(0, Quantity::value);
        let beyond = i128::from(usage.total) - i128::from(asked);
        (beyond <= 0, priority(pod), Reverse(beyond))
    };
    let (pod, usage) = pods.filter(|(pod, _)| is_evictable(pod, now)).min_by_key(rank)?;
    Some((pod.pod.uid.clone(), message(&pod.pod.name, spec(pod)?, &usage, shortage)))
}

fn message(pod: &str, spec: &PodSpec, usage: &PodUsage, shortage: &Shortage) -> String {
    let resource = shortage.resource.name();
    let show = |amount: u64| match shortage.resource {
        Resource::Inodes => amount.to_string(),
        Resource::Bytes | Resource::Memory => {
            Quantity::from_bytes(i64::try_from(amount).unwrap_or(i64::MAX)).to_string()
        }
    };
    let excess = |who: String, used: u64, asked: Quantity| {
        format!("{who} was using {}, request is {asked}, has larger consumption of {resource}. ", show(used))
    };
    let mut text = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        show(shortage.threshold),
        show(shortage.free)
    );
    if let Some(asked) = requested(spec.resources.as_ref(), shortage.resource) {
        text += &excess(format!("Pod {pod}"), usage.total, asked);
    }
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let used = usage.containers.get(&container.name).copied().unwrap_or(0);
        let asked = requested(container.resources.as_ref(), shortage.resource).unwrap_or(Quantity::ZERO);
        if used > asked.value().unsigned_abs() {
            text += &excess(format!("Container {}", container.name), used, asked);
        }
    }
    text
}
