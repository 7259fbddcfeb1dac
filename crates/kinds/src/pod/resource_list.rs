//! The total resource requests and limits of a pod.
//!
//! Sidecars add to the sum. An ordinary init container counts together with the sidecars that started before it, and
//! the largest such sum is the least that the pod gets. Pod-level resources take precedence, and overhead is added; to
//! limits only where there is one.
//!
//! Upstream: `PodRequests` and `PodLimits` of component-helpers/resource.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Text;
use stead_api::Quantity;
use stead_json::Value;

use super::containers::is_sidecar;

/// Quantities by resource name.
pub type ResourceList = BTreeMap<String, Quantity>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceField {
    Requests,
    Limits,
}

/// Parses a map such as `resources.requests`; ignores malformed quantities.
pub fn of_map(map: &Value) -> ResourceList {
    let pairs = map.as_object().into_iter().flatten();
    pairs.filter_map(|(name, text)| Some((name.to_string(), Quantity::from_value(text).ok()?))).collect()
}

/// The same for a decoded map.
pub fn of_decoded_map(map: Option<&BTreeMap<String, Text>>) -> ResourceList {
    let pairs = map.into_iter().flatten();
    pairs.filter_map(|(name, text)| Some((name.clone(), text.0.parse().ok()?))).collect()
}

/// The reverse; `None` for an empty list.
pub fn to_decoded_map(list: ResourceList) -> Option<BTreeMap<String, Text>> {
    (!list.is_empty()).then(|| list.into_iter().map(|(name, amount)| (name, Text(amount.to_string()))).collect())
}

pub fn add(into: &mut ResourceList, more: &ResourceList) {
    for (name, amount) in more {
        let sum = into.get(name).copied().unwrap_or(Quantity::ZERO) + *amount;
        into.insert(name.clone(), sum);
    }
}

fn raise(into: &mut ResourceList, other: &ResourceList) {
    for (name, amount) in other {
        if into.get(name).is_none_or(|found| amount > found) {
            into.insert(name.clone(), *amount);
        }
    }
}

/// Whether pod-level resources can have this name.
pub fn is_pod_level(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

/// A pod's spec, as JSON or decoded.
pub trait ResourceSpec {
    type Container;

    fn containers(&self) -> &[Self::Container];
    fn init_containers(&self) -> &[Self::Container];
    fn is_sidecar(init_container: &Self::Container) -> bool;
    fn of_container(container: &Self::Container, field: ResourceField) -> ResourceList;
    fn has_pod_level(&self) -> bool;
    fn pod_level(&self, field: ResourceField) -> ResourceList;
    fn overhead(&self) -> ResourceList;
}

impl ResourceSpec for Value {
    type Container = Value;

    fn containers(&self) -> &[Value] {
        self["containers"].as_array().map_or(&[], Vec::as_slice)
    }

    fn init_containers(&self) -> &[Value] {
        self["initContainers"].as_array().map_or(&[], Vec::as_slice)
    }

    fn is_sidecar(init_container: &Value) -> bool {
        init_container["restartPolicy"] == "Always"
    }

    fn of_container(container: &Value, field: ResourceField) -> ResourceList {
        of_container(container, field)
    }

    fn has_pod_level(&self) -> bool {
        !self["resources"].is_null()
    }

    fn pod_level(&self, field: ResourceField) -> ResourceList {
        of_container(self, field)
    }

    fn overhead(&self) -> ResourceList {
        of_map(&self["overhead"])
    }
}

impl ResourceSpec for PodSpec {
    type Container = Container;

    fn containers(&self) -> &[Container] {
        &self.containers
    }

    fn init_containers(&self) -> &[Container] {
        self.init_containers.as_deref().unwrap_or_default()
    }

    fn is_sidecar(init_container: &Container) -> bool {
        is_sidecar(init_container)
    }

    fn of_container(container: &Container, field: ResourceField) -> ResourceList {
        of_requirements(container.resources.as_ref(), field)
    }

    fn has_pod_level(&self) -> bool {
        self.resources.is_some()
    }

    fn pod_level(&self, field: ResourceField) -> ResourceList {
        of_requirements(self.resources.as_ref(), field)
    }

    fn overhead(&self) -> ResourceList {
        of_decoded_map(self.overhead.as_ref())
    }
}

/// The requests or limits of a container.
pub fn of_container(container: &Value, field: ResourceField) -> ResourceList {
    let name = if field == ResourceField::Requests { "requests" } else { "limits" };
    of_map(&container["resources"][name])
}

fn of_requirements(resources: Option<&ResourceRequirements>, field: ResourceField) -> ResourceList {
    of_decoded_map(resources.and_then(|resources| match field {
        ResourceField::Requests => resources.requests.as_ref(),
        ResourceField::Limits => resources.limits.as_ref(),
    }))
}

/// The total requests or limits of a pod, from its spec.
pub fn of_pod<S: ResourceSpec>(spec: &S, field: ResourceField) -> ResourceList {
    with_pod_level(of_containers(spec, field), spec.pod_level(field), spec, field)
}

/// What the containers of a pod need together, whatever its pod-level resources and its overhead.
pub fn of_containers<S: ResourceSpec>(spec: &S, field: ResourceField) -> ResourceList {
    sum(spec, |container| S::of_container(container, field))
}

fn sum<S: ResourceSpec>(spec: &S, of: impl Fn(&S::Container) -> ResourceList) -> ResourceList {
    let mut total = ResourceList::new();
    spec.containers().iter().for_each(|container| add(&mut total, &of(container)));
    let (mut sidecars, mut starting) = (ResourceList::new(), ResourceList::new());
    for container in spec.init_containers() {
        let mut at_once = of(container);
        if S::is_sidecar(container) {
            add(&mut sidecars, &at_once);
            raise(&mut starting, &sidecars);
        } else {
            add(&mut at_once, &sidecars);
            raise(&mut starting, &at_once);
        }
    }
    add(&mut total, &sidecars);
    raise(&mut total, &starting);
    total
}

fn with_pod_level<S: ResourceSpec>(
    mut total: ResourceList,
    pod_level: ResourceList,
    spec: &S,
    field: ResourceField,
) -> ResourceList {
    total.extend(pod_level.into_iter().filter(|(name, _)| is_pod_level(name)));
    let mut overhead = spec.overhead();
    if field == ResourceField::Limits {
        // A limit of zero means that there is none, and overhead does not make one.
        overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
    }
    add(&mut total, &overhead);
    total
}

/// The resources that a pod occupies on its node. They differ from the requests in its spec while it is resized: each
/// container occupies the most of what it requests, what the node has allocated and what is applied. A request that the
/// node can never allocate occupies nothing.
pub fn occupied_by(pod: &Pod) -> ResourceList {
    let Some(spec) = &pod.spec else { return ResourceList::new() };
    if !is_resizing(pod) {
        return of_pod(spec, ResourceField::Requests);
    }
    let is_infeasible = is_resize_infeasible(pod);
    let total = sum(spec, |container| {
        let requested = PodSpec::of_container(container, ResourceField::Requests);
        let Some(status) = resizable_status(pod, container).filter(|status| status.resources.is_some()) else {
            return requested;
        };
        let mut most = if is_infeasible { ResourceList::new() } else { requested };
        raise(&mut most, &of_requirements(status.resources.as_ref(), ResourceField::Requests));
        raise(&mut most, &of_decoded_map(status.allocated_resources.as_ref()));
        most
    });
    with_pod_level(total, pod_level_in_force(pod, spec, ResourceField::Requests), spec, ResourceField::Requests)
}

/// The limits of a pod while it may be resized: for each container the higher one of its spec and of what is applied.
pub fn limits_in_force(pod: &Pod) -> ResourceList {
    let Some(spec) = &pod.spec else { return ResourceList::new() };
    let is_infeasible = is_resize_infeasible(pod);
    let total = sum(spec, |container| {
        let wanted = PodSpec::of_container(container, ResourceField::Limits);
        let Some(applied) = resizable_status(pod, container).and_then(|status| status.resources.as_ref()) else {
            return wanted;
        };
        let mut most = if is_infeasible { ResourceList::new() } else { wanted };
        raise(&mut most, &of_requirements(Some(applied), ResourceField::Limits));
        most
    });
    with_pod_level(total, pod_level_in_force(pod, spec, ResourceField::Limits), spec, ResourceField::Limits)
}

/// The same rule as for containers.
fn pod_level_in_force(pod: &Pod, spec: &PodSpec, field: ResourceField) -> ResourceList {
    let mut amounts = spec.pod_level(field);
    for (name, amount) in &mut amounts {
        if let Some(applied) =
            applied_to_pod(pod, field).remove(name).filter(|applied| *applied > *amount || is_resize_infeasible(pod))
        {
            *amount = applied;
        }
    }
    amounts
}

fn applied_to_pod(pod: &Pod, field: ResourceField) -> ResourceList {
    of_requirements(pod.status.as_ref().and_then(|status| status.resources.as_ref()), field)
}

/// Whether the node can never give the pod what its spec requests.
fn is_resize_infeasible(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pending = conditions.find(|condition| condition.type_ == "PodResizePending");
    pending.is_some_and(|condition| condition.reason.as_deref() == Some("Infeasible"))
}

/// Whether a pod or one of its containers requests something else than its node has allocated or applied.
pub fn is_resizing(pod: &Pod) -> bool {
    let mut pod_level = pod.spec.iter().flat_map(|spec| spec.pod_level(ResourceField::Requests));
    if pod_level.any(|(name, amount)| {
        applied_to_pod(pod, ResourceField::Requests).get(&name).is_some_and(|applied| *applied != amount)
    }) {
        return true;
    }
    let spec = pod.spec.iter();
    let mut containers = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    containers.any(|container| {
        let Some(status) = resizable_status(pod, container) else { return false };
        let Some(applied) = &status.resources else { return false };
        let requested = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        // An empty list is as good as none.
        let is_other = |list: &Option<BTreeMap<String, Text>>| {
            list.as_ref().filter(|list| !list.is_empty()) != requested.filter(|list| !list.is_empty())
        };
        is_other(&applied.requests) || is_other(&status.allocated_resources)
    })
}

/// The status of a container that can be resized: a main container, a sidecar, or an init container while it runs.
fn resizable_status<'a>(pod: &'a Pod, container: &Container) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let has_name = |one: &&ContainerStatus| one.name == container.name;
    let of_main = status.container_statuses.iter().flatten().find(has_name);
    of_main.or_else(|| {
        status.init_container_statuses.iter().flatten().find(has_name).filter(|status| {
            is_sidecar(container) || status.state.as_ref().is_some_and(|state| state.running.is_some())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn the_maximum_of_init_and_regular_containers_counts() {
        let container = |cpu: &str| json!({"name": "one", "resources": {"requests": {"cpu": cpu}}});
        let mut sidecar = container("100m");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({"containers": [container("1"), container("500m")], "overhead": {"cpu": "10m"},
            "initContainers": [sidecar, container("2")]});
        assert_eq!(of_pod(&spec, ResourceField::Requests)["cpu"].to_string(), "2110m");
        assert!(of_pod(&spec, ResourceField::Limits).is_empty());
        let decoded: PodSpec = stead_json::from_value(spec.clone()).unwrap();
        assert_eq!(of_pod(&decoded, ResourceField::Requests), of_pod(&spec, ResourceField::Requests));
    }

    #[test]
    fn overhead_makes_no_limit() {
        let limits = json!({"cpu": "0", "memory": "1Gi"});
        let spec =
            json!({"containers": [{"resources": {"limits": limits}}], "overhead": {"cpu": "1", "memory": "1Gi"}});
        let limits = of_pod(&spec, ResourceField::Limits);
        assert_eq!((limits["cpu"].to_string().as_str(), limits["memory"].to_string().as_str()), ("0", "2Gi"));
    }

    #[test]
    fn a_pod_occupies_what_it_has_until_a_resize_is_applied() {
        let cpu = |requested: &str, applied: &str, condition: Option<&str>| {
            let conditions =
                condition.map(|reason| json!([{"type": "PodResizePending", "status": "True", "reason": reason}]));
            let pod = json!({
                "spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": requested}}}]},
                "status": {"conditions": conditions, "containerStatuses": [{"name": "main", "image": "", "imageID": "",
                    "ready": true, "restartCount": 0, "allocatedResources": {"cpu": applied},
                    "resources": {"requests": {"cpu": applied}}}]}});
            occupied_by(&stead_json::from_value(pod).unwrap())["cpu"].to_string()
        };
        assert_eq!(cpu("1", "1", None), "1");
        assert_eq!(cpu("1", "2", None), "2");
        assert_eq!(cpu("3", "2", Some("Deferred")), "3");
        assert_eq!(cpu("300", "2", Some("Infeasible")), "2");
    }
}
