//! How much work the plane does at once, so that no request waits long.
//!
//! The plane counts its work in units. This module measures how many units fit into a time slice on this machine.
//! Slices continue until a client waits for the commit, or until the disk is ready for the next one.

use std::time::{Duration, Instant};

/// The target duration of a slice. New requests wait for its end.
const SLICE: Duration = Duration::from_millis(3);
/// The maximum delay of a commit, with and without waiting clients.
const WAITED_FOR: Duration = Duration::from_millis(8);
const UNWAITED: Duration = Duration::from_millis(25);

/// How many slices in a row controllers sit out while requests of nodes queue up. Otherwise they would create pods faster than nodes
/// start them, and every other pod would wait behind those.
const SKIPPED_MAX: u32 = 4;
/// The maximum number of requests of each group per slice.
const REQUESTS_MAX: usize = 64;
const REQUESTS_MIN: usize = 4;

pub struct Pace {
    began: Instant,
    slice: Instant,
    /// Since when a client waits for this commit.
    waits: Option<Instant>,
    /// The measured units of work per millisecond, about.
    speed: u64,
    skipped: u32,
}

impl Default for Pace {
    fn default() -> Pace {
        let now = Instant::now();
        Pace { began: now, slice: now, waits: None, skipped: 0, speed: stead_control::WRITE_COST * 4 }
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

    /// The same, or none if controllers sit out this slice.
    pub fn next_work(&mut self, nodes_wait: bool) -> u64 {
        self.skipped = if nodes_wait && self.skipped < SKIPPED_MAX { self.skipped + 1 } else { 0 };
        if self.skipped > 0 { 0 } else { self.work() }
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
        assert!((29_000..=30_000).contains(&pace.work()), "{}", pace.work());
        pace.learn(50_000, Duration::from_millis(50));
        assert!(pace.work() < 17_000, "{}", pace.work());
        for _ in 0..100 {
            pace.learn(0, Duration::from_millis(5));
        }
        assert!(pace.work() > 0 && pace.requests() == REQUESTS_MIN);
    }
}
