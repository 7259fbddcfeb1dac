//! Returns memory to the kernel when a burst of writes is over: first drops the decoded forms that nobody uses, in small steps.

use std::time::{Duration, Instant};

use stead_api::Key;

/// Fewer writes leave too little free memory to be worth it.
const WRITES_MIN: usize = 4096;
const QUIET: Duration = Duration::from_secs(2);
/// How many views are checked before the plane looks for new requests.
const VIEWS_AT_ONCE: usize = 128;
/// Nodes write these all the time, so they do not count.
const HEARTBEATS: [&str; 2] = ["leases.coordination.k8s.io", "nodes"];

pub struct Trimmer {
    /// The writes since the last trim, and the time of the last one.
    writes: usize,
    last: Instant,
    /// How many views are left to check, once the trim has begun.
    checks: Option<usize>,
}

impl Default for Trimmer {
    /// A start leaves as much free memory as many writes.
    fn default() -> Trimmer {
        Trimmer { writes: WRITES_MIN, last: Instant::now(), checks: None }
    }
}

impl Trimmer {
    pub fn wrote<'k>(&mut self, keys: impl Iterator<Item = &'k Key>) {
        let counted = keys.filter(|key| !HEARTBEATS.contains(&key.kind)).count();
        if counted > 0 {
            *self = Trimmer { writes: self.writes + counted, last: Instant::now(), checks: None };
        }
    }

    pub fn due_in(&self) -> Duration {
        if self.writes < WRITES_MIN { Duration::MAX } else { QUIET.saturating_sub(self.last.elapsed()) }
    }

    pub fn work_if_due(&mut self) {
        if !self.due_in().is_zero() {
            return;
        }
        // The first check marks a view as unused, the second one drops it if it still is.
        let checks = self.checks.unwrap_or_else(|| 2 * stead_api::views_held());
        stead_api::forget_unused_views(VIEWS_AT_ONCE);
        self.checks = checks.checked_sub(VIEWS_AT_ONCE);
        if self.checks.is_none() {
            stead_host::trim_memory();
            self.writes = 0;
        }
    }
}
