//! When this server wrote its recent revisions. With that, a controller can look at a heartbeat when it is late,
//! instead of each time that it is renewed.

use std::collections::VecDeque;

use jiff::{SignedDuration, Timestamp};
use stead_api::Revision;

/// Longer than any grace period of a node.
const KEPT_FOR: SignedDuration = SignedDuration::from_secs(90);
/// Writes within this time share an entry, which bounds the number of entries.
const PRECISION: SignedDuration = SignedDuration::from_millis(100);

/// The first revision of each entry, and its time.
#[derive(Debug, Default)]
pub struct WriteTimes(VecDeque<(Revision, Timestamp)>);

impl WriteTimes {
    /// Notes that the writes from this revision on happen now.
    pub fn begin(&mut self, next: Revision, now: Timestamp) {
        if self.0.back().is_none_or(|(_, last)| now.duration_since(*last) >= PRECISION) {
            self.0.push_back((next, now));
        }
        while self.0.get(1).is_some_and(|(_, second)| now.duration_since(*second) > KEPT_FOR) {
            self.0.pop_front();
        }
    }

    /// When a revision was written. For one that is older than all entries, the earliest time that is known.
    pub fn of(&self, revision: Revision) -> Option<Timestamp> {
        let later = self.0.partition_point(|(first, _)| *first <= revision);
        self.0.get(later.saturating_sub(1)).map(|(_, time)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_writes_are_dated_and_old_ones_forgotten() {
        let at = |millis: u64| Timestamp::UNIX_EPOCH + std::time::Duration::from_millis(millis);
        let mut times = WriteTimes::default();
        assert_eq!(times.of(1), None);
        (0..200_000).for_each(|revision| times.begin(revision, at(revision)));
        assert_eq!(times.of(150_099), Some(at(150_000)));
        assert_eq!(times.of(150_100), Some(at(150_100)));
        assert_eq!(times.of(7), Some(at(109_900)));
        assert_eq!(times.0.len(), 901);
    }
}
