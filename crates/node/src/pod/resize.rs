//! In-place pod resize: which resources are allocated to running containers, and which requests for others are pending.
//!
//! `PodState::spec` has the allocated resources. A resize that the node cannot allocate yet stays in `PodState::pending_resize`. Nothing
//! of this needs to survive a restart of the agent: the allocated resources are in the pod's status, the desired ones in its spec.
//! Upstream: `handlePodResourcesResize` and `doPodResizeAction` of the kubelet.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use litemap::LiteMap;
use stead_api::Quantity;
use stead_kinds::pod::resource_list::{self, ResourceField, ResourceList};

use crate::agent::NodeAgent;
use crate::config::NodeConfig;

/// The allocated resources, by container.
pub type AllocatedResources = LiteMap<String, ResourceRequirements>;

/// A resize that is not allocated yet.
#[derive(Clone, Debug)]
pub struct PendingResize {
    pub pod: Arc<Pod>,
    /// Why it is pending; `None` until the node has checked it.
    pub refusal: Option<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// `Deferred` or `Infeasible`.
    pub reason: &'static str,
    pub message: String,
}

/// The containers whose resources may change.
fn resizable(pod: &Pod) -> impl Iterator<Item = &Container> {
    let spec = pod.spec.as_ref();
    spec.into_iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()))
}

fn of(container: &Container) -> ResourceRequirements {
    container.resources.clone().unwrap_or_default()
}

/// The allocation of a pod that the agent sees for the first time: the resources in its status for containers that were started, those in
/// its spec for the others.
pub fn initially_allocated(pod: &Pod) -> AllocatedResources {
    let status = pod.status.as_ref();
    let lists = status.map(|s| [&s.container_statuses, &s.init_container_statuses]);
    let known = |name: &str| {
        let mut all = lists.into_iter().flatten().flatten().flatten();
        let one = all.find(|s| s.name == name && s.container_id.as_deref().is_some_and(|id| !id.is_empty()))?;
        one.resources.clone()
    };
    let mut allocated = AllocatedResources::with_capacity(resizable(pod).count());
    for container in resizable(pod) {
        allocated.insert(container.name.clone(), known(&container.name).unwrap_or_else(|| of(container)));
    }
    allocated
}

pub fn requested_by(pod: &Pod) -> AllocatedResources {
    resizable(pod).map(|c| (c.name.clone(), of(c))).collect()
}

pub fn is_allocated(pod: &Pod, allocated: &AllocatedResources) -> bool {
    resizable(pod).all(|c| allocated.get(&c.name).is_none_or(|resources| *resources == of(c)))
}

/// The pod with the allocated resources in the place of the desired ones.
pub fn with_allocated(pod: &Pod, allocated: &AllocatedResources) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            if let Some(resources) = allocated.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
    }
    pod
}

/// Whether the container's `resizePolicy` asks for a restart after this change.
pub fn needs_restart(container: &Container, applied: &ResourceRequirements) -> bool {
    let now = of(container);
    let amount = |of: &ResourceRequirements, name: &str| {
        let side = |list: &Option<BTreeMap<String, _>>| list.as_ref().and_then(|all| all.get(name).cloned());
        (side(&of.limits), side(&of.requests))
    };
    container.resize_policy.iter().flatten().any(|policy| {
        policy.restart_policy == "RestartContainer"
            && amount(&now, &policy.resource_name) != amount(applied, &policy.resource_name)
    })
}

pub fn requests(pod: &Pod) -> ResourceList {
    pod.spec.as_ref().map(|spec| resource_list::of_pod(spec, ResourceField::Requests)).unwrap_or_default()
}

/// Why the node cannot allocate a pod's resize beside the other pods.
pub fn refusal(pod: &Pod, others: &ResourceList, config: &NodeConfig) -> Option<Refusal> {
    let number = |name: &str, q: Quantity| if name == "cpu" { q.milli_value() } else { q.value() };
    for name in ["cpu", "memory"] {
        let Some(capacity) = config.allocatable(name) else { continue };
        let asked = requests(pod).get(name).copied().unwrap_or(Quantity::ZERO);
        let (asked_for, has) = (number(name, asked), number(name, capacity));
        if asked > capacity {
            let message = format!("Node didn't have enough capacity: {name}, requested: {asked_for}, capacity: {has}");
            return Some(Refusal { reason: "Infeasible", message });
        }
        let used = others.get(name).copied().unwrap_or(Quantity::ZERO);
        if asked + used > capacity {
            let used = number(name, used);
            let message = format!(
                "Node didn't have enough resource: {name}, requested: {asked_for}, used: {used}, capacity: {has}"
            );
            return Some(Refusal { reason: "Deferred", message });
        }
    }
    None
}

impl NodeAgent {
    /// Allocates a pending resize if the node has the resources.
    pub(crate) fn allocate_resize(&mut self, uid: &str) {
        self.resizing.remove(uid);
        let Some(state) = self.pods.get(uid) else { return };
        let Some(asked) = &state.pending_resize else { return };
        let mut others = self.usage.clone();
        state.counted.iter().for_each(|own| others.subtract(own));
        let refusal = refusal(&asked.pod, &others.amounts, &self.config);
        let Some(state) = self.pods.get_mut(uid) else { return };
        match refusal {
            None => state.allocate_pending(),
            Some(why) => {
                state.refuse(why);
                self.resizing.insert(uid.to_owned());
            }
        }
    }

    /// Syncs the pods with a pending resize again, because resources were freed.
    pub(crate) fn retry_pending_resizes(&mut self) {
        self.dirty.extend(std::mem::take(&mut self.resizing));
    }
}
