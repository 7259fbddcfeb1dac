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
