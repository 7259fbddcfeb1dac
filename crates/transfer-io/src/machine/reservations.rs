//! Keeps two sessions from writing the same volume or snapshot on this machine.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

/// The names of the directories that sessions write. That of a deposed leader may outlast the start of the next one's.
#[derive(Default)]
pub struct Reservations {
    names: Mutex<BTreeSet<String>>,
    freed: Condvar,
}

/// No other session gets these names until this is dropped.
pub struct Reservation<'a> {
    all: &'a Reservations,
    names: Vec<String>,
}

impl Reservations {
    /// `None` if another session still has one of the names after this wait.
    pub fn take(&self, names: Vec<String>, wait: Duration) -> Option<Reservation<'_>> {
        let is_taken = |taken: &mut BTreeSet<String>| names.iter().any(|name| taken.contains(name));
        let taken = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut taken, _) =
            self.freed.wait_timeout_while(taken, wait, is_taken).unwrap_or_else(PoisonError::into_inner);
        if is_taken(&mut taken) {
            return None;
        }
        taken.extend(names.iter().cloned());
        Some(Reservation { all: self, names })
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut taken = self.all.names.lock().unwrap_or_else(PoisonError::into_inner);
        for name in &self.names {
            taken.remove(name);
        }
        self.all.freed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_gets_all_its_names_or_none() {
        let all = Reservations::default();
        let take = |names: &str, wait| all.take(names.split(' ').map(str::to_owned).collect(), wait);
        let first = take("a b", Duration::ZERO).unwrap();
        assert!(take("c b", Duration::ZERO).is_none());
        assert!(take("c", Duration::ZERO).is_some());
        std::thread::scope(|scope| {
            let second = scope.spawn(|| take("b", Duration::from_secs(60)).is_some());
            drop(first);
            assert!(second.join().unwrap());
        });
    }
}
