//! The shim: the parent process of one container, which runs independently of the server. It handles stdio, the log and
//! the exit status.
//!
//! The shim is this binary, executed again, and has a single thread.
//! Guarantees: one shim per container name, because it inherits the lock on the name and holds it until it exits. The
//! exit is on disk before the socket is closed. When the shim exits, nothing of the container is left: no processes,
//! cgroup or libcontainer state. Assumes: descriptor 0 is the lock file, 1 the pipe on which the server waits for
//! [`Started`], 2 a file for errors.
//! On its socket the shim answers one [`Request`] per line with one [`Answer`] per line. It closes all connections when
//! the container exits, which notifies clients that only wait for that.
//!
//! It is a separate process because creating a container in a multithreaded process can deadlock.

mod client;
pub mod exec;
pub(crate) mod join;
pub(crate) mod node_dev;
mod program;
pub mod protocol;
mod reaper;
mod stage;
mod stdio;
pub(crate) mod thaw;
mod trace;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::oci_spec::runtime::Spec;
use libcontainer::syscall::syscall::SyscallType;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, WaitId, WaitIdOptions};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer};

use crate::cgroup::{Cgroups, devices};
use crate::fence::Alarm;
use crate::log::{Stream, Writer};
use crate::mount::{DirFd, nfs};
use crate::record::{self, ContainerRecord, ExitRecord, RunningRecord};
use crate::sandbox::{pause, user_namespace};
use crate::sys::{self, Fork};
use client::{Client, Event};
use program::ProgramExecutor;
use protocol::{Answer, Request, Started, receive_terminal, resize};

/// The file next to the bundle with libcontainer's errors, innermost first.
pub const TRACE: &str = "trace";

/// How long to wait after the exit for output of child processes that keep the streams open.
const DRAIN_WAIT: Duration = Duration::from_secs(2);

/// Runs `stead shim run DIR`, `stead shim exec …` and the other helper processes. Returns the exit code.
pub fn main(args: &[String]) -> i32 {
    let result = match args.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["run", dir] => run(Path::new(dir)),
        ["hold", pin, group] => pause::hold(Path::new(pin), group),
        ["keeper", dir, cgroup @ ..] => crate::rootless::keeper::main(Path::new(dir), cgroup.first().copied()),
        ["dev"] => node_dev::main(Path::new(stage::ROOT)),
        ["thaw", record] => thaw::main(Path::new(record)),
        ["users"] => user_namespace::main(None),
        ["users", group] => user_namespace::main(Some(group)),
        ["exec"] => return exec::main(),
        ["nfs", rest @ ..] => return nfs::main(rest),
        ["nfs-directory", rest @ ..] => return crate::mount::nfs_directory::main(rest),
        _ => Err(io::Error::other("this is an internal command of the server")),
    };
    match result {
        Ok(()) => 0,
        Err(e) => {
            let _ = writeln!(io::stderr(), "{} shim: {e}", Timestamp::now());
            1
        }
    }
}

fn run(dir: &Path) -> io::Result<()> {
    sys::close_from(3);
    let _lock = sys::inherited_fd(0)?;
    let mut ready = File::from(sys::inherited_fd(1)?);
    let null = File::options().read(true).write(true).open("/dev/null")?;
    rustix::stdio::dup2_stdin(&null)?;
    rustix::stdio::dup2_stdout(&null)?;
    drop(null);
    rustix::process::setsid()?;
    if let Fork::Parent(_) = sys::fork_single_threaded()? {
        return Ok(());
    }
    // By descriptor, because the data directory may be moved while the container runs.
    let bundle = DirFd::open(dir)?;
    let dir = Path::new(&bundle.path()).to_path_buf();
    trace::to(File::options().create(true).append(true).open(dir.join(TRACE))?);
    let result = Shim::start(&dir);
    sys::ignore_sigpipe(true);
    let answer = match &result {
        Ok(shim) => Started::Running(shim.running.clone()),
        Err(e) => Started::Failed(e.to_string()),
    };
    // The server may be gone. The container runs nevertheless, and the next server adopts it.
    let _ = ready.write_all(&serde_json::to_vec(&answer)?);
    drop(ready);
    let mut shim = result?;
    stead_allocator::trim();
    let exit = shim.serve()?;
    let written = record::write_durably(&dir.join("exit.json"), &exit);
    // Even if the disk is full. The exit is then still noticed, but without its details.
    shim.clean()?;
    written
}

/// The cgroup for the helper processes of the cluster that a container's cgroup belongs to.
fn group_of_shims(container: &str) -> String {
    Path::new(container).components().nth(1).map(|c| format!("/{}/shims", c.as_os_str().display())).unwrap_or_default()
}

/// libcontainer passes the OOM score to a container by setting it on the calling process.
fn keeping_oom_score<T>(start: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    const SCORE: &str = "/proc/self/oom_score_adj";
    let own = fs::read_to_string(SCORE)?;
    let started = start();
    let _ = fs::write(SCORE, own.trim());
    started
}

struct Shim {
    fence: Option<Alarm>,
    record: ContainerRecord,
    cgroups: Cgroups,
    running: RunningRecord,
    init: OwnedFd,
    outputs: Vec<Output>,
    /// The write end of the container's stdin pipe, or a second descriptor of its terminal.
    stdin: Option<File>,
    is_tty: bool,
    log: Writer,
    /// Keeps the directory open that the log's path refers to.
    _logs: DirFd,
    _loop_devices: Vec<File>,
    listener: UnixListener,
    clients: Vec<Client>,
}

struct Output {
    file: File,
    stream: Stream,
}

impl Shim {
    fn start(dir: &Path) -> io::Result<Shim> {
        let record: ContainerRecord = record::read(&dir.join("container.json"))?
            .ok_or_else(|| io::Error::other(format!("no container.json in {}", dir.display())))?;
        let spec = record.shim.clone();
        let fence = spec.fence.as_deref().map(Alarm::new).transpose()?;
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        rustix::process::chdir("/")?;
        let cgroups = Cgroups::detect()?;
        cgroups.join(&group_of_shims(&spec.cgroup))?;
        let logs = spec.log.parent().ok_or(io::ErrorKind::InvalidInput)?;
        fs::create_dir_all(logs)?;
        let logs = DirFd::open(logs)?;
        let log =
            Writer::open(&Path::new(&logs.path()).join(spec.log.file_name().unwrap_or_default()), spec.log_rotation)?;
        let loop_devices = spec.loop_devices.iter().map(File::open).collect::<io::Result<_>>()?;
        let _ = fs::remove_file(&spec.socket);
        let listener = UnixListener::bind(&spec.socket)?;
        listener.set_nonblocking(true)?;
        let created = keeping_oom_score(|| create(dir, &record, &cgroups));
        let created = created.inspect_err(|_| {
            let _ = fs::remove_file(&spec.socket);
            let _ = cgroups.kill_all(&spec.cgroup);
            let _ = cgroups.remove(&spec.cgroup);
        })?;
        let running = RunningRecord { pid: created.pid.as_raw_nonzero().get(), started_at: Timestamp::now() };
        record::write(&dir.join("running.json"), &running)?;
        let init = rustix::process::pidfd_open(created.pid, PidfdFlags::empty())?;
        Ok(Shim {
            fence,
            cgroups,
            running,
            init,
            outputs: created.outputs,
            stdin: created.stdin,
            is_tty: spec.tty,
            log,
            _logs: logs,
            _loop_devices: loop_devices,
            listener,
            clients: Vec::new(),
            record,
        })
    }

    /// Copies output and answers requests until the container's first process has exited.
    fn serve(&mut self) -> io::Result<ExitRecord> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let ready = self.wait(None)?;
            if ready.is_fence_due && self.fence.take_if(|alarm| alarm.reset().is_err()).is_some() {
                let _ = sys::pidfd_kill(self.init.as_fd(), rustix::process::Signal::KILL.as_raw());
                let _ = self.cgroups.kill_all(&self.record.shim.cgroup);
            }
            self.copy_outputs(&ready.outputs, &mut buffer);
            if ready.has_init_ended {
                break;
            }
            self.serve_clients(&ready, &mut buffer);
            if ready.has_connection
                && let Ok((conn, _)) = self.listener.accept()
            {
                conn.set_nonblocking(true)?;
                self.clients.push(Client::new(conn));
            }
        }
        let status = rustix::process::waitid(WaitId::PidFd(self.init.as_fd()), WaitIdOptions::EXITED)?;
        let finished_at = Timestamp::now();
        let oom_kills = self.cgroups.oom_kills(&self.record.shim.cgroup);
        // Processes started by exec, or in a shared PID namespace, may still be running. They end with the container.
        let _ = self.cgroups.kill_all(&self.record.shim.cgroup);
        self.drain(&mut buffer);
        let signal = status.as_ref().and_then(|s| s.terminating_signal());
        let code = reaper::exit_code(status.as_ref().and_then(|s| s.exit_status()), signal);
        Ok(ExitRecord {
            code,
            signal,
            oom_killed: oom_kills > 0 && code != 0,
            started_at: Some(self.running.started_at),
            finished_at,
            is_lost: false,
            error: None,
        })
    }

    fn wait(&self, timeout: Option<Duration>) -> io::Result<Ready> {
        let mut fds = vec![PollFd::new(&self.init, PollFlags::IN), PollFd::new(&self.listener, PollFlags::IN)];
        fds.extend(self.outputs.iter().map(|o| PollFd::new(&o.file, PollFlags::IN)));
        let clients_from = fds.len();
        let mut owners = Vec::new();
        for (index, client) in self.clients.iter().enumerate() {
            for (event, fd, flags) in client.interests(self.stdin.as_ref()) {
                owners.push((index, event));
                fds.push(PollFd::from_borrowed_fd(fd, flags));
            }
        }
        fds.extend(self.fence.iter().map(|alarm| PollFd::new(&alarm.timer, PollFlags::IN)));
        let timeout = timeout.map(|t| Timespec { tv_sec: t.as_secs() as i64, tv_nsec: i64::from(t.subsec_nanos()) });
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => return Ok(Ready::default()),
            Err(e) => return Err(e.into()),
        }
        let is_ready = |fd: &PollFd<'_>| !fd.revents().is_empty();
        Ok(Ready {
            has_init_ended: is_ready(&fds[0]),
            is_fence_due: self.fence.is_some() && fds.last().is_some_and(is_ready),
            has_connection: is_ready(&fds[1]),
            outputs: fds[2..clients_from].iter().map(is_ready).collect(),
            clients: owners
                .into_iter()
                .zip(&fds[clients_from..])
                .filter(|(_, f)| is_ready(f))
                .map(|(o, _)| o)
                .collect(),
        })
    }

    fn copy_outputs(&mut self, ready: &[bool], buffer: &mut [u8]) {
        let now = Timestamp::now();
        let mut closed = Vec::new();
        for (index, _) in ready.iter().enumerate().filter(|(_, r)| **r) {
            let output = &mut self.outputs[index];
            match output.file.read(buffer) {
                Ok(n) if n > 0 => {
                    self.log.write(now, output.stream, &buffer[..n]);
                    for client in &mut self.clients {
                        client.take_output(output.stream, &buffer[..n]);
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted || e.kind() == io::ErrorKind::WouldBlock => {}
                // End of file, or EIO, which a terminal returns after its last user has closed it.
                _ => closed.push(index),
            }
        }
        for index in closed.into_iter().rev() {
            self.log.finish(now, self.outputs[index].stream);
            self.outputs.remove(index);
        }
    }

    fn serve_clients(&mut self, ready: &Ready, buffer: &mut [u8]) {
        for (index, event) in &ready.clients {
            let Some(client) = self.clients.get_mut(*index) else { continue };
            match event {
                Event::Request => {
                    for request in client.receive(buffer) {
                        let answer = self.answer(*index, request);
                        self.clients[*index].answer(&answer);
                    }
                }
                Event::Stdin => client.read_stdin(buffer, self.stdin.as_ref()),
                Event::StdinRoom => client.push_stdin(self.stdin.as_ref()),
                Event::OutputRoom => client.push_output(),
            }
        }
        let once = self.record.shim.stdin_once && !self.is_tty;
        if once && self.clients.iter().any(Client::is_stdin_over) {
            self.stdin = None;
        }
        // As in containerd: where the container's input stays open, the end of a client's input ends its session.
        let is_detached =
            |client: &Client| !once && self.stdin.is_some() && client.is_stdin_over() && !client.has_pending_output();
        self.clients.retain(|c| !c.is_gone() && !is_detached(c));
    }

    fn answer(&mut self, index: usize, request: Request) -> Answer {
        let result = match request {
            Request::Ping => Ok(()),
            Request::Kill { signal } => sys::pidfd_kill(self.init.as_fd(), signal),
            Request::Attach { stdin, stdout, stderr } => {
                self.clients[index].attach(stdin && self.stdin.is_some(), stdin, stdout, stderr)
            }
            Request::Resize { width, height } => match &self.stdin {
                Some(terminal) if self.is_tty => resize(terminal, width, height),
                _ => Err(io::Error::other("container has no terminal")),
            },
        };
        result.map_or_else(|e| Answer::Refused(e.to_string()), |()| Answer::Done)
    }

    fn drain(&mut self, buffer: &mut [u8]) {
        let until = Instant::now() + DRAIN_WAIT;
        while !self.outputs.is_empty() || self.clients.iter().any(Client::has_pending_output) {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            // The pidfd of the first process stays readable, so only outputs and clients are polled here.
            let mut fds: Vec<PollFd<'_>> = self.outputs.iter().map(|o| PollFd::new(&o.file, PollFlags::IN)).collect();
            let outputs = fds.len();
            for client in &self.clients {
                let interests = client.interests(None).into_iter().filter(|i| i.0 == Event::OutputRoom);
                fds.extend(interests.map(|(_, fd, flags)| PollFd::from_borrowed_fd(fd, flags)));
            }
            let timeout = Timespec { tv_sec: left.as_secs() as i64, tv_nsec: i64::from(left.subsec_nanos()) };
            if poll(&mut fds, Some(&timeout)).is_err() {
                continue;
            }
            let ready: Vec<bool> = fds[..outputs].iter().map(|f| !f.revents().is_empty()).collect();
            drop(fds);
            self.copy_outputs(&ready, buffer);
            self.clients.iter_mut().for_each(Client::push_output);
        }
        let now = Timestamp::now();
        for output in self.outputs.drain(..) {
            self.log.finish(now, output.stream);
        }
    }

    fn clean(self) -> io::Result<()> {
        let _ = stead_io::tree::remove(self.record.shim.libcontainer_root.join(&self.record.id));
        let removed = self.cgroups.remove(&self.record.shim.cgroup);
        let _ = fs::remove_file(&self.record.shim.socket);
        removed
    }
}

#[derive(Default)]
struct Ready {
    has_init_ended: bool,
    is_fence_due: bool,
    has_connection: bool,
    outputs: Vec<bool>,
    clients: Vec<(usize, Event)>,
}

struct Created {
    pid: Pid,
    outputs: Vec<Output>,
    stdin: Option<File>,
}

fn create(dir: &Path, record: &ContainerRecord, cgroups: &Cgroups) -> io::Result<Created> {
    let spec = &record.shim;
    fs::create_dir_all(&spec.libcontainer_root)?;
    // State left by a shim that was killed. The server has made sure that nothing of that container is running.
    let _ = stead_io::tree::remove(spec.libcontainer_root.join(&record.id));
    // Next to the shim's socket, because the bundle's path is too long for a socket.
    let console = spec.socket.with_extension("tty");
    let mut builder = ContainerBuilder::new(record.id.clone(), SyscallType::Linux)
        .with_root_path(&spec.libcontainer_root)
        .map_err(io::Error::other)?
        .with_executor(ProgramExecutor);
    let config = Spec::load(dir.join("config.json")).map_err(io::Error::other)?;
    let owner = stdio::owner(&config)?;
    let mut outputs = Vec::new();
    let mut stdin = None;
    let mut terminal = None;
    if spec.tty {
        let _ = fs::remove_file(&console);
        terminal = Some(UnixListener::bind(&console)?);
        builder = builder.with_console_socket(Some(&console));
    } else {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let (read, write) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
            stdio::give(&write, owner)?;
            builder = match stream {
                Stream::Stdout => builder.with_stdout(write),
                Stream::Stderr => builder.with_stderr(write),
            };
            outputs.push(Output { file: File::from(read), stream });
        }
        if spec.stdin {
            let (read, write) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
            rustix::io::ioctl_fionbio(&write, true)?;
            stdio::give(&read, owner)?;
            builder = builder.with_stdin(read);
            stdin = Some(File::from(write));
        }
    }
    sys::default_signals();
    sys::leave_session_keyring();
    sys::set_undumpable()?;
    let (mut container, _) = stage::with(dir, spec, cgroups, |bundle| {
        builder.as_init(bundle).with_systemd(false).with_detach(true).build().map_err(|e| describe(&e))
    })?;
    if let Some(listener) = terminal {
        let master = receive_terminal(&listener)?;
        let _ = fs::remove_file(&console);
        stdio::give(
            ioctl_tiocgptpeer(&master, OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?,
            owner,
        )?;
        rustix::io::ioctl_fionbio(&master, true)?;
        stdin = Some(master.try_clone()?);
        outputs.push(Output { file: master, stream: Stream::Stdout });
    }
    devices::enforce(cgroups, &spec.cgroup, &config)?;
    let pid = container.pid().and_then(|p| Pid::from_raw(p.as_raw())).ok_or_else(|| io::Error::other("no pid"))?;
    if let Some(group) = cgroups.imitation(&spec.cgroup) {
        crate::cgroup::imitation::pin(&group, pid)?;
    }
    container.start().map_err(|e| describe(&e))?;
    Ok(Created { pid, outputs, stdin })
}

/// The error with all its causes.
fn describe(error: &dyn std::error::Error) -> io::Error {
    io::Error::other(trace::readable(&crate::error_text(error)))
}
