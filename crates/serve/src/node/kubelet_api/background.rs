//! A measurement that requests start but do not depend on: a directory takes long to measure, and an NFS server may
//! hang. Each has at most one thread.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use rustix::time::{ClockId, clock_gettime};

const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// Measuring takes at most one part in so many of a processor's time. A wait for a disk takes none.
const PAUSE_FACTOR: u32 = 100;
/// How long the request that has started a measurement waits for it, before it takes the last one.
const PATIENCE: Duration = Duration::from_millis(250);
/// Besides twice the time that the last one took.
const HANGS_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Background<T> {
    last: Arc<Mutex<Measurement<T>>>,
    ended: Arc<Condvar>,
}

#[derive(Default)]
struct Measurement<T> {
    value: Arc<T>,
    time: Option<Timestamp>,
    took: Duration,
    due: Option<Instant>,
    running_since: Option<Instant>,
}

pub struct Latest<T> {
    /// `None` while the next one hangs.
    pub value: Option<Arc<T>>,
    pub time: Option<Timestamp>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<T: Default + Send + Sync + 'static> Background<T> {
    pub fn latest(&self, measure: impl FnOnce() -> T + Send + 'static) -> Arc<T> {
        self.begin(measure);
        self.outcome().value.unwrap_or_default()
    }

    fn begin(&self, measure: impl FnOnce() -> T + Send + 'static) {
        let mut last = locked(&self.last);
        let begun = Instant::now();
        if last.running_since.is_some() || last.due > Some(begun) {
            return;
        }
        let shared = Arc::clone(&self.last);
        let ended = Arc::clone(&self.ended);
        let work = move || {
            let value = Arc::new(measure());
            let effort = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
            let due = Some(Instant::now() + (effort * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX));
            let time = Some(stead_io::clock::now());
            *locked(&shared) = Measurement { value, time, took: begun.elapsed(), due, running_since: None };
            ended.notify_all();
        };
        last.running_since = std::thread::Builder::new().name("disk-stats".into()).spawn(work).ok().map(|_| begun);
    }

    fn outcome(&self) -> Latest<T> {
        let last = locked(&self.last);
        let spent = last.running_since.map_or(Duration::ZERO, |begun| begun.elapsed());
        let waited =
            self.ended.wait_timeout_while(last, PATIENCE.saturating_sub(spent), |last| last.running_since.is_some());
        let last = waited.unwrap_or_else(PoisonError::into_inner).0;
        Latest { value: (spent < HANGS_AFTER + last.took * 2).then(|| Arc::clone(&last.value)), time: last.time }
    }
}

/// Measurements that must not wait for each other.
#[derive(Default)]
pub struct Separate<T>(Mutex<BTreeMap<String, Background<T>>>);

impl<T: Default + Send + Sync + 'static> Separate<T> {
    pub fn latest(&self, wanted: BTreeMap<String, impl FnOnce() -> T + Send + 'static>) -> BTreeMap<String, Latest<T>> {
        let mut all = locked(&self.0);
        all.retain(|name, _| wanted.contains_key(name));
        for (name, measure) in wanted {
            all.entry(name).or_default().begin(measure);
        }
        all.iter().map(|(name, one)| (name.clone(), one.outcome())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_hangs_hangs_alone_and_has_no_figure() {
        let all = Separate::<u32>::default();
        let disk = Arc::new(Mutex::new(()));
        let _frozen = locked(&disk);
        let ask = || {
            let disks = [("a", Arc::clone(&disk)), ("b", Arc::default())];
            all.latest(disks.map(|(name, disk)| (name.to_owned(), move || disk.lock().map_or(0, |_| 7))).into())
        };
        while ask()["b"].time.is_none() {}
        locked(&locked(&all.0)["a"].last).running_since = Instant::now().checked_sub(HANGS_AFTER);
        assert_eq!(Vec::from_iter(ask().into_values().map(|one| one.value)), [None, Some(Arc::new(7))]);
    }
}
