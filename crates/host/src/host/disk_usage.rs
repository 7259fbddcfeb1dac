//! Measures the disk usage of pods, and frees the disk space of evicted ones.
//!
//! Only what is deleted with the pod counts: writable layers, logs and emptyDir volumes on disk. What cannot be read
//! counts as empty.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::{fs, io};

use stead_file_tree::usage::{DiskUsage, usage_below, usage_of_directory};
use stead_node::action::{ContainerRef, Observation, PodDisk, PodUid, Reason};

use crate::Host;
use crate::host::Fault;
use crate::record::{check_name, names_in, remove_all};

impl Host {
    pub(crate) fn measure_pods(&self, pods: &[PodUid]) -> BTreeMap<PodUid, PodDisk> {
        pods.iter().map(|uid| (uid.clone(), self.measure(uid).unwrap_or_default())).collect()
    }

    fn measure(&self, uid: &str) -> io::Result<PodDisk> {
        let mut found = PodDisk::default();
        check_name(uid)?;
        let sandbox = self.paths.sandbox(uid);
        let device = fs::metadata(&sandbox)?.dev();
        for name in names_in(&sandbox.join("containers"))? {
            for attempt in names_in(&self.paths.containers(uid, &name))? {
                let Ok(attempt) = attempt.parse() else { continue };
                let key = ContainerRef { pod: uid.to_owned(), name: name.clone(), attempt };
                let mut usage = self.usage_of_layer(&key);
                usage += self.usage_of_log(&key);
                found.inodes += usage.inodes;
                if self.has_ended(&key) {
                    found.ended += usage.bytes;
                } else {
                    found.containers.insert(key.name, usage.bytes);
                }
            }
        }
        let volumes = sandbox.join("volumes");
        for name in names_in(&volumes)? {
            let usage = usage_below(&volumes.join(&name), device);
            found.inodes += usage.inodes;
            found.volumes.insert(name, usage.bytes);
        }
        Ok(found)
    }

    /// What the writable layer of an attempt takes.
    pub fn usage_of_layer(&self, key: &ContainerRef) -> DiskUsage {
        usage_of_directory(&self.paths.container(key).join("upper")).unwrap_or_default()
    }

    /// Whether a container has written a file into its own layer, outside of the places for passing files.
    pub fn has_written_files(&self, key: &ContainerRef) -> bool {
        let upper = self.paths.container(key).join("upper");
        let passing = ["tmp", "run", "etc", "var/tmp", "var/run", "var/log", "var/cache"].map(|name| upper.join(name));
        let mut left = vec![upper];
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.metadata() {
                    Ok(meta) if meta.is_dir() && !passing.contains(&entry.path()) => left.push(entry.path()),
                    // Mount points are empty, and shells keep their history in hidden files.
                    Ok(meta)
                        if meta.is_file()
                            && meta.len() > 0
                            && !entry.file_name().to_string_lossy().starts_with('.') =>
                    {
                        return true;
                    }
                    _ => {}
                }
            }
        }
        false
    }

    /// What the log of an attempt takes of the node's disk, with its rotated files.
    pub fn usage_of_log(&self, key: &ContainerRef) -> DiskUsage {
        let mut usage = DiskUsage::default();
        if let Some(log) = self.log_path(key)
            && let Ok(directory) = fs::metadata(self.paths.sandboxes())
        {
            for file in crate::log::files::names(&log).unwrap_or_default() {
                usage += usage_below(&file, directory.dev());
            }
        }
        usage
    }

    /// Deletes the writable layers and emptyDir volumes of a stopped pod, which has no running containers and no
    /// mounts.
    pub(crate) fn empty_pod(&self, uid: &str) -> Result<Observation, Fault> {
        let fault = |e: io::Error| Fault { reason: Reason::FailedCleanup, message: format!("empty pod {uid}: {e}") };
        check_name(uid).map_err(fault)?;
        let _pod = self.locks.lock(uid);
        let sandbox = self.paths.sandbox(uid);
        for name in names_in(&sandbox.join("containers")).map_err(fault)? {
            for attempt in names_in(&self.paths.containers(uid, &name)).map_err(fault)? {
                let Ok(attempt) = attempt.parse() else { continue };
                let key = ContainerRef { pod: uid.to_owned(), name: name.clone(), attempt };
                if self.tracked(&key).is_some_and(|known| known.is_running()) {
                    return Err(fault(io::Error::other(format!("container {name} still runs"))));
                }
                remove_all(&self.paths.container(&key).join("upper")).map_err(fault)?;
            }
        }
        remove_all(&sandbox.join("volumes")).map_err(fault)?;
        Ok(Observation::PodEmptied { pod: uid.to_owned() })
    }
}
