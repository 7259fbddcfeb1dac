//! Has drivers stage, publish, grow, unpublish and unstage volumes.
//!
//! Guarantees: a volume is recorded on disk before its driver is called, and until the driver has undone everything, so
//! a crash leaves no mount that nobody knows of. It is unstaged when its last pod on the node is gone. Nothing here
//! deletes a directory that is not empty.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_node::action::{CsiVolume, Expansion, FsGroup, KUBELET_ROOT, Reason};

use super::messages::{
    AccessMode, CapacityRange, Choice, ExpandRequest, MountVolume, NodeRpc, PublishRequest, StageRequest, VolumeAt,
    VolumeCapability,
};
use super::{Csi, Driver};
use crate::grpc::RpcError;
use crate::host::Fault;
use crate::{mount, record};

/// A volume that may be published for a pod. The paths are as the driver sees them, and the same as the kubelet's.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Publication {
    pub pod: String,
    pub name: String,
    pub driver: String,
    pub handle: String,
    pub is_inline: bool,
    pub target: String,
    staging: String,
}

impl Publication {
    fn of(pod: &str, volume: &CsiVolume) -> Publication {
        let CsiVolume { name, driver, handle, is_inline, .. } = volume.clone();
        let plugin = format!("{KUBELET_ROOT}/plugins/kubernetes.io/csi");
        let (target, staging) = if volume.is_block {
            (format!("{plugin}/volumeDevices/publish/{name}/{pod}"), format!("{plugin}/volumeDevices/staging/{name}"))
        } else {
            let hash = crate::image::sha256(handle.as_bytes());
            (
                format!("{KUBELET_ROOT}/pods/{pod}/volumes/kubernetes.io~csi/{name}/mount"),
                format!("{plugin}/{driver}/{}/globalmount", hash.trim_start_matches("sha256:")),
            )
        };
        Publication { pod: pod.into(), name, driver, handle, is_inline, target, staging }
    }

    fn staging(&self, driver: &Driver) -> Option<String> {
        (!self.is_inline && driver.can(NodeRpc::Stage)).then(|| self.staging.clone())
    }
}

impl Csi {
    /// Mounts a volume for a pod, unless that was done. Returns where it is.
    pub fn publish(&self, pod: &str, volume: &CsiVolume, group: Option<FsGroup>) -> io::Result<PathBuf> {
        let one = Publication::of(pod, volume);
        let _volume = self.locks.lock(&one.staging);
        let (target, round) = (self.translate(&one.target), volume.round.unwrap_or(0).to_string());
        let published = fs::read_to_string(self.marker(&one)).ok();
        if published.as_ref() == Some(&round) {
            return Ok(target);
        }
        let driver = self.driver(&one.driver)?;
        let is_new = !self.state().publications.contains(&one);
        if is_new {
            self.change_record(|all| all.push(one.clone()))?;
        }
        let is_shared = self.others(&one).iter().any(|other| self.marker(other).exists());
        let is_first = published.is_none() && !is_shared;
        let capability = Some(capability(&driver, volume, group));
        // After a clear refusal of the first call there is nothing to undo, and the driver might refuse that as well.
        let refused = |error: RpcError, is_first_call: bool| {
            if is_new
                && is_first_call
                && is_final(&error)
                && let Err(error) = self.forget(&one)
            {
                return error;
            }
            io::Error::other(error)
        };
        let staging = one.staging(&driver);
        if let Some(path) = staging.clone().filter(|_| is_first) {
            fs::create_dir_all(self.translate(&path))?;
            let request = StageRequest {
                volume_id: one.handle.clone(),
                publish_context: volume.publish_context.clone(),
                staging_target_path: path,
                volume_capability: capability.clone(),
                secrets: volume.stage_secrets.clone(),
                volume_context: volume.attributes.clone(),
            };
            driver.call("NodeStageVolume", &request).map_err(|error| refused(error, true))?;
        }
        fs::create_dir_all(target.parent().unwrap_or(&target))?;
        let request = PublishRequest {
            volume_id: one.handle.clone(),
            publish_context: volume.publish_context.clone(),
            staging_target_path: staging.clone().unwrap_or_default(),
            target_path: one.target.clone(),
            volume_capability: capability,
            readonly: volume.read_only,
            secrets: volume.publish_secrets.clone(),
            volume_context: volume.attributes.clone().into_iter().chain(volume.pod_attributes.clone()).collect(),
        };
        driver.call("NodePublishVolume", &request).map_err(|error| refused(error, staging.is_none()))?;
        if let Some(group) =
            group.filter(|_| published.is_none() && volume.may_change_owner && !driver.can(NodeRpc::MountGroup))
        {
            mount::fs_group::apply(&target, group)?;
        }
        fs::write(self.marker(&one), round)?;
        Ok(target)
    }

    /// Grows a published volume.
    pub fn expand(&self, pod: &str, volume: &CsiVolume, expansion: &Expansion) -> Result<(), Fault> {
        let one = Publication::of(pod, volume);
        let _volume = self.locks.lock(&one.staging);
        let fault = |reason, why: String| Fault {
            reason,
            message: format!("MountVolume.NodeExpandVolume failed for volume {:?} : {why}", one.name),
        };
        let driver = self.driver(&one.driver).map_err(|error| fault(Reason::VolumeResizeFailed, error.to_string()))?;
        if !driver.can(NodeRpc::Expand) {
            return Err(fault(Reason::VolumeResizeInfeasible, "the driver cannot expand volumes on the node".into()));
        }
        let request = ExpandRequest {
            volume_id: one.handle.clone(),
            volume_path: one.target.clone(),
            capacity_range: Some(CapacityRange { required_bytes: expansion.bytes }),
            staging_target_path: one.staging(&driver).unwrap_or_default(),
            volume_capability: Some(capability(&driver, volume, None)),
            secrets: expansion.secrets.clone(),
        };
        driver.call("NodeExpandVolume", &request).map_err(|error| match error.code {
            "InvalidArgument" | "OutOfRange" | "NotFound" => fault(Reason::VolumeResizeInfeasible, error.to_string()),
            "FailedPrecondition" => fault(Reason::VolumeResizeInUse, error.to_string()),
            _ => fault(Reason::VolumeResizeFailed, error.to_string()),
        })
    }

    /// Unmounts all volumes of a pod whose containers are gone.
    pub fn unpublish(&self, pod: &str) -> io::Result<()> {
        let own: Vec<Publication> = self.state().publications.iter().filter(|one| one.pod == pod).cloned().collect();
        let named = |one: &Publication| {
            self.tear_down(one).map_err(|error| {
                io::Error::other(format!("UnmountVolume.TearDown failed for volume {:?} : {error}", one.name))
            })
        };
        // One driver's failure does not keep the volumes of others.
        let outcomes: Vec<_> = own.iter().map(named).collect();
        outcomes.into_iter().collect()
    }

    fn tear_down(&self, one: &Publication) -> io::Result<()> {
        let _volume = self.locks.lock(&one.staging);
        let driver = self.driver(&one.driver)?;
        let undo = |method: &str, path: &str| match driver
            .call(method, &VolumeAt { volume_id: one.handle.clone(), path: path.into() })
        {
            // An inline volume is gone once it is unpublished, which may have happened before a crash.
            Err(error) if error.code == "NotFound" && !mount::is_mount_point(&self.translate(path))? => Ok(()),
            outcome => outcome.map_err(io::Error::other),
        };
        undo("NodeUnpublishVolume", &one.target)?;
        if let Some(path) = one.staging(&driver).filter(|_| self.others(one).is_empty()) {
            undo("NodeUnstageVolume", &path)?;
            self.remove_empty(&path, 2);
        }
        self.forget(one)
    }

    fn forget(&self, one: &Publication) -> io::Result<()> {
        // The directory of a block volume's targets, or all that the pod has.
        self.remove_empty(&one.target, if one.target.ends_with("/mount") { 5 } else { 2 });
        self.change_record(|all| all.retain(|other| other != one))
    }

    /// Removes a directory and its parents, so many in all, if they are empty.
    fn remove_empty(&self, path: &str, levels: usize) {
        Path::new(path).ancestors().take(levels).for_each(|directory| drop(fs::remove_dir(self.translate(directory))));
    }

    /// The other publications of the same volume.
    fn others(&self, one: &Publication) -> Vec<Publication> {
        self.state()
            .publications
            .iter()
            .filter(|other| other.staging == one.staging && *other != one)
            .cloned()
            .collect()
    }

    /// The file that says that a volume is published. It is on the pod's tmpfs, so a reboot removes it with the mounts.
    pub(super) fn marker(&self, one: &Publication) -> PathBuf {
        self.host.paths.pod_run(&one.pod).join(crate::image::sha256(one.target.as_bytes()))
    }

    fn change_record(&self, change: impl FnOnce(&mut Vec<Publication>)) -> io::Result<()> {
        let mut state = self.state();
        let mut all = state.publications.clone();
        change(&mut all);
        record::write_durably(&self.record_path(), &all)?;
        state.publications = all;
        drop(state);
        self.report();
        Ok(())
    }
}

/// Whether the driver has certainly stopped working on the call.
fn is_final(error: &RpcError) -> bool {
    !matches!(error.code, "Canceled" | "DeadlineExceeded" | "Unavailable" | "ResourceExhausted" | "Aborted")
}

fn capability(driver: &Driver, volume: &CsiVolume, group: Option<FsGroup>) -> VolumeCapability {
    let mode = match (volume.access_mode.as_str(), driver.can(NodeRpc::SingleNodeMultiWriter)) {
        ("ReadOnlyMany", _) => AccessMode::MultiNodeReaderOnly,
        ("ReadWriteMany", _) => AccessMode::MultiNodeMultiWriter,
        (_, false) => AccessMode::SingleNodeWriter,
        ("ReadWriteOncePod", true) => AccessMode::SingleNodeSingleWriter,
        (_, true) => AccessMode::SingleNodeMultiWriter,
    };
    let group = group.filter(|_| driver.can(NodeRpc::MountGroup)).map(|group| group.gid.to_string());
    let mount = MountVolume {
        fs_type: volume.fs_type.clone(),
        mount_flags: volume.mount_flags.clone(),
        volume_mount_group: group.unwrap_or_default(),
    };
    VolumeCapability {
        block: volume.is_block.then_some(()),
        mount: (!volume.is_block).then_some(mount),
        access_mode: Some(Choice { value: mode as i32 }),
    }
}
