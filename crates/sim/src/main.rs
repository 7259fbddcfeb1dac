//! `stead-sim`: runs the simulator with many seeds.
//!
//! `stead-sim [--seeds N] [--seed FIRST] [--jobs N] [--trace]`, and `stead-sim meta [--seeds N] [--seed FIRST]`, which runs each seed twice
//! and compares the results. `stead-sim servers` simulates several servers on etcd, and `stead-sim replicas` a replicated volume.
//! `stead-sim copies` has restored objects and cloned machines. `stead-sim sabotage` shows that the checks find faults.
//! Seeds are distributed over threads; each run is single-threaded.

use std::sync::atomic::{AtomicU64, Ordering};

use stead_sim::{Failure, Options, run, sabotage};

const HELP: &str = "usage: stead-sim [meta | servers | replicas | copies] [--seeds N] [--seed FIRST] [--jobs N] [--trace]\n       stead-sim sabotage";

struct Arguments {
    seeds: u64,
    first: u64,
    jobs: u64,
    is_loud: bool,
    is_meta: bool,
    is_of_servers: bool,
    is_of_replicas: bool,
    is_of_copies: bool,
}

fn arguments() -> Result<Arguments, String> {
    let mut given = Arguments {
        seeds: 0,
        first: 0,
        jobs: 2,
        is_loud: false,
        is_meta: false,
        is_of_servers: false,
        is_of_replicas: false,
        is_of_copies: false,
    };
    let mut is_one = false;
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut number = || {
            let text = words.next().ok_or(format!("{word} wants a number\n{HELP}"))?;
            text.parse::<u64>().map_err(|_| format!("{text} is no number\n{HELP}"))
        };
        match word.as_str() {
            "meta" => given.is_meta = true,
            "servers" => given.is_of_servers = true,
            "replicas" => given.is_of_replicas = true,
            "copies" => given.is_of_copies = true,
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

/// Runs a seed, twice with `meta`. Returns the two numbers that are added up.
fn check(seed: u64, given: &Arguments) -> Result<[u64; 2], String> {
    if given.is_of_servers {
        return stead_sim::servers::run(seed, None).map(|outcome| [outcome.writes, outcome.terms]);
    }
    if given.is_of_copies {
        return stead_sim::copies::run(seed, None);
    }
    if given.is_of_replicas {
        return stead_sim::replicas::run(seed, None).map(|outcome| [outcome.writes, outcome.terms]);
    }
    let options = Options { is_loud: given.is_loud, ..Options::default() };
    let text = |failure: Failure| failure.to_string();
    let outcome = run(seed, &options).map_err(text)?;
    if given.is_meta && run(seed, &options).map_err(text)? != outcome {
        return Err(format!("seed {seed} went two ways"));
    }
    if given.seeds == 1 {
        println!("{outcome:?}");
    }
    Ok([outcome.messages, outcome.crashes])
}

fn find_sabotages() -> Result<(), &'static str> {
    // One of the faults is a panic. The text of any other is in the report.
    std::panic::set_hook(Box::new(|_| {}));
    let (mut runs, mut missed) = (0, 0);
    for (fault, check) in sabotage::CASES {
        match sabotage::find(*fault, check) {
            Ok(taken) => runs += taken,
            Err(text) => {
                missed += 1;
                eprintln!("{text}\n");
            }
        }
    }
    println!("{} faults, {runs} runs, {missed} missed", sabotage::CASES.len());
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
    let (next, totals, failed) = (AtomicU64::new(0), [0, 0].map(AtomicU64::new), AtomicU64::new(0));
    let worker = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= given.seeds {
                return;
            }
            match check(given.first + number, &given) {
                Ok(counts) => {
                    totals.iter().zip(counts).for_each(|(total, count)| _ = total.fetch_add(count, Ordering::Relaxed))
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
    let ([first, second], failed) = (totals.map(AtomicU64::into_inner), failed.into_inner());
    let [firsts, seconds] = if given.is_of_servers || given.is_of_replicas {
        ["writes", "terms"]
    } else if given.is_of_copies {
        ["starts", "restores"]
    } else {
        ["messages", "crashes"]
    };
    println!("{} seeds, {first} {firsts}, {second} {seconds}, {failed} failed", given.seeds);
    if failed > 0 { Err("not every seed held") } else { Ok(()) }
}
