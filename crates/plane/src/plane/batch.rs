//! `Batch`: the writes of a step. Its replies and the new head are available only after `synced`.

use std::sync::Arc;

use bytes::Bytes;
use stead_api::webhook::ReviewRequest;
use stead_api::{Key, Revision, StoredJson};
use stead_apiserver::{Head, Reply};
use stead_control::plan::effect::Effect;
use stead_store::Event;

use super::RequestId;
use crate::pending_webhooks::CallId;

/// The writes of a step, and the outputs that may leave the control plane once the writes are on disk.
#[must_use]
pub struct Batch {
    pub(super) writes: Vec<(Key, Option<StoredJson>)>,
    pub(super) events: Vec<Arc<Event>>,
    pub(super) revision: Revision,
    pub(super) replies: Vec<(RequestId, Reply)>,
    pub(super) effects: Vec<Effect>,
    pub(super) calls: Vec<(CallId, ReviewRequest)>,
    pub(super) measures: bool,
    pub(super) head: Head,
}

impl Batch {
    /// The new value of every written key, or `None` if it was deleted. They have to be committed together.
    pub fn packed_writes(&self) -> &[(Key, Option<StoredJson>)] {
        &self.writes
    }

    /// The same with the JSON unpacked.
    pub fn writes(&self) -> Vec<(Key, Option<Bytes>)> {
        self.writes.iter().map(|(key, json)| (key.clone(), json.as_ref().map(StoredJson::bytes))).collect()
    }

    /// The written keys, in their order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.writes.iter().map(|(key, _)| key)
    }

    pub fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Every write in order, also those that a later one has replaced. Empty unless the plane was made by
    /// `Plane::taking_over`.
    pub fn events(&self) -> &[Arc<Event>] {
        &self.events
    }

    pub fn has_replies(&self) -> bool {
        !self.replies.is_empty()
    }

    /// The store's revision after these writes, which is committed with them.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Confirms that `writes` and `revision` are on disk.
    pub fn synced(self) -> Released {
        let Batch { replies, effects, calls, measures, head, .. } = self;
        Released { replies, effects, calls, measures, head }
    }
}

/// The outputs of a step after its commit.
pub struct Released {
    pub replies: Vec<(RequestId, Reply)>,
    /// Effects to perform in any order. If one is lost in a crash, its controller requests it again after the restart
    /// (Level).
    pub effects: Vec<Effect>,
    /// Webhook calls for writes of controllers, to be answered with `Plane::answer`.
    pub calls: Vec<(CallId, ReviewRequest)>,
    /// Whether controllers need the resource usage of pods, to be passed to `Plane::measured`.
    pub measures: bool,
    pub head: Head,
}
