//! The decoded forms of objects, kept while they are used: the typed view, and the JSON value.
//!
//! Each takes several times the memory of the JSON and is needed while its object changes. Those of the whole process
//! stay within a limit. Which of them are kept never changes an answer: one that was dropped is decoded again.
//!
//! Pods, claims, volumes and nodes have caches of their own that grow with the cluster, so that a large set evicts
//! nothing else.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use stead_json::Value;

pub(crate) type View = Arc<dyn Any + Send + Sync>;

/// How many older entries are checked for each new one at most.
const CHECKS_PER_ENTRY: usize = 4;

/// For most forms.
pub(crate) static LASTING: Cache = Cache::of(64 << 20);
/// For those of pods, claims, volumes and nodes that were just written. Each is written a few times within
/// milliseconds, and then left alone. Freeing its forms soon is cheaper, because they are still in the processor's
/// cache, and they displace nothing that is needed again.
pub(crate) static FLEETING: Cache = Cache::of(FLEETING_BYTES_MAX);
const FLEETING_BYTES_MIN: usize = 1 << 20;
const FLEETING_BYTES_MAX: usize = 6 << 20;
const FLEETING_BYTES_PER_OBJECT: usize = 1 << 10;
/// For objects of those kinds that a reader has decoded later.
pub(crate) static REREAD: Cache = Cache::of(REREAD_BYTES_MAX);
const REREAD_BYTES_MIN: usize = 3 << 20;
const REREAD_BYTES_MAX: usize = 64 << 20;
const REREAD_BYTES_PER_OBJECT: usize = 3 << 10;

static CACHES: [&Cache; 3] = [&LASTING, &FLEETING, &REREAD];

pub(crate) struct Cache {
    /// In the order in which they are checked. Entries whose forms are gone leave when they are checked.
    entries: Mutex<VecDeque<Weak<Entry>>>,
    /// The number of entries that have forms, and their memory, about.
    live: AtomicUsize,
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
}

type Entry = Mutex<Option<Box<Forms>>>;

/// The decoded forms of one version of an object.
#[derive(Default)]
pub(crate) struct Decoded(std::sync::OnceLock<Arc<Entry>>);

struct Forms {
    view: View,
    value: Option<Value>,
    bytes: usize,
    cache: &'static Cache,
    /// Since the last check.
    was_used: bool,
}

impl Drop for Forms {
    fn drop(&mut self) {
        self.cache.bytes.fetch_sub(self.bytes, Relaxed);
        self.cache.live.fetch_sub(1, Relaxed);
    }
}

impl Decoded {
    pub fn view(&self) -> Option<View> {
        self.read(|forms| Arc::clone(&forms.view))
    }

    pub fn value(&self) -> Option<Value> {
        self.read(|forms| forms.value.clone())?
    }

    /// Drops both forms.
    pub fn forget(&self) {
        drop(self.0.get().and_then(|entry| lock(entry).take()));
    }

    fn read<T>(&self, read: impl FnOnce(&Forms) -> T) -> Option<T> {
        let mut entry = lock(self.0.get()?);
        let forms = entry.as_mut()?;
        forms.was_used = true;
        Some(read(forms))
    }

    /// `bytes`: what both forms take, about.
    pub fn keep(&self, cache: &'static Cache, view: View, value: Option<Value>, bytes: usize) {
        let entry = self.0.get_or_init(Arc::default);
        cache.bytes.fetch_add(bytes, Relaxed);
        cache.live.fetch_add(1, Relaxed);
        if lock(entry).replace(Box::new(Forms { view, value, bytes, cache, was_used: false })).is_none() {
            cache.add(entry);
        }
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.0.get().and_then(|entry| lock(entry).as_ref().map(|forms| forms.bytes)).unwrap_or(0)
    }
}

impl Cache {
    const fn of(bytes_max: usize) -> Cache {
        Cache {
            entries: Mutex::new(VecDeque::new()),
            live: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(bytes_max),
        }
    }

    fn add(&self, entry: &Arc<Entry>) {
        let mut entries = lock(&self.entries);
        entries.push_back(Arc::downgrade(entry));
        let has_many_gone = entries.len() > 4 * self.live.load(Relaxed);
        drop(entries);
        for _ in 0..CHECKS_PER_ENTRY {
            let is_full = self.bytes.load(Relaxed) > self.bytes_max.load(Relaxed);
            if !is_full && !has_many_gone {
                return;
            }
            self.check_next(is_full);
        }
    }

    /// Takes the first entry, and puts it last unless its forms are gone or dropped now.
    fn check_next(&self, drops_unused: bool) {
        let next = lock(&self.entries).pop_front();
        let Some(entry) = next.and_then(|entry| entry.upgrade()) else { return };
        let mut kept = lock(&entry);
        let _unused = kept.take_if(|forms| drops_unused && !std::mem::take(&mut forms.was_used));
        let stays = kept.as_ref().is_some_and(|forms| std::ptr::eq(forms.cache, self));
        drop(kept);
        if stays {
            lock(&self.entries).push_back(Arc::downgrade(&entry));
        }
    }

    fn forget_unused(&self, checks: usize) {
        (0..checks).for_each(|_| self.check_next(true));
        let mut entries = lock(&self.entries);
        if entries.capacity() > 4 * entries.len() {
            entries.shrink_to_fit();
        }
    }
}

/// Adapts the caches of pods, claims, volumes and nodes to the size of the cluster. Forms lie between lasting values in
/// the heap, so most of their memory cannot be returned to the kernel later.
pub fn fit_views_to(pods_and_nodes: usize) {
    let bytes = (pods_and_nodes * FLEETING_BYTES_PER_OBJECT).clamp(FLEETING_BYTES_MIN, FLEETING_BYTES_MAX);
    FLEETING.bytes_max.store(bytes, Relaxed);
    let bytes = (pods_and_nodes * REREAD_BYTES_PER_OBJECT).clamp(REREAD_BYTES_MIN, REREAD_BYTES_MAX);
    REREAD.bytes_max.store(bytes, Relaxed);
}

/// How many entries one round of [`forget_unused_views`] has to check.
pub fn views_held() -> usize {
    CACHES.iter().map(|cache| lock(&cache.entries).len()).fold(0, usize::max)
}

/// Checks this many entries, and drops the forms that nobody has used since their last check.
pub fn forget_unused_views(checks: usize) {
    CACHES.iter().for_each(|cache| cache.forget_unused(checks));
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_go_when_nobody_uses_them_or_there_are_too_many() {
        const BYTES_MAX: usize = 800;
        static CACHE: Cache = Cache::of(BYTES_MAX);
        let decoded = Decoded::default();
        decoded.keep(&CACHE, Arc::new(()), Some(Value::Bool(true)), 1);
        assert_eq!(decoded.value(), Some(Value::Bool(true)));
        // It was used since it was made: the first check leaves it.
        CACHE.forget_unused(1);
        assert_eq!(decoded.bytes(), 1);
        CACHE.forget_unused(1);
        assert!(decoded.view().is_none() && decoded.value().is_none());

        let keep_large = |decoded: &Decoded| decoded.keep(&CACHE, Arc::new(()), Some(Value::Null), BYTES_MAX / 8);
        keep_large(&decoded);
        (0..1000).for_each(|_| keep_large(&Decoded::default()));
        assert!(decoded.bytes() > 0 && lock(&CACHE.entries).len() < 100, "dropped objects do not count");

        let all: Vec<Decoded> = (0..64).map(|_| Decoded::default()).collect();
        all.iter().for_each(keep_large);
        assert!(all.iter().map(Decoded::bytes).sum::<usize>() <= BYTES_MAX);
    }
}
