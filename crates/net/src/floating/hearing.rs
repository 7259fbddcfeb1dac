//! Tells a quiet link from one on which the machine no longer receives, by asking its neighbours.

use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(1);
/// Requests count, not seconds, so that a stall of the process is not taken for deafness.
const UNANSWERED_MAX: u32 = 3;

#[derive(Clone, Debug, Default)]
pub struct Hearing {
    heard_at: Duration,
    ask_at: Duration,
    unanswered: u32,
}

impl Hearing {
    pub fn hear(&mut self, now: Duration) {
        self.heard_at = now;
        self.unanswered = 0;
    }

    /// Whether to ask the neighbours now, on a link that may be silent for this long.
    pub fn asks(&mut self, now: Duration, silence_max: Duration) -> bool {
        if now < self.heard_at + silence_max || now < self.ask_at {
            return false;
        }
        self.ask_at = now + ASK_EVERY;
        self.unanswered += 1;
        true
    }

    pub fn is_deaf(&self) -> bool {
        self.unanswered > UNANSWERED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unanswered_requests_make_a_link_deaf() {
        let mut link = Hearing::default();
        for second in 100..104 {
            assert!(!link.is_deaf());
            assert!(link.asks(Duration::from_secs(second), ASK_EVERY));
            assert!(!link.asks(Duration::from_secs(second), ASK_EVERY));
        }
        assert!(link.is_deaf());
        link.hear(Duration::from_secs(105));
        assert!(!link.is_deaf() && !link.asks(Duration::from_secs(105), ASK_EVERY));
    }
}
