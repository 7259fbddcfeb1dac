//! The process of one task. Its memory, its threads and its panics stay out of the server, and it can be stopped at any
//! moment.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use stead_io::channel::{Channel, Watcher};

use crate::failure::Failure;
use crate::{Access, Backup, Task};

/// The binary's first argument.
pub const COMMAND: &str = "repository-task";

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
        let (near, far) = UnixStream::pair()?;
        let channel = Channel::new(near)?;
        let mut worker = Command::new("/proc/self/exe")
            .arg0("stead")
            .arg(COMMAND)
            .stdin(OwnedFd::from(far))
            .stdout(Stdio::null())
            .spawn()?;
        let outcome = channel.call::<Result<T, Failure>>(&(self, task), watcher).and_then(|outcome| Ok(outcome?));
        let _ = worker.kill().and_then(|()| worker.wait());
        outcome.with_context(|| format!("repository {}", self.url))
    }
}

/// Its standard input is a [`Channel`].
pub fn main() -> Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    // A task can be repeated, so the kernel should kill it rather than a database. It has inherited the server's score.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let channel = Channel::new(std::io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let (access, task) = channel.frame()?.message()?;
    // The parent may have died before the signal was set.
    channel.require_peer()?;
    channel.answer(Ok(crate::tasks::perform(&access, task, channel.meter()).map_err(|error| Failure::of(&error))))
}
