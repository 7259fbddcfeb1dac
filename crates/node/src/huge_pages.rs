//! Huge pages as resources: their names, the limits of pods and containers, and the page size of an emptyDir.
//!
//! Upstream: `GetHugepageLimitsFromResources` of the kubelet, and pkg/volume/emptydir.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use stead_api::Quantity;
use stead_kinds::pod::resource_list::{self, ResourceField, ResourceList};

use crate::pod::spec::quantity;

/// Bytes by the size of a page.
pub type HugePages = BTreeMap<u64, u64>;

/// The name of the resource, such as `hugepages-2Mi`.
pub fn resource_name(page_bytes: u64) -> String {
    format!("hugepages-{}", Quantity::from_bytes(page_bytes.cast_signed()))
}

/// `None` for other resources.
pub fn page_size(resource: &str) -> Option<u64> {
    parse_size(resource.strip_prefix("hugepages-")?)
}

fn parse_size(text: &str) -> Option<u64> {
    text.parse::<Quantity>().ok()?.value().try_into().ok()
}

pub fn of_list(list: &ResourceList) -> HugePages {
    list.iter().filter_map(|(name, amount)| Some((page_size(name)?, amount.value().unsigned_abs()))).collect()
}

/// A container without a limit of its own may use the pod-level one.
pub fn of_container(own: Option<&ResourceRequirements>, pod: &PodSpec) -> HugePages {
    let limits = pod.resources.iter().chain(own).flat_map(|resources| resources.limits.iter().flatten());
    limits.filter_map(|(name, amount)| Some((page_size(name)?, quantity(amount)?.value().unsigned_abs()))).collect()
}

/// The page size of an emptyDir with the medium `HugePages` or `HugePages-SIZE`.
pub fn of_medium(medium: &str, pod: Option<&PodSpec>) -> Result<u64, String> {
    let requests = pod.map(|pod| resource_list::of_pod(pod, ResourceField::Requests)).unwrap_or_default();
    let mut sizes: Vec<u64> = of_list(&requests).into_keys().collect();
    if medium != "HugePages" {
        let wanted = medium.strip_prefix("HugePages-").and_then(parse_size);
        let wanted = wanted.ok_or_else(|| format!("unknown storage medium {medium:?}"))?;
        sizes.retain(|size| *size == wanted);
    }
    match sizes[..] {
        [size] => Ok(size),
        [] => Err(format!(
            "medium {medium}: hugePages storage requested, but there is no resource request for huge pages"
        )),
        _ => Err(format!("medium: {medium} can't be used if container requests multiple huge page sizes")),
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn limits_and_media_follow_what_the_containers_ask_for() {
        let container = |name: &str, amount: &str| {
            let amounts = json!({"memory": "1Gi", name: amount});
            json!({"name": "c", "resources": {"requests": amounts, "limits": amounts}})
        };
        let containers =
            [container("hugepages-2Mi", "4Mi"), container("hugepages-2Mi", "2Mi"), container("hugepages-1Gi", "1Gi")];
        let mut pod: PodSpec = stead_json::from_value(json!({"containers": containers.to_vec()})).unwrap();
        assert_eq!(crate::cgroup::pod_resources(&pod).huge_pages, [(2 << 20, 6 << 20), (1 << 30, 1 << 30)].into());
        assert_eq!(of_container(pod.containers[0].resources.as_ref(), &pod), [(2 << 20, 4 << 20)].into());
        assert_eq!(of_medium("HugePages-1Gi", Some(&pod)), Ok(1 << 30));
        assert!(of_medium("HugePages", Some(&pod)).unwrap_err().contains("multiple huge page sizes"));
        pod.containers.pop();
        assert_eq!(of_medium("HugePages", Some(&pod)), Ok(2 << 20));
        assert!(of_medium("HugePages-1Gi", Some(&pod)).unwrap_err().contains("no resource request"));
    }
}
