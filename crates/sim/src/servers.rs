//! Several servers on a simulated etcd: the real protocol of `stead_store_etcd` and the real store, under faults.
//!
//! Requests and answers are lost or arrive late, links fail in one direction, servers crash, pause and have clocks of
//! different speed, and etcd loses its quorum, fills up, compacts and expires leases. The control plane is replaced by
//! writes of a few pods, so that a seed takes milliseconds; to the control plane a new term is a restart, which
//! `history.rs` covers.
//!
//! Start at `run`. `server.rs` is what each server does, `link.rs` its connection to etcd (`etcd.rs`), `ledger.rs` has
//! the checks, and `tasks.rs` runs it all in simulated time.

mod etcd;
mod ledger;
mod link;
mod server;
mod tasks;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use self::etcd::Members;
use self::ledger::Ledger;
use self::link::Link;
use self::tasks::{Millis, Tasks};
use crate::rng::Rng;

const FAULTS_END: Millis = 20_000;
/// How long the cluster may take after the last fault to commit again, and to have all servers agree.
const RECOVERY: Millis = 12_000;

/// A defect, to show that the checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// etcd performs transactions whatever their conditions say.
    NoConditions,
    /// etcd checks the head, but not the term.
    NoTerm,
    /// Reads do not wait for the committed revision.
    NoBarrier,
    /// A leader refuses writes without asking whether it still leads.
    NoConfirmation,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub terms: u64,
    pub writes: u64,
    pub reads: u64,
    pub bases: u64,
}

struct World {
    tasks: Tasks,
    rng: RefCell<Rng>,
    etcd: RefCell<Members>,
    ledger: RefCell<Ledger>,
    sabotage: Option<Sabotage>,
    /// The percentage of calls that are lost or late.
    loss: Cell<u64>,
}

impl World {
    fn below(&self, n: u64) -> u64 {
        self.rng.borrow_mut().below(n)
    }
}

/// Runs one seed.
///
/// # Errors
/// The invariant that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Outcome, String> {
    let world = Rc::new(World {
        tasks: Tasks::default(),
        rng: RefCell::new(Rng::of(seed)),
        etcd: RefCell::new(Members::founded(sabotage)),
        ledger: RefCell::default(),
        sabotage,
        loss: Cell::new(0),
    });
    world.loss.set([0, 2, 10][world.below(3) as usize]);
    let links: Vec<Rc<Link>> = (0..2 + world.below(3)).map(|id| Link::new(&world, id)).collect();
    links.iter().for_each(server::start);
    let is_sound = || world.ledger.borrow().violation.is_none();
    while world.tasks.now() < FAULTS_END && is_sound() {
        world.tasks.run_until(world.tasks.now() + 1 + world.below(2_000));
        inject(&world, &links[world.below(links.len() as u64) as usize]);
    }
    world.loss.set(0);
    links.iter().for_each(|link| link.heal());
    world.etcd.borrow_mut().heal();
    let (before, end) = (world.ledger.borrow().acknowledged, world.tasks.now() + RECOVERY);
    let has_recovered = || links.iter().all(|link| link.published.borrow().snapshot.revision() > before + 3);
    while !has_recovered() && world.tasks.now() < end && is_sound() {
        world.tasks.run_until(world.tasks.now() + 500);
    }
    world.tasks.clear();
    let mut ledger = world.ledger.borrow_mut();
    ledger.check(has_recovered(), "Stable", || "not all servers show new writes after the faults have ended".into());
    ledger.violation.take().map_or(Ok(ledger.outcome), |violation| Err(format!("seed {seed}: {violation}")))
}

fn inject(world: &World, link: &Rc<Link>) {
    let until = world.tasks.now() + world.below(5_000);
    match world.below(9) {
        0 => link.requests_lost_until.set(until),
        1 => link.answers_lost_until.set(until),
        2 => link.paused_until.set(until),
        3 => link.clock_percent.set(50 + world.below(400)),
        4 => server::start(link),
        // As after a refused connection, but also when the leader lives.
        5 => link.suspects_leader.set(true),
        6 => world.etcd.borrow_mut().no_quorum_until = until,
        7 => {
            let mut etcd = world.etcd.borrow_mut();
            (etcd.full_until, etcd.is_crossing_quota) = (until, until.is_multiple_of(2));
        }
        _ => world.etcd.borrow_mut().compact(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_goes_the_same_way_and_reaches_every_part() {
        let outcomes: Vec<Outcome> = (0..30).map(|seed| run(seed, None).unwrap()).collect();
        assert_eq!(run(7, None).unwrap(), outcomes[7]);
        let counts: [fn(&Outcome) -> u64; 4] = [|one| one.terms, |one| one.writes, |one| one.reads, |one| one.bases];
        assert!(counts.iter().all(|count| outcomes.iter().map(count).sum::<u64>() >= 30), "{outcomes:?}");
    }

    #[test]
    fn a_late_attempt_commits_no_base_whose_parts_were_deleted() {
        for seed in [474, 709, 1286] {
            run(seed, None).unwrap();
        }
    }

    #[test]
    fn each_sabotage_is_caught() {
        for (sabotage, invariant) in [
            (Sabotage::NoConditions, "Durable"),
            (Sabotage::NoTerm, "Healthy"),
            (Sabotage::NoBarrier, "Fresh"),
            (Sabotage::NoConfirmation, "AtMostOne"),
        ] {
            let mut failures = (0..3_000).filter_map(|seed| run(seed, Some(sabotage)).err());
            assert!(failures.any(|failure| failure.contains(invariant)), "{sabotage:?} does not break {invariant}");
        }
    }
}
