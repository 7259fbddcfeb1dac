//! The server's part of `stead backup`: everything that a backup has, at one moment, in a directory that the command archives and removes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use stead_host::Host;
use stead_json::{Value, json};

use crate::Server;
use crate::config::Config;
use crate::plane_thread::PlaneHandle;
use crate::store::exported;
use crate::task;

/// The directories of unfinished backups begin with this.
const PREFIX: &str = "backup-";
/// The cluster's keys in the data directory.
const KEYS: &str = "pki";

/// Prepares a backup. `volumes`: with the contents of all volumes.
///
/// # Errors
/// When something cannot be copied. Nothing is left of the attempt.
pub async fn prepare(server: &Server, volumes: bool) -> Result<Value, String> {
    let hosts = server.hosts.get().cloned().unwrap_or_default();
    if let Some(servers) = server.servers.get() {
        servers.catch_up().await.map_err(|status| status.message)?;
    }
    let plane = server.plane.clone();
    let data_dir = server.admin.data_dir.get().cloned().ok_or("the server is still starting")?;
    let work = move || {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let name = format!("{PREFIX}{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let directory = data_dir.join(name);
        let hosts = if volumes { hosts } else { BTreeMap::new() };
        copy(&plane, &hosts, &data_dir, &directory).inspect_err(|_| drop(fs::remove_dir_all(&directory)))
    };
    match task::spawn_blocking(work).await {
        Ok(outcome) => outcome.map_err(|error| format!("{error:#}")),
        Err(error) => Err(error.to_string()),
    }
}

fn copy(plane: &PlaneHandle, hosts: &BTreeMap<String, Arc<Host>>, data_dir: &Path, to: &Path) -> Result<Value> {
    crate::files::make_dirs(to, 0o700).with_context(|| format!("make {}", to.display()))?;
    let mut copies = Vec::new();
    for (name, host) in hosts {
        let volumes = to.join("nodes").join(name).join("volumes");
        crate::files::make_dirs(&volumes, 0o755)?;
        copies.push(host.copy_volumes(&volumes).with_context(|| format!("copy the volumes of {name}"))?);
    }
    // Objects and volumes are of the same moment, while nobody writes to a volume.
    let begin = Instant::now();
    let paused = hosts.values().map(|host| host.pause_users_of_volumes()).collect::<std::io::Result<Vec<_>>>()?;
    copies.iter_mut().try_for_each(stead_host::VolumeCopies::settle)?;
    let snapshot = plane.head().store.snapshot.clone();
    drop(paused);
    let paused = begin.elapsed();
    let (mut volumes, mut bytes) = (0, 0);
    for copy in copies {
        let (count, length) = copy.finish()?;
        (volumes, bytes) = (volumes + count, bytes + length);
    }
    let objects = exported::write(to, &snapshot)?;
    // A backup has its objects, so it is restored as a single server.
    let config = Config::read(data_dir)?.context("the cluster's settings are missing")?;
    Config { etcd: None, ..config }.save(to).context("copy the cluster's settings")?;
    copy_keys(&data_dir.join(KEYS), &to.join(KEYS)).context("copy the cluster's keys")?;
    Ok(json!({"directory": to, "objects": objects, "volumes": volumes, "volumeBytes": bytes,
        "pausedMilliseconds": u64::try_from(paused.as_millis()).unwrap_or(u64::MAX), "revision": snapshot.revision()}))
}

fn copy_keys(from: &Path, to: &Path) -> Result<()> {
    crate::files::make_dirs(to, 0o700)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_keys(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Removes what backups have left that were cut short.
pub fn forget_unfinished(data_dir: &Path) {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let left: Vec<PathBuf> = entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
        .map(|entry| entry.path())
        .collect();
    for directory in left {
        if let Err(error) = fs::remove_dir_all(&directory) {
            tracing::warn!("remove {}, which is left of a backup: {error}", directory.display());
        }
    }
}
