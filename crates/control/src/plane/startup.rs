//! The start of the controllers after a restore: two passes over all objects, in slices, so that requests are served meanwhile.
//!
//! The first pass builds the sums that plans read, and no controller runs before it ends. The second one wakes every key. A small cluster
//! finishes both in its first slice.

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_store::{Event, Snapshot};

use super::Plane;
use crate::cost::{DECODE_COST, WRITE_COST};
use crate::names::{EVENT, POD, SERVICE};

/// Events need no decoding.
const EVENT_COST: u64 = WRITE_COST / 25;
const EVENTS_IN_A_ROW_MAX: usize = 16;
/// The decoded forms of more pods would be evicted before their next use. Freeing each at once is cheaper.
const DECODED_PODS_MAX: usize = 4096;

/// The current pass, with the last key that it has visited.
pub(super) enum Startup {
    /// Events are counted between the other objects, so that a thread which decodes those ahead has the whole pass for it.
    Counting {
        event: Option<Key>,
        other: Option<Key>,
    },
    Waking(Option<Key>),
    Done,
}

impl Startup {
    pub fn is_counting(&self) -> bool {
        matches!(self, Startup::Counting { .. })
    }

    /// Whether the sums include this key, so that they have to follow its changes.
    pub fn has_counted(&self, key: &Key) -> bool {
        let Startup::Counting { event, other } = self else { return true };
        let last = if key.kind == EVENT { event } else { other };
        key.kind == SERVICE || Some(key) <= last.as_ref()
    }
}

impl Plane {
    /// Whether no controller runs yet.
    pub fn is_starting(&self) -> bool {
        self.startup.is_counting()
    }

    /// The last key that the first pass has read apart from Events, while that pass is under way.
    pub fn counted_up_to(&self) -> Option<&Key> {
        if let Startup::Counting { other, .. } = &self.startup { other.as_ref() } else { None }
    }

    /// Continues the passes for about this cost. Returns what they have cost. All events have to be dispatched before.
    pub(super) fn start_up(&mut self, budget: u64) -> u64 {
        let cost = self.count_next(budget);
        if cost < budget { cost + self.wake_next(budget - cost) } else { cost }
    }

    fn count_next(&mut self, budget: u64) -> u64 {
        let Startup::Counting { event, other } = &mut self.startup else { return 0 };
        let (snapshot, last_other) = (self.store.snapshot().clone(), other.clone());
        let mut events = snapshot.list_after(EVENT, "", event.as_ref());
        let kinds = snapshot.kinds().filter(|kind| ![EVENT, SERVICE].contains(kind));
        let mut others = kinds.flat_map(|kind| snapshot.list_after(kind, "", last_other.as_ref()));
        let events_per_pod = snapshot.count(EVENT).div_ceil(snapshot.count(POD).max(1)).min(EVENTS_IN_A_ROW_MAX);
        let pods = budget / (DECODE_COST + events_per_pod as u64 * EVENT_COST);
        snapshot
            .list_after(EVENT, "", event.as_ref())
            .take(pods as usize * events_per_pod)
            .for_each(|one| prefetch(one));
        let mut cost = 0;
        while cost < budget {
            let before = cost;
            for object in others.next().into_iter().chain(events.by_ref().take(events_per_pod)) {
                self.derived.add(object, &snapshot);
                cost += finish_visit(object, &snapshot);
                let last = if object.key.kind == EVENT { &mut *event } else { &mut *other };
                *last = Some(object.key.clone());
            }
            if cost == before {
                self.startup = Startup::Waking(None);
                break;
            }
        }
        cost
    }

    fn wake_next(&mut self, budget: u64) -> u64 {
        let Startup::Waking(last) = &self.startup else { return 0 };
        let (snapshot, last, mut cost) = (self.store.snapshot().clone(), last.clone(), 0);
        for object in snapshot.all_after(last.as_ref()) {
            self.wake_watchers(&Event::new(None, Arc::clone(object), false), None);
            cost += finish_visit(object, &snapshot);
            if cost >= budget {
                self.startup = Startup::Waking(Some(object.key.clone()));
                return cost;
            }
        }
        self.startup = Startup::Done;
        cost
    }
}

/// In a short loop the processor waits for the memory of many objects at once, and not for each in turn.
fn prefetch(object: &Object) {
    std::hint::black_box((object.key.kind, object.json.len(), object.revision(), object.meta.is_deleting()));
}

/// Returns the cost of the visit.
fn finish_visit(object: &Object, snapshot: &Snapshot) -> u64 {
    if object.key.kind == POD && snapshot.count(POD) > DECODED_PODS_MAX {
        object.forget_decoded();
    }
    if object.key.kind == EVENT { EVENT_COST } else { DECODE_COST }
}
