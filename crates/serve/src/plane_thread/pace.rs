//! How much work the plane does at once, so that no request waits long.
//!
//! The plane counts its work in units. This module measures how many units fit into a time slice on this machine.
//! Slices continue until a client waits for the commit, or until the disk is ready for the next one.

use std::time::{Duration, Instant};

/// The target duration of a slice. New requests wait for its end.
const SLICE: Duration = Duration::from_millis(2);
/// The maximum delay of a commit, with and without waiting clients.
const WAITED_FOR: Duration = Duration::from_millis(8);
const UNWAITED: Duration = Duration::from_millis(25);
/// How long a commit that nobody waits for is put off, so that it shares its sync with the next request.
const LINGER: Duration = Duration::from_millis(2);

/// How many slices in a row controllers sit out while requests of nodes queue up. Otherwise they would create pods faster than nodes
/// start them, and every other pod would wait behind those.
const SKIPPED_MAX: u32 = 4;
/// The maximum number of requests of each group per slice.
const REQUESTS_MAX: usize = 64;
const REQUESTS_MIN: usize = 4;
/// The part of a slice that controllers get when a client's request interrupts their work.
const SHORT_PART: u64 = 4;

/// What a slice may do beside the requests of users and for Leases.
#[derive(Debug, PartialEq)]
pub struct Slice {
    /// The budget of the controllers.
    pub work: u64,
    pub node_requests: usize,
}

pub struct Pace {
    began: Instant,
    slice: Instant,
    /// Since when a client waits for this commit.
    waits: Option<Instant>,
    /// The measured units of work per millisecond, about.
    speed: u64,
    skipped: u32,
    /// Whether the last slice had requests of users, and whether it left work.
    had_users: bool,
    pub is_busy: bool,
}

impl Default for Pace {
    fn default() -> Pace {
        let now = Instant::now();
        Pace {
            began: now,
            slice: now,
            waits: None,
            skipped: 0,
            had_users: false,
            is_busy: false,
            speed: stead_control::WRITE_COST * 4,
        }
    }
}

impl Pace {
    /// Begins a commit.
    pub fn begin(&mut self) {
        self.began = Instant::now();
        self.slice = self.began;
        self.waits = None;
    }

    /// The work budget of the controllers for the next slice.
    fn work(&self) -> u64 {
        self.speed * SLICE.as_millis() as u64
    }

    /// Divides the next slice. `is_starting`: controllers do not run yet, and nodes wait so that they soon do.
    pub fn next_slice(&mut self, users_wait: bool, node_requests: usize, is_starting: bool) -> Slice {
        // A client's reply should not wait for a whole slice of other work. If clients come all the time, the others get their share.
        let is_short = users_wait && !self.had_users && self.is_busy;
        self.had_users = users_wait;
        if is_short {
            return Slice { work: self.work() / SHORT_PART, node_requests: 0 };
        }
        let nodes_wait = node_requests > self.requests() && !is_starting;
        self.skipped = if nodes_wait && self.skipped < SKIPPED_MAX { self.skipped + 1 } else { 0 };
        Slice {
            work: if self.skipped > 0 { 0 } else { self.work() },
            node_requests: if is_starting { 1 } else { self.requests() },
        }
    }

    /// The number of requests of each group for the next slice.
    pub fn requests(&self) -> usize {
        usize::try_from(self.work() / stead_control::WRITE_COST)
            .unwrap_or(REQUESTS_MAX)
            .clamp(REQUESTS_MIN, REQUESTS_MAX)
    }

    /// Updates the measurement after a slice.
    pub fn went(&mut self, cost: u64, is_waited_for: bool) {
        let now = Instant::now();
        self.learn(cost, now - self.slice);
        if is_waited_for {
            self.waits.get_or_insert(self.slice);
        }
        self.slice = now;
    }

    fn learn(&mut self, cost: u64, took: Duration) {
        /// In shorter slices, the overhead would distort the measurement.
        const TELLING: Duration = Duration::from_micros(500);
        if took < TELLING {
            return;
        }
        let speed = cost * 1_000 / took.as_micros().max(1) as u64;
        // Adapts quickly to a slower machine, and slowly to a faster one.
        let next = if speed < self.speed { (self.speed + speed) / 2 } else { self.speed + (speed - self.speed) / 8 };
        self.speed = next.max(stead_control::WRITE_COST / 8);
    }

    /// Lets `wait` wait for further requests, and returns whether one came. The wait is not a part of the next slice.
    pub fn linger(&mut self, wait: impl FnOnce(Duration) -> bool) -> bool {
        let has_more = LINGER.checked_sub(self.began.elapsed()).is_some_and(wait);
        self.slice = Instant::now();
        has_more
    }

    /// Whether to commit now. `more`: whether more clients wait to be accepted.
    pub fn is_over(&self, more: bool, is_disk_idle: bool) -> bool {
        match self.waits {
            Some(since) => !more || since.elapsed() >= WAITED_FOR,
            // Nodes wait for it.
            None => is_disk_idle || self.began.elapsed() >= UNWAITED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_is_as_much_as_was_done_in_its_time() {
        let mut pace = Pace::default();
        for _ in 0..100 {
            pace.learn(50_000, Duration::from_millis(5));
        }
        assert!((19_000..=20_000).contains(&pace.work()), "{}", pace.work());
        pace.learn(50_000, Duration::from_millis(50));
        assert!(pace.work() < 12_000, "{}", pace.work());
        for _ in 0..100 {
            pace.learn(0, Duration::from_millis(5));
        }
        assert!(pace.work() > 0 && pace.requests() == REQUESTS_MIN);
    }

    #[test]
    fn a_commit_lingers_for_a_limited_time_from_its_beginning() {
        let mut pace = Pace { began: Instant::now() + Duration::from_secs(60), ..Pace::default() };
        assert!(pace.linger(|left| left == LINGER));
        pace.began = Instant::now() - LINGER * 2;
        assert!(!pace.linger(|_| true));
    }

    #[test]
    fn controllers_wait_for_nodes_and_users_but_never_for_long() {
        let mut pace = Pace { is_busy: true, ..Pace::default() };
        let (work, node_requests) = (pace.work(), pace.requests());
        assert_eq!([(); 6].map(|()| pace.next_slice(false, 1000, false).work), [0, 0, 0, 0, work, 0]);
        assert_eq!(pace.next_slice(true, 1, false), Slice { work: work / SHORT_PART, node_requests: 0 });
        assert_eq!(pace.next_slice(true, 1, false), Slice { work, node_requests });
        assert_eq!(pace.next_slice(false, 1000, true), Slice { work, node_requests: 1 });
    }
}
