//! Memory limits of the store.

use stead_store::Room;

use super::Plane;

impl Plane {
    /// Limits the history to a number of events per kind, so that watchers fall behind sooner. For the simulator.
    pub fn keep_history(&mut self, events_per_kind: usize) {
        self.store.keep_history(events_per_kind);
    }

    /// Limits the history to roughly this number of bytes.
    pub fn keep_history_bytes(&mut self, bytes: usize) {
        self.store.keep_history_bytes(bytes);
    }

    /// See [`stead_store::Store::shrink`]. The memory is free once the head of the next batch has replaced the
    /// published one.
    pub fn shrink(&mut self) -> bool {
        self.store.shrink()
    }

    /// Sets how much memory the next steps may fill.
    pub fn set_room(&mut self, room: Room) {
        self.store.set_room(room);
    }
}
