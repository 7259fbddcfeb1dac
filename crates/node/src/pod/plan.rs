//! The input and the result of planning a pod.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_store::Snapshot;

use crate::NodeConfig;
use crate::action::{Action, Credentials};
use crate::event::Event;
use crate::pod::state::Waiting;
use crate::token::{TokenKey, Tokens};

/// Everything beside the pod that a plan may depend on.
#[derive(Clone, Copy)]
pub struct PlanContext<'a> {
    pub config: &'a NodeConfig,
    pub snapshot: &'a Snapshot,
    pub tokens: &'a Tokens,
    /// Whether the machine still has an earlier pod of the same namespace and name.
    pub is_name_taken: bool,
    /// A claim of this pod that is for one pod only, and that another pod of the node has mounted.
    pub taken_claim: Option<&'a str>,
}

/// An image that a container needs to start.
#[derive(Clone, Debug, PartialEq)]
pub struct ImageWant {
    pub container: String,
    pub image: String,
    pub is_pull: bool,
    pub credentials: Option<Credentials>,
}

/// What to do now, and why other things have to wait.
#[derive(Debug, Default)]
pub struct Plan {
    pub actions: Vec<Action>,
    pub images: Vec<ImageWant>,
    pub tokens: Vec<TokenKey>,
    pub events: Vec<Event>,
    pub waiting: BTreeMap<String, Waiting>,
    pub mount_problem: Option<String>,
    /// Whether the pod is terminating.
    pub is_ending: bool,
    pub wake_at: Option<Timestamp>,
}

impl Plan {
    pub fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |w| w.min(at)));
    }
}
