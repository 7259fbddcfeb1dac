//! Ends containers that still run from another data directory under this cluster's name. They exist if somebody
//! restored a backup while containers were running.
//!
//! Guarantees: such a container is never adopted as the one that the backup lists as running, because it would keep
//! writing to the volumes of the old data directory. A shim holds the lock in the data directory that it runs from
//! (`container.rs`), also after that directory was moved.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::FlockOperation;

use crate::{Host, mount};

/// How long a shim may take to handle the exit of its container.
const SHIM_EXIT_WAIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(10);

impl Host {
    /// Kills the processes of a container's name, unless they run from this data directory.
    pub(super) fn end_orphans(&self, pod: &str, name: &str) -> io::Result<()> {
        let group = self.pod_group(pod);
        let is_there = self.cgroups.children(&group).iter().any(|child| child == name);
        if !is_there || is_held(&self.paths.containers(pod, name)) {
            return Ok(());
        }
        self.cgroups.kill_all(&format!("{group}/{name}"))?;
        unmount_roots(pod)
    }
}

/// Unmounts the root file systems of a pod's containers wherever no shim uses them any more, so that their directories
/// can be removed.
pub(super) fn unmount_roots(pod: &str) -> io::Result<()> {
    let containers = Path::new("sandboxes").join(pod).join("containers");
    let until = Instant::now() + SHIM_EXIT_WAIT;
    for root in mount::mounts_below(Path::new("/"))? {
        // …/containers/NAME/ATTEMPT/rootfs
        let Some(container) = root.ancestors().nth(2) else { continue };
        if !container.parent().is_some_and(|parent| parent.ends_with(&containers)) {
            continue;
        }
        while is_held(container) && Instant::now() < until {
            std::thread::sleep(PAUSE);
        }
        if !is_held(container) {
            mount::unmount(&root)?;
        }
    }
    Ok(())
}

/// Whether a shim runs from this container's directory.
fn is_held(container: &Path) -> bool {
    let lock = File::open(container.join("lock"));
    lock.is_ok_and(|lock| {
        let taken = rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive);
        taken == Err(rustix::io::Errno::WOULDBLOCK)
    })
}
