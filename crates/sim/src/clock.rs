//! The clock of the simulated machines, which may be changed during a run, as by a suspend or an administrator.
//!
//! It may jump forward at any time. It is set back only while everything is down, because the time of a running process
//! never goes back (`io/clock.rs`). Messages are delivered by true time.

use jiff::{SignedDuration, Timestamp};
use stead_apiserver::ASKING_MAX;

use crate::checks::Verdict;
use crate::world::{World, after};

impl World {
    /// The time that the machines' clock shows.
    pub fn clock(&self) -> Timestamp {
        after(self.now, self.clock_is_ahead)
    }

    /// The true time at which the clock will show `at` if it is not changed. Always in the future.
    pub fn when(&self, at: Timestamp) -> Timestamp {
        let at = after(at, -self.clock_is_ahead);
        at.max(after(self.now, SignedDuration::from_micros(10)))
    }

    pub fn set_clock_forward(&mut self) {
        let span = self.clock_change();
        self.say(&format!("the clock jumps {} s forward", span.as_secs()));
        self.clock_is_ahead += span;
        self.clock_jumped_at = Some(self.now);
    }

    /// Whether a jump of the clock may have used up the time of a request that waits for a webhook.
    pub fn has_clock_just_jumped(&self) -> bool {
        self.clock_jumped_at.is_some_and(|at| self.now < after(at, ASKING_MAX))
    }

    /// Crashes everything and sets the clock back before it starts again.
    pub fn set_clock_back(&mut self) -> Verdict {
        if self.server.write_loop.is_some() {
            self.crash_server(true)?;
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].agent.is_some() {
                self.crash_agent(node, false)?;
            }
        }
        let span = self.clock_change();
        self.say(&format!("the clock is set {} s back", span.as_secs()));
        self.clock_is_ahead -= span;
        Ok(())
    }

    fn clock_change(&mut self) -> SignedDuration {
        let most = if self.rng.percent(20) { 6 * 3_600_000 } else { 120_000 };
        self.rng.millis(500, most)
    }
}
