//! What sets the namespaces of a sandbox apart: they have no uplink, root has them too, and they end with the process
//! that holds [`WARDEN_LOCK`].

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use stead_io::user;
use stead_node::action::Resources;

use crate::cgroup::Cgroups;
use crate::mount::{self, loop_device};
use crate::record::names_in;

pub const WARDEN_LOCK: &str = "run/warden.lock";
/// In the run directory, inside.
pub(super) const MARK: &str = ".sealed";
const ON_VOLUME_DISK: &str = "volume-disk/.sandbox";
/// A quarter of what the cluster beside it has. It counts only while both want the processors.
const CPU_SHARES: u64 = 256;

/// Whether this process runs in a sandbox.
pub fn is_inside() -> bool {
    crate::run_dir(MARK).exists()
}

pub fn shares_extents(parent: &Path) -> bool {
    mount::is_mount_point(&parent.join("volume-disk")).unwrap_or(false)
}

/// Where a data directory has its sandboxes: beside the volumes, so that copies can share their extents.
pub fn home(parent: &Path) -> PathBuf {
    parent.join(if shares_extents(parent) { ON_VOLUME_DISK } else { "sandbox" })
}

pub fn parent_of(sandbox: &Path) -> &Path {
    let is_on_disk = sandbox.parent().is_some_and(|home| home.ends_with(ON_VOLUME_DISK));
    sandbox.ancestors().nth(if is_on_disk { 3 } else { 2 }).unwrap_or(sandbox)
}

pub fn all(parent: &Path) -> Vec<PathBuf> {
    let home = home(parent);
    names_in(&home).unwrap_or_default().iter().map(|name| home.join(name)).collect()
}

/// Each process that looks after a sandbox shares the lock of its directory.
pub fn is_abandoned(sandbox: &Path) -> bool {
    // A new sandbox is locked before the lock of the home is free again.
    let home = File::open(sandbox.join("..")).and_then(|home| home.lock().map(|()| home));
    home.is_ok() && File::open(sandbox).is_ok_and(|directory| directory.try_lock().is_ok())
}

/// For the keeper, whose exit has the kernel kill all that runs inside.
pub(super) fn end_with_warden(sandbox: &Path) -> ! {
    let _ = File::open(sandbox.join(WARDEN_LOCK)).and_then(|lock| lock.lock_shared());
    let _ = loop_device::detach_below(sandbox);
    crate::sys::exit_now(0)
}

/// The copies of the original's mounts would keep its devices and its pods' networks in use.
pub(super) fn drop_foreign_mounts(sandbox: &Path) -> io::Result<()> {
    for place in [crate::run_dir(""), parent_of(sandbox).join("nodes")] {
        for point in mount::mounts_below(&place).unwrap_or_default() {
            // An ordinary user cannot unmount what root has mounted.
            mount::unmount(&point).or_else(|error| if user::is_root() { Err(error) } else { Ok(()) })?;
        }
    }
    Ok(())
}

/// Has the pods of a sandbox come after those of the original. An ordinary user has no common cgroup for that.
pub fn lower_priority(cluster_id: &str) -> io::Result<()> {
    let cgroups = Cgroups::detect()?;
    if !user::is_root() || !cgroups.has("cpu") {
        return Ok(());
    }
    cgroups.ensure(&format!("/stead-{cluster_id}"), &Resources { cpu_shares: Some(CPU_SHARES), ..Resources::default() })
}

/// Removes what the kernel does not remove with the namespaces.
pub fn remove_remains(sandbox: &Path, cluster_id: Option<&str>) -> io::Result<()> {
    if let Ok(keeper) = File::open(sandbox.join("run/keeper.lock")) {
        keeper.lock()?;
    }
    if let Some(id) = cluster_id.filter(|_| user::is_root()) {
        let cgroups = Cgroups::detect()?;
        cgroups.kill_all(&format!("/stead-{id}"))?;
        cgroups.remove(&format!("/stead-{id}"))?;
        loop_device::detach_below(sandbox)?;
    }
    Ok(())
}

/// A line of `/proc/meminfo`, in bytes.
pub fn memory(field: &str) -> io::Result<u64> {
    let text = fs::read_to_string("/proc/meminfo")?;
    let amount = text.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse::<u64>().ok());
    Ok(amount.ok_or(io::ErrorKind::InvalidData)? << 10)
}
