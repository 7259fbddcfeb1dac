//! The duties of an init process: in the container image before a cluster starts, and for the command of `stead run`.

use std::{fs, io};

use rustix::mount::{MountFlags, MountPropagationFlags};

use crate::cgroup::Cgroups;

pub fn prepare_container() -> io::Result<()> {
    // A container keeps its files over a restart, and a machine does not keep these.
    let run = crate::run_dir("");
    fs::create_dir_all(&run)?;
    rustix::mount::mount("tmpfs", &run, "tmpfs", MountFlags::empty(), c"mode=755")?;
    rustix::mount::mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)?;
    // On v2, a cgroup with processes cannot hand its controllers to those below it.
    let cgroups = Cgroups::detect()?;
    if cgroups.is_v2 && fs::read_to_string("/proc/self/cgroup")?.trim() == "0::/" {
        cgroups.join("init")?;
    }
    Ok(())
}

/// Kills all descendants of this process, which has to be a subreaper.
pub fn kill_descendants() -> io::Result<()> {
    use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};
    loop {
        let mut children = crate::cgroup::imitation::all_processes()?;
        children.retain(|one| Pid::from_raw(one.parent) == Some(getpid()));
        let pids = children.iter().filter_map(|child| Pid::from_raw(child.pid));
        let killed: Vec<Pid> = pids.filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).collect();
        if killed.is_empty() {
            return Ok(());
        }
        for pid in killed {
            waitpid(Some(pid), WaitOptions::empty())?;
        }
    }
}
