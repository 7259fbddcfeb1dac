//! `test` and `ci`: exactly what must pass.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, bail};

use crate::{build, cargo, packages, page, run, tidy};

/// Seeds of the simulator in every test run: what takes a few minutes on two cores. A night can have more: `stead-sim --seeds N`.
const SEEDS: &str = "150";
const SEEDS_OF_SERVERS: &str = "20000";

/// Installs what the tests need and runs them all.
pub fn test() -> Result<()> {
    packages::ensure(packages::BUILD)?;
    packages::ensure(packages::TEST)?;
    page::install()?;
    if packages::which("kubectl").is_none() {
        bail!(
            "the tests drive the real kubectl (1.30 or later), which is not on this machine: install it and run again"
        );
    }
    let binary = build::release()?;
    step("tests", || run(cargo(&["test", "--workspace", "--quiet", "--no-fail-fast"]).env("STEAD_BINARY", &binary)))?;
    step("simulator", || simulate(&["--seeds", SEEDS]))?;
    step("simulator of several servers", || simulate(&["servers", "--seeds", SEEDS_OF_SERVERS]))
}

/// Runs the simulator. It is built beside the binary, for then both have the same features of their libraries, which are compiled once.
pub fn simulate(flags: &[&str]) -> Result<()> {
    let packages = ["--package", "stead", "--package", "stead-sim", "--bin", "stead-sim"];
    run(cargo(&["build", "--release", "--quiet"]).args(packages))?;
    run(Command::new(build::target_dir()?.join("release/stead-sim")).args(flags))
}

/// All that continuous integration demands.
pub fn ci() -> Result<()> {
    packages::ensure(packages::BUILD)?;
    step("formatting", || run(&mut cargo(&["fmt", "--all", "--check"])))?;
    step("layers", tidy::run)?;
    step("dashboard", page::check)?;
    step("lints", || run(&mut cargo(&["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"])))?;
    step("docs", || run(cargo(&["doc", "--workspace", "--no-deps", "--quiet"]).env("RUSTDOCFLAGS", "-D warnings")))?;
    step("licences and dependencies", deny)?;
    test()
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
    work()?;
    println!("== {name}: passed in {} s", begun.elapsed().as_secs());
    Ok(())
}
