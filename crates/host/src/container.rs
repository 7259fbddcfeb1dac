//! Creates, starts, stops, resizes and removes containers, and adopts those of an earlier server.
//!
//! Guarantees: at most one container per (pod, name) runs at any time, across servers and crashes. The shim inherits a
//! lock on the name and holds it until it exits, and no new container starts before the cgroup of that name is empty.
//! An attempt runs at most once. If creating an attempt fails, nothing of it is left; if only its command could not be
//! started, the attempt counts as exited.

pub(crate) mod apparmor;
mod create;
mod env_file;
pub mod exec;
mod exit;
mod mount_target;
mod rlimits;
pub(crate) mod seccomp;
mod shared_memory;
mod signal;
pub mod spec;
mod user;
mod working_dir;

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::fs::FlockOperation;
use stead_node::action::{ContainerRef, ContainerSpec, ContainerState, Observation, Reason, Resources};

use crate::container::signal::parse_signal;
use crate::host::Fault;
use crate::record::{self, ContainerRecord, ExitRecord, RunningRecord, TrackedContainer, check_name};
use crate::shim::exec::REASON_PREFIX;
use crate::shim::protocol::{Request, Started, ask};
use crate::{Host, log, mount, shim};

/// How long a container may take to exit after SIGKILL. One that takes longer hangs in the kernel.
const KILL_WAIT: Duration = Duration::from_secs(30);
/// The longest grace period that nobody chose: a forced deletion leaves it, or a preStop hook that has used up the
/// grace period. With such a short one, a process that the kernel shields from the signal is killed at once.
const UNDELIVERED_GRACE_MAX: Duration = Duration::from_secs(2);
/// How long a shim may take to answer. One that takes longer is stopped, or the machine is out of memory.
const SHIM_WAIT: Duration = Duration::from_secs(30);
/// How long a shim may take to exit after it has reported the exit of its container.
const SHIM_EXIT_WAIT: Duration = Duration::from_secs(1);
const SHIM_EXIT_PAUSE: Duration = Duration::from_millis(2);
/// The exit code of a container whose command could not be started.
const NOT_STARTED: i32 = 128;

fn fault(reason: Reason, message: impl ToString) -> Fault {
    Fault { reason, message: message.to_string() }
}

impl Host {
    pub(crate) fn ensure_container(&self, spec: &ContainerSpec) -> Result<Observation, Fault> {
        let key = &spec.container;
        check_name(&key.name).and(check_name(&key.pod)).map_err(|e| fault(Reason::CreateContainerConfigError, e))?;
        let _name = self.locks.lock(&format!("{}/{}", key.pod, key.name));
        if let Some(known) = self.tracked(key) {
            return Ok(Observation::Container(known.describe()));
        }
        let sandbox = self.sandbox_record(&key.pod).map_err(|e| fault(Reason::CreateContainerError, e))?;
        let sandbox = sandbox.filter(|s| self.is_ready(s));
        let sandbox = sandbox.ok_or_else(|| fault(Reason::NotFound, format!("pod {} has no sandbox", key.pod)))?;
        let lost = self.claims_with_loss(&spec.filled_claims);
        if !lost.is_empty() {
            return Ok(Observation::FilesGone { container: key.clone(), claims: lost });
        }
        let lock = self.claim_name(key)?;
        let dir = self.paths.container(key);
        let _change = self.enter_gate(&key.pod);
        let result = fs::create_dir_all(&dir)
            .map_err(|e| fault(Reason::CreateContainerError, e))
            .and_then(|()| self.prepare(spec, &sandbox, &dir))
            .and_then(|record| Ok((self.start_shim(&dir, lock)?, record)));
        let result = match result {
            Ok((Ok(running), record)) => self.adopt_started(record, running),
            Ok((Err(why), record)) => self.adopt_unstarted(record, why),
            Err(e) => Err(e),
        };
        match result {
            Ok(observation) => Ok(observation),
            Err(e) => {
                let _ = mount::unmount(&self.paths.rootfs(key));
                let _ = stead_io::tree::remove(&dir);
                Err(e)
            }
        }
    }

    /// Locks the container's name and removes whatever earlier attempts have left.
    fn claim_name(&self, key: &ContainerRef) -> Result<File, Fault> {
        let dir = self.paths.containers(&key.pod, &key.name);
        let busy = || fault(Reason::CreateContainerError, format!("an earlier attempt of {} still runs", key.name));
        let error = |e: io::Error| fault(Reason::CreateContainerError, e);
        fs::create_dir_all(&dir).map_err(error)?;
        let lock = File::options().create(true).append(true).open(dir.join("lock")).map_err(error)?;
        let until = Instant::now() + SHIM_EXIT_WAIT;
        loop {
            match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => break,
                // A shim reports the exit shortly before it releases the lock.
                Err(rustix::io::Errno::WOULDBLOCK) if !self.is_name_running(key) && Instant::now() < until => {
                    std::thread::sleep(SHIM_EXIT_PAUSE);
                }
                Err(rustix::io::Errno::WOULDBLOCK) => return Err(busy()),
                Err(e) => return Err(error(e.into())),
            }
        }
        // Nobody holds the lock, so any process left in the cgroup belongs to a shim that was killed.
        let group = self.container_group(key);
        self.cgroups.kill_all(&group).and_then(|()| self.cgroups.remove(&group)).map_err(error)?;
        Ok(lock)
    }

    fn is_name_running(&self, key: &ContainerRef) -> bool {
        let state = self.inner.state();
        state.values().any(|k| k.record.pod == key.pod && k.record.name == key.name && k.is_running())
    }

    /// Starts the shim, which starts the container. The inner error says why the command could not be started.
    fn start_shim(&self, dir: &Path, lock: File) -> Result<Result<RunningRecord, String>, Fault> {
        let run = |e: io::Error| fault(Reason::RunContainerError, format!("start the container's shim: {e}"));
        for parent in [self.paths.libcontainer(), self.paths.run.join("s")] {
            fs::create_dir_all(parent).map_err(run)?;
        }
        let complaints = File::options().create(true).append(true).open(dir.join("shim.log")).map_err(run)?;
        let (mut ready, child_end) = io::pipe().map_err(run)?;
        let mut command = Command::new("/proc/self/exe");
        // The shim changes its own directory: with `current_dir`, a static binary would fork the whole server.
        command.args(["shim", "run"]).arg(dir).env_clear();
        command.stdin(Stdio::from(lock)).stdout(child_end).stderr(complaints);
        let mut child = command.spawn().map_err(run)?;
        // `Command` holds copies of the lock and of the pipe's write end; the read below would never end.
        drop(command);
        let mut answer = Vec::new();
        let read = ready.read_to_end(&mut answer);
        child.wait().map_err(run)?;
        read.map_err(run)?;
        match serde_json::from_slice(&answer) {
            Ok(Started::Running(running)) => Ok(Ok(running)),
            Ok(Started::Failed(why)) => {
                let trace = fs::read_to_string(dir.join(shim::TRACE)).unwrap_or_default();
                Ok(Err(start_failure(trace.lines().next().unwrap_or(&why))))
            }
            Err(_) => {
                let complaints = fs::read_to_string(dir.join("shim.log")).unwrap_or_default();
                Err(fault(Reason::RunContainerError, format!("the container's shim died: {}", complaints.trim())))
            }
        }
    }

    fn adopt_started(&self, record: ContainerRecord, running: RunningRecord) -> Result<Observation, Fault> {
        let key = record.key();
        let known = TrackedContainer { state: ContainerState::Running { started_at: running.started_at }, record };
        let answer = Observation::Container(known.describe());
        let socket = UnixStream::connect(&known.record.shim.socket);
        self.inner.state().insert(key.clone(), known);
        let watched = socket.and_then(|socket| self.watcher.watch(key.clone(), socket));
        if watched.is_err() {
            // The container exited before we could connect. Its exit is on record, or counts as lost.
            self.inner.ended(&key, true);
        }
        Ok(self.tracked(&key).map_or(answer, |now| Observation::Container(now.describe())))
    }

    /// A container whose command could not be started counts as exited, and so as a restart or as a failure of its Job.
    fn adopt_unstarted(&self, record: ContainerRecord, why: String) -> Result<Observation, Fault> {
        let key = record.key();
        let exit = ExitRecord {
            code: NOT_STARTED,
            signal: None,
            oom_killed: false,
            started_at: None,
            finished_at: jiff::Timestamp::now(),
            is_lost: false,
            error: Some(why.clone()),
        };
        let written = record::write_durably(&self.paths.container(&key).join("exit.json"), &exit);
        written.map_err(|e| fault(Reason::RunContainerError, format!("{why}; {e}")))?;
        let known = TrackedContainer { state: ContainerState::Running { started_at: record.created_at }, record };
        self.inner.state().insert(key.clone(), known.clone());
        self.inner.ended(&key, false);
        Ok(Observation::Container(self.tracked(&key).unwrap_or(known).describe()))
    }

    pub(crate) fn tracked(&self, key: &ContainerRef) -> Option<TrackedContainer> {
        self.inner.state().get(key).cloned()
    }

    fn not_found(key: &ContainerRef) -> Fault {
        fault(Reason::NotFound, format!("container {} of pod {} has no attempt {}", key.name, key.pod, key.attempt))
    }

    pub(crate) fn stop_container(
        &self,
        key: &ContainerRef,
        signal: Option<&str>,
        grace: Duration,
    ) -> Result<Observation, Fault> {
        let known = self.tracked(key).ok_or_else(|| Host::not_found(key))?;
        let number = match signal {
            Some(name) => parse_signal(name)
                .ok_or_else(|| fault(Reason::FailedKillPod, format!("unknown stop signal {name:?}")))?,
            None => known.record.stop_signal,
        };
        self.wake(&known);
        if known.is_running() && !grace.is_zero() {
            let _ = self.signal(&known.record, number);
        }
        let is_useless = grace <= UNDELIVERED_GRACE_MAX && self.is_shielded_from(key, number);
        if let Some(ended) = self.inner.wait_ended(key, if is_useless { Duration::ZERO } else { grace }) {
            return Ok(Observation::Container(ended.describe()));
        }
        let _ = self.signal(&known.record, libc::SIGKILL);
        match self.inner.wait_ended(key, KILL_WAIT) {
            Some(ended) => Ok(Observation::Container(ended.describe())),
            None => Err(fault(Reason::FailedKillPod, format!("container {} did not exit after SIGKILL", key.name))),
        }
    }

    /// Whether the container's first process neither handles, blocks nor ignores the signal: the kernel does not
    /// deliver such a signal to the first process of a PID namespace. A process that has only just started may not have
    /// installed its handler yet.
    fn is_shielded_from(&self, key: &ContainerRef, signal: i32) -> bool {
        let running: Option<RunningRecord> =
            record::read(&self.paths.container(key).join("running.json")).unwrap_or_default();
        let status = running.and_then(|running| fs::read_to_string(format!("/proc/{}/status", running.pid)).ok());
        status.is_some_and(|status| !signal::is_expected(&status, signal))
    }

    /// Sends a signal through the shim. Fails if the shim has exited; the container has then exited, too.
    fn signal(&self, record: &ContainerRecord, signal: i32) -> io::Result<()> {
        let mut socket = UnixStream::connect(&record.shim.socket)?;
        socket.set_read_timeout(Some(SHIM_WAIT))?;
        ask(&mut socket, &Request::Kill { signal }, &[])
    }

    pub(crate) fn kill_containers_of(&self, uid: &str) -> io::Result<()> {
        let running: Vec<TrackedContainer> =
            self.inner.state().values().filter(|k| k.record.pod == uid && k.is_running()).cloned().collect();
        for known in &running {
            self.wake(known);
            let _ = self.signal(&known.record, libc::SIGKILL);
        }
        for known in running {
            if self.inner.wait_ended(&known.record.key(), KILL_WAIT).is_none() {
                return Err(io::Error::other(format!("container {} did not exit after SIGKILL", known.record.name)));
            }
        }
        Ok(())
    }

    pub(crate) fn forget_containers_of(&self, uid: &str) {
        self.inner.state().retain(|key, _| key.pod != uid);
    }

    pub(crate) fn resize_container(&self, key: &ContainerRef, resources: &Resources) -> Result<Observation, Fault> {
        let known = self.tracked(key).filter(|known| known.is_running());
        known.ok_or_else(|| Host::not_found(key))?;
        self.resize(&self.container_group(key), &format!("container {:?}", key.name), resources)?;
        Ok(Observation::Resized { container: key.clone(), resources: resources.clone() })
    }

    pub(crate) fn resize_pod(&self, uid: &str, resources: &Resources) -> Result<Observation, Fault> {
        self.resize(&self.pod_group(uid), "pod", resources)?;
        Ok(Observation::PodResized { pod: uid.into() })
    }

    fn resize(&self, group: &str, what: &str, resources: &Resources) -> Result<(), Fault> {
        if let (Some(limit), Ok(usage)) = (resources.memory_bytes, self.cgroups.usage(group))
            && usage.working_set > limit
        {
            let why =
                format!("attempting to set {what} memory limit ({limit}) below current usage ({})", usage.working_set);
            return Err(fault(Reason::RunContainerError, why));
        }
        self.cgroups
            .set_limits(group, resources)
            .map_err(|error| fault(Reason::RunContainerError, format!("resize {what}: {error}")))
    }

    pub(crate) fn remove_container(&self, key: &ContainerRef) -> Result<Observation, Fault> {
        check_name(&key.name).and(check_name(&key.pod)).map_err(|e| fault(Reason::FailedCleanup, e))?;
        let _name = self.locks.lock(&format!("{}/{}", key.pod, key.name));
        let done = Ok(Observation::ContainerRemoved { container: key.clone() });
        let Some(known) = self.tracked(key) else { return done };
        if known.is_running() {
            return Err(fault(Reason::FailedCleanup, format!("container {} still runs", key.name)));
        }
        let error = |e: io::Error| fault(Reason::FailedCleanup, format!("remove container {}: {e}", key.name));
        mount::unmount(&self.paths.rootfs(key)).map_err(error)?;
        for pin in mount::mounts_below(&self.paths.pod_run(&key.pod).join("sub")).map_err(error)? {
            let prefix = format!("{}-{}-", key.name, key.attempt);
            if pin.file_name().is_some_and(|n| n.to_string_lossy().starts_with(&prefix)) {
                mount::unmount(&pin).map_err(error)?;
            }
        }
        log::remove(&known.record.shim.log).map_err(error)?;
        stead_io::tree::remove(self.paths.container(key)).map_err(error)?;
        self.inner.state().remove(key);
        done
    }

    /// Adopts all containers of earlier servers at startup, running or exited.
    pub(crate) fn adopt_all(&self) -> io::Result<()> {
        for pod in record::names_in(&self.paths.sandboxes())? {
            for name in record::names_in(&self.paths.sandbox(&pod).join("containers"))? {
                for attempt in record::names_in(&self.paths.containers(&pod, &name))? {
                    let Ok(attempt) = attempt.parse() else { continue };
                    self.adopt(&ContainerRef { pod: pod.clone(), name: name.clone(), attempt })?;
                }
            }
        }
        Ok(())
    }

    fn adopt(&self, key: &ContainerRef) -> io::Result<()> {
        let dir = self.paths.container(key);
        let Some(record) = record::read::<ContainerRecord>(&dir.join("container.json"))? else {
            mount::unmount(&self.paths.rootfs(key))?;
            return record::remove_all(&dir);
        };
        if record.boot_id == self.machine.boot_id && !dir.join("exit.json").exists() {
            // A shim that is still starting its container answers once that runs, or closes the connection if it fails.
            let alive = UnixStream::connect(&record.shim.socket).and_then(|mut socket| {
                socket.set_read_timeout(Some(SHIM_WAIT))?;
                match ask(&mut socket, &Request::Ping, &[]) {
                    // The shim hangs but exists: its container must not count as exited.
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(socket),
                    answer => answer.map(|()| socket),
                }
            });
            let running = record::read::<RunningRecord>(&dir.join("running.json"))?;
            if let (Ok(socket), Some(running)) = (alive, &running) {
                let state = ContainerState::Running { started_at: running.started_at };
                self.inner.state().insert(key.clone(), TrackedContainer { record, state });
                return self.watcher.watch(key.clone(), socket);
            }
            if running.is_none() {
                let group = self.container_group(key);
                self.cgroups.kill_all(&group).and_then(|()| self.cgroups.remove(&group))?;
                mount::unmount(&self.paths.rootfs(key))?;
                return record::remove_all(&dir);
            }
        }
        let state = ContainerState::Running { started_at: record.created_at };
        self.inner.state().insert(key.clone(), TrackedContainer { record, state });
        self.inner.ended(key, false);
        Ok(())
    }
}

/// Reduces a libcontainer error to the part about the program, if there is one.
fn start_failure(why: &str) -> String {
    let of_program = why.find(REASON_PREFIX).and_then(|at| why.get(at..));
    format!("failed to start container: {}", of_program.unwrap_or(why))
}
