//! Image volumes: the images that a container mounts have to be on the node before it starts.
//!
//! The pod's state tracks them like the images of containers, under names that no container can have. Once found, an
//! image belongs to its volume for as long as the pod lives. Images that no container mounts are not pulled.
//! Upstream: `getImageVolumes` in pkg/kubelet/kuberuntime.

use k8s_openapi::api::core::v1::{self as core, Pod};

use crate::action::Mount;
use crate::pod::state::{ImageWait, PodState};

const PREFIX: &str = "volume/";

/// The name under which the pod's state tracks the image of a volume.
fn waiter(volume: &str) -> String {
    format!("{PREFIX}{volume}")
}

/// Whether the name is that of an image volume and not of a container.
pub fn is_waiter(name: &str) -> bool {
    name.starts_with(PREFIX)
}

fn sources(typed: &Pod) -> impl Iterator<Item = (&str, &core::ImageVolumeSource)> {
    let volumes = typed.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| Some((volume.name.as_str(), volume.image.as_ref()?)))
}

/// The image volumes that a container mounts: their names in the pod's state, and their sources.
pub fn mounted<'a>(
    typed: &'a Pod,
    container: &'a core::Container,
) -> impl Iterator<Item = (String, &'a core::ImageVolumeSource)> {
    let is_mounted = |name: &str| container.volume_mounts.iter().flatten().any(|mount| mount.name == name);
    sources(typed).filter(move |(name, _)| is_mounted(name)).map(|(name, source)| (waiter(name), source))
}

/// The `pullPolicy` of the image volume with this name.
pub fn policy<'a>(typed: &'a Pod, name: &str) -> Option<&'a str> {
    let volume = name.strip_prefix(PREFIX)?;
    sources(typed).find(|(name, _)| *name == volume)?.1.pull_policy.as_deref()
}

/// Replaces image volumes in the mounts by the ids of their images, read-only.
pub fn resolve_mounts(pod: &PodState, mounts: &mut [Mount]) {
    for mount in mounts {
        if let Some(image) = pod.runs.get(&waiter(&mount.volume)).and_then(|run| run.image_found()) {
            mount.volume.clone_from(&image.id);
            mount.read_only = true;
        }
    }
}

/// Looks up the images of a container's volumes again, because its start failed and they may be gone.
pub fn forget(pod: &mut PodState, container: &str) {
    let (Some(typed), Some(spec)) = (pod.spec().cloned(), pod.container_spec(container).cloned()) else { return };
    for (waiter, _) in mounted(&typed, &spec) {
        pod.run(&waiter).image = ImageWait::Unasked;
    }
}
