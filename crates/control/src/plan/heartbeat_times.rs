//! When this server wrote each node's last renewal and last status.
//!
//! Usually that is the time of the object's revision, so heartbeats need no record. Only another write that follows one
//! is noted.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use stead_api::{Key, Object, Revision};
use stead_store::{Event, Snapshot};

use crate::facts::names::{LEASE, NODE, NODE_LEASES};
use crate::facts::status::last_time_in;
use crate::plan::View;
use crate::plan::write_times::WriteTimes;

#[derive(Debug, Default)]
pub struct HeartbeatTimes {
    pub writes: WriteTimes,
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
    pub fn follow(&mut self, event: &Event, snapshot: &Snapshot) {
        let (key, Some(old)) = (event.key(), &event.old) else { return };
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
    pub fn of(&self, object: &Object) -> Option<Timestamp> {
        self.writes.of(self.revision_of(object))
    }

    pub fn of_deleted_lease(&self, node: &str) -> Option<Timestamp> {
        self.writes.of(self.lease_edits.get(node)?.heartbeat)
    }

    fn revision_of(&self, object: &Object) -> Revision {
        let edits = if object.key.kind == NODE { &self.node_edits } else { &self.lease_edits };
        let edit = edits.get(&object.key.name).filter(|edit| edit.revision == object.revision());
        edit.map_or(object.revision(), |edit| edit.heartbeat)
    }
}

/// When a node posted its status, by its own clock.
pub fn status_time(node: &Object) -> Option<Timestamp> {
    let node = node.view::<Node>();
    let ready = node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")?;
    Some(ready.last_heartbeat_time.as_ref()?.0)
}

/// When a node renewed its Lease, by its own clock.
pub fn renew_time(lease: &Object) -> Option<Timestamp> {
    // Searching the text is faster than decoding it, but would also find a label or an annotation of that name.
    match lease.meta.label("renewTime").or(lease.meta.annotation("renewTime")) {
        None => last_time_in(&lease.json.bytes(), br#""renewTime":""#),
        Some(_) => lease.value()["spec"]["renewTime"].as_str()?.parse().ok(),
    }
}

/// Nodes renew every ten seconds.
pub const LATE_AFTER_SECONDS: i64 = 15;

/// The node of a Lease, if it is ready and the Lease is late.
pub fn late_node(view: &View, lease: &Object) -> Option<Key> {
    if !is_late(view, lease) {
        return None;
    }
    let node = view.index.scheduling.nodes.get(&lease.key.name)?.properties.as_ref()?;
    node.is_ready.then(|| node.object.0.key.clone())
}

pub fn is_late(view: &View, lease: &Object) -> bool {
    view.now.duration_since(written(view, lease)).as_secs() >= LATE_AFTER_SECONDS
}

/// When this server wrote the heartbeat in a Lease or Node.
pub fn written(view: &View, object: &Object) -> Timestamp {
    view.heartbeat_times.and_then(|times| times.of(object)).unwrap_or(view.now)
}
