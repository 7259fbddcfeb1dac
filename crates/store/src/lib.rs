//! The store: all objects at one revision, and the recent history.
//!
//! Start here. `snapshot.rs` has the current objects and `history.rs` the recent events. `past.rs` lists objects at an
//! older revision, `packed.rs` compresses old versions and `packed_log.rs` finds them,
//! `room.rs` limits the memory for objects, and `durable.rs` defines what is written to disk.
//!
//! Invariants, named as in docs/invariants.md and in the simulator's checks:
//! - **Ordered**: events come by revision; one write is one revision and one event.
//! - **Unique**: a cursor delivers no event twice.
//! - **Reliable**: a cursor skips no event. One that has fallen behind the history returns `Expired`.
//! - **Resumable**: a new cursor at a known revision continues where the old one stopped.
//! - **Bookmarked**: a bookmark's revision promises that everything up to it was delivered.
//! - **Fold**: the snapshot is the fold of the stored records; restoring twice gives equal snapshots.
//!
//! The store knows nothing about kinds and refuses no write: the API server decides before what may be written.

pub mod durable;
pub mod history;
mod packed;
mod packed_log;
pub mod past;
mod read_count;
pub mod room;
pub mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Object, Revision, Samples, StoredJson};

pub use durable::{Corrupt, Record};
pub use history::{Event, Expired, History};
pub use room::Room;
pub use snapshot::Snapshot;

/// The current objects and the recent history, as readers see them. Cloning takes constant time.
#[derive(Clone, Default)]
pub struct Head {
    pub snapshot: Snapshot,
    pub history: History,
}

/// The writer's side: one per control plane.
#[derive(Default)]
pub struct Store {
    head: Head,
    /// The writes since the last `take_writes`, last one per key.
    dirty: BTreeMap<Key, Option<StoredJson>>,
    /// The events since the last `take_events`, in order.
    fresh: Vec<Arc<Event>>,
    /// `None`: unlimited.
    room: Option<Room>,
    samples: Samples,
}

impl Store {
    /// Starts from restored objects. The history begins at their revision.
    pub fn restored(snapshot: Snapshot) -> Store {
        Store::continued(Head { history: History::starting_at(snapshot.revision()), snapshot })
    }

    /// Starts from the head of another store, with its history.
    pub fn continued(mut head: Head) -> Store {
        head.snapshot.count_looks();
        Store { head, ..Store::default() }
    }

    /// Sets the current time, so that old events can be dropped.
    pub fn pass(&mut self, now: Timestamp) {
        self.head.history.pass(now, self.head.snapshot.revision());
    }

    /// Keeps at most this many events of each kind, however recent they are.
    pub fn keep_history(&mut self, events_per_kind: usize) {
        self.head.history.keep(events_per_kind);
    }

    /// Limits the history to about this many bytes, if that is less than `BYTES_MAX`.
    pub fn keep_history_bytes(&mut self, bytes: usize) {
        self.head.history.keep_bytes(bytes);
    }

    /// Frees some of the memory that only makes a burst of writes faster. Returns whether more may be left. Readers see
    /// no difference.
    pub fn shrink(&mut self) -> bool {
        let has_more = self.head.history.shrink();
        if !has_more {
            self.samples.shrink();
        }
        has_more
    }

    /// Sets how much the objects may grow from now on.
    pub fn set_room(&mut self, room: Room) {
        self.room = Some(room);
    }

    /// What is left of it. `None` if there is no limit.
    pub fn room(&self) -> Option<Room> {
        self.room
    }

    /// Reserves memory for an object whose JSON grows by `growth` bytes. If there is not enough, the error is what is
    /// left.
    pub fn take_room(&mut self, growth: usize, is_essential: bool) -> Result<(), Room> {
        match &mut self.room {
            Some(room) => room.take(growth, is_essential).then_some(()).ok_or(*room),
            None => Ok(()),
        }
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    pub fn snapshot(&self) -> &Snapshot {
        &self.head.snapshot
    }

    /// The revision that the next write must carry as its resourceVersion.
    pub fn next_revision(&self) -> Revision {
        self.head.snapshot.revision() + 1
    }

    /// Stores a new version of an object.
    ///
    /// # Panics
    /// When the object does not carry `next_revision`: the caller made it for another moment.
    pub fn put(&mut self, mut object: Object) -> Arc<Object> {
        assert_eq!(object.revision(), self.next_revision(), "{object:?} was made for another revision");
        object.pack(&mut self.samples);
        self.dirty.insert(object.key.clone(), Some(object.json.clone()));
        let object = Arc::new(object);
        let old = self.head.snapshot.insert(Arc::clone(&object));
        self.record(Event::new(old, Arc::clone(&object), false));
        object
    }

    /// Removes an object. `last` is its final version, carrying `next_revision`, as watchers of the deletion see it.
    ///
    /// # Panics
    /// When `last` does not carry `next_revision`.
    pub fn remove(&mut self, mut last: Object) -> Arc<Object> {
        assert_eq!(last.revision(), self.next_revision(), "{last:?} was made for another revision");
        last.pack(&mut self.samples);
        let last = Arc::new(last);
        let old = self.head.snapshot.remove(&last.key, last.revision());
        if old.is_some() {
            self.dirty.insert(last.key.clone(), None);
            self.record(Event::new(old, Arc::clone(&last), true));
        }
        last
    }

    /// Takes over a change from another store, of which this one has a part. `known` is the revision before this batch
    /// of changes: an older object only comes into view, and that is no event.
    pub fn mirror(&mut self, known: Revision, object: Object, is_deleted: bool) {
        let (object, snapshot) = (Arc::new(object), &mut self.head.snapshot);
        let old = if is_deleted {
            snapshot.remove(&object.key, object.revision())
        } else {
            snapshot.insert(Arc::clone(&object))
        };
        if object.revision() > known {
            self.head.history.push(Arc::new(Event::new(old, object, is_deleted)));
        }
    }

    fn record(&mut self, event: Event) {
        let event = Arc::new(event);
        self.head.history.push(Arc::clone(&event));
        self.fresh.push(event);
    }

    /// Takes what must be written to disk: the last state of every key that was written since the last call.
    pub fn take_writes(&mut self) -> Vec<(Key, Option<StoredJson>)> {
        std::mem::take(&mut self.dirty).into_iter().collect()
    }

    /// The last write since `take_events`.
    pub fn last_event(&self) -> Option<&Arc<Event>> {
        self.fresh.last()
    }

    /// Takes the events since the last call. They wake controllers.
    pub fn take_events(&mut self) -> Vec<Arc<Event>> {
        std::mem::take(&mut self.fresh)
    }
}

#[cfg(test)]
mod tests;
