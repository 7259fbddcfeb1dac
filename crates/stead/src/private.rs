//! `stead run`: a cluster for the life of one command.
//!
//! A keeper process, in a session of its own, starts the cluster and deletes it when its input ends. So the cluster
//! also goes if this process is killed, at any moment.

use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal};
use stead_cli::flags::{DATA_DIR_VARIABLE, Run};
use stead_cli::{lifecycle, tell};

use crate::signals::Signals;

pub const KEEPER: &str = "keep-private-cluster";
/// A short test needs little of the disk, and the machines of CI have little.
const DEFAULTS: [&str; 3] = ["--api-port=0", "--bind-address=127.0.0.1", "--eviction-hard=nodefs.available<100Mi"];

/// Returns the command's exit code.
pub fn run(asked: &Run) -> Result<i32> {
    ensure!(asked.server.etcd.etcd.is_none(), "a private cluster cannot be on etcd");
    crate::doctor::warn(&asked.server);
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
    asked.image.iter().try_for_each(|image| crate::image::load(data_dir, image).map(drop))?;
    lifecycle::fill_with(data_dir, &asked.contents)?;
    // kubectl may rewrite it.
    let kubeconfig = data_dir.join("kubeconfig.command");
    stead_cli::kubeconfig::merge(Some(&kubeconfig), data_dir)?;
    let (mut signals, program) = (Signals::catch()?, &asked.words[0]);
    let child = Command::new(program)
        .args(&asked.words[1..])
        .env("KUBECONFIG", kubeconfig)
        .env(DATA_DIR_VARIABLE, data_dir)
        .spawn();
    let mut child = child.with_context(|| format!("start {program}"))?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status.code().unwrap_or(128 + status.signal().unwrap_or(0)));
        }
        match signals.wait() {
            Signal::CHILD => {}
            // The terminal has sent it to the command, too.
            Signal::INT if rustix::termios::tcgetpgrp(io::stdin()) == Ok(rustix::process::getpgrp()) => {}
            signal => drop(rustix::process::kill_process(Pid::from_child(&child), signal)),
        }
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
    let started = lifecycle::start_with(&data_dir, flags);
    if started.is_ok() {
        tell!("{}", data_dir.display());
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
    }
    // The command may have deleted it.
    if data_dir.exists() {
        let stopped = lifecycle::stop(&data_dir, Some(0));
        stead_serve::forget(&data_dir).or_else(|error| stopped.and(Err(error)))?;
    }
    started
}
