//! Shows the volumes of pods below `/var/lib/kubelet/pods`, where agents such as Velero's read and write their files.
//!
//! A node makes these mounts only once a pod has asked for the kubelet's directory. Mount points are removed with
//! `rmdir` alone, so a mount that stays never costs data.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use crate::{Host, mount, record};

/// On the pod's tmpfs: the source of each mount, by its path below `volumes`.
const RECORD: &str = "kubelet-paths.json";
const OF_DRIVERS: &str = "kubernetes.io~csi";

impl Host {
    /// Sets up the kubelet's directory, with its sockets and the pods that run already.
    pub(crate) fn open_kubelet_directory(&self) -> io::Result<()> {
        self.csi.start()?;
        self.device_plugins.start()?;
        for uid in record::names_in(&self.paths.pods_run())? {
            self.show_volumes(&uid);
        }
        Ok(())
    }

    pub(super) fn note_kubelet_paths(&self, uid: &str, sources: &BTreeMap<&String, PathBuf>) -> io::Result<()> {
        record::write(&self.paths.pod_run(uid).join(RECORD), sources)?;
        self.show_volumes(uid);
        Ok(())
    }

    /// A failure does not keep the pod itself from its volumes.
    fn show_volumes(&self, uid: &str) {
        if self.csi.is_started()
            && let Err(error) = self.mount_for_agents(uid)
        {
            tracing::warn!("the volumes of pod {uid} are missing in the kubelet's directory: {error}");
        }
    }

    fn mount_for_agents(&self, uid: &str) -> io::Result<()> {
        let _turn = self.locks.lock(&format!("kubelet {uid}"));
        let sources: Option<BTreeMap<String, PathBuf>> = record::read(&self.paths.pod_run(uid).join(RECORD))?;
        let Some(sources) = sources else { return Ok(()) };
        let volumes = self.kubelet_volumes(uid);
        fs::create_dir_all(&volumes)?;
        for (path, source) in sources {
            let target = volumes.join(path);
            if !mount::is_mount_point(&target)? {
                fs::create_dir_all(&target)?;
                // An empty directory would pass for an empty volume in a backup.
                rustix::mount::mount_bind(&source, &target).inspect_err(|_| drop(fs::remove_dir(&target)))?;
            }
        }
        Ok(())
    }

    /// Removing a mount point also detaches it in containers to which unmounts do not propagate.
    pub(crate) fn hide_volumes(&self, uid: &str) -> io::Result<()> {
        let _turn = self.locks.lock(&format!("kubelet {uid}"));
        record::remove_file(&self.paths.pod_run(uid).join(RECORD))?;
        let volumes = self.kubelet_volumes(uid);
        for plugin in record::names_in(&volumes)?.iter().filter(|plugin| *plugin != OF_DRIVERS) {
            let plugin = volumes.join(plugin);
            for name in record::names_in(&plugin)? {
                mount::unmount(&plugin.join(&name))?;
                let _ = fs::remove_dir(plugin.join(&name));
            }
            let _ = fs::remove_dir(plugin);
        }
        for directory in volumes.ancestors().take(2) {
            let _ = fs::remove_dir(directory);
        }
        Ok(())
    }

    fn kubelet_volumes(&self, uid: &str) -> PathBuf {
        self.paths.kubelet().join("pods").join(uid).join("volumes")
    }
}
