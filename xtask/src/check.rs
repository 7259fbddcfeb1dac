//! `test` and `ci`: exactly what must pass.

mod groups;
mod needs;
mod panics;
mod slow;
mod suites;
mod table;

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};

use self::groups::Group;
use self::needs::Need;
use self::suites::{PublicCopy, Suites};
use self::table::{Outcome, Row, Table};
use crate::{build, cargo, packages, page, run, tidy};

const SIMULATOR: &str = "stead-sim";
/// Has cargo link a static binary beside the tests.
const PLAIN: [&str; 2] = ["--config", "build.rustc-workspace-wrapper='xtask/test-rustc'"];
/// The same, with lints and docs for the workspace's crates.
const STRICT: [&str; 2] = ["--config", "build.rustc-workspace-wrapper='xtask/strict-rustc'"];

/// How much of the long-running tests a run includes.
pub struct Length {
    /// The arguments of each run of the simulator.
    simulations: &'static [&'static str],
    /// The tests read their numbers of rounds from these.
    variables: &'static [(&'static str, &'static str)],
    /// A long run builds the binary and the simulator again with optimisation, and adds the slow tests.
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
        "disks --seeds 500",
        "transfers --seeds 40",
        "promises --seeds 10",
        "years --seeds 3",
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
        "disks --seeds 20000",
        "transfers --seeds 3000",
        "promises --seeds 500",
        "years --seeds 200",
    ],
    variables: &[
        ("STEAD_HUGE_NUMBERS", "1500"),
        ("STEAD_IMAGES", "100"),
        ("STEAD_KILLS", "200"),
        ("STEAD_LOSSES", "10"),
        ("STEAD_MODEL_LOSSES", "36"),
        ("STEAD_MODEL_STEPS", "300"),
        ("STEAD_PODS", "200"),
        ("STEAD_REPOSITORY_STEPS", "60"),
        ("STEAD_SHOWN_PODS", "5000"),
    ],
    is_long: true,
};

/// The suites and filters of the ignored tests that a long run adds.
const LONG_TESTS: [(&str, &[&str]); 6] = [
    ("system", &["kubelet::migration", "lessons_without_root"]),
    ("system", &["manual::", "examples::one_database"]),
    ("system", &["silence::", "hangs::"]),
    ("system", &["databases::"]),
    ("package", &[]),
    ("clients", &["--skip", "outside_"]),
];

/// Installs what the distribution has for the tests, and runs all that can run on this machine.
pub fn test(length: &Length) -> Result<()> {
    Run { length, is_ci: false }.all()
}

/// All that continuous integration demands.
pub fn ci() -> Result<()> {
    step("formatting", || run(&mut cargo(&["fmt", "--all", "--check"])))?;
    step("tidy", tidy::run)?;
    Run { length: &SHORT, is_ci: true }.all()
}

struct Run<'a> {
    length: &'a Length,
    /// Adds the lints, and demands that every group runs.
    is_ci: bool,
}

impl Run<'_> {
    fn all(&self) -> Result<()> {
        packages::ensure_build()?;
        let coming = self.look_at_machine()?;
        let cargo_flags = if self.is_ci { &STRICT } else { &PLAIN };
        let build_tests = || {
            let targets = ["test", "--workspace", "--quiet", "--no-run", "--lib", "--bins", "--test", "*"];
            run(cargo(&targets).args(cargo_flags))?;
            // Only this builds the programs of crates without a `tests` folder, and with the same features.
            run(cargo(&["build", "--workspace", "--quiet", "--all-targets"]).args(cargo_flags))
        };
        // Each of them leaves processors idle.
        let (installed, built) = side_by_side(|| self.install(&coming), || step("build of the tests", build_tests));
        installed.and(built)?;

        let is_long = self.length.is_long;
        let built = build::target_dir()?.join("debug");
        let binary = if is_long { build::release()? } else { built.join("static/stead") };
        let simulator = if is_long { build::tool(SIMULATOR)? } else { built.join(SIMULATOR) };
        let variables = self.length.variables;
        let suites = Suites { cargo_flags, variables, is_long, binary: PublicCopy::of(&binary)? };
        let (table, simulations) = side_by_side(|| self.tests(&suites), || self.simulations(&simulator));
        let mut table = table?;
        table.rows.push(simulations);
        if is_long {
            let row = long_tests(&suites, &table)?;
            table.rows.push(row);
        }
        println!("\n{table}");
        table.verdict(self.is_ci)
    }

    /// Says before the build what will not run. Returns the packages to install.
    fn look_at_machine(&self) -> Result<Vec<&'static str>> {
        if packages::which("kubectl").is_none() {
            run(Command::new("sh").args(["install.sh", "kubectl"]))?;
        }
        let mut wanted = BTreeSet::new();
        // Every group with packages needs containers.
        if Need::Containers.lack().is_none() {
            wanted.extend(groups::ALL.iter().flat_map(|group| group.needs).filter_map(|need| need.package()));
        }
        let coming = packages::installable(&Vec::from_iter(wanted));
        let mut can_run_all = true;
        for group in groups::ALL {
            if let Some(why) = self.obstacle(group, &coming) {
                println!("will not run: {} ({why})", group.name);
                can_run_all = false;
            }
        }
        ensure!(can_run_all || !self.is_ci, "in CI, every group has to run");
        Ok(coming)
    }

    fn obstacle(&self, group: &Group, coming: &[&str]) -> Option<String> {
        if group.compares_with_peer && !self.is_ci && !self.length.is_long {
            return Some("belongs to .ci/run and --long".into());
        }
        let is_coming = |need: &&Need| need.package().is_some_and(|package| coming.contains(&package));
        let mut lacks: Vec<String> =
            group.needs.iter().filter(|need| !is_coming(need)).filter_map(|need| need.lack()).collect();
        if group.needs.iter().any(|need| need.package().is_some())
            && let Some(cause) = Need::Containers.lack()
        {
            lacks = vec![cause];
        }
        (!lacks.is_empty()).then(|| format!("needs {}", lacks.join(", ")))
    }

    fn install(&self, coming: &[&str]) -> Result<()> {
        packages::install(coming);
        if self.is_ci {
            step("dashboard", page::check)?;
            step("linters of scripts", crate::scripts::lint)?;
            step("licences and dependencies", deny)?;
        } else if Need::NodeJs.lack().is_none() {
            page::install()?;
        }
        Ok(())
    }

    /// A failed test does not end the run, so that one run shows all failures.
    fn tests(&self, suites: &Suites) -> Result<Table> {
        let mut table = Table::new(groups::ALL.iter().map(|group| self.obstacle(group, &[])).collect());
        step("cargo test", || suites.plain().map(|row| table.rows.push(row)))?;
        for suite in groups::SUITES {
            step(&format!("tests: {suite}"), || suites.admitted(suite, &mut table))?;
        }
        Ok(table)
    }

    fn simulations(&self, simulator: &Path) -> Row {
        let mut row = Row::new("simulators");
        for arguments in self.length.simulations {
            let name = format!("simulator: {arguments}");
            let result = step(&name, || run(in_idle_time(simulator).args(arguments.split(' '))));
            row.count(&name, Outcome::of(&result));
        }
        row
    }
}

fn long_tests(suites: &Suites, others: &Table) -> Result<Row> {
    let mut row = Row::new("long tests");
    if others.rows.iter().any(|row| !row.obstacles.is_empty()) {
        row.obstacles.push("needs what all other groups need".into());
    } else if let Err(why) = packages::ensure(groups::LONG_PACKAGES) {
        row.obstacles.push(why.to_string());
    } else {
        row.count("the site of the manual", Outcome::of(&step("the site of the manual", crate::book::run)));
        for (suite, filters) in LONG_TESTS {
            step(&format!("long tests: {suite}"), || suites.ignored(suite, filters, &mut row))?;
        }
    }
    Ok(row)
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

fn side_by_side<A: Send, B>(one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B) {
    std::thread::scope(|scope| {
        let thread = scope.spawn(one);
        let second = other();
        (thread.join().unwrap_or_else(|panic| resume_unwind(panic)), second)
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
    work().inspect_err(|why| println!("== {name}: failed: {why:#}"))?;
    println!("== {name}: took {} s", begun.elapsed().as_secs());
    Ok(())
}
