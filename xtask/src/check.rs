//! `test` and `ci`: exactly what must pass.

use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};

use crate::{build, cargo, packages, page, run, tidy};

const SIMULATOR: &str = "stead-sim";
/// Has cargo link a static binary beside the tests.
const PLAIN: [&str; 2] = ["--config", "build.rustc-workspace-wrapper='xtask/test-rustc'"];
/// The same, with lints and docs for the workspace's crates.
const STRICT: [&str; 2] = ["--config", "build.rustc-workspace-wrapper='xtask/strict-rustc'"];
/// Whole-system tests mostly wait for containers and timers, so a small machine runs more of them at once than it has
/// processors.
const SYSTEM_TESTS_AT_ONCE_MIN: usize = 4;

/// How much of the long-running tests a run includes.
pub struct Length {
    /// The arguments of each run of the simulator.
    simulations: &'static [&'static str],
    /// The tests read their numbers of rounds from these.
    variables: &'static [(&'static str, &'static str)],
    /// A long run builds the binary and the simulator again with optimisation, and adds the slow clients.
    is_long: bool,
}

pub const SHORT: Length = Length {
    simulations: &[
        "meta --seeds 1 --seed 1",
        "--seeds 12 --seed 1",
        "replicas --seeds 2000",
        "copies --seeds 25",
        "servers --seeds 2000",
        "recoveries --seeds 500",
        "transfers --seeds 40",
    ],
    variables: &[],
    is_long: false,
};
pub const LONG: Length = Length {
    simulations: &[
        "sabotage",
        "meta --seeds 10",
        "--seeds 300",
        "replicas --seeds 20000",
        "copies --seeds 300",
        "servers --seeds 20000",
        "recoveries --seeds 20000",
        "transfers --seeds 3000",
    ],
    variables: &[
        ("STEAD_KILLS", "200"),
        ("STEAD_LOSSES", "10"),
        ("STEAD_MODEL_STEPS", "300"),
        ("STEAD_PODS", "200"),
        ("STEAD_SHOWN_PODS", "5000"),
    ],
    is_long: true,
};

type Work<'a> = &'a (dyn Fn() -> Result<()> + Sync);

/// Installs what the tests need and runs them all.
pub fn test(length: &Length) -> Result<()> {
    test_after(&page::install, &PLAIN, length)
}

/// All that continuous integration demands.
pub fn ci() -> Result<()> {
    step("formatting", || run(&mut cargo(&["fmt", "--all", "--check"])))?;
    step("layers", tidy::run)?;
    let downloads = || {
        step("dashboard", page::check)?;
        step("linters of scripts", crate::scripts::lint)?;
        step("licences and dependencies", deny)
    };
    test_after(&downloads, &STRICT, &SHORT)
}

/// Installations and the build go side by side, since each of them leaves processors idle.
fn test_after(downloads: Work, cargo_flags: &[&str], length: &Length) -> Result<()> {
    if packages::which("kubectl").is_none() {
        packages::ensure(&["ca-certificates", "curl", "unzip"])?;
        run(Command::new("sh").args(["install.sh", "kubectl"]))?;
        packages::which("kubectl").context("the tests drive the real kubectl, 1.30 or later")?;
    }
    packages::ensure(packages::BUILD)?;
    let installations = || packages::ensure(packages::TEST).and_then(|()| downloads());
    let workspace = |command: &[&str]| cargo(&[command, &["--workspace", "--quiet"], cargo_flags].concat());
    let tests = |which: &[&str]| {
        let mut command = workspace(&[&["test", "--no-fail-fast"], which].concat());
        command.envs(length.variables.iter().copied());
        command
    };
    let test_builds = || step("build of the tests", || run(&mut workspace(&["build", "--all-targets"])));
    side_by_side(&[&installations, &test_builds])?;
    let built = build::target_dir()?.join("debug");
    let binary = if length.is_long { build::release()? } else { built.join("static/stead") };
    let simulator = if length.is_long { build::tool(SIMULATOR)? } else { built.join(SIMULATOR) };
    let simulations = || {
        for arguments in length.simulations {
            step(&format!("simulator: {arguments}"), || run(in_idle_time(&simulator).args(arguments.split(' '))))?;
        }
        Ok(())
    };
    // A failed step does not end the run, so that one run shows all failures.
    let all_tests = || {
        let units = step("unit tests", || run(&mut tests(&["--lib", "--bins"])));
        let examples = step("examples in docs", || run(&mut tests(&["--doc"])));
        let whole_system = step("whole-system tests", || system_tests(tests(&["--test", "*"]), &binary));
        units.and(examples).and(whole_system)
    };
    side_by_side(&[&all_tests, &simulations])?;
    if length.is_long {
        let mut migration = tests(&["--test", "system"]);
        migration.args(["--", "--ignored", "kubelet::migration", "lessons_without_root"]);
        step("a database's way in and out, and the lessons without root", || system_tests(migration, &binary))?;
        packages::ensure(&["pgbackrest"])?;
        let mut manual = tests(&["--test", "system"]);
        manual.args(["--", "--ignored", "manual::"]);
        step("the tutorial and the recoveries of the manual", || system_tests(manual, &binary))?;
        step("the site of the manual", crate::book::run)?;
        let mut clients = tests(&["--test", "clients"]);
        clients.args(["--", "--ignored", "--skip", "outside_"]);
        step("slow clients and emulated machines", || system_tests(clients, &binary))?;
    }
    Ok(())
}

/// Runs the tests in the crates' `tests` folders.
fn system_tests(mut tests: Command, binary: &Path) -> Result<()> {
    tests.env("STEAD_BINARY", binary);
    if std::env::var_os("RUST_TEST_THREADS").is_none() {
        let at_once = std::thread::available_parallelism()?.get().max(SYSTEM_TESTS_AT_ONCE_MIN);
        tests.env("RUST_TEST_THREADS", at_once.to_string());
    }
    run(&mut tests)
}

/// A program that gets only the processor time which the other tests leave while they wait.
///
/// The kernel may share time equally among sessions whatever their processes' priority, and each server of a test has
/// one. So the program gets a session with a priority of its own. Ctrl-C does not reach that, so it ends with its
/// parent.
fn in_idle_time(program: &Path) -> Command {
    let script = r#"[ ! -w /proc/self/autogroup ] || echo 19 > /proc/self/autogroup; exec nice -n 19 "$0" "$@""#;
    let mut command = Command::new("setsid");
    command.args(["setpriv", "--pdeathsig", "KILL", "sh", "-c", script]).arg(program);
    command
}

/// Waits for all, and returns the first error.
fn side_by_side(all: &[Work]) -> Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = all.iter().map(|work| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

pub fn simulate(flags: &[&str]) -> Result<()> {
    run(Command::new(build::tool(SIMULATOR)?).args(flags))
}

fn deny() -> Result<()> {
    let program = match packages::which("cargo-deny") {
        Some(program) => program,
        None => install_deny()?,
    };
    let check = |what: &[&str]| run(Command::new(&program).args(["--log-level", "error", "check"]).args(what));
    check(&["bans", "licenses", "sources"])?;
    // Their database is a repository that need not be reachable from here.
    if !Command::new(&program).args(["--log-level", "off", "fetch", "db"]).status()?.success() {
        println!("advisories are not checked: their database cannot be reached");
        return Ok(());
    }
    check(&["advisories"])
}

/// Takes the built program of conda-forge where micromamba is installed: compiling it takes five minutes.
fn install_deny() -> Result<PathBuf> {
    let dir = build::target_dir()?.join("tools");
    let program = dir.join("bin/cargo-deny");
    if program.is_file() {
        return Ok(program);
    }
    if packages::which("micromamba").is_some() {
        let mut command = Command::new("micromamba");
        command.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&dir);
        if run(command.arg("cargo-deny")).is_ok() {
            return Ok(program);
        }
    }
    // It runs for a second: optimising it would take minutes.
    run(cargo(&["install", "cargo-deny", "--locked", "--quiet", "--debug", "--root"]).arg(&dir))?;
    Ok(program)
}

fn step(name: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    println!("== {name}");
    let begun = Instant::now();
    work().inspect_err(|_| println!("== {name}: failed"))?;
    println!("== {name}: passed in {} s", begun.elapsed().as_secs());
    Ok(())
}
