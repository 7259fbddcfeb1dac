//! The timer of a measurement that the agent repeats, one at a time.

use jiff::{SignedDuration, Timestamp};

/// The kubelet's `evictionMonitoringPeriod`.
const INTERVAL: SignedDuration = SignedDuration::from_secs(10);

#[derive(Clone, Copy, Debug, Default)]
pub enum Poll {
    #[default]
    Unasked,
    InFlight,
    DueAt(Timestamp),
}

impl Poll {
    /// Whether to measure now. If so, the measurement counts as in flight.
    pub fn ask(&mut self, now: Timestamp) -> bool {
        let is_due = match *self {
            Poll::Unasked => true,
            Poll::InFlight => false,
            // A clock that was set back must not put the measurement off.
            Poll::DueAt(at) => at <= now || at > now + INTERVAL,
        };
        if is_due {
            *self = Poll::InFlight;
        }
        is_due
    }

    pub fn answered(&mut self, now: Timestamp) {
        *self = Poll::DueAt(now + INTERVAL);
    }

    pub fn wake_at(self) -> Option<Timestamp> {
        match self {
            Poll::DueAt(at) => Some(at),
            Poll::Unasked | Poll::InFlight => None,
        }
    }
}
