//! Counts the objects that lists have returned. This measures work where time must not be measured, because the
//! simulator has to be exact.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Only the writer's own snapshot counts. A clone does not, so that readers on many threads share no counter.
#[derive(Default)]
pub struct ReadCount(Option<AtomicU64>);

impl ReadCount {
    pub fn counting() -> ReadCount {
        ReadCount(Some(AtomicU64::new(0)))
    }

    pub fn count(&self) -> u64 {
        self.0.as_ref().map_or(0, |count| count.load(Relaxed))
    }

    /// Counts the items of an iterator when it is dropped.
    pub fn each<I: Iterator>(&self, items: I) -> Each<'_, I> {
        Each { items, seen: 0, count: self.0.as_ref() }
    }
}

impl Clone for ReadCount {
    fn clone(&self) -> ReadCount {
        ReadCount(None)
    }
}

pub struct Each<'a, I> {
    items: I,
    seen: u64,
    count: Option<&'a AtomicU64>,
}

impl<I: Iterator> Iterator for Each<'_, I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.seen += 1;
        self.items.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.items.size_hint()
    }
}

impl<I> Drop for Each<'_, I> {
    fn drop(&mut self) {
        if let Some(count) = self.count {
            count.fetch_add(self.seen, Relaxed);
        }
    }
}
