//! The shims of a machine that has joined: they kill containers with a fence when its Lease has run out, by a clock
//! that is a fifth too slow.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use stead_kinds::machine::KILL_AFTER_SECONDS;
use stead_node::action::Action;
use stead_node::{Input, Output};

#[derive(Default)]
pub struct Fence {
    /// When each renewal was really sent, by the time written in it.
    sent: BTreeMap<String, Timestamp>,
    until: Timestamp,
    pods: BTreeSet<String>,
}

impl Fence {
    pub fn note_input(&mut self, node: &str, input: &Input) {
        if let Input::Head { snapshot, .. } = input
            && let Some(lease) =
                snapshot.find(stead_node::feed::LEASES, "kube-node-lease", node).filter(|_| !self.sent.is_empty())
            && let Some(sent) = self.sent.remove(&lease.value()["spec"]["renewTime"].to_string())
        {
            self.until = self.until.max(sent + SignedDuration::from_secs(KILL_AFTER_SECONDS * 5 / 4));
        }
    }

    pub fn note_output(&mut self, output: &Output, now: Timestamp) {
        match output {
            Output::Request(_, request) if request.body["spec"]["renewTime"].is_string() => {
                self.sent.entry(request.body["spec"]["renewTime"].to_string()).or_insert(now);
            }
            Output::Act(Action::EnsureContainer(spec)) if spec.has_fence => {
                self.pods.insert(spec.container.pod.clone());
            }
            _ => {}
        }
    }

    pub fn kills(&self, pod: &str, now: Timestamp) -> bool {
        self.until <= now && self.pods.contains(pod)
    }
}
