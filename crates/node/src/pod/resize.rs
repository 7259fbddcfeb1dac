//! In-place pod resize: which resources are allocated to running containers, and which requests for others are pending.
//!
//! `PodState::spec` has the allocated resources. A resize that the node cannot allocate yet stays in
//! `PodState::pending_resize`. Nothing of this needs to survive a restart of the agent: the allocated resources are in
//! the pod's status, the desired ones in its spec.
//! Upstream: `handlePodResourcesResize` and `doPodResizeAction` of the kubelet.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use litemap::LiteMap;
use stead_api::Quantity;
use stead_kinds::pod::resource_list::{self, ResourceField, ResourceList};

use crate::agent::NodeAgent;
use crate::config::NodeConfig;
use crate::pod::spec::qos_class;
use crate::pod::state::{PodState, Run};

/// The key of the pod-level resources.
const POD_LEVEL: &str = "";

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

/// The allocation of a pod that the agent sees for the first time: the resources in its status for containers that were
/// started, those in its spec for the others.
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
    if let Some(mut own) = pod_level(pod).cloned() {
        if let Some(applied) = status.and_then(|status| status.resources.as_ref()) {
            for (own, applied) in [(&mut own.requests, &applied.requests), (&mut own.limits, &applied.limits)] {
                let known = |name: String| applied.as_ref()?.get(&name).map(|amount| (name, amount.clone()));
                *own = own.take().map(|own| own.into_keys().filter_map(known).collect());
            }
        }
        allocated.insert(POD_LEVEL.into(), own);
    }
    allocated
}

fn pod_level(pod: &Pod) -> Option<&ResourceRequirements> {
    pod.spec.as_ref()?.resources.as_ref()
}

pub fn requested_by(pod: &Pod) -> AllocatedResources {
    resizable(pod)
        .map(|c| (c.name.clone(), of(c)))
        .chain(pod_level(pod).map(|own| (POD_LEVEL.into(), own.clone())))
        .collect()
}

pub fn is_allocated(pod: &Pod, allocated: &AllocatedResources) -> bool {
    allocated.get(POD_LEVEL) == pod_level(pod)
        && resizable(pod).all(|c| allocated.get(&c.name).is_none_or(|resources| *resources == of(c)))
}

/// The pod with the allocated resources in the place of the desired ones.
pub fn with_allocated(pod: &Pod, allocated: &AllocatedResources) -> Pod {
    let mut pod = pod.clone();
    if let Some(spec) = &mut pod.spec {
        spec.resources = allocated.get(POD_LEVEL).cloned();
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            if let Some(resources) = allocated.get(&container.name) {
                container.resources = Some(resources.clone());
            }
        }
    }
    pod
}

/// The resources of one attempt of a container.
#[derive(Clone, Debug, PartialEq)]
pub struct Actuated {
    pub own: ResourceRequirements,
    /// The pod-level limits that stand in for those that it lacks.
    inherited: BTreeMap<String, Text>,
}

impl Actuated {
    pub fn of(own: Option<&ResourceRequirements>, spec: Option<&PodSpec>) -> Actuated {
        let own = own.cloned().unwrap_or_default();
        let mut inherited = spec.and_then(|spec| spec.resources.as_ref()?.limits.clone()).unwrap_or_default();
        inherited
            .retain(|name, _| own.limits.as_ref().and_then(|own| own.get(name)).is_none_or(|limit| limit.0 == "0"));
        Actuated { own, inherited }
    }

    fn amounts(&self, name: &str) -> [Option<&Text>; 2] {
        let [request, limit] = [&self.own.requests, &self.own.limits].map(|list| list.as_ref()?.get(name));
        [request, self.inherited.get(name).or(limit)]
    }
}

/// Whether a container runs with other resources than are allocated to it.
pub fn is_due(pod: &PodState, spec: &PodSpec, container: &Container) -> bool {
    let applied = pod.runs.get(&container.name).and_then(|run| run.actuated.as_ref());
    pod.is_running(&container.name)
        && applied.is_some_and(|applied| *applied != Actuated::of(container.resources.as_ref(), Some(spec)))
}

/// Whether the container's `resizePolicy` asks for a restart after this change.
pub fn needs_restart(run: &Run, spec: &PodSpec, container: &Container) -> bool {
    let mut restarting =
        container.resize_policy.iter().flatten().filter(|policy| policy.restart_policy == "RestartContainer");
    restarting.any(|policy| {
        let (name, now) = (&policy.resource_name, Actuated::of(container.resources.as_ref(), Some(spec)));
        run.actuated.as_ref().is_some_and(|applied| applied.amounts(name) != now.amounts(name))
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

/// The order of pending resizes: those that need no more room, then by priority, Guaranteed pods, and the longest wait.
fn rank(state: &PodState) -> Option<impl Ord + use<>> {
    let (pod, held) = (&state.pending_resize.as_ref()?.pod, requests(state.spec()?));
    let grows = requests(pod).iter().any(|(name, amount)| held.get(name) < Some(amount));
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let since =
        conditions.iter().find(|one| one.type_ == "PodResizePending").and_then(|one| one.last_transition_time.as_ref());
    Some((
        grows,
        Reverse(pod.spec.as_ref()?.priority.unwrap_or(0)),
        qos_class(pod) != "Guaranteed",
        since.map_or(Timestamp::MAX, |since| since.0),
    ))
}

impl NodeAgent {
    /// Allocates the pending resizes that fit, after a change of this pod.
    pub(crate) fn allocate_resizes(&mut self, changed: &str, now: Timestamp) {
        if self.pods.get(changed).is_some_and(|state| state.pending_resize.is_some()) {
            self.resizing.insert(changed.to_owned());
        }
        let mut waiting = Vec::from_iter(std::mem::take(&mut self.resizing));
        waiting.sort_by_cached_key(|uid| self.pods.get(uid).and_then(|state| rank(state)));
        for uid in waiting {
            let Some(state) = self.pods.get_mut(&uid) else { continue };
            let Some(asked) = &state.pending_resize else { continue };
            let mut others = self.usage.clone();
            state.counted.iter().for_each(|own| others.subtract(own));
            if let Some(why) = refusal(&asked.pod, &others.amounts, &self.config) {
                state.refuse(why);
                self.resizing.insert(uid);
            } else {
                state.allocate_pending();
                self.count_usage(&uid, now);
                self.dirty.insert(uid);
            }
        }
    }
}
