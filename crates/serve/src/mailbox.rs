//! What a thread is told while it is busy, merged into one value. However often it is told something, one value waits,
//! so senders never wait and nothing piles up.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use stead_api::Key;

/// How many changed objects a thread is told of by name. After more it looks at all objects.
pub const CHANGED_MAX: usize = 100_000;

/// One thread takes; any thread may tell.
#[derive(Default)]
pub struct Mailbox<T> {
    state: Mutex<State<T>>,
    arrival: Condvar,
}

#[derive(Default)]
struct State<T> {
    news: Option<T>,
    is_closed: bool,
}

impl<T: Default> Mailbox<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds to the value that waits, and wakes the thread.
    pub fn tell(&self, merge: impl FnOnce(&mut T)) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        // Each notification is a system call, and one for the waiting value is enough.
        let is_first = state.news.is_none();
        merge(state.news.get_or_insert_default());
        drop(state);
        if is_first {
            self.arrival.notify_one();
        }
    }

    /// Waits until there is something. `None` if nothing came in this time.
    pub fn take(&self, within: Duration) -> Option<T> {
        let waited = self.arrival.wait_timeout_while(self.state(), within, |state| state.news.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.news.take()
    }

    /// Nobody takes any more: what waits is dropped, and so is what is told from now on.
    pub fn close(&self) {
        *self.state() = State { news: None, is_closed: true };
    }
}

/// The objects that changed since a thread looked last.
#[derive(Debug, PartialEq, Eq)]
pub enum Changed {
    Keys(Vec<Key>),
    Anything,
}

impl Default for Changed {
    fn default() -> Changed {
        Changed::Keys(Vec::new())
    }
}

impl Changed {
    pub fn add(&mut self, keys: &[Key]) {
        match self {
            Changed::Keys(known) if known.len() + keys.len() <= CHANGED_MAX => known.extend_from_slice(keys),
            _ => *self = Changed::Anything,
        }
    }

    /// Each key once; `None` for anything.
    pub fn into_keys(self) -> Option<Vec<Key>> {
        let Changed::Keys(mut keys) = self else { return None };
        keys.sort_unstable();
        keys.dedup();
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn what_is_told_meanwhile_waits_as_one_value() {
        let mailbox = Arc::new(Mailbox::<Vec<u32>>::default());
        assert_eq!(mailbox.take(Duration::ZERO), None);
        for number in 0..3 {
            mailbox.tell(|numbers| numbers.push(number));
        }
        assert_eq!(mailbox.take(Duration::MAX), Some(vec![0, 1, 2]));
        let teller = Arc::clone(&mailbox);
        let thread = std::thread::spawn(move || teller.tell(|numbers| numbers.push(4)));
        assert_eq!(mailbox.take(Duration::MAX), Some(vec![4]));
        thread.join().unwrap();
        mailbox.close();
        mailbox.tell(|numbers| numbers.push(5));
        assert_eq!(mailbox.take(Duration::ZERO), None);
    }

    #[test]
    fn after_too_many_changes_everything_is_looked_at() {
        let key = |name: &str| Key::new("pods", "default", name);
        let mut changed = Changed::default();
        changed.add(&[key("b"), key("a")]);
        changed.add(&[key("b")]);
        assert_eq!(changed.into_keys(), Some(vec![key("a"), key("b")]));
        let mut changed = Changed::default();
        changed.add(&vec![key("a"); CHANGED_MAX]);
        changed.add(&[key("b")]);
        changed.add(&[key("c")]);
        assert_eq!(changed.into_keys(), None);
    }
}
