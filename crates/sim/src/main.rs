//! `stead-sim`: runs the simulator with many seeds.
//!
//! `stead-sim [--seeds N] [--seed FIRST] [--jobs N] [--trace]`, and `stead-sim meta [--seeds N] [--seed FIRST]`, which
//! runs each seed twice and compares the results. `stead-sim servers` simulates several servers on etcd, and
//! `stead-sim replicas` a replicated volume. `stead-sim copies` has restored objects and cloned machines, and
//! `stead-sim transfers` moves and backups. `stead-sim promises` compares status with restores.
//! `stead-sim disks` swaps and copies named disks, and `stead-sim years` has hangs and wrong clocks.
//! `stead-sim sabotage` shows that the checks find faults.
//! Seeds are distributed over threads; each run is single-threaded.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use stead_sim::{Failure, Options, run, sabotage, transfers};

const HELP: &str = "usage: stead-sim [meta | servers | recoveries | replicas | copies | disks | transfers | promises | years] [--seeds N] [--seed FIRST] [--jobs N] [--trace]\n       stead-sim sabotage";

/// A sabotage of transfers has to be found within so many seeds.
const SABOTAGE_SEEDS_MAX: u64 = 400;

#[derive(Clone, Copy, PartialEq)]
enum Simulation {
    Cluster,
    /// The cluster, twice for each seed.
    Meta,
    Servers,
    Recoveries,
    Replicas,
    Copies,
    Disks,
    Transfers,
    Promises,
    Years,
}

struct Arguments {
    simulation: Simulation,
    seeds: u64,
    first: u64,
    jobs: u64,
    is_loud: bool,
}

/// What a run has counted, by name.
type Counts = BTreeMap<&'static str, u64>;

fn arguments() -> Result<Arguments, String> {
    let mut given = Arguments { simulation: Simulation::Cluster, seeds: 0, first: 0, jobs: 2, is_loud: false };
    let mut is_one = false;
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut number = || {
            let text = words.next().ok_or(format!("{word} wants a number\n{HELP}"))?;
            text.parse::<u64>().map_err(|_| format!("{text} is no number\n{HELP}"))
        };
        match word.as_str() {
            "meta" => given.simulation = Simulation::Meta,
            "servers" => given.simulation = Simulation::Servers,
            "recoveries" => given.simulation = Simulation::Recoveries,
            "replicas" => given.simulation = Simulation::Replicas,
            "copies" => given.simulation = Simulation::Copies,
            "disks" => given.simulation = Simulation::Disks,
            "transfers" => given.simulation = Simulation::Transfers,
            "promises" => given.simulation = Simulation::Promises,
            "years" => given.simulation = Simulation::Years,
            "--trace" => given.is_loud = true,
            "--seeds" => given.seeds = number()?,
            "--jobs" => given.jobs = number()?.max(1),
            "--seed" => (given.first, is_one) = (number()?, true),
            _ => return Err(HELP.into()),
        }
    }
    if given.seeds == 0 {
        given.seeds = if is_one { 1 } else { 100 };
    }
    Ok(given)
}

fn check(seed: u64, given: &Arguments) -> Result<Counts, String> {
    Ok(match given.simulation {
        Simulation::Cluster | Simulation::Meta => check_cluster(seed, given)?,
        Simulation::Servers => {
            let outcome = stead_sim::servers::run(seed, None)?;
            [("writes", outcome.writes), ("terms", outcome.terms)].into()
        }
        Simulation::Recoveries => {
            let outcome = stead_sim::recoveries::run(seed, None)?;
            [("writes", outcome.writes), ("forks", outcome.forks), ("saved writes", outcome.saved)].into()
        }
        Simulation::Replicas => {
            let outcome = stead_sim::replicas::run(seed, None)?;
            [("writes", outcome.writes), ("terms", outcome.terms)].into()
        }
        Simulation::Copies => {
            let [starts, restores] = stead_sim::copies::run(seed, None)?;
            [("starts", starts), ("restores", restores)].into()
        }
        Simulation::Promises => [("promises", transfers::promises::run(seed, None, given.is_loud)?)].into(),
        Simulation::Years => [("days", transfers::years::run(seed, None, given.is_loud)?)].into(),
        Simulation::Disks => {
            let outcome = stead_sim::disks::run(seed, None)?;
            [("starts", outcome.starts), ("waits", outcome.waits), ("restores", outcome.restores)].into()
        }
        Simulation::Transfers => {
            let transfers::Outcome { moves, backups, restored_volumes, time_jumps } =
                transfers::run(seed, None, given.is_loud)?;
            [("moves", moves), ("backups", backups), ("restored volumes", restored_volumes), ("time jumps", time_jumps)]
                .into()
        }
    })
}

fn check_cluster(seed: u64, given: &Arguments) -> Result<Counts, String> {
    let options = Options { is_loud: given.is_loud, ..Options::default() };
    let text = |failure: Failure| failure.to_string();
    let outcome = run(seed, &options).map_err(text)?;
    if given.simulation == Simulation::Meta && run(seed, &options).map_err(text)? != outcome {
        return Err(format!("seed {seed} went two ways"));
    }
    if given.seeds == 1 {
        println!("{outcome:?}");
    }
    Ok([("messages", outcome.messages), ("crashes", outcome.crashes)].into())
}

fn find_sabotages() -> Result<(), &'static str> {
    // One of the faults is a panic. The text of any other is in the report.
    std::panic::set_hook(Box::new(|_| {}));
    let mut runs = 0;
    let mut missed = 0;
    for (fault, rule) in transfers::SABOTAGES {
        let breaks_rule = |seed: &u64| transfers::run(*seed, Some(fault), false).is_err_and(|why| why.contains(rule));
        match (0..SABOTAGE_SEEDS_MAX).find(breaks_rule) {
            Some(seed) => runs += seed + 1,
            None => {
                missed += 1;
                eprintln!("{rule} has not noticed {fault:?}\n");
            }
        }
    }
    for (fault, check) in sabotage::CASES {
        match sabotage::find(*fault, check) {
            Ok(taken) => runs += taken,
            Err(text) => {
                missed += 1;
                eprintln!("{text}\n");
            }
        }
    }
    println!("{} faults, {runs} runs, {missed} missed", sabotage::CASES.len() + transfers::SABOTAGES.len());
    if missed > 0 { Err("not every fault was found") } else { Ok(()) }
}

/// Failures have several lines, so they are printed instead of returned.
fn main() -> Result<(), &'static str> {
    if std::env::args().skip(1).eq(["sabotage"]) {
        return find_sabotages();
    }
    let given = arguments().map_err(|text| {
        eprintln!("{text}");
        "wrong arguments"
    })?;
    std::panic::set_hook(Box::new(|info| eprintln!("{info}")));
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Counts::new());
    let failed = AtomicU64::new(0);
    let worker = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= given.seeds {
                return;
            }
            match check(given.first + number, &given) {
                Ok(counts) => {
                    for (name, count) in counts {
                        *totals.lock().expect("adding does not panic").entry(name).or_default() += count;
                    }
                }
                Err(text) => {
                    failed.fetch_add(1, Ordering::Relaxed);
                    eprintln!("{text}\n");
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..given.jobs.min(given.seeds) {
            scope.spawn(worker);
        }
    });
    let failed = failed.into_inner();
    let totals = totals.into_inner().unwrap_or_default();
    let counts: String = totals.iter().map(|(name, count)| format!("{count} {name}, ")).collect();
    println!("{} seeds, {counts}{failed} failed", given.seeds);
    if failed > 0 { Err("not every seed held") } else { Ok(()) }
}
