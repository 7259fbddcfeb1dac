//! Gives a cluster's mount namespace the places that a node writes to. All other files are the machine's.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use rustix::mount::{MountFlags, MountPropagationFlags, mount_change, mount_remount};

use super::{delegation, uplink};
use crate::cgroup::{self, Cgroups};
use crate::mount::{DirFd, attach, open_tree};

const PLAIN: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC);
const RESOLV_CONF: &str = "/etc/resolv.conf";

fn mount(kind: &str, target: &str, options: &std::ffi::CStr) -> io::Result<()> {
    rustix::mount::mount(kind, target, kind, PLAIN, options)
        .map_err(|error| io::Error::other(format!("mount {kind} at {target}: {error}")))
}

/// The calling thread has to be in the cluster's network namespace, which `/sys` then shows.
pub fn prepare(has_cgroup: bool) -> io::Result<()> {
    let resolver = crate::network::resolver::of_node()?;
    // In a shell of `stead ssh`, these mounts would otherwise cover those of that shell's cluster.
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    mount("proc", "/proc", c"")?;
    mount("sysfs", "/sys", c"")?;
    mount("cgroup2", cgroup::ROOT, c"")?;
    if has_cgroup {
        Cgroups::detect()?.join(delegation::LEAF)?;
    } else {
        mount_remount(cgroup::ROOT, PLAIN | MountFlags::BIND | MountFlags::RDONLY, "")?;
    }
    replace_run()?;
    if Path::new("/var/log").is_dir() {
        // On so small a file system the node keeps only links to the logs.
        mount("tmpfs", "/var/log", c"mode=755,size=64m")?;
    }
    if fs::symlink_metadata(RESOLV_CONF).is_ok() {
        let own = crate::run_dir(".resolv.conf");
        fs::write(&own, uplink::resolv_conf(&resolver))?;
        // This covers a symbolic link itself, whose target the machine replaces often.
        attach(&open_tree(&own, false)?, RESOLV_CONF.as_ref())?;
    }
    Ok(mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)?)
}

/// Mounts a writable `/run` that still shows the machine's entries, such as removable disks.
fn replace_run() -> io::Result<()> {
    let covered = DirFd::open("/run".as_ref())?;
    mount("tmpfs", "/run", c"mode=755")?;
    fs::create_dir(crate::run_dir(""))?;
    for entry in fs::read_dir(covered.path())?.flatten().filter(|entry| entry.file_name() != "stead") {
        // An entry may go meanwhile.
        let _ = show(&entry, &Path::new("/run").join(entry.file_name()));
    }
    Ok(())
}

fn show(entry: &fs::DirEntry, place: &Path) -> io::Result<()> {
    let kind = entry.file_type()?;
    if kind.is_symlink() {
        return symlink(fs::read_link(entry.path())?, place);
    }
    let tree = open_tree(&entry.path(), true)?;
    if kind.is_dir() {
        fs::create_dir(place)?
    } else {
        fs::write(place, "")?
    }
    attach(&tree, place)
}
