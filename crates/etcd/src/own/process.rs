//! Runs the member's process, and starts it again when it ends. It never outlives the server.
//!
//! A program that ends before it has ever answered is replaced by the next one that `program.rs` has found.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::{AUTHORITY, CLIENT_PORT, IDENTITY, OwnEtcd, peer_sockets, peer_url, program};

/// `stead tethered PARENT PROGRAM ARGUMENTS`
pub const COMMAND: &str = "tethered";
const POLL_EVERY: Duration = Duration::from_secs(1);
const LOG_BYTES_MAX: u64 = 16 << 20;
/// The largest that etcd recommends.
const QUOTA_BYTES: u64 = 8 << 30;
/// The default of 3.6. Earlier releases keep ten times as many entries in memory.
const ENTRIES_IN_MEMORY: u32 = 10_000;

/// Becomes a program that the kernel kills when its parent ends.
pub fn tethered(words: &[String]) -> Result<()> {
    let [parent, program, arguments @ ..] = words else { bail!("this command is for the server") };
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    ensure!(std::os::unix::process::parent_id().to_string() == *parent, "the server has ended");
    Err(Command::new(program).args(arguments).exec()).with_context(|| format!("run {program}"))
}

/// Dropping this kills the process: on a signal etcd would wait seconds for the watches of the other servers.
pub(super) struct Process {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
    current: Arc<Mutex<Current>>,
}

/// The program that was started last.
#[derive(Clone)]
struct Current {
    version: String,
    has_answered: bool,
}

struct Candidate {
    version: String,
    command: Command,
    has_failed: bool,
}

struct Supervisor {
    /// The first one runs.
    candidates: Vec<Candidate>,
    current: Arc<Mutex<Current>>,
    directory: PathBuf,
    log: fs::File,
}

impl Supervisor {
    fn run(mut self, stop: &Receiver<()>) {
        let wal = self.directory.join(stead_io::etcd_status::WAL);
        let mut child = self.candidates[0].command.spawn().ok();
        let mut had_data = wal.exists();
        let mut has_warned = false;
        let mut is_copy_due = true;
        let mut is_stopping = false;
        while !is_stopping {
            is_stopping = stop.recv_timeout(POLL_EVERY) != Err(RecvTimeoutError::Timeout);
            had_data |= wal.exists();
            if self.log.metadata().is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
                let _ = self.log.set_len(0);
            }
            child.take_if(|child| !matches!(child.try_wait(), Ok(None)));
            let Some(running) = &child else {
                // A member that has lost its data would found an empty cluster.
                if !is_stopping && had_data == wal.exists() {
                    child = self.restart();
                }
                continue;
            };
            if let Err(error) = peer_sockets::set_timeouts(running)
                && !std::mem::replace(&mut has_warned, true)
            {
                tracing::warn!(
                    "cannot set a timeout on etcd's sockets ({error}), so deleting a lost server may pause writes"
                );
            }
            let current = self.current.lock().unwrap_or_else(PoisonError::into_inner).clone();
            if current.has_answered
                && std::mem::take(&mut is_copy_due)
                && let Err(error) = program::keep_copy(running.id(), &current.version, &self.directory)
            {
                tracing::warn!("cannot keep a copy of etcd's program: {error:#}");
            }
        }
        if let Some(mut child) = child {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    fn restart(&mut self) -> Option<Child> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if !current.has_answered {
            let is_news = !std::mem::replace(&mut self.candidates[0].has_failed, true);
            self.candidates.rotate_left(1);
            let next = &self.candidates[0].version;
            if is_news && *next != current.version {
                tracing::warn!("etcd {} has ended before it answered, so {next} is tried", current.version);
            }
            current.version.clone_from(next);
        }
        self.candidates[0].command.spawn().ok()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The flags of a cluster's only member. The keeper gives it its real address.
pub(super) fn founding_flags(name: &str) -> Result<Vec<String>> {
    let url = peer_url(Ipv4Addr::LOCALHOST);
    Ok(vec![
        format!("--initial-cluster={name}={url}"),
        format!("--initial-advertise-peer-urls={url}"),
        format!("--initial-cluster-token={:x}", stead_io::random::number()?),
    ])
}

impl OwnEtcd {
    /// Does nothing if the member runs. etcd ignores the flags `--initial-*` once it has data.
    pub(super) fn run(&self, flags: &[String]) -> Result<()> {
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        if process.is_some() {
            return Ok(());
        }
        let log = fs::File::options().create(true).append(true).open(self.log())?;
        let mut candidates = Vec::new();
        for program in self.programs()? {
            let mut command = self.member_command(&program.path);
            command.args(program.later_defaults()).args(flags).stdout(log.try_clone()?).stderr(log.try_clone()?);
            candidates.push(Candidate { version: program.version, command, has_failed: false });
        }
        let current = Arc::new(Mutex::new(Current { version: candidates[0].version.clone(), has_answered: false }));
        let supervisor = Supervisor { candidates, current: Arc::clone(&current), directory: self.path(""), log };
        let (stop, is_stopping) = channel();
        let thread = stead_io::vital_thread::spawn("etcd", move || supervisor.run(&is_stopping))?;
        *process = Some(Process { stop, thread: Some(thread), current });
        Ok(())
    }

    /// To be called when the own member has answered. After a failure the next answer retries.
    pub(super) fn record_release(&self) {
        let process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(process) = &*process else { return };
        let mut current = process.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.has_answered = true;
        if let Err(error) = self.change(|record| record.version = Some(current.version.clone())) {
            tracing::warn!("cannot record etcd's release: {error:#}");
        }
    }

    fn member_command(&self, etcd: &Path) -> Command {
        let mut command = program::command("/proc/self/exe".as_ref());
        command.arg0("stead").args([COMMAND, &std::process::id().to_string()]).arg(etcd).process_group(0);
        command
            .args(["--logger=zap", "--log-level=warn", "--name", &self.record().name, "--data-dir"])
            .arg(self.path("data"));
        command.args([
            format!("--listen-peer-urls={}", peer_url(Ipv4Addr::UNSPECIFIED)),
            format!("--listen-client-urls=https://0.0.0.0:{CLIENT_PORT}"),
            format!("--advertise-client-urls=https://127.0.0.1:{CLIENT_PORT}"),
            format!("--quota-backend-bytes={QUOTA_BYTES}"),
            format!("--snapshot-count={ENTRIES_IN_MEMORY}"),
        ]);
        for side in ["--", "--peer-"] {
            command
                .arg(format!("{side}cert-file"))
                .arg(self.path(IDENTITY))
                .arg(format!("{side}key-file"))
                .arg(self.path(IDENTITY));
            command
                .arg(format!("{side}client-cert-auth"))
                .arg(format!("{side}trusted-ca-file"))
                .arg(self.data_dir.join(AUTHORITY).join("ca.crt"));
        }
        command
    }

    pub fn stop(&self) {
        *self.process.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    pub(super) fn log(&self) -> PathBuf {
        self.path("etcd.log")
    }
}
