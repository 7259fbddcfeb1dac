//! Repairs the records of an earlier server at startup, before containers are adopted.
//!
//! The data directory may have been moved, copied or restored in the meantime, even while containers were running, and
//! a power failure may have damaged the most recent files.
//! Guarantees: afterwards every record refers only to paths of this cluster and this directory, so a copy neither
//! adopts nor ends the containers of its original. A damaged record costs its container a restart, but never prevents
//! the node from starting.
//!
//! Volumes are found by name. A provisioned volume that is missing is an error, and never becomes a new directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_node::action::ContainerRef;

use crate::container::seccomp;
use crate::record::{self, ContainerRecord, ExitRecord, RunningRecord, SandboxRecord, ShimSpec};
use crate::{Host, mount};

/// Files of a pod that are rewritten when needed; only directories of the same name are in the way.
const REWRITTEN: [&str; 4] = ["hosts", "hostname", "resolv.conf", "volumes.json"];

impl Host {
    pub(super) fn recover_records(&self) -> io::Result<()> {
        for pod in record::names_in(&self.paths.sandboxes())? {
            self.recover_sandbox(&pod)?;
            for name in record::names_in(&self.paths.sandbox(&pod).join("containers"))? {
                record::remove_if_directory(&self.paths.containers(&pod, &name).join("lock"))?;
                self.end_orphans(&pod, &name)?;
                let attempts = record::names_in(&self.paths.containers(&pod, &name))?;
                let mut attempts: Vec<u32> = attempts.iter().filter_map(|attempt| attempt.parse().ok()).collect();
                attempts.sort_unstable();
                for attempt in &attempts {
                    let key = ContainerRef { pod: pod.clone(), name: name.clone(), attempt: *attempt };
                    self.recover_container(&key, attempts.last() == Some(attempt))?;
                }
            }
        }
        Ok(())
    }

    fn recover_sandbox(&self, pod: &str) -> io::Result<()> {
        let dir = self.paths.sandbox(pod);
        REWRITTEN.iter().try_for_each(|name| record::remove_if_directory(&dir.join(name)))?;
        let path = dir.join("sandbox.json");
        record::remove_if_damaged::<SandboxRecord>(&path)?;
        let Some(mut record) = record::read::<SandboxRecord>(&path)? else { return Ok(()) };
        let Some(recorded) = record.netns.take() else { return Ok(()) };
        let found = self.network_namespace(pod)?;
        // A pod without its network namespace gets a new sandbox.
        let is_ready = record.ready && found.is_some();
        let own = found.unwrap_or_else(|| self.paths.network_pins().join(pod));
        if own != recorded || is_ready != record.ready {
            record.netns = Some(own);
            record.ready = is_ready;
            // On a disk that has become read-only it must still be possible to stop what runs.
            match record::write_durably(&path, &record) {
                Err(e) if e.kind() != io::ErrorKind::ReadOnlyFilesystem => return Err(e),
                _ => {}
            }
        }
        Ok(())
    }

    /// Where the pod's network namespace is pinned, if it is. Moves pins of earlier releases, which had them in the
    /// cluster's data directory, where they got in the way of copying it.
    fn network_namespace(&self, pod: &str) -> io::Result<Option<PathBuf>> {
        let pins = self.paths.network_pins();
        let pin = pins.join(pod);
        if let Some(earlier) = self.paths.earlier_network_pins().map(|pins| pins.join(pod))
            && mount::is_mount_point(&earlier)?
        {
            if !pins.is_dir() {
                return Ok(Some(earlier));
            }
            if !mount::is_mount_point(&pin)? {
                fs::write(&pin, "")?;
                rustix::mount::mount_bind(&earlier, &pin)?;
            }
            mount::unmount(&earlier)?;
            fs::remove_file(&earlier)?;
        }
        // Without a cluster network the pod has a namespace of its own.
        let places = [pin, self.paths.pod_run(pod).join("ns/net")];
        Ok(places.into_iter().find(|place| mount::is_mount_point(place).unwrap_or(false)))
    }

    fn recover_container(&self, key: &ContainerRef, is_newest: bool) -> io::Result<()> {
        let dir = self.paths.container(key);
        let path = dir.join("container.json");
        record::remove_if_damaged::<RunningRecord>(&dir.join("running.json"))?;
        record::remove_if_damaged::<ExitRecord>(&dir.join("exit.json"))?;
        record::remove_if_damaged::<ContainerRecord>(&path)?;
        let Some(mut record) = record::read::<ContainerRecord>(&path)? else {
            if is_newest {
                // It may still be running, and without a record nobody could stop it.
                self.cgroups.kill_all(&self.container_group(key))?;
            }
            mount::unmount(&self.paths.rootfs(key))?;
            return record::remove_all(&dir);
        };
        let own = self.own_paths(key, &record.shim);
        if own != record.shim {
            record.shim = own;
            record::write_durably(&path, &record)?;
        }
        self.upgrade_config(key);
        self.recover_bundle(key, &record.id)
    }

    /// Each exec has libcontainer check the container's `config.json` again. This removes what earlier releases wrote
    /// there and today's libcontainer refuses, so that the probes of running containers go on.
    fn upgrade_config(&self, key: &ContainerRef) {
        let path = self.paths.container(key).join("config.json");
        let Some(written) = record::read::<Value>(&path).unwrap_or_default() else { return };
        let mut config = written.clone();
        if let Some(profile) = config.pointer_mut("/linux/seccomp") {
            seccomp::remove_unused_errnos(profile);
        }
        if self.cgroups.are_imitated
            && let Some(cgroup) = config.pointer_mut("/linux/cgroupsPath")
        {
            *cgroup = Value::Null;
        }
        if config != written {
            // The node has to start on a full disk, too. An exec then reports the refusal.
            let _ = record::write(&path, &config);
        }
    }

    /// The same paths and cgroup, but below the directories and the cgroup of this cluster.
    fn own_paths(&self, key: &ContainerRef, recorded: &ShimSpec) -> ShimSpec {
        ShimSpec {
            libcontainer_root: self.paths.libcontainer(),
            socket: moved(&recorded.socket, 2, &self.paths.run),
            cgroup: self.container_group(key),
            log: moved(&recorded.log, 4, &self.paths.data),
            ..recorded.clone()
        }
    }

    /// Updates the paths that libcontainer recorded when the container was started: exec reads the bundle's path there,
    /// and the root file system's in the bundle.
    fn recover_bundle(&self, key: &ContainerRef, id: &str) -> io::Result<()> {
        let state = self.paths.libcontainer().join(id).join("state.json");
        // If it is damaged, the exec that needs it reports that.
        let Some(mut joined) = record::read::<Value>(&state).unwrap_or_default() else { return Ok(()) };
        let dir = self.paths.container(key).canonicalize()?;
        if joined["bundle"].as_str().map(Path::new) == Some(dir.as_path()) {
            return Ok(());
        }
        let config = dir.join("config.json");
        if let Some(mut started) = record::read::<Value>(&config).unwrap_or_default() {
            started["root"]["path"] = json!(dir.join("rootfs").display().to_string());
            record::write(&config, &started)?;
        }
        joined["bundle"] = json!(dir.display().to_string());
        record::write(&state, &joined)
    }
}

/// Replaces all but the last `parts` components of a path by another directory.
fn moved(path: &Path, parts: usize, directory: &Path) -> PathBuf {
    let above = path.ancestors().nth(parts).unwrap_or(Path::new(""));
    directory.join(path.strip_prefix(above).unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_path_keeps_its_last_components() {
        let log = Path::new("/old/nodes/n/pods/ns_p_uid/main/0.log");
        assert_eq!(moved(log, 4, Path::new("/new")), Path::new("/new/pods/ns_p_uid/main/0.log"));
        assert_eq!(moved(Path::new("/run/stead/a/s/1f"), 2, Path::new("/run/stead/b")), Path::new("/run/stead/b/s/1f"));
    }
}
