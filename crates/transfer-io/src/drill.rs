//! Runs a drill in a process of its own, with which its sandbox ends.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stead_io::channel::Channel;
use stead_transfer::protocol::{Drill, Drilled};

/// The first argument of that process.
pub const COMMAND: &str = "run-drill";
/// After its deadline, for the removal of the sandbox.
const GRACE: Duration = Duration::from_secs(60);

pub(crate) fn run(data_dir: &Path, drill: &Drill, job: &Channel) -> Result<Drilled> {
    let (near, far) = UnixStream::pair()?;
    let channel = Channel::new(near)?;
    let mut worker = Command::new("/proc/self/exe")
        .arg0("stead")
        .arg(COMMAND)
        .env_remove("NOTIFY_SOCKET")
        .stdin(OwnedFd::from(far))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let timeout = drill.check.timeout();
    let deadline = Instant::now() + Duration::from_secs(timeout.into()) + GRACE;
    let outcome = channel.call(&(data_dir, drill), &mut |progress| {
        ensure!(Instant::now() < deadline, "the backup was not read after {timeout} s");
        job.report(progress)
    });
    let _ = worker.kill().and_then(|()| worker.wait());
    outcome
}
