//! CSI volumes as the machine mounts them, and what it knows of their drivers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};

use stead_api::Revision;

use super::PodUid;

/// Where drivers expect the kubelet's files. Each node has a directory of its own that pods get in its place.
pub const KUBELET_ROOT: &str = "/var/lib/kubelet";
/// The parts of it that drivers, device plugins and backup agents use.
pub const KUBELET_DIRECTORIES: [&str; 4] = ["device-plugins", "plugins", "plugins_registry", "pods"];

/// The rest of a host path that leads into the node's kubelet directory.
pub fn in_kubelet_root(path: &Path) -> Option<&Path> {
    let rest = path.strip_prefix(KUBELET_ROOT).ok()?;
    let is_known = rest.as_os_str().is_empty() || KUBELET_DIRECTORIES.iter().any(|name| rest.starts_with(name));
    (is_known && rest.components().all(|part| matches!(part, Component::Normal(_)))).then_some(rest)
}

/// Everything that the node service of a driver is told about a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct CsiVolume {
    pub driver: String,
    pub handle: String,
    /// The name of the PersistentVolume, or that of an inline volume in its pod.
    pub name: String,
    pub is_inline: bool,
    pub is_block: bool,
    pub read_only: bool,
    pub fs_type: String,
    pub mount_flags: Vec<String>,
    /// As Kubernetes names it: `ReadWriteOnce`.
    pub access_mode: String,
    pub attributes: BTreeMap<String, String>,
    /// Added to the attributes when the volume is published: pod info and tokens.
    pub pod_attributes: BTreeMap<String, String>,
    /// What the driver answered when it attached the volume.
    pub publish_context: BTreeMap<String, String>,
    pub stage_secrets: BTreeMap<String, String>,
    pub publish_secrets: BTreeMap<String, String>,
    /// Whether `fsGroupPolicy` lets the node change the owner of the files.
    pub may_change_owner: bool,
    /// With `requiresRepublish`: the volume is published again whenever this changes.
    pub round: Option<i64>,
    pub expansion: Option<Expansion>,
}

/// The node's part of growing a volume.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Expansion {
    pub bytes: i64,
    pub secrets: BTreeMap<String, String>,
    /// The claim that asks for it, and in which version.
    pub claim: String,
    pub revision: Revision,
}

/// The drivers and the CSI volumes of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsiState {
    pub drivers: BTreeMap<String, CsiDriver>,
    /// The driver and the handle of each persistent volume that may be staged or published.
    pub in_use: BTreeSet<(String, String)>,
    /// Volumes that their driver finds unhealthy: the pod, and the message of its Event.
    pub abnormal: BTreeSet<(PodUid, String)>,
}

/// What a registered driver says about this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsiDriver {
    pub node_id: String,
    /// 0 means no limit.
    pub volumes_max: i64,
    pub topology: BTreeMap<String, String>,
}
