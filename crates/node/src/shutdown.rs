//! Node shutdown: every pod is terminated like a deleted one, but its object stays, so that the next start brings it
//! back.
//!
//! Guarantees: preStop hooks, stop signals, grace periods and the order of containers are those of a deletion
//! (`pod/termination.rs`). Once the shutdown was requested, nothing is started. A pod is killed at the shutdown's bound
//! even if its own grace period is longer. The last statuses are sent before the agent ends.
//! Upstream: nodeshutdown of the kubelet, which also marks the pods as Failed; here they keep their identity and their
//! volumes.

use jiff::{SignedDuration, Timestamp};

use crate::action::in_kubelet_root;
use crate::agent::NodeAgent;
use crate::agent::messages::Pending;
use crate::pod::state::PodState;
use crate::pod::termination;

/// How long the agent waits for the machine and the API server after the last pod should have been killed.
const PATIENCE: SignedDuration = SignedDuration::from_secs(60);
/// How long the agent waits for the last status patches when every pod is down. If they fail, the next start finds the
/// same state.
const LAST_WORDS: SignedDuration = SignedDuration::from_secs(3);
/// How long CSI drivers stay for a pod that was killed and cannot unmount its volumes.
const UNMOUNT_WAIT: SignedDuration = SignedDuration::from_secs(20);
/// The upper bound for grace periods if the shutdown has none.
const WITHIN_MAX: SignedDuration = SignedDuration::from_hours(24 * 365);

impl NodeAgent {
    pub(crate) fn shut_down(&mut self, now: Timestamp, within: Option<SignedDuration>) {
        let kill_at = now + within.unwrap_or(WITHIN_MAX).clamp(SignedDuration::ZERO, WITHIN_MAX);
        self.kill_all_at = Some(kill_at);
        self.dirty.extend(self.pods.keys().cloned());
    }

    /// Whether a pod is a running CSI driver that other pods still need to unmount their volumes.
    pub(crate) fn is_needed_as_driver(&self, uid: &str, now: Timestamp) -> bool {
        let is_up = |pod: &PodState| {
            !termination::is_terminated(pod) && termination::last_kill_at(pod).is_none_or(|at| now < at + UNMOUNT_WAIT)
        };
        self.csi.state.is_some()
            && self.pods.get(uid).is_some_and(|pod| pod.shutdown_at.is_none() && pod.is_any_running() && is_driver(pod))
            && self.pods.values().any(|pod| !is_driver(pod) && is_up(pod))
    }

    /// Has the drivers terminated once they are no longer needed.
    pub(crate) fn release_drivers(&mut self, now: Timestamp) {
        if self.kill_all_at.is_some() || self.config.retired.is_some() {
            let released =
                self.pods.iter().filter(|(uid, pod)| pod.shutdown_at.is_none() && !self.is_needed_as_driver(uid, now));
            let released: Vec<_> = released.map(|(uid, _)| uid.clone()).collect();
            self.dirty.extend(released);
        }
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

/// Whether a pod mounts the directory in which drivers have their sockets.
fn is_driver(pod: &PodState) -> bool {
    let volumes = pod.spec().and_then(|pod| pod.spec.as_ref()?.volumes.as_ref());
    volumes
        .into_iter()
        .flatten()
        .filter_map(|volume| volume.host_path.as_ref())
        .any(|host| in_kubelet_root(host.path.as_ref()).is_some())
}
