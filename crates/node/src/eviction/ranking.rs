//! Selects the pod to evict when the disk is nearly full and no image can be removed.
//!
//! Pods that use more than they request go first, then those with lower priority, then those that exceed their requests most. Critical
//! pods are never evicted, nor are pods whose eviction would free next to nothing: the data of a database is in a persistent volume, which
//! outlives its pod.
//! Upstream: `rankDiskPressureFunc` and `evictionMessage` of pkg/kubelet/eviction.

use std::cmp::Reverse;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use stead_api::Quantity;
use stead_kinds::pod::containers::main_and_sidecars;

use crate::action::{PodDisk, PodUid};
use crate::eviction::thresholds::{DiskResource, DiskSignal};
use crate::pod;
use crate::pod::spec::quantity;
use crate::pod::state::PodState;

const RESOURCE: &str = "ephemeral-storage";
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
    goes_on && !has_ended && pod.sandbox.is_some() && priority(pod) < CRITICAL_PRIORITY
}

fn requested(container: &Container) -> u64 {
    let requests = container.resources.as_ref().and_then(|r| r.requests.as_ref());
    let amount = requests.and_then(|all| all.get(RESOURCE)).and_then(quantity).unwrap_or(Quantity::ZERO);
    u64::try_from(amount.value()).unwrap_or(0)
}

/// How much of the scarce resource the pod's eviction would free.
fn usage(disk: &PodDisk, signal: &DiskSignal) -> u64 {
    match signal.resource {
        DiskResource::Bytes => disk.containers.values().chain(disk.volumes.values()).sum::<u64>() + disk.ended,
        DiskResource::Inodes => disk.inodes,
    }
}

fn frees_enough(disk: &PodDisk, signal: &DiskSignal) -> bool {
    let most = match signal.resource {
        DiskResource::Bytes => HELPFUL_BYTES,
        DiskResource::Inodes => HELPFUL_INODES,
    };
    usage(disk, signal) >= (signal.eviction_threshold / 10).clamp(1, most)
}

/// The pod to evict, and the message for its status. `None` if no eviction would help.
pub fn select<'p>(
    pods: impl Iterator<Item = (&'p PodState, &'p PodDisk)>,
    signal: &DiskSignal,
    now: Timestamp,
) -> Option<(PodUid, String)> {
    let rank = |(pod, disk): &(&PodState, &PodDisk)| {
        let asked: u64 = match signal.resource {
            DiskResource::Bytes => spec(pod).into_iter().flat_map(main_and_sidecars).map(requested).sum(),
            DiskResource::Inodes => 0,
        };
        let beyond = i128::from(usage(disk, signal)) - i128::from(asked);
        (beyond <= 0, priority(pod), Reverse(beyond))
    };
    let is_candidate = |(pod, disk): &(&PodState, &PodDisk)| is_evictable(pod, now) && frees_enough(disk, signal);
    let (pod, disk) = pods.filter(is_candidate).min_by_key(rank)?;
    Some((pod.pod.uid.clone(), message(pod, disk, signal)))
}

fn message(pod: &PodState, disk: &PodDisk, signal: &DiskSignal) -> String {
    let bytes = |amount: u64| Quantity::from_bytes(i64::try_from(amount).unwrap_or(i64::MAX));
    if signal.resource == DiskResource::Inodes {
        let (wanted, free) = (signal.eviction_threshold, signal.free);
        return format!("The node was low on resource: inodes. Threshold quantity: {wanted}, available: {free}. ");
    }
    let mut text = format!(
        "The node was low on resource: {RESOURCE}. Threshold quantity: {}, available: {}. ",
        bytes(signal.eviction_threshold),
        bytes(signal.free)
    );
    for container in spec(pod).into_iter().flat_map(main_and_sidecars) {
        let used = disk.containers.get(&container.name).copied().unwrap_or(0);
        if used > requested(container) {
            let (name, used, asked) = (&container.name, bytes(used), bytes(requested(container)));
            text.push_str(&format!(
                "Container {name} was using {used}, request is {asked}, has larger consumption of {RESOURCE}. "
            ));
        }
    }
    text
}
