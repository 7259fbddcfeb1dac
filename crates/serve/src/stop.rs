//! Stops or deletes a cluster without a running server.
//!
//! Guarantees: containers are stopped as by `stead down` (hooks, signals, grace periods, order), because the same
//! agents do it with the same store. Only if that fails (the store cannot be read, the disk is full) are they stopped
//! without their pods' hooks.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_io::logging::warn;
use stead_store_disk::disk;

use crate::config::{Config, DESCRIPTION};
use crate::down::Containers;
use crate::node;
use crate::nodes::Nodes;
use crate::plane_parts::{PlaneParts, open_plane};
use crate::process::{new_runtime, take_lock};
use crate::server::new_server;

/// Removes everything of the cluster from the machine except for its files. Returns false if there was nothing.
pub fn stop(dir: &Path, within: Option<Duration>) -> Result<bool> {
    let _lock = lock(dir)?;
    let had_remains = stop_remains(dir, within)?;
    match stead_host::xfs_disk::unmount(dir) {
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
            warn(format_args!("the disk of the volumes is flushed, but stays mounted because a program uses it"));
        }
        outcome => outcome.context("flush and unmount the disk of the volumes")?,
    }
    Ok(had_remains)
}

fn stop_remains(dir: &Path, within: Option<Duration>) -> Result<bool> {
    let Some(config) = Config::load(dir)?.filter(crate::config::has_remains) else { return Ok(false) };
    // A machine that has joined stores no pods, nor does a server on etcd.
    if config.joined.is_none()
        && config.etcd.is_none()
        && let Err(error) = in_order(dir, &config, Containers::Stop { within })
    {
        warn(format_args!("{error:#}; what still runs is stopped without its pods' hooks"));
    }
    node::sweep(dir)?;
    Ok(true)
}

/// Takes the server's lock. This must also work on a read-only disk.
fn lock(dir: &Path) -> Result<File> {
    match take_lock(dir) {
        Err(error) if disk::is_read_only(&error) => {
            let lock = File::open(dir.join("lock")).context("open the cluster's lock")?;
            lock.try_lock().context("the cluster's server is running")?;
            Ok(lock)
        }
        lock => lock,
    }
}

fn in_order(dir: &Path, config: &Config, containers: Containers) -> Result<()> {
    let parts = PlaneParts::open(dir, config)?;
    let (plane, thread) = open_plane(config, &parts)?;
    let runtime = new_runtime()?;
    let (server, _down) =
        new_server(crate::Role::Single, &plane, &parts.keys.pki, parts.front_proxy, "", Instant::now(), None);
    crate::remote_effects::start(&server, runtime.handle());
    let stopped = Nodes::start(&server, config, dir, runtime.handle(), Some(containers))
        .and_then(|mut nodes| nodes.stop(containers));
    plane.stop();
    let _ = thread.join();
    stopped
}

/// Removes everything of a cluster that is down: containers, network, files.
pub fn forget(dir: &Path) -> Result<()> {
    let _lock = lock(dir)?;
    // A disk that is not connected keeps its data.
    let _ = stead_host::xfs_disk::mount(dir);
    node::forget(dir)?;
    stead_host::named_disks::wipe(dir).context("delete the volumes on the named disks")?;
    stead_host::xfs_disk::remove(dir).context("remove the disk of the volumes")?;
    remove(dir)
}

/// Deletes as much as possible. The files that identify the cluster are deleted last, so that an interrupted deletion
/// can be repeated; those that a start needs are deleted first. What is mounted below the directory stays.
fn remove(dir: &Path) -> Result<()> {
    let description = dir.join(DESCRIPTION);
    let parts = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut parts: Vec<_> = parts.with_context(|| format!("read {}", dir.display()))?;
    parts.retain(|part| *part != description);
    let witness = disk::witness_path(&dir.join("store"));
    parts.sort_by_key(|part| *part != witness);
    let mut kept = Vec::new();
    for part in parts {
        let is_dir = part.is_dir() && !part.is_symlink();
        let removed = if is_dir { stead_io::tree::remove(&part) } else { fs::remove_file(&part) };
        kept.extend(removed.err().map(|error| format!("{} ({error})", part.display())));
    }
    if !kept.is_empty() {
        bail!("nothing of the cluster runs any more, but these could not be removed: {}", kept.join(", "));
    }
    stead_io::tree::empty(dir).with_context(|| format!("empty {}", dir.display()))?;
    match stead_io::tree::remove(dir) {
        // The directory is a mount point. It is empty now, and stays.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(()),
        removed => removed.with_context(|| format!("remove {}", dir.display())),
    }
}
