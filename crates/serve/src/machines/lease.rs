//! Moves this machine's fence (`stead_host::fence`) whenever the published head shows a renewal of its node's Lease.
//!
//! The head and not the reply counts: a head with the renewal also shows every pod that the server has deleted before
//! it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use stead_api::{Key, Request};
use stead_json::Value;
use stead_kinds::machine::KILL_AFTER_SECONDS;
use stead_node::feed::LEASES;

use crate::Server;
use crate::config::Config;

const RENEWALS_KEPT: usize = 32;

pub struct Renewals {
    lease: Key,
    /// The `renewTime` of the last renewals, and when each was sent by the clock of the fence.
    sent: Mutex<VecDeque<(Value, i64)>>,
}

/// Has to be called before the node's agent starts, so that the fence has moved when the agent sees a head.
pub fn follow(server: &Server, config: &Config) {
    let lease = Key::new(LEASES, "kube-node-lease", &config.node_name(0));
    let renewals =
        Arc::clone(server.machines.renewals.get_or_init(|| Arc::new(Renewals { lease, sent: Mutex::default() })));
    let cluster = config.id.clone();
    server.plane.listen(Box::new(move |head, keys| {
        let lease = keys.contains(&renewals.lease).then(|| head.store.snapshot.get(&renewals.lease)).flatten();
        if let Some(sent) = lease.and_then(|lease| renewals.take(&lease.value()))
            && let Err(error) = stead_host::fence::extend(&cluster, sent + KILL_AFTER_SECONDS)
        {
            tracing::warn!("pods with a fence will be killed: {error}");
        }
    }));
}

impl Renewals {
    /// Whether a request is of this machine's node, and not of a simulated one.
    pub fn is_own(&self, request: &Request) -> bool {
        stead_apiserver::node_of(&request.user) == Some(&self.lease.name)
    }

    /// Notes the time of a request if it renews the Lease.
    pub fn note(&self, request: &Request) {
        if request.resource().is_some_and(|of| of.plural == "leases") && self.is_own(request) {
            let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
            sent.push_front((request.body["spec"]["renewTime"].clone(), stead_host::fence::now()));
            sent.truncate(RENEWALS_KEPT);
        }
    }

    /// When this process sent the renewal that a Lease shows. It tells so once.
    fn take(&self, lease: &Value) -> Option<i64> {
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let place = sent.iter().rposition(|(time, _)| *time == lease["spec"]["renewTime"])?;
        sent.drain(place..).next().map(|(_, at)| at)
    }
}
