//! `stead run`: a cluster for the life of one command.
//!
//! A keeper process, in a session of its own, starts the cluster and deletes it when its input ends. So the cluster
//! also goes if this process is killed, at any moment.

pub mod supervisor;

use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use stead_cli::flags::{DATA_DIR_VARIABLE, Run};

use super::lifecycle;
use super::lifecycle::evidence;
use crate::signals::Signals;
use crate::{complain, tell};

pub const KEEPER: &str = "keep-private-cluster";
/// A short test needs little of the disk, and the machines of CI have little.
const DEFAULTS: [&str; 3] = ["--api-port=0", "--bind-address=127.0.0.1", "--eviction-hard=nodefs.available<100Mi"];

/// Returns the command's exit code.
pub fn run(asked: &Run) -> Result<i32> {
    ensure!(asked.server.get("--etcd").is_none(), "a private cluster cannot be on etcd");
    super::doctor::warn(&asked.server);
    let mut keeper = Command::new(std::env::current_exe()?);
    let mut keeper = keeper
        .arg(KEEPER)
        .args(DEFAULTS)
        .args(asked.server.words())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let data_dir = keeper
        .stdout
        .take()
        .and_then(|out| BufReader::new(out).lines().map_while(Result::ok).find(|line| line.starts_with('/')));
    // Without one, the keeper has said why.
    let outcome = data_dir.map_or(Ok(1), |data_dir| run_in(data_dir.as_ref(), asked));
    let is_gone = keeper.wait()?.success();
    outcome.map(|code| if code == 0 && !is_gone { 1 } else { code })
}

fn run_in(data_dir: &Path, asked: &Run) -> Result<i32> {
    lifecycle::warn_of_rootless_limits(data_dir);
    let outcome = fill_and_run(data_dir, asked);
    if matches!(outcome, Ok(1..)) {
        evidence::print_failed_logs(data_dir);
    }
    let Some(directory) = &asked.artifacts else { return outcome };
    match evidence::save(data_dir, directory) {
        Ok(()) => complain!("stead: logs, Events and objects are in {}", directory.display()),
        Err(error) => complain!("stead: {} is incomplete: {error:#}", directory.display()),
    }
    outcome
}

fn fill_and_run(data_dir: &Path, asked: &Run) -> Result<i32> {
    asked.image.iter().try_for_each(|image| super::image::load(data_dir, image).map(drop))?;
    lifecycle::fill_with(data_dir, &asked.contents)?;
    // kubectl may rewrite the file, with a lock beside it.
    let directory = data_dir.join("command");
    std::fs::DirBuilder::new().mode(0o700).create(&directory)?;
    if let Some(caller) = stead_client::kubeconfig::owner::caller() {
        std::os::unix::fs::chown(&directory, Some(caller.uid), Some(caller.gid))?;
    }
    let kubeconfig = directory.join("kubeconfig");
    super::context::merge(Some(&kubeconfig), data_dir)?;
    let mut signals = Signals::catch()?;
    let mut child = Command::new(std::env::current_exe()?)
        .args([supervisor::COMMAND, &std::process::id().to_string()])
        .args(&asked.words)
        .env("KUBECONFIG", kubeconfig)
        .env(DATA_DIR_VARIABLE, data_dir)
        .spawn()?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().unwrap_or(128 + status.signal().unwrap_or(0)));
        }
        supervisor::pass_on(signals.wait(), &child);
    }
}

/// The keeper. It prints the data directory once the cluster is up.
pub fn keep(flags: &[String]) -> Result<()> {
    rustix::process::setsid()?;
    let _outlasted = Signals::catch()?;
    // /tmp may be in memory.
    let parent = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map_or("/var/tmp".into(), PathBuf::from);
    let data_dir = std::path::absolute(parent.join(format!("stead-run-{:016x}", stead_io::random::number()?)))?;
    std::fs::DirBuilder::new().mode(0o711).create(&data_dir).with_context(|| format!("make {}", data_dir.display()))?;
    // The umask must not shut out the user who typed sudo.
    std::fs::set_permissions(&data_dir, std::fs::Permissions::from_mode(0o711))?;
    let started = lifecycle::start_with(&data_dir, flags);
    if started.is_ok() {
        tell!("{}", data_dir.display());
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
    }
    // The command may have deleted it.
    if data_dir.exists() {
        let stopped = lifecycle::stop(&data_dir, Some(0));
        super::sandbox::removal::end_all(&data_dir);
        // The command may have replaced the binary, so only namespaces justify another process.
        let forget =
            if stead_io::user::is_rootless_cluster(&data_dir) { lifecycle::forget } else { stead_serve::forget };
        forget(&data_dir).or_else(|error| stopped.and(Err(error)))?;
    }
    started
}
