//! The start of the controllers after a restore: two passes over all objects, in slices, so that requests are served
//! meanwhile.
//!
//! The first pass builds the sums that plans read, and no controller runs before it ends. The second one wakes every
//! key. A small cluster finishes both in its first slice.

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_control::facts::cost::{DECODE_COST, WRITE_COST};
use stead_control::names::{EVENT, POD, SERVICE};
use stead_store::{Event, Snapshot};

use super::Plane;

/// Events need no decoding.
const EVENT_COST: u64 = WRITE_COST / 25;
/// The decoded forms of more pods would be evicted before their next use. Freeing each at once is cheaper.
const DECODED_PODS_MAX: usize = 4096;

/// The current pass, with the last key that it has visited.
pub(super) enum Startup {
    Counting(Option<Key>),
    Waking(Option<Key>),
    Done,
}

impl Startup {
    pub fn is_counting(&self) -> bool {
        matches!(self, Startup::Counting(_))
    }

    /// Whether the sums include this key, so that they have to follow its changes.
    pub fn has_counted(&self, key: &Key) -> bool {
        let Startup::Counting(last) = self else { return true };
        key.kind == SERVICE || Some(key) <= last.as_ref()
    }
}

impl Plane {
    /// Whether no controller runs yet.
    pub fn is_starting(&self) -> bool {
        self.startup.is_counting()
    }

    /// Continues the passes for about this cost. Returns what they have cost. All events have to be dispatched before.
    pub(super) fn start_up(&mut self, budget: u64) -> u64 {
        let cost = self.count_next(budget);
        if cost < budget { cost + self.wake_next(budget - cost) } else { cost }
    }

    fn count_next(&mut self, budget: u64) -> u64 {
        let Startup::Counting(last) = &self.startup else { return 0 };
        let (snapshot, last, mut cost) = (self.store.snapshot().clone(), last.clone(), 0);
        for object in snapshot.all_after(last.as_ref()).filter(|object| object.key.kind != SERVICE) {
            self.index.add(object, &snapshot);
            cost += finish_visit(object, &snapshot);
            if cost >= budget {
                self.startup = Startup::Counting(Some(object.key.clone()));
                return cost;
            }
        }
        self.startup = Startup::Waking(None);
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

/// Returns the cost of the visit.
fn finish_visit(object: &Object, snapshot: &Snapshot) -> u64 {
    if object.key.kind == POD && snapshot.count(POD) > DECODED_PODS_MAX {
        object.forget_decoded();
    }
    if object.key.kind == EVENT { EVENT_COST } else { DECODE_COST }
}
