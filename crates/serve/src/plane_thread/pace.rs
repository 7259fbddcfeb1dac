//! How much work the plane does at once, so that no request waits long.
//!
//! The plane counts its work in units. This module measures how many units fit into a time slice on this machine.
//! Slices continue until a client waits for the commit, or until they have collected enough for one.
//!
//! A client that finds the plane busy interrupts it and gets a slice of its own, in which controllers handle only what its request causes.
//! If they had something to do, the next step of that workload is likely to follow at once, and other work stands aside for it: for a few
//! milliseconds, and for a fifth of the time at most.

use std::time::{Duration, Instant};

/// The target duration of a slice. Requests of nodes wait for its end.
const SLICE: Duration = Duration::from_millis(2);
/// After so long, the plane ends its slice, whatever is left of the budget.
const SLICE_MAX: Duration = Duration::from_millis(3);
/// The maximum delay of a commit, with and without waiting clients.
const WAITED_FOR: Duration = Duration::from_millis(8);
const UNWAITED: Duration = Duration::from_millis(25);
/// How much work a busy plane collects for a commit that no client waits for. After each commit, the next writes copy the parts of the
/// snapshot that they change, so fewer commits make writes cheaper.
const COLLECTED: Duration = Duration::from_millis(12);
/// A client's request shares its commit with the collected work, and the reports on its pods wait for the current slice. So for this long after
/// one, a busy plane halves both. That costs large sets about a tenth of their rate.
const CLIENTS_EXPECTED_FOR: Duration = Duration::from_secs(1);
/// How long a commit that nobody waits for is put off, so that it shares its sync with the next request.
const LINGER: Duration = Duration::from_millis(2);

/// How many slices in a row controllers sit out while requests of nodes queue up. Otherwise they would create pods faster than nodes
/// start them, and every other pod would wait behind those.
const SKIPPED_MAX: u32 = 4;
/// The maximum number of requests of each group per slice.
const REQUESTS_MAX: usize = 64;
const REQUESTS_MIN: usize = 4;
/// The part of a slice that controllers get beside a client's request while they start.
const SHORT_PART: u64 = 4;
/// How many slices in a row follow requests through. If clients come all the time, other work gets its share beside them.
const FOLLOWED_IN_A_ROW_MAX: u32 = 4;
/// How long other work waits for the next step of a small workload.
const ASIDE: Duration = Duration::from_millis(5);
/// It stands aside for one in so many parts of the time, and for so long at once.
const ASIDE_PARTS: u32 = 5;
const ASIDE_AT_ONCE_MAX: Duration = Duration::from_millis(40);

/// What a slice may do beside the requests of users and for Leases.
#[derive(Debug, PartialEq)]
pub struct Slice {
    /// The budget of the controllers.
    pub work: u64,
    pub node_requests: usize,
    /// Whether controllers handle only what the requests of this slice cause.
    pub follows_through: bool,
}

pub struct Pace {
    began: Instant,
    slice: Instant,
    /// Since when a client waits for this commit.
    waits: Option<Instant>,
    /// When the last slice with a client's request ended.
    served: Option<Instant>,
    /// When the last slice began, if it followed a request through and controllers had something to do.
    followed: Option<Instant>,
    /// Until when other work waits for the next step, even if another client comes first.
    aside_until: Instant,
    /// When other work will have made up for the time that it stood aside.
    made_up_at: Instant,
    /// The measured units of work per millisecond, about.
    speed: u64,
    skipped: u32,
    /// How many slices in a row had requests of users.
    with_users: u32,
    /// Whether the last slice left work.
    pub is_busy: bool,
}

impl Default for Pace {
    fn default() -> Pace {
        let now = Instant::now();
        Pace {
            began: now,
            slice: now,
            waits: None,
            served: None,
            followed: None,
            aside_until: now,
            made_up_at: now,
            skipped: 0,
            with_users: 0,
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

    /// Tells whether the time of the current slice is up.
    pub fn deadline(&self) -> impl Fn() -> bool + Copy + Send + use<> {
        let began = self.slice;
        move || began.elapsed() >= SLICE_MAX
    }

    fn expects_clients(&self) -> bool {
        self.served.is_some_and(|at| at.elapsed() < CLIENTS_EXPECTED_FOR)
    }

    /// Divides the next slice. `is_starting`: controllers do not run yet, and nodes wait so that they soon do.
    pub fn next_slice(&mut self, users_wait: bool, node_requests: usize, is_starting: bool) -> Slice {
        let follows_through = users_wait && self.with_users < FOLLOWED_IN_A_ROW_MAX && self.is_busy && !is_starting;
        self.with_users = if users_wait { self.with_users.saturating_add(1) } else { 0 };
        if follows_through {
            return Slice { work: self.work(), node_requests: 0, follows_through };
        }
        let nodes_wait = node_requests > self.requests() && !is_starting;
        self.skipped = if nodes_wait && self.skipped < SKIPPED_MAX { self.skipped + 1 } else { 0 };
        let part = match (users_wait, is_starting) {
            (true, true) => SHORT_PART,
            (false, false) if self.is_busy && self.expects_clients() => 2,
            _ => 1,
        };
        Slice {
            work: if self.skipped > 0 { 0 } else { self.work() / part },
            node_requests: if is_starting { 1 } else { self.requests() / part as usize },
            follows_through,
        }
    }

    /// Reports, before `went`, that the slice has followed a request through and that controllers had something to do.
    pub fn expect_next_step(&mut self) {
        self.followed = Some(self.slice);
    }

    /// Lets `wait` wait for a client, if the next step of a workload is expected and other work has had its share.
    pub fn stand_aside(&mut self, wait: impl FnOnce(Duration)) {
        let now = Instant::now();
        if self.followed.is_some() {
            self.aside_until = now + ASIDE;
        }
        let since = self.followed.take().unwrap_or(self.began);
        if now < self.aside_until && self.made_up_at < since + ASIDE_AT_ONCE_MAX * (ASIDE_PARTS - 1) {
            wait(self.aside_until - now);
            self.made_up_at = self.made_up_at.max(since) + since.elapsed() * ASIDE_PARTS;
            self.with_users = 0;
        }
    }

    /// The number of requests of each group for the next slice.
    pub fn requests(&self) -> usize {
        usize::try_from(self.work() / stead_control::WRITE_COST)
            .unwrap_or(REQUESTS_MAX)
            .clamp(REQUESTS_MIN, REQUESTS_MAX)
    }

    /// Updates the measurement after a slice. Returns how long that took.
    pub fn went(&mut self, cost: u64, requests: usize, is_waited_for: bool) -> Duration {
        let now = Instant::now();
        self.learn(cost, now - self.slice, self.is_busy && requests == 0);
        if is_waited_for {
            self.waits.get_or_insert(self.slice);
            self.served = Some(now);
        }
        now - std::mem::replace(&mut self.slice, now)
    }

    /// `is_of_controllers`: the slice has only continued their work.
    fn learn(&mut self, cost: u64, took: Duration, is_of_controllers: bool) {
        /// In shorter slices, the overhead would distort the measurement.
        const TELLING: Duration = Duration::from_micros(500);
        let speed = cost * 1_000 / took.as_micros().max(1) as u64;
        // Otherwise a budget that has become too small for a telling slice could never grow again.
        let is_budget_too_small = is_of_controllers && cost >= self.work() / 2;
        if took < TELLING && !is_budget_too_small {
            return;
        }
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
            None if more => false,
            None if !is_disk_idle => self.began.elapsed() >= UNWAITED,
            None => self.began.elapsed() >= if self.expects_clients() { COLLECTED / 2 } else { COLLECTED },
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
            pace.learn(50_000, Duration::from_millis(5), false);
        }
        assert!((19_000..=20_000).contains(&pace.work()), "{}", pace.work());
        pace.learn(50_000, Duration::from_millis(50), false);
        assert!(pace.work() < 12_000, "{}", pace.work());
        for _ in 0..100 {
            pace.learn(0, Duration::from_millis(5), false);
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
        assert_eq!(pace.next_slice(false, 1000, true), Slice { work, node_requests: 1, follows_through: false });
        for _ in 0..FOLLOWED_IN_A_ROW_MAX {
            assert_eq!(pace.next_slice(true, 1, false), Slice { work, node_requests: 0, follows_through: true });
        }
        let next = pace.next_slice(true, 1, false);
        assert!(!next.follows_through && next.work > 0 && (1..=node_requests).contains(&next.node_requests));
    }

    #[test]
    fn other_work_stands_aside_for_a_few_steps_in_a_row_but_not_for_ever() {
        let mut pace = Pace { is_busy: true, ..Pace::default() };
        pace.stand_aside(|_| panic!("no step is expected"));
        let mut steps = 0;
        while pace.next_slice(true, 0, false).follows_through {
            steps += 1;
            assert!(steps < 100);
            // Each step takes at least this long.
            pace.slice = Instant::now() - ASIDE;
            pace.expect_next_step();
            pace.stand_aside(drop);
        }
        assert!(steps > 1, "{steps}");
    }

    #[test]
    fn a_commit_collects_work_unless_a_client_waits() {
        let mut pace = Pace { began: Instant::now() + Duration::from_secs(60), ..Pace::default() };
        assert!(!pace.is_over(false, true));
        pace.went(0, 1, true);
        assert!(pace.is_over(false, false));
        pace = Pace { began: Instant::now() - COLLECTED, ..Pace::default() };
        assert!(pace.is_over(false, true));
        assert!(!pace.is_over(true, true), "a new client joins the commit");
    }

    #[test]
    fn slices_and_commits_are_short_while_clients_are_expected() {
        let (now, busy) = (Instant::now(), Pace { is_busy: true, ..Pace::default() });
        let mut pace = Pace { served: Some(now + Duration::from_secs(60)), began: now - COLLECTED / 2, ..busy };
        let short = pace.next_slice(false, 1, false);
        assert_eq!((short.work, short.node_requests), (pace.work() / 2, pace.requests() / 2));
        assert!(pace.is_over(false, true));
        assert_eq!(pace.next_slice(true, 1, false).work, pace.work(), "the client's own slice is whole");
        pace.served = Some(now - CLIENTS_EXPECTED_FOR);
        assert_eq!(pace.next_slice(false, 1, false).work, pace.work());
    }

    #[test]
    fn other_work_keeps_standing_aside_after_an_unrelated_client() {
        let mut pace = Pace { aside_until: Instant::now() + Duration::from_secs(60), ..Pace::default() };
        let mut has_waited = false;
        pace.stand_aside(|_| has_waited = true);
        assert!(has_waited);
    }

    #[test]
    fn a_tiny_budget_grows_again_with_the_work_of_controllers() {
        let mut pace = Pace { speed: 50, ..Pace::default() };
        pace.learn(16_000, Duration::from_micros(200), false);
        assert_eq!(pace.speed, 50, "renewals of Leases are faster than other work");
        for _ in 0..100 {
            let cost = pace.work().max(300);
            pace.learn(cost, Duration::from_micros(cost / 5), true);
        }
        assert!((4_900..5_100).contains(&pace.speed), "{}", pace.speed);
    }

    /// Its budget may come from much cheaper work.
    #[test]
    fn the_first_slice_after_a_rest_has_a_deadline_too() {
        let is_late = |slice| Pace { slice, is_busy: false, ..Pace::default() }.deadline()();
        assert!(is_late(Instant::now() - SLICE_MAX));
        assert!(!is_late(Instant::now() + Duration::from_secs(3600)));
    }
}
