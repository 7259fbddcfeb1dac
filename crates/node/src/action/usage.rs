//! What the machine measures of the resources that a node can run out of.

use std::collections::BTreeMap;

/// What a pod uses of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodUsage {
    pub total: u64,
    /// The part of each running container.
    pub containers: BTreeMap<String, u64>,
}

/// In bytes. Cached files count as available, because the kernel gives them up when it has to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryStats {
    /// Of the whole machine.
    pub available: u64,
    /// What all pods of the node hold together.
    pub held_by_pods: u64,
    /// The working set of each pod with a running container, if the agent has asked for them.
    pub pods: Option<BTreeMap<super::PodUid, PodUsage>>,
}

/// A claim as a pod has mounted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedClaim {
    pub pod: super::PodUid,
    /// The name in the pod's `spec.volumes`.
    pub volume: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
}

/// A claim with what its files are watched for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchedClaim {
    pub mounted: MountedClaim,
    pub watch: stead_planner::seen_files::Watch,
}

/// A claim that has files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenClaim {
    /// `NAMESPACE/NAME`.
    pub claim: String,
    pub sight: stead_planner::seen_files::Sight,
}

/// A file system with volumes, or a volume with a quota.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VolumeDisk {
    /// A directory on it, or the device of a `local` volume.
    pub path: std::path::PathBuf,
    pub room: super::FsStats,
    pub claims: Vec<MountedClaim>,
}
