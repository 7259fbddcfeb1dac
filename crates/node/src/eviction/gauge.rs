//! Follows one signal over time, for soft thresholds and for the amount that evictions have to free.
//!
//! Upstream: `thresholdsMet` and `thresholdsMetGracePeriod` of pkg/kubelet/eviction.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use crate::config::Threshold;
use crate::eviction::thresholds::{EvictionHard, Resource, Signal};

/// The kubelet's settings for evictions, besides the hard thresholds.
#[derive(Clone, Debug, PartialEq)]
pub struct EvictionPolicy {
    pub soft: Vec<SoftThreshold>,
    /// Once evictions have begun, they go on until this much more than the threshold is free.
    pub minimum_reclaim: EvictionHard,
    /// How long pressure outlasts the last measurement that showed it.
    pub transition: SignedDuration,
    /// The most that a pod gets of its grace period at a soft threshold.
    pub pod_grace_seconds: u32,
}

impl Default for EvictionPolicy {
    fn default() -> EvictionPolicy {
        EvictionPolicy {
            soft: Vec::new(),
            minimum_reclaim: EvictionHard::default(),
            transition: SignedDuration::from_secs(300),
            pod_grace_seconds: 0,
        }
    }
}

/// It causes pressure at once, and evictions when it has been met for the time `grace`.
#[derive(Clone, Debug, PartialEq)]
pub struct SoftThreshold {
    pub resource: Resource,
    pub threshold: Threshold,
    pub grace: SignedDuration,
}

/// The reason to evict a pod.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shortage {
    pub resource: Resource,
    pub free: u64,
    pub threshold: u64,
    /// The most that the pod gets of its grace period.
    pub pod_grace_seconds: u32,
}

#[derive(Debug, Default)]
pub struct Gauge {
    is_hard_met: bool,
    /// The soft thresholds that are met, by their place in the policy.
    soft: BTreeMap<usize, Met>,
}

#[derive(Debug)]
struct Met {
    since: Timestamp,
    is_evicting: bool,
}

impl Gauge {
    /// Takes a measurement, and raises its `pressure_threshold` to the highest threshold that is in force.
    pub fn read(&mut self, now: Timestamp, signal: &mut Signal, policy: &EvictionPolicy) -> Option<Shortage> {
        let Signal { resource, total, free, eviction_threshold: hard, .. } = *signal;
        let reclaim = policy.minimum_reclaim.amount(resource, total);
        let mut is_below = |threshold: u64, is_evicting: bool| {
            let wanted = if is_evicting { threshold.saturating_add(reclaim) } else { threshold };
            signal.pressure_threshold = signal.pressure_threshold.max(wanted);
            free < wanted
        };
        self.is_hard_met = is_below(hard, self.is_hard_met);
        let mut shortage =
            self.is_hard_met.then_some(Shortage { resource, free, threshold: hard, pod_grace_seconds: 0 });
        for (place, soft) in policy.soft.iter().enumerate().filter(|(_, soft)| soft.resource == resource) {
            let threshold = soft.threshold.of(total);
            let mut met = self.soft.remove(&place).unwrap_or(Met { since: now, is_evicting: false });
            if !is_below(threshold, met.is_evicting) {
                continue;
            }
            met.is_evicting = now.duration_since(met.since) >= soft.grace;
            if met.is_evicting && shortage.is_none() {
                shortage = Some(Shortage { resource, free, threshold, pod_grace_seconds: policy.pod_grace_seconds });
            }
            self.soft.insert(place, met);
        }
        shortage
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_soft_threshold_waits_and_evictions_free_the_minimum() {
        let resource = Resource::Bytes;
        let policy = EvictionPolicy {
            soft: vec![SoftThreshold {
                resource,
                threshold: Threshold::Percent(30),
                grace: SignedDuration::from_secs(60),
            }],
            minimum_reclaim: EvictionHard::parse("nodefs.available<5").unwrap(),
            pod_grace_seconds: 20,
            ..EvictionPolicy::default()
        };
        let mut gauge = Gauge::default();
        let mut read = |second, free| {
            let mut signal = Signal { resource, total: 100, free, pressure_threshold: 10, eviction_threshold: 10 };
            match gauge.read(Timestamp::from_second(second).unwrap(), &mut signal, &policy) {
                Some(shortage) => format!("evict for {} in {}s", shortage.threshold, shortage.pod_grace_seconds),
                None if signal.is_under_pressure() => "pressure".into(),
                None => "fine".into(),
            }
        };
        assert_eq!(read(0, 29), "pressure");
        assert_eq!(read(60, 31), "fine");
        assert_eq!(read(70, 29), "pressure", "the grace period begins anew");
        assert_eq!(read(130, 29), "evict for 30 in 20s");
        assert_eq!(read(140, 9), "evict for 10 in 0s");
        assert_eq!(read(150, 14), "evict for 10 in 0s");
        assert_eq!(read(160, 34), "evict for 30 in 20s");
        assert_eq!(read(170, 35), "fine");
    }
}
