//! `Timers`: at most one time for each key, in the order in which they are due.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

#[derive(Debug)]
pub struct Timers<K> {
    by_time: BTreeSet<(Timestamp, K)>,
    by_key: BTreeMap<K, Timestamp>,
    /// The first time of `by_time`. Every heartbeat of a node asks for it, and the tree has left the processor's cache
    /// by then.
    earliest: Option<Timestamp>,
}

impl<K> Default for Timers<K> {
    fn default() -> Timers<K> {
        Timers { by_time: BTreeSet::new(), by_key: BTreeMap::new(), earliest: None }
    }
}

impl<K: Ord> Timers<K> {
    pub fn earliest(&self) -> Option<Timestamp> {
        self.earliest
    }

    pub fn get(&self, key: &K) -> Option<Timestamp> {
        self.by_key.get(key).copied()
    }

    /// Replaces or removes the timer of a key.
    pub fn set<Q>(&mut self, key: &Q, at: Option<Timestamp>)
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        if self.by_key.get(key) == at.as_ref() {
            return;
        }
        if let Some((key, old)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(old, key));
        }
        if let Some(at) = at {
            self.by_key.insert(key.to_owned(), at);
            self.by_time.insert((at, key.to_owned()));
        }
        self.find_earliest();
    }

    /// Removes the earliest timer if it is due, and returns its key.
    pub fn take_due(&mut self, now: Timestamp) -> Option<K> {
        self.earliest.filter(|at| *at <= now)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        self.find_earliest();
        Some(key)
    }

    fn find_earliest(&mut self) {
        self.earliest = self.by_time.first().map(|(at, _)| *at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_timer_of_a_key_fires() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let mut timers = Timers::<String>::default();
        for (key, second) in [("a", Some(1)), ("b", Some(2)), ("c", Some(3)), ("a", Some(4)), ("b", None)] {
            timers.set(key, second.map(at));
        }
        assert_eq!((timers.earliest(), timers.take_due(at(2))), (Some(at(3)), None));
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| timers.take_due(at(4)))), ["c", "a"]);
        assert_eq!(timers.earliest(), None);
    }
}
