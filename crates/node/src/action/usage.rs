//! What the machine measures of the resources that a node can run out of.

use std::collections::BTreeMap;

/// What a pod uses of one resource.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodUsage {
    pub total: u64,
    /// The part of each running container.
    pub containers: BTreeMap<String, u64>,
}
