//! Finds the ready nodes whose Leases are late, so that all others need neither a timer nor a reconciliation for their renewals.
//!
//! Guarantee: the node controller wakes for a ready node at most `FOUND_AFTER_SECONDS` after the last renewal of its Lease, plus the time
//! that one pass over the Leases takes. That is before the grace period ends, for which the node then gets a timer.

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_store::Event;

use crate::facts;
use crate::group::Group;
use crate::names::{LEASE, NAMESPACE, NODE, NODE_LEASES};
use crate::plan::{Plan, View};

/// Nodes renew every ten seconds.
const LATE_AFTER_SECONDS: i64 = 15;
const CHECK_EVERY_SECONDS: i64 = 30;
const FOUND_AFTER_SECONDS: i64 = LATE_AFTER_SECONDS + CHECK_EVERY_SECONDS;

/// The key of the Leases' namespace stands for the check.
pub(super) fn woken(_: &View, event: &Event) -> Vec<Key> {
    if event.is_heartbeat || &*event.key().namespace != NODE_LEASES {
        return Vec::new();
    }
    let node = Key::new(NODE, "", &event.key().name);
    match &event.old {
        None => vec![node, Key::new(NAMESPACE, "", NODE_LEASES)],
        Some(_) => Vec::from_iter(event.deleted.then_some(node)),
    }
}

pub(super) fn check(view: &View) -> Plan {
    let mut plan = Plan::none();
    if view.list(LEASE, NODE_LEASES).next().is_some() {
        plan.wake_group = Some(Group::LateNodes);
        plan.wake(facts::after(view.now, CHECK_EVERY_SECONDS));
    }
    plan
}

/// Whether a check finds a ready node before a deadline, if it stops renewing this Lease.
pub(super) fn is_checked_in_time(view: &View, lease: &Object, deadline: Timestamp) -> bool {
    !is_late(view, lease) && facts::after(written(view, lease), FOUND_AFTER_SECONDS) < deadline
}

/// The node of a Lease, if it is ready and the Lease is late.
pub(crate) fn late_node(view: &View, lease: &Object) -> Option<Key> {
    if !is_late(view, lease) {
        return None;
    }
    let node = view.derived.scheduling.nodes.get(&lease.key.name)?.properties.as_ref()?;
    node.is_ready.then(|| node.object.0.key.clone())
}

fn is_late(view: &View, lease: &Object) -> bool {
    view.now.duration_since(written(view, lease)).as_secs() >= LATE_AFTER_SECONDS
}

/// When this server wrote the heartbeat in a Lease or Node.
pub(super) fn written(view: &View, object: &Object) -> Timestamp {
    view.heartbeat_times.and_then(|times| times.of(object)).unwrap_or(view.now)
}
