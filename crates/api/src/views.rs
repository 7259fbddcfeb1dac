//! The decoded forms of objects, kept while they are used: the typed view, and the JSON value.
//!
//! Each takes several times the memory of the JSON and is needed while its object changes. Those of the whole process stay within a
//! limit. Which of them are kept never changes an answer: one that was dropped is decoded again.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use stead_json::Value;

pub(crate) type View = Arc<dyn Any + Send + Sync>;

/// The memory for decoded forms, about.
const BYTES_MAX: usize = 64 << 20;
/// How many older entries are checked for each new one at most.
const CHECKS_PER_ENTRY: usize = 4;

/// The decoded forms of all objects, in the order in which they are checked. Entries of dropped objects leave when they are checked.
static ALL: Mutex<VecDeque<Weak<Entry>>> = Mutex::new(VecDeque::new());
static BYTES: AtomicUsize = AtomicUsize::new(0);
/// The number of entries in `ALL` that have forms.
static LIVE: AtomicUsize = AtomicUsize::new(0);

type Entry = Mutex<Option<Box<Forms>>>;

/// The decoded forms of one version of an object.
#[derive(Default)]
pub(crate) struct Decoded(std::sync::OnceLock<Arc<Entry>>);

struct Forms {
    view: View,
    value: Value,
    bytes: usize,
    /// Since the last check.
    was_used: bool,
}

impl Drop for Forms {
    fn drop(&mut self) {
        BYTES.fetch_sub(self.bytes, Relaxed);
        LIVE.fetch_sub(1, Relaxed);
    }
}

impl Decoded {
    pub fn view(&self) -> Option<View> {
        self.read(|forms| Arc::clone(&forms.view))
    }

    pub fn value(&self) -> Option<Value> {
        self.read(|forms| forms.value.clone())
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
    pub fn keep(&self, view: View, value: Value, bytes: usize) {
        let entry = self.0.get_or_init(Arc::default);
        BYTES.fetch_add(bytes, Relaxed);
        LIVE.fetch_add(1, Relaxed);
        if lock(entry).replace(Box::new(Forms { view, value, bytes, was_used: false })).is_some() {
            return;
        }
        let entries = {
            let mut all = lock(&ALL);
            all.push_back(Arc::downgrade(entry));
            all.len()
        };
        let has_many_dropped = entries > 4 * LIVE.load(Relaxed);
        for _ in 0..CHECKS_PER_ENTRY {
            let is_full = BYTES.load(Relaxed) > BYTES_MAX;
            if !is_full && !has_many_dropped {
                return;
            }
            check_next(is_full);
        }
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.0.get().and_then(|entry| lock(entry).as_ref().map(|forms| forms.bytes)).unwrap_or(0)
    }
}

/// Takes the first entry, and puts it last unless its object is gone or its forms are dropped.
fn check_next(drops_unused: bool) {
    let next = lock(&ALL).pop_front();
    let Some(entry) = next.and_then(|entry| entry.upgrade()) else { return };
    let mut kept = lock(&entry);
    let _unused = kept.take_if(|forms| drops_unused && !std::mem::take(&mut forms.was_used));
    let stays = kept.is_some();
    drop(kept);
    if stays {
        lock(&ALL).push_back(Arc::downgrade(&entry));
    }
}

/// How many entries one round of [`forget_unused_views`] has to check.
pub fn views_held() -> usize {
    lock(&ALL).len()
}

/// Checks this many entries, and drops the forms that nobody has used since their last check.
pub fn forget_unused_views(checks: usize) {
    (0..checks).for_each(|_| check_next(true));
    let mut all = lock(&ALL);
    if all.capacity() > 4 * all.len() {
        all.shrink_to_fit();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One test, since all views of the process share the limit.
    #[test]
    fn views_go_when_nobody_uses_them_or_there_are_too_many() {
        let decoded = Decoded::default();
        decoded.keep(Arc::new(()), Value::Bool(true), 1);
        assert_eq!(decoded.value(), Some(Value::Bool(true)));
        // It was used since it was made: the first check leaves it.
        forget_unused_views(views_held());
        assert_eq!(decoded.bytes(), 1);
        forget_unused_views(views_held());
        assert!(decoded.view().is_none() && decoded.value().is_none());

        let keep_large = |decoded: &Decoded| decoded.keep(Arc::new(()), Value::Null, BYTES_MAX / 8);
        keep_large(&decoded);
        (0..1000).for_each(|_| keep_large(&Decoded::default()));
        assert!(decoded.bytes() > 0 && views_held() < 100, "dropped objects do not count");

        let all: Vec<Decoded> = (0..64).map(|_| Decoded::default()).collect();
        all.iter().for_each(keep_large);
        assert!(all.iter().map(Decoded::bytes).sum::<usize>() <= BYTES_MAX);
    }
}
