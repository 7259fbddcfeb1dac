//! The guard of a pause: a process that thaws some cgroups when its standard input ends, as it does when the server
//! dies.

use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::cgroup::Cgroups;
use crate::sys;

/// Dropping this has the process thaw the cgroups, and waits for its end.
pub struct Guard(Child);

impl Guard {
    /// Returns when the guard would survive the server. The file has a cgroup in each line.
    pub fn start(record: &Path) -> io::Result<Guard> {
        let mut command = Command::new("/proc/self/exe");
        command.args(["shim", "thaw"]).arg(record).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut guard = Guard(command.spawn()?);
        let mut out = guard.0.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        out.read_exact(&mut [0]).map_err(|_| io::Error::other("the guard of the pause did not start"))?;
        Ok(guard)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}

pub(super) fn main(record: &Path) -> io::Result<()> {
    sys::close_from(3);
    rustix::process::setsid()?;
    let (cgroups, groups) = (Cgroups::detect()?, std::fs::read_to_string(record)?);
    // An init system may kill all processes in the server's cgroup.
    cgroups.join(&super::group_of_shims(groups.lines().next().unwrap_or_default()))?;
    writeln!(io::stdout())?;
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    let outcomes: Vec<io::Result<()>> = groups.lines().map(|group| cgroups.thaw(group)).collect();
    outcomes.into_iter().collect()
}
