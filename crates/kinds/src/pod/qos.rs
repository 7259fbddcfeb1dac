//! The QoS class of a pod: Guaranteed if all containers have equal requests and limits for cpu and memory,
//! BestEffort if none has any, else Burstable. Pod-level resources take precedence over those of the
//! containers.

use stead_api::Quantity;

use super::resource_list::{ResourceField, ResourceList, ResourceSpec};

pub fn class<S: ResourceSpec>(spec: &S) -> &'static str {
    let mut any = false;
    let mut guaranteed = true;
    let mut count = |requests: ResourceList, limits: ResourceList| {
        for name in ["cpu", "memory"] {
            let amount = |list: &ResourceList| list.get(name).copied().filter(|amount: &Quantity| amount.sign() > 0);
            let (request, limit) = (amount(&requests), amount(&limits));
            any |= request.is_some() || limit.is_some();
            guaranteed &= limit.is_some() && request == limit;
        }
    };
    if spec.has_pod_level() {
        count(spec.pod_level(ResourceField::Requests), spec.pod_level(ResourceField::Limits));
    } else {
        for container in spec.containers().iter().chain(spec.init_containers()) {
            count(
                S::of_container(container, ResourceField::Requests),
                S::of_container(container, ResourceField::Limits),
            );
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn pod_level_resources_take_precedence() {
        let both = |cpu: &str| json!({"cpu": cpu, "memory": "1Gi"});
        let container = json!({"resources": {"limits": both("1"), "requests": both("1")}});
        let mut spec = json!({"containers": [container, {}]});
        assert_eq!(class(&spec), "Burstable");
        spec["resources"] = json!({"limits": both("2"), "requests": both("2")});
        assert_eq!(class(&spec), "Guaranteed");
        spec["resources"]["requests"] = both("1");
        assert_eq!(class(&spec), "Burstable");
        spec["resources"] = json!({});
        assert_eq!(class(&spec), "BestEffort");
    }
}
