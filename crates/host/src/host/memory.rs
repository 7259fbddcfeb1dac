//! Measures the memory by which the node agent evicts pods.
//!
//! The kubelet counts recently read files as used, and so evicts a database for a cache that the kernel would give up.
//! Here all cached files count as available.

use std::collections::BTreeMap;

use stead_node::action::{ContainerRef, MemoryStats, Observation, PodUid, PodUsage, Reason};

use super::{Fault, Host};

impl Host {
    pub(super) fn look_at_memory(&self, with_pods: bool) -> Result<Observation, Fault> {
        let available = crate::machine::memory("MemAvailable").ok_or_else(|| Fault {
            reason: Reason::FailedCleanup,
            message: "/proc/meminfo does not tell the available memory".into(),
        })?;
        // The node has no cgroup before its first pod.
        let held_by_pods = self.cgroups.unreclaimable_memory(&self.node_group()).unwrap_or(0);
        Ok(Observation::Memory(MemoryStats { available, held_by_pods, pods: with_pods.then(|| self.working_sets()) }))
    }

    fn working_sets(&self) -> BTreeMap<PodUid, PodUsage> {
        let mut pods = BTreeMap::<PodUid, PodUsage>::new();
        for container in self.running_containers() {
            let Ok(of_pod) = self.usage_of_pod(&container.pod) else { continue };
            let own = self.usage_of_container(&container).unwrap_or_default();
            let pod = pods.entry(container.pod).or_default();
            pod.total = of_pod.working_set;
            pod.containers.insert(container.name, own.working_set);
        }
        pods
    }

    pub fn running_containers(&self) -> Vec<ContainerRef> {
        self.inner.state().values().filter(|one| one.is_running()).map(|one| one.record.key()).collect()
    }
}
