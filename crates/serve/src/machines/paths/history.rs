//! Decides from rounds of probes when a path counts as broken, and when it changes its way. It is pure.
//!
//! A path changes only to a way that has worked while the present one failed. So an outage, or a machine whose Stead
//! restarts while its pods run on, never moves pods to a tunnel that a firewall may block.

/// The rounds in a row, of a second each, after which a path is broken.
const FAILURES_MIN: u32 = 4;
/// The same where the other way works: both machines need time to take it.
const FAILURES_WHILE_CHANGING_MIN: u32 = 10;
/// In a single round, an outage may have ended between the two probes.
const TRIALS_MIN: u32 = 2;

/// The rounds since a path has last worked.
#[derive(Clone, Copy, Default)]
pub struct History {
    failures: u32,
    passed_trials: u32,
    has_alternative: bool,
}

impl History {
    pub fn after_failure(self, has_other_way_worked: bool) -> History {
        History {
            failures: self.failures.saturating_add(1),
            passed_trials: if has_other_way_worked { self.passed_trials % TRIALS_MIN + 1 } else { 0 },
            has_alternative: self.has_alternative || has_other_way_worked,
        }
    }

    pub fn should_change_way(self) -> bool {
        self.passed_trials == TRIALS_MIN
    }

    pub fn is_broken(self) -> bool {
        self.failures >= if self.has_alternative { FAILURES_WHILE_CHANGING_MIN } else { FAILURES_MIN }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In a round `+` the other way works.
    fn after(rounds: &str) -> History {
        rounds.chars().fold(History::default(), |history, round| history.after_failure(round == '+'))
    }

    #[test]
    fn an_outage_is_reported_and_changes_no_way() {
        assert!(!after("---").is_broken() && after("----").is_broken());
        assert!(!after("--------+").should_change_way() && !after("-+-+").should_change_way());
    }

    #[test]
    fn a_way_that_works_is_taken_before_anything_is_reported() {
        assert!(after("--++").should_change_way() && !after("--++-").is_broken());
        assert!(!after("--+++").should_change_way(), "the change gets time to arrive");
        assert!(after("--++++++++").is_broken(), "changes that do not help are no excuse");
    }
}
