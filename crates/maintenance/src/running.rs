//! The process that runs on a data directory, as `/proc` and its status show it. That works for every release.

use std::fs;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use stead_client::routes::status::Status;

use crate::cluster;

/// The directory beside the installed binary in which a new one waits until it has proven itself.
const STAGE: &str = ".stead-upgrade";

/// A handle that never refers to a later process with the same number.
pub struct Process {
    pub pid: u32,
    handle: OwnedFd,
}

impl Process {
    pub fn open(pid: u32) -> Option<Process> {
        let handle = pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
        Some(Process { pid, handle })
    }

    pub fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.pid).into()
    }

    /// Does nothing if the process has ended.
    pub fn signal(&self, signal: Signal) {
        let _ = pidfd_send_signal(&self.handle, signal);
    }

    pub fn ends_within(&self, timeout: Duration) -> bool {
        is_readable_within(&self.handle, timeout)
    }
}

pub fn is_readable_within(file: &impl AsFd, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).ok();
    poll(&mut [PollFd::new(file, PollFlags::IN)], timeout.as_ref()).is_ok_and(|ready| ready > 0)
}

pub fn is_same_file(one: &Path, other: &Path) -> bool {
    match (one.metadata(), other.metadata()) {
        (Ok(one), Ok(other)) => one.dev() == other.dev() && one.ino() == other.ino(),
        _ => false,
    }
}

pub struct Running {
    pub process: Process,
    pub status: Status,
    /// They begin with `server`.
    pub arguments: Vec<String>,
    /// The file that its next start takes.
    pub installed: PathBuf,
}

impl Running {
    pub fn find(data_dir: &Path) -> Result<Running> {
        const ELSEWHERE: &str = "the server runs as another user or in other namespaces: run the command there";
        let status = cluster::status(data_dir)?;
        let process = Process::open(status.pid).context(ELSEWHERE)?;
        let words = fs::read_to_string(process.file("cmdline"))?;
        let arguments: Vec<String> = words.split_terminator('\0').skip(1).map(str::to_owned).collect();
        ensure!(
            arguments.first().is_some_and(|first| first == "server")
                && process.file("").metadata()?.uid() == rustix::process::geteuid().as_raw()
                && is_same_file(&process.file("root"), "/".as_ref())
                && is_same_file(&process.file("ns/net"), "/proc/self/ns/net".as_ref()),
            ELSEWHERE
        );
        let installed = installed_path(&fs::read_link(process.file("exe"))?.to_string_lossy());
        Ok(Running { process, status, arguments, installed })
    }

    pub fn stage(&self) -> PathBuf {
        self.installed.with_file_name(STAGE)
    }

    pub fn staged(&self) -> PathBuf {
        self.stage().join(self.installed.file_name().unwrap_or_default())
    }

    /// Why it should not be restarted now.
    pub fn trouble(&self) -> Option<String> {
        if let Some(member) = self.status.etcd_members().iter().find(|member| !member.votes()) {
            return Some(format!("etcd's member {} {}", member.name, member.state));
        }
        own_trouble(&self.status)
    }
}

/// The file may have been replaced since the start, or be that of a trial.
fn installed_path(link: &str) -> PathBuf {
    link.trim_end_matches(" (deleted)").replace(&format!("/{STAGE}/"), "/").into()
}

/// Why a process with this status does not do its part in the cluster.
pub fn own_trouble(status: &Status) -> Option<String> {
    if let Some(trouble) = &status.trouble {
        return Some(trouble.into());
    }
    let has_vote = status.etcd_members().iter().any(|member| member.is_own && member.votes());
    (status.etcd.is_some() && !has_vote).then(|| "its member of etcd does not vote".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installed_file_is_found_after_a_replacement_and_during_a_trial() {
        for link in
            ["/bin/stead", "/bin/stead (deleted)", "/bin/.stead-upgrade/stead", "/bin/.stead-upgrade/stead (deleted)"]
        {
            assert_eq!(installed_path(link), Path::new("/bin/stead"));
        }
    }
}
