//! Runs the staged binary in place of the server, and then installs it or rolls back.
//!
//! Guarantees: the installed file changes only after the new binary has worked, by one rename. So a power failure at
//! any moment leaves a binary that has run here, and a rollback needs no disk space. The trial is a process of the
//! binary that began it, in a session of its own: it needs neither the command, nor the network, nor the new binary.

use std::fs;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use stead_host::fence;

use crate::cluster;
use crate::launcher::Launcher;
use crate::running::{Process, Running, is_same_file, own_trouble};

/// `stead upgrade-trial DATA_DIR SECONDS STAGE`, with the lock of the stage as standard input.
pub const COMMAND: &str = "upgrade-trial";
/// How long the new binary has to work without a break.
const PROBATION: Duration = Duration::from_secs(5);
/// A server hands its addresses and its lead over in this time.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Fenced pods do not wait long for a rollback.
const ROLLBACK_GRACE: Duration = Duration::from_millis(500);
pub const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(200);
const ENDED: &str = "the new binary has exited";

pub fn main(words: &[String]) -> ExitCode {
    let [data_dir, seconds, stage] = words else { return ExitCode::FAILURE };
    let Ok(seconds) = seconds.parse() else { return ExitCode::FAILURE };
    if !is_same_file(stage.as_ref(), "/proc/self/fd/0".as_ref()) {
        return ExitCode::FAILURE;
    }
    let _ = rustix::process::setsid();
    let outcome = run(data_dir.as_ref(), Duration::from_secs(seconds));
    match &outcome {
        Ok(()) => record(&format!("the new binary was installed at {:.0}", stead_io::clock::now())),
        Err(error) => record(&format!("{error:#}").replace('\n', " ")),
    }
    let _ = stead_io::tree::remove(stage);
    if outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(data_dir: &Path, timeout: Duration) -> Result<()> {
    let old = Running::find(data_dir)?;
    if let Some(trouble) = old.trouble() {
        bail!("it was not restarted, because it is not healthy: {trouble}");
    }
    let launcher = Launcher::of(&old, data_dir)?;
    let description: Value = serde_json::from_slice(&fs::read(data_dir.join("cluster.json"))?)?;
    let id = cluster::text(&description["id"]);
    // Another cluster's upgrade may have replaced the file of the running binary.
    let old_binary = File::open(old.process.file("exe"))?;
    let way_back = if is_same_file(&old.installed, &old.process.file("exe")) {
        old.installed.clone()
    } else {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), old_binary.as_raw_fd()))
    };

    let staged = old.staged();
    let has_lease = fence::renewed_at(id).is_some();
    let mut new = None;
    let mut attempt = || {
        new = launcher.replace(&old.process, STOP_GRACE, &staged)?;
        let started = new.as_ref().context(ENDED)?;
        let lease = has_lease.then_some(Lease { cluster: id, since: started.at });
        watch(data_dir, &started.process, lease, timeout)?;
        ensure!(is_same_file(&started.process.file("exe"), &staged), "another binary runs in place of the new one");
        fs::rename(&staged, &old.installed).with_context(|| format!("replace {}", old.installed.display()))
    };
    let Err(failure) = attempt() else {
        let directory = old.installed.parent().context("the binary has no directory")?;
        return File::open(directory)?.sync_all().context("the new binary runs, but may not be on disk");
    };
    let previous = new.as_ref().map_or(&old.process, |started| &started.process);
    let rolled_back = launcher.replace(previous, ROLLBACK_GRACE, &way_back);
    match rolled_back.and_then(|_| await_health(data_dir, timeout.max(ROLLBACK_TIMEOUT))) {
        Ok(()) => bail!("{failure:#}, so the previous binary runs again"),
        Err(error) => bail!("{failure:#}, and the previous binary does not work either: {error:#}"),
    }
}

/// A renewal of the node's Lease proves that the machine can write to the cluster and sees the result.
#[derive(Clone, Copy)]
struct Lease<'a> {
    cluster: &'a str,
    since: SystemTime,
}

fn trouble(data_dir: &Path, lease: Option<Lease>) -> Option<String> {
    let Ok(status) = cluster::status(data_dir) else { return Some("it does not answer".into()) };
    if let Some(trouble) = own_trouble(&status) {
        return Some(trouble);
    }
    let is_overdue = lease.is_some_and(|lease| fence::renewed_at(lease.cluster) < Some(lease.since));
    is_overdue.then(|| "it has not renewed its node's Lease".into())
}

fn watch(data_dir: &Path, new: &Process, lease: Option<Lease>, timeout: Duration) -> Result<()> {
    let begun = Instant::now();
    let mut healthy_since = None;
    while !new.ends_within(POLL_EVERY) {
        if let Some(why) = trouble(data_dir, lease) {
            let seconds = timeout.as_secs();
            ensure!(
                begun.elapsed() < timeout,
                "the new binary did not work within the --start-timeout of {seconds} s ({why})"
            );
            healthy_since = None;
        } else if healthy_since.get_or_insert_with(Instant::now).elapsed() >= PROBATION {
            return Ok(());
        }
    }
    bail!(ENDED)
}

fn await_health(data_dir: &Path, timeout: Duration) -> Result<()> {
    let begun = Instant::now();
    while let Some(why) = trouble(data_dir, None) {
        ensure!(begun.elapsed() < timeout, "{why}");
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}

/// Standard output is the log of the upgrade. A full disk must not end the trial.
fn record(outcome: &str) {
    let _ = writeln!(std::io::stdout(), "{outcome}");
}
