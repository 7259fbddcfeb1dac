//! The compressed events of one kind, by time and by key.
//!
//! Only lists at an older revision search by key, so writers keep no index. The events form runs of equal length, and
//! the first reader that needs a run sorts it for all others. A search merges the runs since its revision.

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

/// Events are allocated and freed in chunks. The first write after a commit copies the last one.
const CHUNK_LENGTH: usize = if cfg!(test) { 2 } else { 16 };

/// A compressed event.
#[derive(Clone)]
pub struct Packed {
    pub key: Key,
    pub fields: &'static Fields,
    pub deleted: bool,
    pub old: Option<Version>,
    pub object: Version,
    /// Its memory without samples, about.
    pub weight: u32,
}

impl Packed {
    pub fn versions(&self) -> impl Iterator<Item = &Version> {
        self.old.iter().chain([&self.object])
    }
}

#[derive(Clone, Default)]
struct Chunk([Option<Packed>; CHUNK_LENGTH]);

impl Drop for Chunk {
    /// What the events point to was last used minutes ago. In a loop of plain reads, the processor waits for all of it
    /// at once.
    fn drop(&mut self) {
        for event in self.0.iter().flatten() {
            std::hint::black_box(event.key.kind);
            event.versions().for_each(Version::prefetch);
        }
    }
}

/// The key of an event, and how many events the log has had before it.
type Entry = (Key, usize);

#[derive(Clone, Default)]
pub(crate) struct PackedLog {
    /// From that of the first event on.
    chunks: Vector<Arc<Chunk>>,
    /// The positions of the first event and after the last one.
    dropped: usize,
    end: usize,
    /// The sorted entries of each run, from that of the first event on.
    runs: Vector<Arc<OnceLock<Vec<Entry>>>>,
}

impl PackedLog {
    pub fn len(&self) -> usize {
        self.end - self.dropped
    }

    pub fn first(&self) -> Option<&Packed> {
        self.chunks.front()?.0[self.dropped % CHUNK_LENGTH].as_ref()
    }

    fn at(&self, position: usize) -> &Packed {
        let chunk = &self.chunks[position / CHUNK_LENGTH - self.dropped / CHUNK_LENGTH];
        chunk.0[position % CHUNK_LENGTH].as_ref().expect("a position between the first event and the last")
    }

    pub fn push(&mut self, event: Packed) {
        if self.end.is_multiple_of(RUN_LENGTH) {
            self.runs.push_back(Arc::default());
        }
        if self.end.is_multiple_of(CHUNK_LENGTH) {
            self.chunks.push_back(Arc::default());
        }
        let last = self.chunks.back_mut().expect("a chunk stays until it is full");
        Arc::make_mut(last).0[self.end % CHUNK_LENGTH] = Some(event);
        self.end += 1;
    }

    /// Drops the first event. A small one is freed with the rest of its chunk.
    pub fn drop_first(&mut self) {
        let Some(first) = self.first() else { return };
        if !first.versions().all(Version::is_small) {
            Arc::make_mut(&mut self.chunks[0]).0[self.dropped % CHUNK_LENGTH] = None;
        }
        self.dropped += 1;
        if self.dropped.is_multiple_of(CHUNK_LENGTH) {
            self.chunks.pop_front();
        }
        if self.dropped.is_multiple_of(RUN_LENGTH) {
            self.runs.pop_front();
        }
    }

    /// The events after a revision, in order.
    pub fn since(&self, after: Revision) -> impl Iterator<Item = &Packed> {
        (self.position_after(after)..self.end).map(|position| self.at(position))
    }

    /// The first event after a revision of each key in a range, in key order.
    pub fn first_changes(&self, after: Revision, keys: (Bound<Key>, Bound<Key>)) -> impl Iterator<Item = &Packed> {
        let (start, end) = (self.position_after(after), self.end);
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
                    return Some(self.at(position));
                }
            }
        })
    }

    /// The first entry of each key in a run, or in a part of one.
    fn sorted(&self, positions: Range<usize>) -> Cow<'_, [Entry]> {
        let sort = || {
            let mut entries: Vec<Entry> = positions.clone().map(|at| (self.at(at).key.clone(), at)).collect();
            entries.sort_unstable();
            entries.dedup_by(|later, first| later.0 == first.0);
            entries
        };
        if positions.len() < RUN_LENGTH {
            return sort().into();
        }
        self.runs[positions.start / RUN_LENGTH - self.dropped / RUN_LENGTH].get_or_init(sort).into()
    }

    fn position_after(&self, after: Revision) -> usize {
        self.dropped + after_revision(self.len(), after, |index| self.at(self.dropped + index).object.revision)
    }
}

/// The index of the first of so many events after a revision. Searches from the end, where readers nearly always are.
pub(crate) fn after_revision(count: usize, after: Revision, revision: impl Fn(usize) -> Revision) -> usize {
    let is_seen = |index: usize| revision(index) <= after;
    let (mut from, mut to, mut step) = (count, count, 1);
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
