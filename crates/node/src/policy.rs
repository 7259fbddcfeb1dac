//! What the administrator has decided about the pods of a node, by flags or in a file.

pub mod kubelet_config;
pub mod sysctls;
pub mod ulimits;

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use self::sysctls::AllowedSysctls;
use self::ulimits::UlimitPolicy;
use crate::eviction::disk::ImageCollection;
use crate::eviction::gauge::EvictionPolicy;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    pub unsafe_sysctls: AllowedSysctls,
    pub ulimits: UlimitPolicy,
    pub eviction: EvictionPolicy,
    pub images: ImageCollection,
    pub logs: LogRotation,
    /// The longest wait before a restart, in place of five minutes.
    pub backoff_max: Option<SignedDuration>,
    /// Whether the OOM killer takes one process in place of its whole container. On cgroup v1 it always does.
    pub single_process_oom_kill: Option<bool>,
    /// The most processes and threads of a pod.
    pub pod_pids: Option<u64>,
}

/// When a container's log gets a new file, and how many it keeps, including the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRotation {
    pub file_bytes: u64,
    pub files: u32,
}

impl Default for LogRotation {
    fn default() -> LogRotation {
        LogRotation { file_bytes: 10 << 20, files: 5 }
    }
}
