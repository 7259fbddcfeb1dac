//! Eviction by `memory.available`: the node reports MemoryPressure, rejects BestEffort pods and evicts pods one by one.
//!
//! Memory is short when the machine has little, or when the pods have used up what is not reserved.
//! Guarantee: the agent evicts a pod only if a second measurement, which includes the pods, shows the shortage too.
//! Upstream: `synchronize` and `Admit` of pkg/kubelet/eviction.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Taint;
use stead_kinds::pod::placement::tolerates;
use stead_kinds::pod::qos;

use super::gauge::{Gauge, Shortage};
use super::poll::Poll;
use super::ranking;
use super::thresholds::{Resource, Signal};
use crate::action::{Action, MemoryStats};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::config::NodeConfig;
use crate::event::Event;
use crate::pod::state::{EVICTED, PodState, Rejection};
use crate::pod::termination::last_kill_at;

const TAINT: &str = "node.kubernetes.io/memory-pressure";
/// How long a pod that does not die of SIGKILL holds up the next eviction.
const CLEANUP_WAIT: SignedDuration = SignedDuration::from_secs(30);

/// What the agent knows about the node's memory.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub poll: Poll,
    gauge: Gauge,
    /// While under pressure: when it ends at the earliest.
    pressed_until: Option<Timestamp>,
}

impl Memory {
    pub fn is_under_pressure(&self) -> bool {
        self.pressed_until.is_some()
    }

    fn judge(&mut self, now: Timestamp, stats: &MemoryStats, config: &NodeConfig) -> Option<Shortage> {
        let total = config.machine.memory_bytes;
        let unreserved = config.unreserved("memory").map_or(total, |amount| amount.value().unsigned_abs());
        let free = stats.available.min(unreserved.saturating_sub(stats.held_by_pods));
        let hard = config.eviction_hard.amount(Resource::Memory, total);
        let mut signal =
            Signal { resource: Resource::Memory, total, free, pressure_threshold: hard, eviction_threshold: hard };
        let shortage = self.gauge.read(now, &mut signal, &config.policy.eviction);
        if signal.is_under_pressure() {
            self.pressed_until = Some(now + config.policy.eviction.transition);
        } else if self.pressed_until.is_some_and(|until| until <= now) {
            self.pressed_until = None;
        }
        shortage
    }

    pub fn rejection(&self, pod: &PodState) -> Option<Rejection> {
        if !self.is_under_pressure() || ranking::is_critical(pod) {
            return None;
        }
        let spec = ranking::spec(pod)?;
        let taint = Taint { key: TAINT.into(), effect: "NoSchedule".into(), ..Taint::default() };
        let is_welcome =
            qos::class(spec) != "BestEffort" || tolerates(spec.tolerations.as_deref().unwrap_or_default(), &taint);
        (!is_welcome).then(|| Rejection::of(EVICTED, "The node had condition: [MemoryPressure]. "))
    }
}

impl NodeAgent {
    pub(crate) fn look_at_memory(&mut self, now: Timestamp) {
        let config = &self.config;
        let has_threshold = config.eviction_hard.amount(Resource::Memory, config.machine.memory_bytes) > 0
            || config.policy.eviction.soft.iter().any(|soft| soft.resource == Resource::Memory);
        if has_threshold && config.retired.is_none() && self.memory.poll.ask(now) {
            self.outputs.push(Output::Act(Action::LookAtMemory { with_pods: false }));
        }
    }

    pub(crate) fn memory_seen(&mut self, now: Timestamp, stats: MemoryStats) {
        self.memory.poll.answered(now);
        let was_under_pressure = self.memory.is_under_pressure();
        let shortage = self.memory.judge(now, &stats, &self.config);
        if was_under_pressure != self.memory.is_under_pressure() {
            let turn = if was_under_pressure { "NodeHasSufficientMemory" } else { "NodeHasInsufficientMemory" };
            self.record_turn(now, turn);
        }
        let Some(shortage) = shortage else { return };
        // A node that shuts down ends all pods anyway, and an eviction would cut a grace period short.
        if self.kill_all_at.is_some() || self.pods.values().any(|pod| is_being_evicted(pod, now)) {
            return;
        }
        let Some(pods) = stats.pods else {
            self.memory.poll = Poll::InFlight;
            self.outputs.push(Output::Act(Action::LookAtMemory { with_pods: true }));
            return;
        };
        self.record_node_event(&Event::warning("EvictionThresholdMet", "Attempting to reclaim memory"), now);
        let measured = pods.into_iter().filter_map(|(uid, usage)| Some((&**self.pods.get(&uid)?, usage)));
        if let Some((uid, message)) = ranking::select(measured, &shortage, now) {
            self.evict(now, &uid, message, shortage.pod_grace_seconds);
        }
    }
}

fn is_being_evicted(pod: &PodState, now: Timestamp) -> bool {
    pod.evicted.is_some() && pod.is_any_running() && last_kill_at(pod).is_none_or(|at| now < at + CLEANUP_WAIT)
}
