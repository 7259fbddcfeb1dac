//! The size of a pod's own cgroup during a resize.
//!
//! Guarantee: its limits rise before any container gets more, and fall after all containers have less. Cgroup v1
//! refuses any other order.

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use stead_kinds::pod::resource_list::{self, ResourceField, ResourceSpec};

use super::resize;
use super::spec::quantity;
use super::state::{InFlight, PodState, Retry};
use crate::cgroup;

#[derive(Clone, Debug, Default)]
pub struct PodSize {
    /// What the cgroup has, without the overhead: the pod's `status.resources`.
    pub actuated: ResourceRequirements,
    /// What it has when the action in flight succeeds.
    pub asked: Option<Box<ResourceRequirements>>,
    pub retry: Option<Box<Retry>>,
}

/// The size for the allocated resources.
pub fn allocated(spec: &PodSpec) -> ResourceRequirements {
    let [requests, limits] = [ResourceField::Requests, ResourceField::Limits].map(|field| {
        let mut total = resource_list::of_containers(spec, field);
        total.extend(spec.pod_level(field));
        total.retain(|name, _| {
            resource_list::is_pod_level(name) && (field == ResourceField::Requests || cgroup::is_limited(spec, name))
        });
        resource_list::to_decoded_map(total)
    });
    ResourceRequirements { requests, limits, claims: None }
}

/// The present size with the limits that have to rise. `None` if the containers have room.
pub fn raised(pod: &PodState, spec: &PodSpec) -> Option<ResourceRequirements> {
    let (mut limits, wanted) = (pod.size.actuated.limits.clone()?, allocated(spec).limits?);
    for (name, limit) in &mut limits {
        if let Some(higher) = wanted.get(name).filter(|wanted| quantity(wanted) > quantity(limit)) {
            *limit = higher.clone();
        }
    }
    Some(ResourceRequirements { limits: Some(limits), ..pod.size.actuated.clone() })
        .filter(|size| *size != pod.size.actuated)
}

/// The size to apply now.
pub fn next(pod: &PodState, spec: &PodSpec) -> Option<ResourceRequirements> {
    let wanted = Some(allocated(spec)).filter(|wanted| *wanted != pod.size.actuated)?;
    let is_busy = pod.in_flight.iter().any(|action| matches!(action, InFlight::Start(_) | InFlight::Resize(_)));
    let mut containers = spec.containers.iter().chain(spec.init_containers());
    raised(pod, spec).or_else(|| (!is_busy && !containers.any(|one| resize::is_due(pod, spec, one))).then_some(wanted))
}
