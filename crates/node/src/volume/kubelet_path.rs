//! The directory that the kubelet gives a volume below `pods/UID/volumes`: its plugin, and its name.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Volume};
use stead_store::Snapshot;

use crate::action::VolumeSource;

pub(super) fn of(pod: &Pod, volume: &Volume, source: &VolumeSource, snapshot: &Snapshot) -> Option<String> {
    let plugin = match source {
        VolumeSource::EmptyDir | VolumeSource::Memory { .. } | VolumeSource::HugePages { .. } => "empty-dir",
        VolumeSource::Directory { .. } | VolumeSource::Local(_) => "local-volume",
        VolumeSource::Nfs(_) => "nfs",
        VolumeSource::Files { .. } if volume.config_map.is_some() => "configmap",
        VolumeSource::Files { .. } if volume.secret.is_some() => "secret",
        VolumeSource::Files { .. } if volume.downward_api.is_some() => "downward-api",
        VolumeSource::Files { .. } => "projected",
        VolumeSource::HostPath { .. }
        | VolumeSource::Disk { .. }
        | VolumeSource::Block { .. }
        | VolumeSource::Csi(_) => {
            return None;
        }
    };
    let claim_name = match &volume.persistent_volume_claim {
        Some(claim) => claim.claim_name.clone(),
        None if volume.ephemeral.is_some() => format!("{}-{}", pod.metadata.name.as_ref()?, volume.name),
        None => return Some(format!("kubernetes.io~{plugin}/{}", volume.name)),
    };
    let claim = snapshot.find("persistentvolumeclaims", pod.metadata.namespace.as_ref()?, &claim_name)?;
    let claim = claim.view::<PersistentVolumeClaim>();
    Some(format!("kubernetes.io~{plugin}/{}", claim.spec.as_ref()?.volume_name.as_ref()?))
}
