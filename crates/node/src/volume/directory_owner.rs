//! The objects that have a directory on a node: provisioned PersistentVolumes, and VolumeSnapshotContents.

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::request::Resource;
use stead_api::{Key, KindName, Object};
use stead_kinds::persistentvolume::nfs;

use super::{is_provisioned, reclaim};

pub(crate) const VOLUMES: KindName = "persistentvolumes";
pub(crate) const SNAPSHOTS: KindName = "volumesnapshotcontents.snapshot.storage.k8s.io";
/// The node that has the data of a snapshot.
const MANAGED_BY: &str = "snapshot.storage.kubernetes.io/managed-by";

/// What both kinds say about the directory.
pub(crate) struct DirectoryOwner {
    /// Whether this node creates and deletes the directory.
    pub is_here: bool,
    /// Whether the directory is deleted with the object.
    pub is_deleted: bool,
}

impl DirectoryOwner {
    pub fn of(object: &Object, node: &str) -> DirectoryOwner {
        if object.key.kind == SNAPSHOTS {
            return DirectoryOwner {
                is_here: object.meta.label(MANAGED_BY) == Some(node),
                is_deleted: object.value()["spec"]["deletionPolicy"] == "Delete",
            };
        }
        let volume = object.view::<PersistentVolume>();
        let policy = volume.spec.as_ref().and_then(|s| s.persistent_volume_reclaim_policy.as_deref());
        DirectoryOwner {
            is_here: (is_provisioned(&volume) || object.meta.annotation(nfs::MANAGED_BY).is_some())
                && reclaim::is_on(&volume, node),
            is_deleted: policy == Some("Delete"),
        }
    }
}

/// The object in the API.
pub(crate) fn resource(key: &Key) -> Resource {
    let (plural, group) = key.kind.split_once('.').unwrap_or((key.kind, ""));
    Resource {
        group: group.into(),
        version: "v1".into(),
        plural: plural.into(),
        name: (*key.name).into(),
        ..Resource::default()
    }
}

/// The name of the node that has the directory of a volume or a snapshot. `None` for other objects.
pub fn node_of_directory(object: &Object) -> Option<String> {
    match object.key.kind {
        SNAPSHOTS => object.meta.label(MANAGED_BY).map(str::to_owned),
        VOLUMES => reclaim::hostnames(&object.view())?.first().copied().cloned(),
        _ => None,
    }
}
