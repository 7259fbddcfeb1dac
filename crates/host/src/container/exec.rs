//! Runs commands in running containers and attaches to containers: for exec, attach, probes and lifecycle hooks.
//!
//! Guarantees: the caller gets plain blocking descriptors, which an async runtime may wrap; dropping them closes the
//! streams. A command is not killed when its caller goes away: it continues until it notices that its streams are
//! closed.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use stead_node::action::ContainerRef;

use crate::shim::exec::{ExecSpec, PROCESS_FILE, SPEC_VARIABLE};
use crate::shim::join;
use crate::shim::protocol::{self, Request};
use crate::{Host, record};

/// The command to run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecRequest {
    pub command: Vec<String>,
    pub tty: bool,
    pub stdin: bool,
    /// Kill the command and its descendants after this time.
    pub timeout: Option<Duration>,
    /// With a timeout: kill them, too, when this process ends.
    pub is_supervised: bool,
}

/// The caller's ends of the standard streams. With a terminal, `stdin` and `stdout` are both the terminal, and there is
/// no `stderr`.
#[derive(Debug)]
pub struct Streams {
    pub stdin: Option<OwnedFd>,
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
}

/// A command running in a container.
#[derive(Debug)]
pub struct Exec {
    pub streams: Streams,
    terminal: Option<OwnedFd>,
    child: Child,
}

impl Exec {
    /// Sets the size of the terminal.
    ///
    /// # Errors
    /// If the command has no terminal.
    pub fn resize(&self, width: u16, height: u16) -> io::Result<()> {
        match &self.terminal {
            Some(terminal) => protocol::resize(terminal, width, height),
            None => Err(io::Error::other("the command has no terminal")),
        }
    }

    /// Moves the terminal out. It hangs up when this descriptor and the streams are closed.
    pub fn take_terminal(&mut self) -> Option<OwnedFd> {
        self.terminal.take()
    }

    /// Moves the streams out, so that others can copy them.
    pub fn take_streams(&mut self) -> Streams {
        std::mem::replace(&mut self.streams, Streams { stdin: None, stdout: None, stderr: None })
    }

    /// Waits until the command has exited and returns its exit code: 128 + signal if a signal killed it.
    pub fn wait(mut self) -> io::Result<i32> {
        let status = self.child.wait()?;
        use std::os::unix::process::ExitStatusExt;
        Ok(status.code().or(status.signal().map(|s| 128 + s)).unwrap_or(255))
    }
}

/// A connection to the standard streams of a container's first process.
#[derive(Debug)]
pub struct Attach {
    pub streams: Streams,
    control: UnixStream,
}

impl Attach {
    pub fn resize(&mut self, width: u16, height: u16) -> io::Result<()> {
        protocol::ask(&mut self.control, &Request::Resize { width, height }, &[])
    }

    /// Waits until the container has exited.
    pub fn wait(mut self) -> io::Result<()> {
        self.control.read_to_end(&mut Vec::new()).map(drop)
    }

    /// A second handle of the connection, to resize the terminal independently of the streams.
    pub fn control(&self) -> io::Result<UnixStream> {
        self.control.try_clone()
    }
}

impl Host {
    /// Starts a command in a running container, with the container's user, environment and working directory.
    pub fn exec(&self, key: &ContainerRef, request: &ExecRequest) -> io::Result<Exec> {
        let known = self.tracked(key).filter(record::TrackedContainer::is_running);
        let known =
            known.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "container not found or not running"))?;
        // While a volume is copied, containers stand still for a moment.
        drop(self.enter_gate(&key.pod));
        if self.is_paused(key) {
            // The command would stand still, too.
            return Err(io::Error::other("cannot exec in a paused container; `stead unpause` lets it go on"));
        }
        let dir = self.paths.container(key);
        let config: Value = record::read(&dir.join("config.json"))?.ok_or(io::ErrorKind::NotFound)?;
        let scratch = self.paths.run.join("e").join(self.next_exec());
        std::fs::create_dir_all(&scratch)?;
        record::write(&scratch.join(PROCESS_FILE), &process(&config, request))?;
        let spec = ExecSpec {
            libcontainer_root: known.record.shim.libcontainer_root.clone(),
            id: known.record.id.clone(),
            scratch,
            container_config: dir.join("config.json"),
            imitated_group: self.cgroups.imitation(&known.record.shim.cgroup),
            tty: request.tty,
            supervisor: request.is_supervised.then(|| std::process::id().cast_signed()),
            timeout: request.timeout,
        };
        let mut command = Command::new("/proc/self/exe");
        command.args(["shim", "exec"]).env_clear().env(SPEC_VARIABLE, serde_json::to_string(&spec)?);
        // A process group of its own, so that signals from our terminal do not reach it.
        command.process_group(0);
        if request.tty { exec_terminal(command) } else { exec_pipes(command, request.stdin) }
    }

    fn next_exec(&self) -> String {
        use std::sync::atomic::{AtomicU64, Ordering};
        static NEXT: AtomicU64 = AtomicU64::new(0);
        format!("{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// Connects to the standard streams of a running container. Earlier output is not repeated.
    pub fn attach(&self, key: &ContainerRef, stdin: bool, stdout: bool, stderr: bool) -> io::Result<Attach> {
        let known = self.tracked(key).filter(record::TrackedContainer::is_running);
        let known =
            known.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "container not found or not running"))?;
        // A terminal has a single output stream.
        let stderr = stderr && !known.record.shim.tty;
        let mut streams = Streams { stdin: None, stdout: None, stderr: None };
        let mut theirs = Vec::new();
        if stdin {
            let (read, write) = io::pipe()?;
            theirs.push(read.into());
            streams.stdin = Some(write.into());
        }
        for (wanted, slot) in [(stdout, &mut streams.stdout), (stderr, &mut streams.stderr)] {
            if wanted {
                let (read, write) = io::pipe()?;
                theirs.push(write.into());
                *slot = Some(read.into());
            }
        }
        let mut control = UnixStream::connect(&known.record.shim.socket)?;
        protocol::ask(&mut control, &Request::Attach { stdin, stdout, stderr }, &theirs)?;
        Ok(Attach { streams, control })
    }

    /// Runs a command to completion and returns its exit code and what it wrote to both streams, at most `bytes_max`
    /// bytes. Those of a supervised command are the last ones.
    pub(crate) fn run_command(
        &self,
        key: &ContainerRef,
        command: &[String],
        timeout: Duration,
        is_supervised: bool,
        bytes_max: usize,
    ) -> io::Result<(i32, String)> {
        let request =
            ExecRequest { command: command.to_vec(), timeout: Some(timeout), is_supervised, ..ExecRequest::default() };
        let mut exec = self.exec(key, &request)?;
        let streams = exec.take_streams();
        let mut output = Vec::new();
        let readers: Vec<OwnedFd> = [streams.stdout, streams.stderr].into_iter().flatten().collect();
        // A child process of the command may keep the streams open. Only the command's own exit counts.
        let deadline = std::time::Instant::now() + timeout + Duration::from_secs(1);
        read_until(readers, deadline, &mut |bytes| {
            output.extend_from_slice(bytes);
            if is_supervised {
                output.drain(..output.len().saturating_sub(bytes_max));
            }
            output.truncate(bytes_max);
        })?;
        let code = exec.wait()?;
        Ok((code, String::from_utf8_lossy(&output).into_owned()))
    }
}

fn read_until(mut readers: Vec<OwnedFd>, deadline: std::time::Instant, take: &mut dyn FnMut(&[u8])) -> io::Result<()> {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let mut buffer = vec![0; 16 << 10];
    while !readers.is_empty() {
        let left = deadline.saturating_duration_since(std::time::Instant::now());
        if left.is_zero() {
            break;
        }
        let timeout = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: i64::from(left.subsec_nanos()) };
        let mut fds: Vec<PollFd<'_>> = readers.iter().map(|r| PollFd::new(r, PollFlags::IN)).collect();
        match poll(&mut fds, Some(&timeout)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|f| !f.revents().is_empty()).collect();
        drop(fds);
        let mut open = Vec::new();
        for (reader, is_ready) in readers.into_iter().zip(ready) {
            if is_ready {
                let n = rustix::io::read(&reader, &mut buffer)?;
                if n == 0 {
                    continue;
                }
                take(&buffer[..n]);
            }
            open.push(reader);
        }
        readers = open;
    }
    Ok(())
}

/// The OCI process of the container with another command.
fn process(config: &Value, request: &ExecRequest) -> Value {
    let mut process = config["process"].clone();
    super::rlimits::refit(&mut process);
    process["args"] = json!(request.command);
    process["terminal"] = json!(request.tty);
    // `JoinExecutor` changes the user and drops these capabilities before the command starts.
    process["user"] = json!({"uid": 0, "gid": 0});
    for set in ["bounding", "effective", "permitted"] {
        if let Some(own) = process["capabilities"][set].as_array_mut() {
            own.extend(join::CAPABILITIES.map(|name| json!(name)));
        }
    }
    if request.tty
        && let Some(env) = process["env"].as_array_mut()
    {
        // As with containerd, this replaces the container's own value.
        env.retain(|variable| !variable.as_str().is_some_and(|text| text.starts_with("TERM=")));
        env.push(json!("TERM=xterm"));
    }
    process
}

fn exec_pipes(mut command: Command, stdin: bool) -> io::Result<Exec> {
    command.stdin(if stdin { Stdio::piped() } else { Stdio::null() }).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let streams = Streams {
        stdin: child.stdin.take().map(OwnedFd::from),
        stdout: child.stdout.take().map(OwnedFd::from),
        stderr: child.stderr.take().map(OwnedFd::from),
    };
    Ok(Exec { streams, terminal: None, child })
}

fn exec_terminal(mut command: Command) -> io::Result<Exec> {
    // The helper sends the terminal over the socket that is its stdin. If that fails, it writes the reason to stderr.
    let (ours, theirs) = UnixStream::pair()?;
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    drop(command);
    let (_, mut fds) = protocol::receive(&ours, &mut [0; 16])?;
    let Some(terminal) = fds.pop() else {
        // No terminal arrived: the command could not be started. The reason takes the place of its output.
        let mut why = String::new();
        if let Some(mut stderr) = child.stderr.take() {
            let _ = stderr.read_to_string(&mut why);
        }
        let (read, write) = io::pipe()?;
        let _ = File::from(OwnedFd::from(write)).write_all(why.as_bytes());
        let streams = Streams { stdin: None, stdout: Some(read.into()), stderr: None };
        return Ok(Exec { streams, terminal: None, child });
    };
    let streams = Streams {
        stdin: Some(terminal.as_fd().try_clone_to_owned()?),
        stdout: Some(terminal.as_fd().try_clone_to_owned()?),
        stderr: None,
    };
    Ok(Exec { streams, terminal: Some(terminal), child })
}
