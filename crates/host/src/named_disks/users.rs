//! Finds the running pods of a disk without a server, from the records of their containers.
//!
//! A container keeps its mounts when the disk is unmounted or hidden. If the disk's link then led to another copy,
//! backups would read that copy, and the pod would lose its writes at its next start.

use std::collections::BTreeMap;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

use stead_kinds::persistentvolume::disks::disk_of;
use stead_node::volume_store::name_of;

use super::NamedDisk;
use crate::record::{self, ContainerRecord, Paths, SandboxRecord};
use crate::{machine, workspace};

impl NamedDisk {
    /// Fails if a running pod of this machine has mounted a volume with one of these names.
    pub(super) fn require_unused(&self, volumes: &[String]) -> Result<()> {
        let is_meant = |name: &str| disk_of(name) == Some(&self.name) && volumes.iter().any(|one| one == name);
        for node in workspace::node_names(&self.data_dir) {
            let paths = Paths::new(&self.data_dir.join("nodes").join(&node), "", &node);
            for uid in record::names_in(&paths.sandboxes())? {
                let sandbox = paths.sandbox(&uid);
                let places: BTreeMap<String, PathBuf> =
                    record::read(&sandbox.join("volumes.json"))?.unwrap_or_default();
                let mut parts = places.values().flat_map(|place| place.ancestors());
                if parts.any(|part| is_meant(name_of(part)))
                    && has_running_container(&sandbox)?
                    && let Some(pod) = record::read::<SandboxRecord>(&sandbox.join("sandbox.json"))?
                {
                    return Err(Error::other(format!(
                        "pod {}/{} still writes to the disk {} that it has started with, even if that is unmounted, \
                         and other copies lack those writes; stop it first, for example with `stead down`",
                        pod.namespace, pod.name, self.name
                    )));
                }
            }
        }
        Ok(())
    }
}

fn has_running_container(sandbox: &Path) -> Result<bool> {
    let containers = sandbox.join("containers");
    for name in record::names_in(&containers)? {
        for attempt in record::names_in(&containers.join(&name))? {
            let directory = containers.join(&name).join(attempt);
            if !directory.join("exit.json").exists()
                && let Some(container) = record::read::<ContainerRecord>(&directory.join("container.json"))?
                && container.boot_id == machine::boot_id()?
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
