//! The reaper: the parent of an exec, a probe or a hook inside the container, which adopts all that the command leaves.
//!
//! The kernel would otherwise hand them to the container's process 1. PostgreSQL takes any child that fails for a
//! crashed backend, and ends all sessions. Only a subreaper in the same PID namespace can step in (`find_new_reaper` in
//! the kernel).
//!
//! Guarantees: the reaper lives as long as any descendant of the command. The container can see it, so it has no
//! capabilities, no descriptor but its pipe, and next to no system calls.

use std::fs;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use libcontainer::seccomp::initialize_seccomp;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpid, kill_process, set_child_subreaper};
use rustix::thread::{CapabilitySet, CapabilitySets};
use serde_json::json;

use crate::cgroup::wait_readable;
use crate::sys::{self, Fork};

/// A process that waits for a dead disk does not end.
const KILL_WAIT: Duration = Duration::from_secs(10);
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Turns this process into the reaper, and returns in a child that is to become the command.
///
/// The reaper exits with the command's exit code. If it has to outlive the command, it first writes the code to the
/// pipe.
pub fn start(pipe: &PipeWriter) -> io::Result<()> {
    set_child_subreaper(Some(getpid()))?;
    // A hook may signal all processes of its container.
    sys::block_signals();
    let has_terminal = rustix::termios::isatty(rustix::stdio::stdin());
    // Only the machine's root may take a terminal away from another session.
    if has_terminal && rustix::termios::tcgetsid(rustix::stdio::stdin()).is_ok() {
        sys::release_terminal(rustix::stdio::stdin())?;
    }
    let Fork::Parent(command) = sys::fork_single_threaded()? else {
        sys::default_signals();
        rustix::process::setsid()?;
        if has_terminal {
            rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
        }
        return Ok(());
    };
    let code = confine(pipe).and_then(|()| reap(command));
    sys::exit_now(code.unwrap_or(super::exec::CANNOT_RUN))
}

/// Leaves the pipe as descriptor 0.
fn confine(pipe: &PipeWriter) -> io::Result<()> {
    rustix::thread::set_name(c"stead-reaper")?;
    rustix::stdio::dup2_stdin(pipe)?;
    sys::close_from(1);
    let none = CapabilitySet::empty();
    rustix::thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    rustix::thread::set_no_new_privs(true)?;
    let allowed = json!({"names": ["wait4", "write", "exit_group", "brk", "munmap"], "action": "SCMP_ACT_ALLOW"});
    let filter = serde_json::from_value(json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [allowed]}))?;
    initialize_seccomp(&filter).map_err(io::Error::other)?;
    Ok(())
}

fn reap(command: Pid) -> io::Result<i32> {
    let wait = |options: WaitOptions| retry_on_intr(|| rustix::process::wait(options));
    let code = loop {
        if let Some((pid, status)) = wait(WaitOptions::empty())?
            && pid == command
        {
            break exit_code(status.exit_status(), status.terminating_signal());
        }
    };
    if !matches!(wait(WaitOptions::NOHANG), Err(Errno::CHILD)) {
        // After a timeout nobody may read it.
        let _ = rustix::io::write(rustix::stdio::stdin(), &[code as u8]);
        while wait(WaitOptions::empty()).is_ok() {}
    }
    Ok(code)
}

pub fn exit_code(status: Option<i32>, signal: Option<i32>) -> i32 {
    status.or(signal.map(|signal| 128 + signal)).unwrap_or(255)
}

/// Waits for a child process and returns its exit code.
pub fn wait_for(child: &OwnedFd) -> io::Result<i32> {
    let status = retry_on_intr(|| rustix::process::waitid(WaitId::PidFd(child.as_fd()), WaitIdOptions::EXITED))?;
    Ok(status.map_or(255, |status| exit_code(status.exit_status(), status.terminating_signal())))
}

/// A reaper as its parent outside the container sees it.
pub struct Reaper {
    pub pid: Pid,
    pub pidfd: OwnedFd,
    pub pipe: PipeReader,
}

impl Reaper {
    /// The command's exit code. `None` if the time is up first, or the supervising process ends.
    pub fn wait(&mut self, timeout: Option<Duration>, supervisor: Option<&OwnedFd>) -> io::Result<Option<i32>> {
        let mut events = vec![PollFd::new(&self.pipe, PollFlags::IN)];
        events.extend(supervisor.map(|pidfd| PollFd::new(pidfd, PollFlags::IN)));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        retry_on_intr(|| poll(&mut events, timeout.as_ref()))?;
        if events[0].revents().is_empty() {
            return Ok(None);
        }
        let mut code = [0];
        if self.pipe.read(&mut code)? == 0 {
            return wait_for(&self.pidfd).map(Some);
        }
        Ok(Some(code[0].into()))
    }

    /// Kills parents before their children, so that no script goes on to its next line. The reaper adopts the children,
    /// and the next round finds them.
    pub fn kill_descendants(&self) -> io::Result<()> {
        let until = Instant::now() + KILL_WAIT;
        while Instant::now() < until {
            for child in children(self.pid) {
                let _ = kill_process(child, Signal::KILL);
            }
            if wait_readable(&self.pidfd, KILL_POLL_INTERVAL)? {
                wait_for(&self.pidfd)?;
                break;
            }
        }
        Ok(())
    }
}

fn children(parent: Pid) -> Vec<Pid> {
    let child = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = fs::read(entry.path().join("stat")).ok()?;
        // The state and the parent follow the program's name, which may have any bytes.
        let mut fields = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split_ascii_whitespace();
        (fields.nth(1)?.parse() == Ok(parent.as_raw_nonzero())).then_some(pid)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}
