//! A measurement that requests start but do not depend on: a directory takes long to measure, and an NFS server may
//! hang.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_secs(5);
/// Measuring takes at most one part in so many of the time.
const PAUSE_FACTOR: u32 = 100;
/// How long the request that has started a measurement waits for it, before it takes the last one.
const PATIENCE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct Background<T> {
    last: Arc<Mutex<Measurement<T>>>,
    ended: Arc<Condvar>,
}

#[derive(Default)]
struct Measurement<T> {
    value: Arc<T>,
    due: Option<Instant>,
    is_running: bool,
}

impl<T: Send + Sync + 'static> Background<T> {
    pub fn latest(&self, measure: impl FnOnce() -> T + Send + 'static) -> Arc<T> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let begun = Instant::now();
        if !last.is_running && last.due <= Some(begun) {
            let shared = Arc::clone(&self.last);
            let ended = Arc::clone(&self.ended);
            let work = move || {
                let value = Arc::new(measure());
                let due = Some(begun + PAUSE_MIN.max(begun.elapsed() * PAUSE_FACTOR));
                *shared.lock().unwrap_or_else(PoisonError::into_inner) = Measurement { value, due, is_running: false };
                ended.notify_all();
            };
            last.is_running = std::thread::Builder::new().name("disk-stats".into()).spawn(work).is_ok();
            let waited = self.ended.wait_timeout_while(last, PATIENCE, |last| last.is_running);
            last = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        Arc::clone(&last.value)
    }
}
