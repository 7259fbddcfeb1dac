//! Node shutdown: every pod is terminated like a deleted one, but its object stays, so that the next start brings it back.
//!
//! Guarantees: preStop hooks, stop signals, grace periods and the order of containers are those of a deletion (`pod/termination.rs`). Once
//! the shutdown was requested, nothing is started. A pod is killed at the shutdown's bound even if its own grace period is longer. The last
//! statuses are sent before the agent ends.
//! Upstream: nodeshutdown of the kubelet, which also marks the pods as Failed; here they keep their identity and their volumes.

use jiff::{SignedDuration, Timestamp};

use crate::agent::NodeAgent;
use crate::agent::messages::Pending;
use crate::pod::termination;

/// How long the agent waits for the machine and the API server after the last pod should have been killed.
const PATIENCE: SignedDuration = SignedDuration::from_secs(60);
/// How long the agent waits for the last status patches when every pod is down. If they fail, the next start finds the same state.
const LAST_WORDS: SignedDuration = SignedDuration::from_secs(3);
/// The upper bound for grace periods if the shutdown has none.
const WITHIN_MAX: SignedDuration = SignedDuration::from_hours(24 * 365);

impl NodeAgent {
    pub(crate) fn shut_down(&mut self, now: Timestamp, within: Option<SignedDuration>) {
        let kill_at = now + within.unwrap_or(WITHIN_MAX).clamp(SignedDuration::ZERO, WITHIN_MAX);
        self.kill_all_at = Some(kill_at);
        self.dirty.extend(self.pods.keys().cloned());
    }

    /// Whether every pod is down and the API server has their last statuses.
    pub fn is_shut_down(&self) -> bool {
        let is_told = || !self.pending.values().any(|p| matches!(p, Pending::Status(_) | Pending::Deletion(_)));
        self.down_since.is_some() && is_told()
    }

    pub(crate) fn note_down(&mut self, now: Timestamp) {
        let is_down = self.kill_all_at.is_some()
            && self.is_ready()
            && self.pods.values().all(|pod| termination::is_terminated(pod));
        self.down_since = is_down.then(|| self.down_since.unwrap_or(now));
    }

    /// When to stop waiting for the shutdown: some time after the last pod should have ended.
    pub fn shutdown_over_at(&self) -> Option<Timestamp> {
        let kill_at = self.kill_all_at?;
        if let Some(since) = self.down_since {
            return Some(since + LAST_WORDS);
        }
        let last = self
            .pods
            .values()
            .filter(|pod| !termination::is_terminated(pod))
            .filter_map(|pod| termination::last_kill_at(pod))
            .max();
        Some(last.map_or(kill_at, |at| at.min(kill_at)) + PATIENCE)
    }
}
