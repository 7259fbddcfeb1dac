//! Finds the ready nodes whose Leases are late, so that all others need neither a timer nor a reconciliation for their
//! renewals.
//!
//! Guarantee: the node controller wakes for a ready node at most `FOUND_AFTER_SECONDS` after the last renewal of its
//! Lease, plus the time that one pass over the Leases takes. That is before the grace period ends, for which the node
//! then gets a timer.

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_store::Event;

use crate::facts;
use crate::facts::names::{LEASE, NAMESPACE, NODE, NODE_LEASES};
use crate::plan::group::Group;
use crate::plan::heartbeat_times::{LATE_AFTER_SECONDS, is_late, written};
use crate::plan::{Plan, View};

const CHECK_EVERY_SECONDS: i64 = 30;
const FOUND_AFTER_SECONDS: i64 = LATE_AFTER_SECONDS + CHECK_EVERY_SECONDS;

/// The key of the Leases' namespace stands for the check.
pub(super) fn woken(_: &View, event: &Event) -> Vec<Key> {
    if &*event.key().namespace != NODE_LEASES {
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
