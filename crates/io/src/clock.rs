//! The machine's clock. In a server it never jumps, so that leases, back-offs and deadlines take their real time.
//!
//! There it counts on by the monotonic clock, and drifts towards the machine's date. If the two are too far apart for
//! that, [`was_set`] says so, and the server starts anew with the new date while its containers run on.

use std::sync::{Mutex, MutexGuard, PoisonError};

use jiff::{SignedDuration, Timestamp};
use rustix::time::{ClockId, clock_gettime};

/// The clock runs fast or slow by at most one part in so many.
const DRIFT_PARTS: i32 = 100;
const OFFSET_MAX: SignedDuration = SignedDuration::from_secs(10);

#[derive(Clone, Copy)]
struct Reading {
    date: Timestamp,
    /// It goes on while the machine sleeps.
    since_boot: SignedDuration,
}

/// `None` outside of a server.
static LAST: Mutex<Option<Reading>> = Mutex::new(None);

impl Reading {
    fn of_machine() -> Reading {
        let time = clock_gettime(ClockId::Boottime);
        Reading { date: Timestamp::now(), since_boot: SignedDuration::new(time.tv_sec, time.tv_nsec as i32) }
    }

    fn towards(self, machine: Reading) -> Reading {
        let passed = (machine.since_boot - self.since_boot).abs();
        let drift = passed / DRIFT_PARTS;
        let step = machine.date.duration_since(self.date).clamp(passed - drift, passed + drift);
        Reading { date: self.date.checked_add(step).unwrap_or(self.date), ..machine }
    }
}

fn last() -> MutexGuard<'static, Option<Reading>> {
    LAST.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn keep_steady() {
    last().get_or_insert_with(Reading::of_machine);
}

pub fn now() -> Timestamp {
    let mut last = last();
    let Some(last) = &mut *last else { return Timestamp::now() };
    *last = last.towards(Reading::of_machine());
    last.date
}

/// Whether the machine's date has jumped since [`keep_steady`].
pub fn was_set() -> bool {
    // The process may be stopped between any two readings.
    let before = now();
    let date = Timestamp::now();
    before.duration_since(date) > OFFSET_MAX || date.duration_since(now()) > OFFSET_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_set_back_does_not_stop_time_f01() {
        let at = |date, since_boot| Reading {
            date: Timestamp::from_second(date).unwrap(),
            since_boot: SignedDuration::from_secs(since_boot),
        };
        for (machine, steady) in [(6000, 6000), (6003, 6003), (0, 5990), (99_000, 6010)] {
            assert_eq!(at(5000, 0).towards(at(machine, 1000)).date.as_second(), steady);
        }
    }
}
