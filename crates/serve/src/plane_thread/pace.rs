//! Sets the budget of slices. The plane counts its work in units, and this module measures how many fit into a slice on
//! this machine.

use std::time::Duration;

use stead_plane::WRITE_COST;

/// How long controllers should work before the next requests have their turn.
const SLICE: Duration = Duration::from_millis(2);
/// Reads count for more than their time, so a budget that was measured on them must not allow too many writes.
const BUDGET_MAX: u64 = 128 * WRITE_COST;

pub struct Pace {
    pub budget: u64,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace { budget: 32 * WRITE_COST }
    }
}

impl Pace {
    /// Adapts quickly to a slower machine, and slowly to a faster one.
    pub fn learn(&mut self, cost: u64, took: Duration) {
        // In a slice that is too small to measure, the overhead would distort the result.
        if cost < self.budget / 2 {
            return;
        }
        let fits = cost * SLICE.as_micros() as u64 / took.as_micros().max(1) as u64;
        let weight = if fits < self.budget { 2 } else { 8 };
        self.budget = ((self.budget * (weight - 1) + fits) / weight).clamp(WRITE_COST, BUDGET_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_follows_the_speed_of_the_machine_down_and_up() {
        let mut pace = Pace::default();
        for (units_per_millisecond, budget) in [(10_000, 20_000), (1, WRITE_COST), (5_000, 10_000)] {
            for _ in 0..100 {
                pace.learn(pace.budget, Duration::from_micros(pace.budget * 1000 / units_per_millisecond));
            }
            assert!(pace.budget.abs_diff(budget) < 50, "{}", pace.budget);
        }
    }
}
