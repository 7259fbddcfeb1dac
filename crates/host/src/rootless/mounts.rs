//! Gives a cluster's mount namespace the places that a node writes to. All other files are the machine's.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};

use rustix::mount::{MountFlags, MountPropagationFlags, mount_change, mount_remount};

use super::{delegation, sealed, uplink};
use crate::cgroup::{self, Cgroups};
use crate::mount::{DirFd, attach, open_tree};

const PLAIN: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV).union(MountFlags::NOEXEC);
const RESOLV_CONF: &str = "/etc/resolv.conf";

fn mount(kind: &str, target: &str, options: &std::ffi::CStr) -> io::Result<()> {
    rustix::mount::mount(kind, target, kind, PLAIN, options)
        .map_err(|error| io::Error::other(format!("mount {kind} at {target}: {error}")))
}

/// The calling thread has to be in the cluster's network namespace, which `/sys` then shows.
pub fn prepare(has_cgroup: bool, sandbox: Option<&Path>) -> io::Result<()> {
    // The machine's search domains would only make lookups in a sandbox fail.
    let resolver = if sandbox.is_some() { String::new() } else { crate::network::resolver::of_node()? };
    // In a shell of `stead ssh`, these mounts would otherwise cover those of that shell's cluster.
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    sandbox.map_or(Ok(()), sealed::drop_foreign_mounts)?;
    mount("proc", "/proc", c"")?;
    replace_sys(has_cgroup)?;
    replace_run(sandbox)?;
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

fn replace_sys(has_cgroup: bool) -> io::Result<()> {
    let of_machine = stead_io::user::is_root().then(|| open_tree(cgroup::ROOT.as_ref(), true)).transpose()?;
    mount("sysfs", "/sys", c"")?;
    if let Some(cgroups) = of_machine {
        return attach(&cgroups, cgroup::ROOT.as_ref());
    }
    mount("cgroup2", cgroup::ROOT, c"")?;
    if has_cgroup {
        return Cgroups::detect()?.join(delegation::LEAF);
    }
    Ok(mount_remount(cgroup::ROOT, PLAIN | MountFlags::BIND | MountFlags::RDONLY, "")?)
}

/// Mounts a writable `/run` that still shows the machine's entries, such as removable disks. A sandbox does not
/// get the sockets of the machine's services, such as its firewall.
fn replace_run(sandbox: Option<&Path>) -> io::Result<()> {
    let covered = DirFd::open("/run".as_ref())?;
    mount("tmpfs", "/run", c"mode=755")?;
    fs::create_dir(crate::run_dir(""))?;
    if sandbox.is_some() {
        fs::write(crate::run_dir(sealed::MARK), "")?;
    }
    for entry in fs::read_dir(covered.path())?.flatten().filter(|entry| entry.file_name() != "stead") {
        let place = Path::new("/run").join(entry.file_name());
        if sandbox.is_none_or(|sandbox| sandbox.starts_with(&place)) {
            // An entry may go meanwhile.
            let _ = show(&entry, &place);
        }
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
