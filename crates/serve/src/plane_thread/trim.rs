//! Returns memory to the kernel when a burst of writes is over: first shrinks the store and drops the decoded forms
//! that nobody uses, in small steps. Other threads follow, each for its own memory. That frees more of the plane's, so
//! a second trim comes a little later.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use stead_api::Key;
use stead_plane::Plane;
use tokio::sync::Notify;

/// Fewer writes leave too little free memory to be worth it.
const WRITES_MIN: usize = 4096;
pub const QUIET: Duration = Duration::from_secs(2);
/// How many views are checked before the plane looks for new requests.
const VIEWS_AT_ONCE: usize = 128;
/// Nodes write these all the time, so they do not count.
const HEARTBEATS: [&str; 2] = ["leases.coordination.k8s.io", "nodes"];

static TRIMMED: Notify = Notify::const_new();

pub struct Trimmer {
    /// The writes since the last trim, and the time of the last one.
    writes: usize,
    last: Instant,
    /// How many views are left to check, once the trim has begun.
    checks: Option<usize>,
    is_second_due: bool,
}

impl Default for Trimmer {
    /// A start leaves as much free memory as many writes.
    fn default() -> Trimmer {
        Trimmer { writes: WRITES_MIN, last: Instant::now(), checks: None, is_second_due: false }
    }
}

impl Trimmer {
    pub fn wrote<'k>(&mut self, keys: impl Iterator<Item = &'k Key>) {
        let counted = keys.filter(|key| !HEARTBEATS.contains(&key.kind)).count();
        if counted > 0 {
            (self.writes, self.last, self.checks) = (self.writes + counted, Instant::now(), None);
        }
    }

    pub fn due_in(&self) -> Duration {
        if self.writes < WRITES_MIN && !self.is_second_due {
            Duration::MAX
        } else {
            QUIET.saturating_sub(self.last.elapsed())
        }
    }

    pub fn work_if_due(&mut self, plane: &mut Plane) {
        if !self.due_in().is_zero() || self.checks.is_none() && plane.shrink() {
            return;
        }
        // The first check marks a view as unused, the second one drops it if it still is.
        let checks = self.checks.unwrap_or_else(|| 2 * stead_api::views_held());
        stead_api::forget_unused_views(VIEWS_AT_ONCE);
        self.checks = checks.checked_sub(VIEWS_AT_ONCE);
        if self.checks.is_none() {
            stead_allocator::trim();
            TRIMMED.notify_one();
            (self.writes, self.last, self.is_second_due) = (0, Instant::now(), self.writes >= WRITES_MIN);
        }
    }
}

/// Lets the thread that polls it follow each trim. Also wakes the runtime's workers, which follow before they sleep
/// again.
pub async fn follow_trims() -> Infallible {
    loop {
        TRIMMED.notified().await;
        stead_allocator::follow_trim();
        stead_io::task::spawn(async {});
    }
}
