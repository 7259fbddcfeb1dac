//! Draws operations on volumes and faults from a seed, runs them on the real binary, and compares the disks with a
//! model after each.
//!
//! The oracle is the five rules for volume data of docs/invariants.md; a failure names the one that is broken.
//! `STEAD_MODEL_SEED` and `STEAD_MODEL_STEPS` choose another run. The seed fixes what is drawn, but not the instant at
//! which a fault strikes.

mod faults;
mod machine;
pub mod model;
mod operations;
mod oracle;
mod transfers;

use self::machine::Machine;
pub use self::model::Dice;
use self::model::Model;

const STEPS: u64 = 20;

struct Run {
    machine: Machine,
    dice: Dice,
    model: Model,
    /// Each with the model of its moment.
    archives: Vec<(String, Model)>,
    step: u64,
}

fn run(file_system: &'static str, seed: u64) {
    let setting = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let seed = seed + setting("STEAD_MODEL_SEED").unwrap_or(0);
    let mut run = Run {
        machine: Machine::new(file_system),
        dice: Dice(seed),
        model: Model::default(),
        archives: Vec::new(),
        step: 0,
    };
    for step in 0..setting("STEAD_MODEL_STEPS").unwrap_or(STEPS) {
        run.step = step;
        run.operate();
        oracle::check(&run.machine, &mut run.model);
    }
}

#[test]
fn volumes_follow_the_model_on_ext4() {
    run("ext4", 1);
}

#[test]
fn volumes_follow_the_model_on_xfs() {
    run("xfs", 2);
}

#[test]
fn volumes_follow_the_model_on_btrfs() {
    run("btrfs", 3);
}
