//! `History`: the events of the last minutes, by kind and in order. A watch is a position in it.
//!
//! A watch or a page of a list can continue for `KEPT_FOR`, whatever is written meanwhile. The newest events are stored
//! as they were written, older ones compressed (`packed.rs`). Events older than `KEPT_FOR` are kept for watches while
//! they need little memory. Only if memory is short (`keep_bytes`) are younger events dropped, first those of the kind
//! that needs most. A reader whose position was dropped gets `Expired` and lists again.
//!
//! The cost of reading depends on the number of events read and not on the length of the history. Watchers have no
//! queues. Lists at an older revision are reconstructed from the history (`past.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use imbl::Vector;
use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, KindMap, KindName, Object, Revision};

use crate::packed::Packer;
use crate::packed_log::{Packed, PackedLog, after_revision};
use crate::past::Undone;

/// How long a reader can continue: as long as Kubernetes keeps revisions in etcd at least.
pub const KEPT_FOR: SignedDuration = SignedDuration::from_mins(5);
/// The precision of the age of events.
const MOMENTS: SignedDuration = SignedDuration::from_secs(10);
/// The memory limit for the events of all kinds, about. At least one event of each kind is kept.
pub const BYTES_MAX: usize = 1 << 30;
/// The memory limit for events that are older than `KEPT_FOR`.
pub const AGED_BYTES_MAX: usize = 32 << 20;
/// They are also dropped while their kind has more events than this. Otherwise renewals of Leases would fill that
/// memory in an idle cluster.
pub const AGED_PER_KIND_MAX: usize = 4096;
/// The memory of the recent events that one step of `shrink` compresses.
const SHRUNK_AT_ONCE_BYTES: usize = 256 << 10;
/// This many events of each kind are not compressed, as long as they do not exceed the memory limit for all kinds.
pub const RECENT_MAX: usize = 512;
const RECENT_BYTES_MAX: usize = 16 << 20;
/// This part of them is compressed at once when they exceed it, because finding the kind takes as long as compressing
/// an event.
const PACKED_AT_ONCE_PART: usize = 32;
/// How many events are dropped at once at most. New ones arrive more slowly.
const FORGOTTEN_AT_ONCE_MAX: usize = 256;
/// This part of a kind's events is dropped before the kind is chosen again, which takes longer than dropping one.
const FORGOTTEN_AT_ONCE_PART: usize = 1024;
/// The memory of a compressed event without the JSON of its versions: the event, and its entry by key.
const PACKED_BYTES: usize = size_of::<Packed>() + 24;

/// One write, as watchers see it.
pub struct Event {
    /// The previous version. `None` for a new object.
    pub old: Option<Arc<Object>>,
    /// The new version. For a deletion, the last version with the revision of the deletion.
    pub object: Arc<Object>,
    pub deleted: bool,
    /// The memory of the event, about.
    weight: usize,
    frame: OnceLock<Bytes>,
}

/// A watch event's type, relative to a selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Added,
    Modified,
    Deleted,
}

impl Change {
    pub fn name(self) -> &'static str {
        match self {
            Change::Added => "ADDED",
            Change::Modified => "MODIFIED",
            Change::Deleted => "DELETED",
        }
    }
}

impl Event {
    pub fn new(old: Option<Arc<Object>>, object: Arc<Object>, deleted: bool) -> Event {
        // Includes the watch frame, which repeats the JSON, and the previous version, which nobody else may reference.
        let weight = object.weight() + object.json.len() + old.as_ref().map_or(0, |old| old.weight());
        Event { old, object, deleted, weight, frame: OnceLock::new() }
    }

    pub fn revision(&self) -> Revision {
        self.object.revision()
    }

    /// Whether this is more than a change of the status or the metadata: the object is new, has another spec, is being
    /// deleted or is gone.
    pub fn changes_spec(&self) -> bool {
        let new = &self.object.meta;
        self.deleted
            || self.old.as_ref().is_none_or(|old| {
                let old = &old.meta;
                (old.generation, &old.uid, old.is_deleting()) != (new.generation, &new.uid, new.is_deleting())
            })
    }

    pub fn key(&self) -> &Key {
        &self.object.key
    }

    /// The event type for watchers without a selector.
    pub fn change(&self) -> Change {
        match (self.deleted, &self.old) {
            (true, _) => Change::Deleted,
            (false, None) => Change::Added,
            (false, Some(_)) => Change::Modified,
        }
    }

    /// The JSON watch frame of `change()`, encoded once and shared by all watchers.
    pub fn frame(&self) -> Bytes {
        self.frame.get_or_init(|| frame(self.change(), &self.object.json.bytes())).clone()
    }
}

/// A watch frame: `{"type":"ADDED","object":…}` and a newline.
pub fn frame(change: Change, object: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(object.len() + 40);
    out.extend_from_slice(b"{\"type\":\"");
    out.extend_from_slice(change.name().as_bytes());
    out.extend_from_slice(b"\",\"object\":");
    out.extend_from_slice(object);
    out.extend_from_slice(b"}\n");
    out.freeze()
}

/// The history does not reach back to this revision (or the writer has not reached it yet).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too old resource version: {asked} ({oldest})")]
pub struct Expired {
    pub asked: Revision,
    pub oldest: Revision,
}

fn unpacked(packed: &Packed) -> Arc<Event> {
    let old = packed.old.as_ref().map(|old| old.object(&packed.key, packed.fields));
    Arc::new(Event::new(old, packed.object.object(&packed.key, packed.fields), packed.deleted))
}

/// The events of one kind.
#[derive(Clone)]
struct Log {
    recent: Vector<Arc<Event>>,
    /// Those before.
    packed: PackedLog,
    packer: Packer,
    /// The memory of the recent and of the compressed events, the latter without their samples.
    recent_bytes: usize,
    packed_bytes: usize,
    /// All events up to this revision were dropped.
    dropped: Revision,
}

impl Log {
    fn starting_at(revision: Revision, samples: &Arc<AtomicUsize>) -> Log {
        Log {
            recent: Vector::new(),
            packed: PackedLog::default(),
            packer: Packer::new(samples),
            recent_bytes: 0,
            packed_bytes: 0,
            dropped: revision,
        }
    }

    fn len(&self) -> usize {
        self.recent.len() + self.packed.len()
    }

    fn bytes(&self) -> usize {
        self.recent_bytes + self.packed_bytes + self.packer.held()
    }

    /// The revision of the oldest event.
    fn first(&self) -> Option<Revision> {
        self.packed.first().map(|one| one.object.revision).or_else(|| self.recent.front().map(|one| one.revision()))
    }

    fn push(&mut self, event: Arc<Event>) {
        self.recent_bytes += event.weight;
        self.recent.push_back(event);
    }

    /// Compresses the oldest recent event.
    fn pack(&mut self) {
        let Some(event) = self.recent.pop_front() else { return };
        self.recent_bytes -= event.weight;
        let (old, old_bytes) = event.old.as_ref().map(|old| self.packer.pack(old, true)).unzip();
        let (object, bytes) = self.packer.pack(&event.object, event.deleted);
        let weight = PACKED_BYTES + old_bytes.unwrap_or(0) + bytes;
        let weight = u32::try_from(weight).unwrap_or(u32::MAX);
        let (key, fields) = (event.key().clone(), event.object.stored_fields());
        self.packed_bytes += weight as usize;
        self.packed.push(Packed { key, fields, deleted: event.deleted, old, object, weight });
    }

    /// Whether the recent events hold more than the objects of the snapshot.
    fn can_shrink(&self) -> bool {
        self.recent.iter().any(|event| event.old.is_some() || event.frame.get().is_some())
    }

    /// Drops the oldest event.
    fn forget(&mut self) {
        let Some(gone) = self.packed.first() else {
            let Some(gone) = self.recent.pop_front() else { return };
            self.recent_bytes -= gone.weight;
            self.dropped = gone.revision();
            return;
        };
        self.packed_bytes -= gone.weight as usize;
        self.dropped = gone.object.revision;
        gone.versions().for_each(|version| self.packer.forget(&gone.key, version));
        self.packed.drop_first();
    }
}

/// The events of all kinds.
#[derive(Clone)]
pub struct History {
    /// The start of the history of all kinds: the revision at the restore.
    start: Revision,
    logs: Arc<KindMap<Arc<Log>>>,
    /// Points in time with their last revision.
    moments: Vector<(Timestamp, Revision)>,
    /// Events up to this revision are older than `KEPT_FOR`.
    aged: Revision,
    /// Up to this revision there is nothing left to drop. If the flag is false, that holds only until the history
    /// exceeds `AGED_BYTES_MAX`.
    forgotten: (Revision, bool),
    /// The memory of the events of all kinds, the compressed ones without their samples.
    recent_bytes: usize,
    packed_bytes: usize,
    samples: Arc<AtomicUsize>,
    bytes_max: usize,
    events_per_kind_max: usize,
    recent_max: usize,
}

impl Default for History {
    fn default() -> History {
        History {
            start: 0,
            logs: Arc::default(),
            moments: Vector::new(),
            aged: 0,
            forgotten: (0, false),
            recent_bytes: 0,
            packed_bytes: 0,
            samples: Arc::default(),
            bytes_max: BYTES_MAX,
            events_per_kind_max: usize::MAX,
            recent_max: RECENT_MAX,
        }
    }
}

impl History {
    pub fn starting_at(revision: Revision) -> History {
        History { start: revision, ..History::default() }
    }

    /// Limits the number of events of each kind, however young they are. Half of them are compressed.
    pub(crate) fn keep(&mut self, events_per_kind: usize) {
        self.events_per_kind_max = events_per_kind;
        self.recent_max = RECENT_MAX.min(events_per_kind / 2);
    }

    /// Sets the memory limit.
    pub(crate) fn keep_bytes(&mut self, bytes: usize) {
        self.bytes_max = bytes.min(BYTES_MAX);
        self.forget();
    }

    /// The memory of all events, about.
    pub fn bytes(&self) -> usize {
        self.recent_bytes + self.packed_bytes + self.samples.load(Relaxed)
    }

    /// Changes the events of a kind, and updates the totals.
    fn change(&mut self, kind: KindName, change: impl FnOnce(&mut Log)) {
        let empty = || Arc::new(Log::starting_at(self.start, &self.samples));
        let log = Arc::make_mut(Arc::make_mut(&mut self.logs).get_or_insert_with(kind, empty));
        let (recent, packed) = (log.recent_bytes, log.packed_bytes);
        change(log);
        self.recent_bytes = self.recent_bytes + log.recent_bytes - recent;
        self.packed_bytes = self.packed_bytes + log.packed_bytes - packed;
    }

    /// The kind with the highest memory usage among those that can drop events.
    fn heaviest(&self, weight: impl Fn(&Log) -> usize, may: impl Fn(&Log) -> bool) -> Option<KindName> {
        let those = self.logs.iter().filter(|(_, log)| may(log));
        those.max_by_key(|(_, log)| weight(log)).map(|(kind, _)| kind)
    }

    /// Sets the current time and revision.
    pub(crate) fn pass(&mut self, now: Timestamp, last: Revision) {
        if self.moments.back().is_none_or(|(noted, _)| now.duration_since(*noted) >= MOMENTS) {
            self.moments.push_back((now, last));
        }
        while let Some((at, revision)) = self.moments.front()
            && now.duration_since(*at) > KEPT_FOR
        {
            self.aged = *revision;
            self.moments.pop_front();
        }
        self.forget();
    }

    pub(crate) fn push(&mut self, event: Arc<Event>) {
        // Large objects are compressed earlier. The write after a large one does that, which is mostly in another
        // slice.
        while self.recent_bytes > RECENT_BYTES_MAX.min(self.bytes_max / 4) {
            let Some(kind) = self.heaviest(|log| log.recent_bytes, |log| log.recent.len() > 1) else { break };
            self.change(kind, |log| (0..log.recent.len().div_ceil(PACKED_AT_ONCE_PART)).for_each(|_| log.pack()));
        }
        let (recent_max, events_max) = (self.recent_max, self.events_per_kind_max);
        self.change(event.key().kind, |log| {
            log.push(event);
            if log.recent.len() > recent_max {
                log.pack();
            }
            if log.len() > events_max {
                log.forget();
            }
        });
        self.forget();
    }

    /// Compresses some recent events before their turn. Returns false if that would free nothing.
    pub(crate) fn shrink(&mut self) -> bool {
        let Some((kind, _)) = self.logs.iter().find(|(_, log)| log.can_shrink()) else { return false };
        self.change(kind, |log| {
            let left = log.recent_bytes.saturating_sub(SHRUNK_AT_ONCE_BYTES);
            while log.recent_bytes > left {
                log.pack();
            }
            if !log.can_shrink() {
                log.packer.shrink();
                // An emptied vector keeps its memory.
                log.recent = log.recent.iter().cloned().collect();
            }
        });
        true
    }

    /// Drops events above the limits: first those older than `KEPT_FOR`, and younger ones only if memory is short.
    fn forget(&mut self) {
        let mut left = FORGOTTEN_AT_ONCE_MAX;
        while left > 0 {
            let is_large = self.bytes() > AGED_BYTES_MAX.min(self.bytes_max / 4);
            let droppable = match self.bytes() {
                bytes if bytes > self.bytes_max => Revision::MAX,
                _ if (self.aged, is_large) > self.forgotten => self.aged,
                _ => return,
            };
            let kept = if is_large { 1 } else { AGED_PER_KIND_MAX };
            let may = |log: &Log| log.len() > kept && log.first().is_some_and(|first| first <= droppable);
            let Some(kind) = self.heaviest(Log::bytes, may) else {
                self.forgotten = (self.aged, is_large);
                return;
            };
            self.change(kind, |log| {
                for _ in 0..log.len().div_ceil(FORGOTTEN_AT_ONCE_PART).min(left) {
                    left -= 1;
                    if may(log) {
                        log.forget();
                    }
                }
            });
        }
    }

    /// The oldest revision from which a watch of this kind can continue.
    pub fn oldest(&self, kind: KindName) -> Revision {
        self.logs.get(kind).map_or(self.start, |log| log.dropped)
    }

    /// The oldest revision at which a list of this kind can be continued.
    pub fn oldest_page(&self, kind: KindName) -> Revision {
        self.oldest(kind).max(self.aged)
    }

    fn reaches(&self, kind: KindName, after: Revision) -> Result<(), Expired> {
        let oldest = self.oldest(kind);
        if after < oldest { Err(Expired { asked: after, oldest }) } else { Ok(()) }
    }

    /// The events of a kind after a revision, in order.
    ///
    /// # Errors
    /// `Expired` if some of them were dropped.
    pub fn since(&self, kind: KindName, after: Revision) -> Result<impl Iterator<Item = Arc<Event>>, Expired> {
        self.reaches(kind, after)?;
        let events = self
            .logs
            .get(kind)
            .map(|log| log.packed.since(after).map(unpacked).chain(recent_after(log, after).cloned()));
        Ok(events.into_iter().flatten())
    }

    /// Up to `limit` events after a revision, so that a watcher catches up in limited steps.
    pub fn page(&self, kind: KindName, after: Revision, limit: usize) -> Result<Vec<Arc<Event>>, Expired> {
        Ok(self.since(kind, after)?.take(limit).collect())
    }

    /// The changes of a kind since a revision, by key. After `KEPT_FOR`, a list cannot be continued even if the history
    /// still has its revision: in Kubernetes it would be compacted, and clients expect that.
    ///
    /// # Errors
    /// `Expired` if the history does not reach back to the revision, or `KEPT_FOR` has passed.
    pub(crate) fn undo(&self, kind: KindName, to: Revision) -> Result<Undone<'_>, Expired> {
        let oldest = self.oldest_page(kind);
        if to < oldest {
            return Err(Expired { asked: to, oldest });
        }
        let log = self.logs.get(kind);
        let mut recent = BTreeMap::new();
        for event in log.into_iter().flat_map(|log| recent_after(log, to)) {
            recent.entry(event.key()).or_insert(event.old.as_ref());
        }
        Ok(Undone { to, recent, packed: log.map(|log| &log.packed) })
    }
}

fn recent_after(log: &Log, after: Revision) -> impl Iterator<Item = &Arc<Event>> {
    let first = after_revision(log.recent.len(), after, |index| log.recent[index].revision());
    log.recent.focus().narrow(first..).into_iter()
}
