//! The simulator: runs a whole cluster as one queue of messages, injects faults, and checks the invariants after every
//! step.
//!
//! The control plane and the node agents are the real ones; disk, network, machines and users are simulated in
//! `world.rs`. A run is deterministic: the same seed gives the same messages, byte for byte. Start with `history.rs`
//! (the loop), then see `checks.rs` (the invariants), `monkey.rs` (the users) and `faults.rs` (the faults).

pub mod checks;
pub mod copies;
pub mod disks;
pub mod recoveries;
pub mod replicas;
pub mod sabotage;
pub mod servers;
pub mod transfers;

mod clock;
mod effects;
mod faults;
mod fence;
mod history;
mod judge;
mod ledger;
mod machine;
mod manifests;
mod monkey;
mod node;
mod pager;
mod parts;
mod rng;
mod server;
mod trace;
mod turns;
mod watcher;
mod webhook;
mod world;

#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use checks::{Check, Violation};
pub use sabotage::Sabotage;
use world::World;

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Print every message.
    pub is_loud: bool,
    pub sabotage: Sabotage,
}

/// The result of a run in which all invariants held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub messages: u64,
    pub crashes: u64,
    pub revisions: u64,
    /// The hash of the whole trace.
    pub hash: u64,
}

/// The result of a run in which an invariant did not hold.
pub struct Failure {
    pub seed: u64,
    pub check: &'static Check,
    pub detail: String,
    pub last: String,
}

/// Runs a seed to its end.
///
/// # Errors
/// The first invariant that did not hold.
pub fn run(seed: u64, options: &Options) -> Result<Outcome, Failure> {
    let mut world = World::new(seed, options);
    let ended = catch_unwind(AssertUnwindSafe(|| world.run()));
    let violation = match ended {
        Ok(Ok(())) => {
            return Ok(Outcome {
                messages: world.trace.count,
                crashes: world.crashes,
                revisions: world.ledger.revision,
                hash: world.trace.hash(),
            });
        }
        Ok(Err(violation)) => violation,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Violation { check: &checks::HEALTHY, detail: format!("panicked: {}", text.unwrap_or_default()) }
        }
    };
    Err(Failure { seed, check: violation.check, detail: violation.detail, last: world.trace.last() })
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { seed, check, detail, last } = self;
        writeln!(
            f,
            "seed {seed}: {} does not hold\n  {}\n  {detail}\nthe last messages:\n{last}",
            check.name, check.statement
        )?;
        write!(f, "again: cargo xtask sim --seed {seed} --trace")
    }
}

impl std::fmt::Debug for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
