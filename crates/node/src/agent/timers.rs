//! When each pod of a node is synced again.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::action::PodUid;

#[derive(Default)]
pub(super) struct PodTimers {
    by_time: BTreeSet<(Timestamp, PodUid)>,
    by_pod: BTreeMap<PodUid, Timestamp>,
    /// The first time of `by_time`. Every heartbeat asks for it, and the tree has left the processor's cache by then.
    earliest: Option<Timestamp>,
}

impl PodTimers {
    pub fn earliest(&self) -> Option<Timestamp> {
        self.earliest
    }

    /// Replaces or removes the timer of a pod.
    pub fn set(&mut self, uid: &str, at: Option<Timestamp>) {
        if self.by_pod.get(uid) == at.as_ref() {
            return;
        }
        if let Some((uid, old)) = self.by_pod.remove_entry(uid) {
            self.by_time.remove(&(old, uid));
        }
        if let Some(at) = at {
            self.by_pod.insert(uid.to_owned(), at);
            self.by_time.insert((at, uid.to_owned()));
        }
        self.earliest = self.by_time.first().map(|(at, _)| *at);
    }

    /// Removes the earliest timer if it is due, and returns its pod.
    pub fn take_due(&mut self, now: Timestamp) -> Option<PodUid> {
        self.earliest.filter(|at| *at <= now)?;
        let (_, uid) = self.by_time.first()?.clone();
        self.set(&uid, None);
        Some(uid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_timer_of_a_pod_fires() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let mut timers = PodTimers::default();
        for (uid, second) in [("a", Some(1)), ("b", Some(2)), ("c", Some(3)), ("a", Some(4)), ("b", None)] {
            timers.set(uid, second.map(at));
        }
        assert_eq!((timers.earliest(), timers.take_due(at(2))), (Some(at(3)), None));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| timers.take_due(at(4)))), ["c", "a"]);
        assert_eq!(timers.earliest(), None);
    }
}
