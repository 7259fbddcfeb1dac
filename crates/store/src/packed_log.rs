//! The compressed events of one kind, by time and by key.
//!
//! Only lists at an older revision search by key, so writers keep no index. The events form runs of equal length, and the first reader
//! that needs a run sorts it for all others. A search merges the runs since its revision.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, OnceLock};

use imbl::Vector;
use stead_api::object::Fields;
use stead_api::{Key, Revision};

use crate::packed::Version;

/// Every page sorts up to two partial runs, and searches once in each of the others.
const RUN_LENGTH: usize = if cfg!(test) { 4 } else { 1024 };

/// A compressed event.
pub struct Packed {
    pub key: Key,
    pub fields: &'static Fields,
    pub deleted: bool,
    pub old: Option<Box<Version>>,
    pub object: Version,
    /// Its memory without samples, about.
    pub weight: u32,
}

/// The key of an event, and how many events the log has had before it.
type Entry = (Key, usize);

#[derive(Clone, Default)]
pub(crate) struct PackedLog {
    events: Vector<Arc<Packed>>,
    dropped: usize,
    /// The sorted entries of each run, from that of the first event on.
    runs: Vector<Arc<OnceLock<Vec<Entry>>>>,
}

impl PackedLog {
    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn first_revision(&self) -> Option<Revision> {
        self.events.front().map(|event| event.object.revision)
    }

    pub fn push(&mut self, event: Packed) {
        if (self.dropped + self.len()).is_multiple_of(RUN_LENGTH) {
            self.runs.push_back(Arc::default());
        }
        self.events.push_back(Arc::new(event));
    }

    pub fn pop(&mut self) -> Option<Arc<Packed>> {
        let first = self.events.pop_front()?;
        self.dropped += 1;
        if self.dropped.is_multiple_of(RUN_LENGTH) {
            self.runs.pop_front();
        }
        Some(first)
    }

    /// The events after a revision, in order.
    pub fn since(&self, after: Revision) -> impl Iterator<Item = &Arc<Packed>> {
        self.events.focus().narrow(self.index_after(after)..).into_iter()
    }

    /// The first event after a revision of each key in a range, in key order.
    pub fn first_changes(&self, after: Revision, keys: (Bound<Key>, Bound<Key>)) -> impl Iterator<Item = &Packed> {
        let (start, end) = (self.dropped + self.index_after(after), self.dropped + self.len());
        let runs = (start / RUN_LENGTH..end.div_ceil(RUN_LENGTH)).filter(|_| start < end);
        let runs: Vec<_> =
            runs.map(|run| self.sorted(start.max(run * RUN_LENGTH)..end.min((run + 1) * RUN_LENGTH))).collect();
        let is_before = |(key, _): &Entry| !(keys.start_bound(), Bound::Unbounded).contains(key);
        let firsts: Vec<usize> = runs.iter().map(|run| run.partition_point(is_before)).collect();
        let head = move |run: usize, at: usize| Some(Reverse((runs[run].get(at)?.clone(), run, at)));
        let mut heads: BinaryHeap<_> = firsts.into_iter().enumerate().filter_map(|(run, at)| head(run, at)).collect();
        let mut last = None;
        std::iter::from_fn(move || {
            loop {
                let Reverse(((key, position), run, at)) = heads.pop().filter(|next| keys.contains(&next.0.0.0))?;
                heads.extend(head(run, at + 1));
                if last.as_ref() != Some(&key) {
                    last = Some(key);
                    return Some(&*self.events[position - self.dropped]);
                }
            }
        })
    }

    /// The first entry of each key in a run, or in a part of one.
    fn sorted(&self, positions: Range<usize>) -> Cow<'_, [Entry]> {
        let sort = || {
            let events = self.events.focus().narrow(positions.start - self.dropped..).into_iter();
            let mut entries: Vec<Entry> = events.map(|event| event.key.clone()).zip(positions.clone()).collect();
            entries.sort_unstable();
            entries.dedup_by(|later, first| later.0 == first.0);
            entries
        };
        if positions.len() < RUN_LENGTH {
            return sort().into();
        }
        self.runs[positions.start / RUN_LENGTH - self.dropped / RUN_LENGTH].get_or_init(sort).into()
    }

    fn index_after(&self, after: Revision) -> usize {
        after_revision(&self.events, after, |event| event.object.revision)
    }
}

/// The index of the first event after a revision. Searches from the end, where readers nearly always are.
pub(crate) fn after_revision<T: Clone>(
    events: &Vector<T>,
    after: Revision,
    revision: impl Fn(&T) -> Revision,
) -> usize {
    let is_seen = |index: usize| revision(&events[index]) <= after;
    let (mut from, mut to, mut step) = (events.len(), events.len(), 1);
    while from > 0 {
        to = from;
        from = from.saturating_sub(step);
        if is_seen(from) {
            break;
        }
        step *= 2;
    }
    while from < to {
        let middle = from + (to - from) / 2;
        if is_seen(middle) { from = middle + 1 } else { to = middle }
    }
    from
}
