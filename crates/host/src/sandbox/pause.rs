//! The first process of a pod's shared PID namespace: it reaps zombies and exits with the pod.
//!
//! Guarantees: it has access to no files at all, because containers can see it, and with CAP_SYS_PTRACE also look into
//! it.
//! Upstream: the pause container, whose image contains only its own program.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use rustix::mount::MountFlags;

use crate::cgroup::Cgroups;
use crate::sys::{self, Fork};

/// `stead shim hold PIN GROUP`: creates the PID namespace and pins it at `pin`.
pub fn hold(pin: &Path, group: &str) -> io::Result<()> {
    let cgroups = Cgroups::detect()?;
    cgroups.join(group)?;
    if let Some(group) = cgroups.imitation(group) {
        sys::unshare(libc::CLONE_NEWCGROUP)?;
        crate::cgroup::imitation::pin(&group, rustix::process::getpid())?;
    }
    sys::close_from(3);
    rustix::process::setsid()?;
    // Applies only to child processes: the next one becomes the first process of the namespace.
    sys::unshare(libc::CLONE_NEWPID)?;
    start_reaper()?;
    rustix::mount::mount_bind("/proc/self/ns/pid_for_children", pin)?;
    Ok(())
}

/// Forks the process that reaps zombies, and returns once that has no access to files any more.
pub fn start_reaper() -> io::Result<()> {
    let (mut ready, mut done) = io::pipe()?;
    if let Fork::Parent(_) = sys::fork_single_threaded()? {
        drop(done);
        let died = |_| io::Error::other("the first process of the pod's process namespace ended");
        return ready.read_exact(&mut [0]).map_err(died);
    }
    drop(ready);
    let null = File::options().read(true).write(true).open("/dev/null")?;
    leave_file_systems()?;
    rustix::stdio::dup2_stdin(&null)?;
    rustix::stdio::dup2_stdout(&null)?;
    rustix::stdio::dup2_stderr(&null)?;
    done.write_all(b".")?;
    drop((null, done));
    sys::reap_for_ever()
}

/// Moves to a mount namespace that contains a single empty directory.
fn leave_file_systems() -> io::Result<()> {
    sys::unshare(libc::CLONE_NEWNS)?;
    crate::mount::enter_empty_root()?;
    Ok(rustix::mount::mount_remount("/", MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV, "")?)
}
