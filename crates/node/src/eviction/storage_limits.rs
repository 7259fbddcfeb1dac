//! Finds pods that exceed their own storage limits: `emptyDir.sizeLimit` and limits on ephemeral-storage.
//!
//! They are evicted with or without disk pressure. The kernel enforces the limit of an emptyDir in memory, so it is not
//! checked here.
//! Upstream: `localStorageEviction` of pkg/kubelet/eviction.

use k8s_openapi::api::core::v1::PodSpec;
use stead_api::Quantity;
use stead_kinds::pod::containers::main_and_sidecars;
use stead_kinds::pod::resource_list::{self, ResourceField};

use crate::action::PodDisk;
use crate::pod::spec::quantity;

const RESOURCE: &str = "ephemeral-storage";

/// The emptyDirs on disk that have a size limit, and their limits.
fn limited_volumes(spec: &PodSpec) -> impl Iterator<Item = (&str, Quantity)> {
    spec.volumes.iter().flatten().filter_map(|volume| {
        let empty = volume.empty_dir.as_ref().filter(|empty| empty.medium.as_deref().is_none_or(str::is_empty))?;
        let limit = empty.size_limit.as_ref().and_then(quantity)?;
        (limit.sign() > 0).then_some((volume.name.as_str(), limit))
    })
}

fn limited_containers(spec: &PodSpec) -> impl Iterator<Item = (&str, Quantity)> {
    main_and_sidecars(spec).filter_map(|container| {
        let limits = container.resources.as_ref()?.limits.as_ref()?;
        let limit = limits.get(RESOURCE).and_then(quantity)?;
        (!limit.is_zero()).then_some((container.name.as_str(), limit))
    })
}

/// Whether a pod has any such limit.
pub fn has_limit(spec: &PodSpec) -> bool {
    limited_volumes(spec).next().is_some() || limited_containers(spec).next().is_some()
}

/// The eviction message of a pod that exceeds a limit.
pub fn exceeded(spec: &PodSpec, disk: &PodDisk) -> Option<String> {
    let is_beyond = |used: u64, limit: &Quantity| i128::from(used) > i128::from(limit.value());
    let used = |of: &std::collections::BTreeMap<String, u64>, name: &str| of.get(name).copied().unwrap_or(0);
    if let Some((name, limit)) = limited_volumes(spec).find(|(name, limit)| is_beyond(used(&disk.volumes, name), limit))
    {
        return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit \"{limit}\". "));
    }
    let total: u64 = disk.containers.values().chain(disk.volumes.values()).sum();
    let of_pod = resource_list::of_pod(spec, ResourceField::Limits);
    if let Some(limit) = of_pod.get(RESOURCE).filter(|limit| is_beyond(total, limit)) {
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
    }
    let (name, limit) =
        limited_containers(spec).find(|(name, limit)| is_beyond(used(&disk.containers, name), limit))?;
    Some(format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "))
}
