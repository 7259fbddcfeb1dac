//! The start of the controllers after a restore: two passes over all objects, in slices, so that requests are served meanwhile.
//!
//! The first pass builds the sums that plans read, and no controller runs before it ends. The second one wakes every key. A small cluster
//! finishes both in its first slice.

use std::sync::Arc;

use stead_api::Key;
use stead_store::Event;

use super::Plane;
use crate::cost::{DECODE_COST, WRITE_COST};
use crate::names::{EVENT, POD, SERVICE};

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

    /// The last key that the first pass has read, while that pass is under way.
    pub fn counted_up_to(&self) -> Option<&Key> {
        if let Startup::Counting(last) = &self.startup { last.as_ref() } else { None }
    }

    /// Continues the passes for about this cost. Returns what they have cost. All events have to be dispatched before.
    pub(super) fn start_up(&mut self, budget: u64) -> u64 {
        let mut cost = 0;
        while let Startup::Counting(last) | Startup::Waking(last) = &self.startup {
            let (snapshot, last) = (self.store.snapshot().clone(), last.clone());
            let is_counting = self.startup.is_counting();
            for object in snapshot.all_after(last.as_ref()) {
                if !is_counting {
                    self.wake_watchers(&Event::new(None, Arc::clone(object), false), None);
                } else if object.key.kind != SERVICE {
                    self.derived.add(object, &snapshot);
                }
                if object.key.kind == POD && snapshot.count(POD) > DECODED_PODS_MAX {
                    object.forget_decoded();
                }
                cost += if object.key.kind == EVENT { EVENT_COST } else { DECODE_COST };
                if cost >= budget {
                    let last = Some(object.key.clone());
                    self.startup = if is_counting { Startup::Counting(last) } else { Startup::Waking(last) };
                    return cost;
                }
            }
            self.startup = if is_counting { Startup::Waking(None) } else { Startup::Done };
        }
        cost
    }
}
