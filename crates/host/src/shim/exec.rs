//! The parent process of an exec: joins the container, waits for the command and exits with its exit code.
//!
//! Assumes: its standard streams are those of the command. With a terminal, descriptor 0 is a socket over which it
//! sends the terminal.
//! Upstream: exit code 126 if the command cannot be executed and 127 if it does not exist, as with shells and container
//! runtimes.

use std::fs;
use std::io::{self, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use libcontainer::container::State;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::{Deserialize, Serialize};

use crate::shim::join::JoinExecutor;
use crate::shim::protocol::{receive_terminal, send};
use crate::shim::reaper::Reaper;
use crate::sys;

/// The variable with the [`ExecSpec`] as JSON. An argument would show in the reaper's command line, where a probe such
/// as `pgrep -f postgres` could find the container's name.
pub const SPEC_VARIABLE: &str = "STEAD_EXEC";
/// The file in the scratch directory with the OCI process.
pub const PROCESS_FILE: &str = "process.json";

#[derive(Debug, Serialize, Deserialize)]
pub struct ExecSpec {
    pub libcontainer_root: PathBuf,
    pub id: String,
    /// A directory of this exec alone, which is removed once the command runs.
    pub scratch: PathBuf,
    /// The container's `config.json`.
    pub container_config: PathBuf,
    /// The directory that stands in for the container's cgroup.
    pub imitated_group: Option<PathBuf>,
    pub tty: bool,
    /// The command is killed with its descendants after this time.
    pub timeout: Option<Duration>,
    /// The process that waits for the outcome. Its end counts as a timeout.
    pub supervisor: Option<i32>,
}

/// The exit code if the command could not be executed. The reason is on stderr.
pub const CANNOT_RUN: i32 = 126;
/// Begins each such reason, because the command itself may exit with the same code.
pub const REASON_PREFIX: &str = "exec: ";
/// The exit code if the command does not exist.
pub const NOT_FOUND: i32 = 127;
/// The exit code if the command was killed because of its timeout.
pub const TIMED_OUT: i32 = 124;

pub fn main() -> i32 {
    let spec = std::env::var(SPEC_VARIABLE).ok().and_then(|text| serde_json::from_str::<ExecSpec>(&text).ok());
    let Some(spec) = spec else { return CANNOT_RUN };
    match run(&spec) {
        Ok(code) => code,
        Err(error) => {
            // Each step of joining fails in its own words while the container ends.
            let cause =
                if has_stopped(&spec) { "cannot exec in a stopped container".into() } else { error.to_string() };
            let text = reason_of(&cause);
            let is_missing = text.contains("not found in $PATH") || text.contains(": stat ");
            let code = if is_missing { NOT_FOUND } else { CANNOT_RUN };
            let _ = writeln!(io::stderr(), "{text}");
            code
        }
    }
}

/// A process leaves its namespaces before it becomes a zombie.
fn has_stopped(spec: &ExecSpec) -> bool {
    let state = State::load(&spec.libcontainer_root.join(&spec.id));
    let Some(pid) = state.ok().and_then(|state| state.pid) else { return false };
    fs::read_link(format!("/proc/{pid}/ns/mnt")).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Reduces libcontainer's error to the part about the program, if it has one.
fn reason_of(error: &str) -> String {
    let cause = error.split_once(REASON_PREFIX).map_or(error, |(_, cause)| cause);
    format!("{REASON_PREFIX}{cause}")
}

fn run(spec: &ExecSpec) -> io::Result<i32> {
    let supervisor =
        spec.supervisor.and_then(Pid::from_raw).map(|pid| pidfd_open(pid, PidfdFlags::empty())).transpose()?;
    let (pipe, reaper_pipe) = io::pipe()?;
    let executor = JoinExecutor::of(&spec.container_config, reaper_pipe);
    let join = || executor.and_then(|executor| super::keeping_oom_score(|| start(spec, executor)));
    let started = match &spec.imitated_group {
        Some(group) => crate::cgroup::imitation::admit(group, join),
        None => join(),
    };
    let _ = stead_io::tree::remove(&spec.scratch);
    let pid = started?;
    let pidfd = pidfd_open(pid, PidfdFlags::empty())?;
    release_streams()?;
    let mut reaper = Reaper { pid, pidfd, pipe };
    if let Some(code) = reaper.wait(spec.timeout, supervisor.as_ref())? {
        return Ok(code);
    }
    reaper.kill_descendants()?;
    Ok(TIMED_OUT)
}

fn start(spec: &ExecSpec, executor: JoinExecutor) -> io::Result<Pid> {
    rustix::process::chdir("/")?;
    sys::close_on_exec_from(3);
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    // libcontainer leaves a socket beside the container's state for each command, so it gets a copy of the state.
    let state = spec.libcontainer_root.join(&spec.id);
    let copy = spec.scratch.join(&spec.id);
    fs::create_dir_all(&copy)?;
    for file in ["state.json", "youki_config.json"] {
        fs::copy(state.join(file), copy.join(file))?;
    }
    let mut builder = ContainerBuilder::new(spec.id.clone(), SyscallType::Linux)
        .with_root_path(&spec.scratch)
        .map_err(io::Error::other)?
        .with_executor(executor);
    let mut terminal = None;
    if spec.tty {
        let console = spec.scratch.join("tty");
        terminal = Some(UnixListener::bind(&console)?);
        builder = builder.with_console_socket(Some(console));
    }
    sys::default_signals();
    sys::leave_session_keyring();
    sys::set_undumpable()?;
    let built = builder.as_tenant().with_detach(true).with_process(Some(spec.scratch.join(PROCESS_FILE))).build();
    sys::ignore_sigpipe(true);
    let (pid, _) = built.map_err(|error| io::Error::other(innermost(&error)))?;
    if let Some(listener) = terminal {
        let server = UnixStream::from(sys::inherited_fd(0)?);
        send(&server, b"\n", &[receive_terminal(&listener)?.into()])?;
    }
    Pid::from_raw(pid.as_raw()).ok_or_else(|| io::Error::other("no pid"))
}

/// Closes the command's streams in this process. Otherwise their readers would not see the end until this process
/// exits.
fn release_streams() -> io::Result<()> {
    let null = std::fs::File::options().read(true).write(true).open(Path::new("/dev/null"))?;
    rustix::stdio::dup2_stdin(&null)?;
    rustix::stdio::dup2_stdout(&null)?;
    rustix::stdio::dup2_stderr(&null)?;
    Ok(())
}

fn innermost(error: &dyn std::error::Error) -> String {
    let mut last = error;
    while let Some(inner) = last.source() {
        last = inner;
    }
    // libcontainer pads the errors of an executor with zeros.
    last.to_string().trim_end_matches('\0').to_owned()
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_reason_tells_that_the_command_has_not_started() {
        let reasons = ["failed to launch init process", "failed: exec: \"x\": denied"].map(super::reason_of);
        assert_eq!(reasons, ["exec: failed to launch init process", "exec: \"x\": denied"]);
    }
}
