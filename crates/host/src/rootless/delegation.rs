//! Obtains a cgroup v2 that an ordinary user may manage: a scope of their systemd, or one that they were started in.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use crate::{cgroup, program};

/// The cgroup of the keeper and the server. One with processes cannot pass controllers on to those below it.
pub const LEAF: &str = "init";
const MOVE_WAIT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(2);
const START_UNIT: &str = "busctl --user --timeout=10 call org.freedesktop.systemd1 /org/freedesktop/systemd1 \
    org.freedesktop.systemd1.Manager StartTransientUnit ssa(sv)a(sa(sv))";

fn current() -> Option<PathBuf> {
    let all = fs::read_to_string("/proc/self/cgroup").ok()?;
    let directory = Path::new(cgroup::ROOT).join(all.lines().find_map(|line| line.strip_prefix("0::/"))?);
    directory.join("cgroup.controllers").exists().then_some(directory)
}

fn is_exclusive(directory: &Path) -> bool {
    let members = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    members.trim() == std::process::id().to_string()
        && rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).is_ok()
}

/// Puts this process alone into such a cgroup, and returns its directory.
pub fn obtain() -> Option<PathBuf> {
    let before = current()?;
    if is_exclusive(&before) {
        return Some(before);
    }
    let unit = format!("stead-{}.scope", crate::workspace::new_uuid().ok()?);
    let pid = std::process::id();
    program::run(&format!("{START_UNIT} {unit} fail 2 PIDs au 1 {pid} Delegate b true"), "0").ok()?;
    let begun = Instant::now();
    while !current()?.ends_with(&unit) && begun.elapsed() < MOVE_WAIT {
        std::thread::sleep(RETRY);
    }
    current().filter(|directory| is_exclusive(directory))
}

/// A process may move only below a common ancestor that its user owns, so one of a login session needs a scope first.
pub fn join(directory: &Path) -> io::Result<()> {
    let members = directory.join(LEAF).join("cgroup.procs");
    if fs::write(&members, "0").is_ok() {
        return Ok(());
    }
    obtain();
    fs::write(&members, "0").map_err(|error| {
        io::Error::other(format!("join the cgroup of the running pods: {error}; log in directly, not by su or sudo -u"))
    })
}
