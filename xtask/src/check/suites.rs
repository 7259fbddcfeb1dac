//! Runs the test programs, and counts their results.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use super::groups::UNITS;
use super::panics::Panics;
use super::slow;
use super::table::{Outcome, Row, Table};
use crate::{cargo, packages};

/// Whole-system tests mostly wait for containers and timers, so a small machine runs more of them at once than it has
/// processors.
const SYSTEM_TESTS_AT_ONCE_MIN: usize = 4;
/// The user `nobody`, who may read the clone wherever it is.
const AS_ORDINARY_USER: &str =
    "setpriv --reuid=65534 --regid=65534 --clear-groups --inh-caps=+dac_read_search --ambient-caps=+dac_read_search";

pub struct Suites<'a> {
    pub cargo_flags: &'a [&'a str],
    pub variables: &'a [(&'a str, &'a str)],
    /// Whether the [`slow`] tests run too.
    pub is_long: bool,
    pub binary: PublicCopy,
}

/// A copy of the binary that the tests' other users can run, although the clone may be in a private home.
pub struct PublicCopy(PathBuf);

impl PublicCopy {
    pub fn of(binary: &Path) -> Result<PublicCopy> {
        let directory = std::env::temp_dir().join(format!("stead-under-test-{}", std::process::id()));
        fs::create_dir(&directory).with_context(|| format!("create {}", directory.display()))?;
        let copy = PublicCopy(directory.join("stead"));
        fs::copy(binary, &copy.0).with_context(|| format!("copy {}", binary.display()))?;
        for path in [&directory, &copy.0] {
            fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
        }
        Ok(copy)
    }
}

impl Drop for PublicCopy {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
        let _ = self.0.parent().map(fs::remove_dir);
    }
}

impl Suites<'_> {
    fn cargo_test(&self) -> Command {
        let mut command = cargo(&["test", "--workspace", "--no-fail-fast", "--quiet"]);
        command.args(self.cargo_flags).envs(self.variables.iter().copied()).env("STEAD_BINARY", &self.binary.0);
        command
    }

    /// Further arguments go to the test program.
    fn command(&self, suite: &str) -> Result<Command> {
        let mut command = self.cargo_test();
        if suite == UNITS {
            command.args(["--lib", "--bins", "--", "--ignored", "--skip", "speed_of_"]);
            return Ok(command);
        }
        command.args(["--test", suite, "--"]);
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let at_once = std::thread::available_parallelism()?.get().max(SYSTEM_TESTS_AT_ONCE_MIN);
            command.env("RUST_TEST_THREADS", at_once.to_string());
        }
        Ok(command)
    }

    /// Plain `cargo test`. Root gives up its rights for it, so that a test which needs them cannot go unmarked.
    pub fn plain(&self) -> Result<Row> {
        let mut command = self.cargo_test();
        if packages::succeeds(Command::new("sh").args(["-c", &format!("{AS_ORDINARY_USER} true")])) {
            command.args(["--config", &format!("target.'cfg(unix)'.runner='{AS_ORDINARY_USER}'")]);
        }
        let mut row = Row::new("cargo test");
        follow(command.arg("--"), |test, outcome| row.count(test, outcome))?;
        Ok(row)
    }

    /// Runs those tests of a suite that the table admits, in one process so that they overlap.
    pub fn admitted(&self, suite: &str, table: &mut Table) -> Result<()> {
        let listed = self.command(suite)?.arg("--list").stderr(Stdio::inherit()).output()?;
        ensure!(listed.status.success(), "the tests of {suite} cannot be listed");
        let listed = String::from_utf8(listed.stdout)?;
        let mut tests: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
        let slow = slow::of(suite);
        if let Some(unknown) = slow.iter().find(|test| !tests.contains(test)) {
            bail!("the list of slow tests names {suite}::{unknown}, which does not exist");
        }
        if !self.is_long && !slow.is_empty() {
            println!("{} slow tests of {suite} are left to --long", slow.len());
            tests.retain(|test| !slow.contains(test));
        }
        tests.retain(|test| table.admit(&format!("{suite}::{test}")));
        if tests.is_empty() {
            return Ok(());
        }
        follow(self.command(suite)?.arg("--exact").args(tests), |test, outcome| {
            let test = format!("{suite}::{test}");
            table.row_of(&test).count(&test, outcome);
        })
    }

    pub fn ignored(&self, suite: &str, filters: &[&str], row: &mut Row) -> Result<()> {
        follow(self.command(suite)?.arg("--ignored").args(filters), |test, outcome| row.count(test, outcome))
    }
}

/// Shows all output but the lines of tests that pass or are ignored. The exit code has the last word.
fn follow(command: &mut Command, mut count: impl FnMut(&str, Outcome)) -> Result<()> {
    let mut child = command.arg("--format=pretty").stdout(Stdio::piped()).spawn()?;
    let mut failed = Vec::new();
    let mut panics = Panics::default();
    for line in BufReader::new(child.stdout.take().context("cargo has no output")?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        panics.read(&line);
        match line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... ")) {
            Some((test, result)) if result.starts_with("ok") => count(test, Outcome::Passed),
            Some((_, result)) if result.starts_with("ignored") => {}
            Some((test, result)) if result.starts_with("FAILED") => {
                println!("{line}");
                failed.push(test.to_owned());
            }
            _ if line.is_empty() || line == "running 0 tests" || line.starts_with("test result: ok. 0 passed") => {}
            _ => println!("{line}"),
        }
    }
    let status = child.wait()?;
    if !status.success() && failed.is_empty() {
        count(&format!("a test program ({status})"), Outcome::Failed { cause: Vec::new() });
    }
    for test in failed {
        count(&test, Outcome::Failed { cause: panics.take(&test) });
    }
    Ok(())
}
