//! Wakes the dependents of a large deleted owner in parts, as fast as the garbage collector handles them.

use stead_api::Key;
use stead_store::Event;

use super::Plane;
use crate::garbage::{CONTROLLER, WOKEN_AT_ONCE};

pub(super) struct DeletedOwner {
    uid: String,
    last_woken: Option<Key>,
}

impl Plane {
    pub(super) fn note_deleted_owner(&mut self, event: &Event) {
        let uid = &event.object.meta.uid;
        if event.deleted && self.store.snapshot().count_owned(uid) > WOKEN_AT_ONCE {
            self.deleted_owners.push_back(DeletedOwner { uid: uid.clone(), last_woken: None });
        }
    }

    /// The owners take turns.
    pub(super) fn wake_next_dependents(&mut self) {
        let Some(mut owner) = self.deleted_owners.pop_front() else { return };
        let Some(collector) = self.index_of(CONTROLLER.name) else { return };
        if self.queue.metrics().get(collector).is_some_and(|queue| queue.depth > WOKEN_AT_ONCE as u64) {
            return self.deleted_owners.push_front(owner);
        }
        let next = self.store.snapshot().owned_keys(&owner.uid, owner.last_woken.as_ref()).take(WOKEN_AT_ONCE);
        owner.last_woken = next.inspect(|&key| self.queue.wake((collector, key.clone()))).last().cloned();
        if owner.last_woken.is_some() {
            self.deleted_owners.push_back(owner);
        }
    }
}
