//! Requests and limits in the kernel's units: cgroup values and OOM scores.
//!
//! Upstream: pkg/kubelet/cm (cgroup values) and pkg/kubelet/qos (the OOM score).

use k8s_openapi::api::core::v1::{self as core, Pod, PodSpec};
use stead_api::Quantity;
use stead_kinds::pod::containers::is_sidecar;
use stead_kinds::pod::qos;
use stead_kinds::pod::resource_list::{self, ResourceField};

use crate::action::Resources;
use crate::huge_pages;
use crate::pod::spec::{qos_class, quantity};

const CPU_PERIOD_US: i64 = 100_000;

const CPU_QUOTA_US_MIN: i64 = 1_000;

const CPU_SHARES_MIN: u64 = 2;
const CPU_SHARES_MAX: u64 = 262_144;

fn amount(resources: Option<&core::ResourceRequirements>, field: ResourceField, name: &str) -> Option<Quantity> {
    let resources = resources?;
    let list = match field {
        ResourceField::Limits => &resources.limits,
        ResourceField::Requests => &resources.requests,
    };
    list.as_ref()?.get(name).and_then(quantity)
}

/// The cgroup values of a container. Without a limit of its own it gets the pod-level one.
pub fn resources(of: Option<&core::ResourceRequirements>, pod: &PodSpec) -> Resources {
    let own_limit = |name: &str| amount(of, ResourceField::Limits, name).filter(|limit| !limit.is_zero());
    let limit = |name: &str| own_limit(name).or_else(|| amount(pod.resources.as_ref(), ResourceField::Limits, name));
    let cpu_limit = limit("cpu");
    let cpu_request = amount(of, ResourceField::Requests, "cpu").or(cpu_limit);
    Resources {
        cpu_shares: Some(shares(cpu_request.map_or(0, |q| q.milli_value()))),
        cpu_quota_us: cpu_limit.filter(|q| !q.is_zero()).map(|q| quota(q.milli_value())),
        cpu_period_us: None,
        memory_bytes: limit("memory").map(|q| q.value().unsigned_abs()).filter(|b| *b > 0),
        pids: None,
        huge_pages: huge_pages::of_container(of, pod),
    }
}

fn shares(milli: i64) -> u64 {
    (milli.max(0).unsigned_abs() * 1024 / 1000).clamp(CPU_SHARES_MIN, CPU_SHARES_MAX)
}

fn quota(milli: i64) -> i64 {
    (milli * CPU_PERIOD_US / 1000).max(CPU_QUOTA_US_MIN)
}

/// The cgroup values of the whole pod, including its overhead. A resource is limited if the pod itself or every
/// container has a limit.
pub fn pod_resources(spec: &PodSpec) -> Resources {
    if qos::class(spec) == "BestEffort" {
        return Resources { cpu_shares: Some(CPU_SHARES_MIN), ..Resources::default() };
    }
    let requests = resource_list::of_pod(spec, ResourceField::Requests);
    let limits = resource_list::of_pod(spec, ResourceField::Limits);
    let limit = |name: &str| limits.get(name).filter(|limit| !limit.is_zero() && is_limited(spec, name));
    Resources {
        cpu_shares: Some(shares(requests.get("cpu").map_or(0, Quantity::milli_value))),
        cpu_quota_us: limit("cpu").map(|q| quota(q.milli_value())),
        cpu_period_us: None,
        memory_bytes: limit("memory").map(|q| q.value().unsigned_abs()),
        pids: None,
        huge_pages: huge_pages::of_list(&requests),
    }
}

/// Whether the whole pod has a limit. An init container without one counts as limited if a sidecar that started before
/// it has one, as upstream.
pub fn is_limited(spec: &PodSpec, name: &str) -> bool {
    let has_limit = |resources: &Option<core::ResourceRequirements>| {
        amount(resources.as_ref(), ResourceField::Limits, name).is_some_and(|limit| !limit.is_zero())
    };
    let mut has_limited_sidecar = false;
    let are_inits_limited = spec.init_containers.iter().flatten().all(|container| {
        let is_limited = has_limit(&container.resources);
        has_limited_sidecar |= is_limited && is_sidecar(container);
        is_limited || has_limited_sidecar
    });
    has_limit(&spec.resources) || are_inits_limited && spec.containers.iter().all(|one| has_limit(&one.resources))
}

/// The container's `oom_score_adj`. When memory runs out, the kernel first kills containers that request little.
pub fn oom_score_adj(typed: &Pod, container: &core::Container, memory_bytes: u64) -> i32 {
    let spec = typed.spec.as_ref();
    if spec.and_then(|s| s.priority_class_name.as_deref()) == Some("system-node-critical") {
        return -997;
    }
    match qos_class(typed) {
        "Guaranteed" => -997,
        "BestEffort" => 1000,
        _ => {
            let requested = spec.map_or(0, |spec| protected_memory(spec, container) + unclaimed_memory(spec));
            let share = 1000 * i128::from(requested) / i128::from(memory_bytes.max(1));
            (1000 - i32::try_from(share).unwrap_or(1000)).clamp(3, 999)
        }
    }
}

/// The memory that protects a container from the kernel: what it requests, and for a sidecar at least what the smallest
/// main container requests, because main containers depend on sidecars.
fn protected_memory(spec: &PodSpec, container: &core::Container) -> i64 {
    let requested = |one: &core::Container| {
        amount(one.resources.as_ref(), ResourceField::Requests, "memory").map_or(0, |request| request.value())
    };
    let is_sidecar = spec.init_containers.iter().flatten().any(|one| one.name == container.name && is_sidecar(one));
    let least = spec.containers.iter().map(requested).min().filter(|_| is_sidecar);
    requested(container).max(least.unwrap_or(0))
}

/// Each container's share of the pod-level memory request that exceeds the requests of the containers.
fn unclaimed_memory(spec: &PodSpec) -> i64 {
    let Some(whole) = amount(spec.resources.as_ref(), ResourceField::Requests, "memory") else { return 0 };
    let claimed = resource_list::of_containers(spec, ResourceField::Requests);
    let claimed = claimed.get("memory").map_or(0, Quantity::value);
    let containers = spec.containers.len() + spec.init_containers.iter().flatten().count();
    (whole.value() - claimed).max(0) / i64::try_from(containers.max(1)).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn a_pod_has_limits_as_a_whole() {
        let spec: PodSpec = stead_json::from_value(json!({
            "resources": {"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "1", "memory": "512Mi"}},
            "containers": [{"name": "a", "resources": {"limits": {"memory": "256Mi"}, "requests": {"memory": "256Mi"}}}, {"name": "b"}]
        }))
        .unwrap();
        let show = |of: Resources| (of.cpu_shares, of.cpu_quota_us, of.memory_bytes.map(|bytes| bytes >> 20));
        assert_eq!(show(pod_resources(&spec)), (Some(1024), Some(200_000), Some(1024)));
        assert_eq!(
            show(resources(spec.containers[0].resources.as_ref(), &spec)),
            (Some(2048), Some(200_000), Some(256))
        );
        assert_eq!(show(resources(None, &spec)), (Some(2048), Some(200_000), Some(1024)));
        assert_eq!(unclaimed_memory(&spec), 128 << 20);
    }

    fn pod(spec: stead_json::Value) -> Pod {
        stead_json::from_value(json!({"spec": spec})).unwrap()
    }

    /// The CPU shares, the CPU quota and the memory limit in GiB of a pod.
    fn of_whole(spec: stead_json::Value) -> (u64, Option<i64>, Option<u64>) {
        let all = pod_resources(pod(spec).spec.as_ref().unwrap());
        (all.cpu_shares.unwrap(), all.cpu_quota_us, all.memory_bytes.map(|bytes| bytes >> 30))
    }

    fn container(name: &str, cpu: &str, memory: &str) -> stead_json::Value {
        let amounts = json!({"cpu": cpu, "memory": memory});
        json!({"name": name, "resources": {"requests": amounts, "limits": amounts}})
    }

    fn sidecar(cpu: &str, memory: &str) -> stead_json::Value {
        let mut sidecar = container("proxy", cpu, memory);
        sidecar["restartPolicy"] = json!("Always");
        sidecar
    }

    #[test]
    fn an_init_container_counts_with_the_sidecars_before_it() {
        let main = json!([container("main", "1", "1Gi")]);
        let inits = json!([sidecar("1", "1Gi"), container("setup", "2", "2Gi")]);
        assert_eq!(of_whole(json!({"containers": main, "initContainers": inits})), (3072, Some(300_000), Some(3)));
        let inits = json!([sidecar("1", "1Gi"), {"name": "setup"}]);
        assert_eq!(of_whole(json!({"containers": main, "initContainers": inits})), (2048, Some(200_000), Some(2)));
        let inits = json!([{"name": "setup"}, sidecar("1", "1Gi")]);
        assert_eq!(of_whole(json!({"containers": main, "initContainers": inits})), (2048, None, None));
    }

    #[test]
    fn overhead_gives_best_effort_pods_nothing() {
        let overhead = json!({"cpu": "1", "memory": "1Gi"});
        assert_eq!(of_whole(json!({"containers": [{"name": "main"}], "overhead": overhead})), (2, None, None));
        let main = json!([container("main", "1", "1Gi")]);
        assert_eq!(of_whole(json!({"containers": main, "overhead": overhead})), (2048, Some(200_000), Some(2)));
    }

    #[test]
    fn a_sidecar_is_killed_no_sooner_than_the_main_containers() {
        let request = |memory: &str| json!({"requests": {"memory": memory}});
        let pod = pod(json!({"containers": [{"name": "main", "resources": request("4Gi")}],
            "initContainers": [{"name": "proxy", "restartPolicy": "Always", "resources": request("64Mi")}]}));
        let spec = pod.spec.as_ref().unwrap();
        let score = |container: &core::Container| oom_score_adj(&pod, container, 16 << 30);
        assert_eq!((score(&spec.init_containers.as_ref().unwrap()[0]), score(&spec.containers[0])), (750, 750));
    }

    #[test]
    fn pod_level_resources_decide_the_qos_class() {
        let all = json!({"cpu": "1", "memory": "1Gi"});
        let pod = pod(json!({"resources": {"requests": all, "limits": all}, "containers": [{"name": "main"}]}));
        assert_eq!(qos_class(&pod), "Guaranteed");
    }
}
