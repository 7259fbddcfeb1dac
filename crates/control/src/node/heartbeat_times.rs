//! When this server wrote each node's last renewal and last status.
//!
//! Usually that is the time of the object's revision, so heartbeats need no record. Only another write that follows one is noted.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use stead_api::{Object, Revision};
use stead_store::{Event, Snapshot};

use super::write_times::WriteTimes;
use crate::names::{LEASE, NODE, NODE_LEASES};
use crate::status::last_time_in;

#[derive(Debug, Default)]
pub struct HeartbeatTimes {
    pub(crate) writes: WriteTimes,
    node_edits: LastEdits,
    lease_edits: LastEdits,
}

/// By the name of the node, as long as it exists.
type LastEdits = BTreeMap<Arc<str>, Edit>;

/// A write that brought no heartbeat.
#[derive(Debug)]
struct Edit {
    revision: Revision,
    heartbeat: Revision,
}

impl HeartbeatTimes {
    pub(crate) fn follow(&mut self, event: &Event, snapshot: &Snapshot) {
        let (key, Some(old), false) = (event.key(), &event.old, event.is_heartbeat) else { return };
        let heartbeat_in = match key.kind {
            NODE => status_time,
            LEASE if &*key.namespace == NODE_LEASES => renew_time,
            _ => return,
        };
        if !event.deleted && heartbeat_in(&event.object).is_some_and(|new| heartbeat_in(old) != Some(new)) {
            return;
        }
        if snapshot.find(NODE, "", &key.name).is_none() {
            self.node_edits.remove(&*key.name);
            self.lease_edits.remove(&*key.name);
        } else {
            let edit = Edit { revision: event.object.revision(), heartbeat: self.revision_of(old) };
            let edits = if key.kind == NODE { &mut self.node_edits } else { &mut self.lease_edits };
            edits.insert(Arc::clone(&key.name), edit);
        }
    }

    /// When the heartbeat in a Lease or Node was written.
    pub(super) fn of(&self, object: &Object) -> Option<Timestamp> {
        self.writes.of(self.revision_of(object))
    }

    pub(super) fn of_deleted_lease(&self, node: &str) -> Option<Timestamp> {
        self.writes.of(self.lease_edits.get(node)?.heartbeat)
    }

    fn revision_of(&self, object: &Object) -> Revision {
        let edits = if object.key.kind == NODE { &self.node_edits } else { &self.lease_edits };
        let edit = edits.get(&object.key.name).filter(|edit| edit.revision == object.revision());
        edit.map_or(object.revision(), |edit| edit.heartbeat)
    }
}

/// When a node posted its status, by its own clock.
pub(super) fn status_time(node: &Object) -> Option<Timestamp> {
    let node = node.view::<Node>();
    let ready = node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")?;
    Some(ready.last_heartbeat_time.as_ref()?.0)
}

/// When a node renewed its Lease, by its own clock.
pub(super) fn renew_time(lease: &Object) -> Option<Timestamp> {
    // Searching the text is faster than decoding it, but would also find a label or an annotation of that name.
    match lease.meta.label("renewTime").or(lease.meta.annotation("renewTime")) {
        None => last_time_in(&lease.json.bytes(), br#""renewTime":""#),
        Some(_) => lease.value()["spec"]["renewTime"].as_str()?.parse().ok(),
    }
}
