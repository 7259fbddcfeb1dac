//! The state of the node's heartbeats: when its Lease is renewed and its status reported next, and which requests are
//! in flight.

use jiff::{SignedDuration, Timestamp};
use stead_api::{Revision, Status};

use crate::agent::messages::{Pending, RequestId, request_retry};
use crate::config::NodeConfig;

/// A node has to get through soon after an outage of the server, or it is taken for lost.
const LEASE_RETRY_MAX: SignedDuration = SignedDuration::from_secs(2);
const LEASE_EVERY: SignedDuration = SignedDuration::from_secs(10);

/// The requests about the Lease and the Node object that are in flight, and when the next ones are due.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    pub is_node_in_flight: bool,
    pub node_retry_at: Option<Timestamp>,
    pub node_failures: u32,
    pub status_at: Option<Timestamp>,
    pub status_sent: Option<Timestamp>,
    /// The revision of the Node object that needed no correction.
    pub checked: Option<Revision>,
    /// Whether its conditions have the reasons and messages of a healthy node.
    pub has_healthy_conditions: bool,
    /// Whether no head has changed the Node object since it was found at that revision.
    pub is_node_unchanged: bool,
    /// Whether the last renewal has succeeded, so that the Lease need not be looked up.
    pub has_lease: bool,
    /// The request for the Lease that has no reply yet, and when it was sent.
    pub lease_in_flight: Option<(RequestId, Timestamp)>,
    pub lease_at: Option<Timestamp>,
    pub lease_failures: u32,
    /// When the lease was last renewed successfully, by the agent's clock.
    pub renewed_at: Option<Timestamp>,
    pub is_lost: bool,
    /// Whether a roll call is in progress, and the last one that the node has answered.
    pub is_called: bool,
    pub answered: Option<String>,
    /// The report of copies of volumes that each renewal carries.
    pub copies: Option<String>,
    /// What the status says about the resources of device plugins.
    pub devices: std::collections::BTreeMap<String, crate::action::DeviceCount>,
    pub has_started: bool,
    pub is_reboot_recorded: bool,
    /// The ExternalIP that was last sent.
    pub machine_address: Option<std::net::Ipv4Addr>,
}

impl Heartbeat {
    pub fn wake_at(&self, config: &NodeConfig) -> Option<Timestamp> {
        let lease = self.lease_at.filter(|_| self.lease_in_flight.is_none());
        let node = self.node_retry_at.or(self.status_at).filter(|_| !self.is_node_in_flight);
        let fence = config.fence_after.filter(|_| !self.is_lost).and_then(|after| Some(self.renewed_at? + after));
        [lease, node, fence].into_iter().flatten().min()
    }

    /// Compares the Node object with the machine again: a condition may have changed.
    pub fn look_again(&mut self) {
        self.checked = None;
        self.is_node_unchanged = false;
    }

    pub fn is_lease_due(&self, now: Timestamp) -> bool {
        self.lease_in_flight.is_none() && self.lease_at.is_none_or(|at| at <= now)
    }

    /// Whether nothing but the Lease can be due, and its renewal needs no snapshot.
    pub fn is_steady(&self, now: Timestamp) -> bool {
        self.is_node_unchanged && self.has_lease && self.status_at.is_some_and(|at| now < at)
    }

    pub fn lease_replied(&mut self, now: Timestamp, sent_at: Timestamp, is_renewed: bool) {
        self.has_lease = is_renewed;
        if is_renewed {
            self.lease_failures = 0;
            self.lease_at = Some(sent_at + LEASE_EVERY);
        } else {
            self.lease_failures += 1;
            self.lease_at = Some(now + request_retry(self.lease_failures).min(LEASE_RETRY_MAX));
        }
    }

    /// Takes the reply to a request about the Node object.
    pub fn replied(&mut self, now: Timestamp, what: &Pending, failure: Option<&Status>) {
        match (what, failure) {
            (_, None) => {
                self.is_node_in_flight = false;
                self.node_failures = 0;
                self.node_retry_at = None;
            }
            // Registered before the agent restarted: the next head has the object.
            (Pending::Node, Some(status)) if status.reason == "AlreadyExists" => self.is_node_in_flight = false,
            (_, Some(_)) => {
                self.is_node_in_flight = false;
                self.node_failures += 1;
                self.node_retry_at = Some(now + request_retry(self.node_failures));
            }
        }
    }
}
