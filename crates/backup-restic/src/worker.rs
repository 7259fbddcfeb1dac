//! The process of one task. Its memory, its threads and its panics stay out of the server, and it can be stopped at any
//! moment. One that is stuck in the kernel outlives its task, and until it ends, its repository gets no other.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_io::channel::{Channel, Watcher};
use stead_io::stall;

use crate::backend::{STALL_MAX, part_of};
use crate::failure::Failure;
use crate::{Access, Backup, Task};

/// The binary's first argument.
pub const COMMAND: &str = "repository-task";
const KILL_WAIT: Duration = Duration::from_secs(1);
/// How long a task may wait for the disk of a volume. The sync of a file system shows no progress.
const DISK_STALL_MAX: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
struct Answer<T> {
    outcome: Result<T, Failure>,
    /// Whether an operation on the repository was given up and has not returned.
    is_stuck: bool,
}

/// Carries out tasks in the repository that an [`Access`] leads to.
pub trait Run {
    /// [`crate::Kind::of`] tells the kind of an error.
    fn run<T: DeserializeOwned>(&self, task: &Task, watcher: Watcher) -> Result<T>;

    /// Returns the access for further tasks, and the backups from the oldest to the newest.
    fn open(&self, may_create: bool, watcher: Watcher) -> Result<(Access, Vec<Backup>)> {
        self.run(&Task::Open { may_create }, watcher)
    }
}

impl Run for Access {
    fn run<T: DeserializeOwned>(&self, task: &Task, watcher: Watcher) -> Result<T> {
        let context = || format!("repository {}", self.url);
        let storage = part_of(&self.location);
        stall::require(&storage).with_context(context)?;
        let disk = disk_of(task);
        disk.as_deref().map_or(Ok(()), stall::require)?;
        let (near, far) = UnixStream::pair()?;
        let channel = Channel::new(near)?;
        let mut worker = Command::new("/proc/self/exe")
            .arg0("stead")
            .arg(COMMAND)
            .stdin(OwnedFd::from(far))
            .stdout(Stdio::null())
            .spawn()?;
        let mut process = stall::Process::new(worker.id(), DISK_STALL_MAX);
        let mut hanging_disk = None;
        let answer = channel.call::<Answer<T>>(
            &(self, self.cache.as_ref().map(|path| path.as_os_str()), task),
            &mut |progress| {
                hanging_disk = disk.as_deref().filter(|_| process.has_stalled());
                hanging_disk.map_or_else(|| watcher(progress), |disk| Err(stall::error(disk).into()))
            },
        );
        let _ = worker.kill();
        let _ = if answer.as_ref().is_ok_and(|answer| answer.is_stuck) {
            stall::within(&storage, KILL_WAIT, move || worker.wait())
        } else if let Some(disk) = hanging_disk {
            stall::within(disk, KILL_WAIT, move || worker.wait())
        } else {
            // It may be waiting for the disk of a volume, which says nothing about the repository.
            stall::within(&format!("process {}", worker.id()), STALL_MAX, move || worker.wait())
        };
        answer.map_err(name_the_worker).and_then(|answer| Ok(answer.outcome?)).with_context(context)
    }
}

/// A reader would take the end of the worker's channel for the end of the connection to the storage.
fn name_the_worker(error: anyhow::Error) -> anyhow::Error {
    let is_ended =
        error.downcast_ref::<std::io::Error>().is_some_and(|cause| cause.kind() == ErrorKind::ConnectionAborted);
    if is_ended {
        error.context(format!("the process `stead {COMMAND}` was stopped before it had finished"))
    } else {
        error
    }
}

/// The disk that a task reads volumes from or writes them to, as a part for [`stall`].
fn disk_of(task: &Task) -> Option<String> {
    let paths = match task {
        Task::Preload(volumes) => Vec::from_iter(volumes.iter().map(|volume| &volume.path)),
        Task::Save { members, .. } => members.iter().map(|member| &member.path).collect(),
        Task::Restore { members, .. } => members.iter().map(|member| &member.path).collect(),
        Task::Extract { member, .. } => vec![&member.path],
        _ => return None,
    };
    let places = BTreeSet::from_iter(paths.iter().filter_map(|path| path.parent()?.to_str()));
    Some(format!("the disk of {}", Vec::from_iter(places).join(" or ")))
}

/// Its standard input is a [`Channel`].
pub fn main() -> Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    // A task can be repeated, so the kernel should kill it rather than a database. It has inherited the server's score.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let channel = Channel::new(std::io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let (mut access, cache, task): (Access, Option<OsString>, Task) = channel.frame()?.message()?;
    access.cache = cache.map(Into::into);
    // The parent may have died before the signal was set.
    channel.require_peer()?;
    let outcome = crate::tasks::perform(&access, task, channel.meter()).map_err(|error| Failure::of(&error));
    channel.answer(Ok(Answer { outcome, is_stuck: stall::require(&part_of(&access.location)).is_err() }))
}
