//! How long a container waits before it restarts (CrashLoopBackOff).

use jiff::{SignedDuration, Timestamp};

use crate::action::Exit;
use crate::pod::state::{BACKOFF_FIRST, Run};

/// A container that has run for longer than this starts with a fresh back-off.
const BACKOFF_RESET: SignedDuration = SignedDuration::from_secs(600);

/// When an ended container may restart: at once the first time, then after 10 s doubling to `most`.
/// A long run resets the back-off.
pub fn restart_at(run: &mut Run, exit: &Exit, most: SignedDuration) -> Timestamp {
    let ran = exit.started_at.map_or(SignedDuration::ZERO, |start| exit.finished_at.duration_since(start));
    if ran > BACKOFF_RESET {
        run.restarts = 0;
    }
    exit.finished_at + backoff(run.restarts, most)
}

/// The back-off before restart number `restarts + 1`.
pub fn backoff(restarts: u32, most: SignedDuration) -> SignedDuration {
    match restarts {
        0 => SignedDuration::ZERO,
        1..=5 => (BACKOFF_FIRST * (1 << (restarts - 1))).min(most),
        _ => most,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_wait_also_bounds_the_first() {
        let waits =
            |most| [0, 1, 2, 3, 99].map(|restarts| backoff(restarts, SignedDuration::from_secs(most)).as_secs());
        assert_eq!(waits(30), [0, 10, 20, 30, 30]);
        assert_eq!(waits(2), [0, 2, 2, 2, 2]);
    }
}
