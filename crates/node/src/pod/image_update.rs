//! Updates of a running container's image.
//!
//! Guarantees: the new image is pulled while the old container still runs, which keeps the interruption short. If the
//! pull fails, the old container is stopped all the same, and `state.waiting` has the reason. The interruption does not
//! show in the status: a ready pod stays ready until the old container has ended and the new one has started or failed
//! to. The back-off of the old image does not delay the new.
//! Upstream: `SyncPod` of the kubelet, which writes no status between the end of the one and the start of the other.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};

use crate::pod;
use crate::pod::state::{ImageWait, PodState, Run};

/// Whether a container runs another image than its spec names.
pub fn is_outdated(run: &Run, container: &Container) -> bool {
    run.started_image.is_some() && run.started_image != container.image
}

/// Whether the container's spec names another image by now than the one it waited for.
pub fn is_for_another_image(pod: &PodState, container: &str, image: &str) -> bool {
    pod.container_spec(container).is_some_and(|known| known.image.as_deref().unwrap_or_default() != image)
}

/// Whether the new image was found, or its pull has failed.
pub fn is_image_settled(run: &Run) -> bool {
    run.image_found().is_some() || run.image_retry.is_some()
}

/// Whether a container's old attempt has ended while the new one has neither started nor failed.
pub fn is_between(pod: &PodState, typed: &Pod, now: Timestamp) -> bool {
    let is_waited_for =
        |name: &String| !pod.is_running(name) && !pod.waiting.contains_key(name) && pod::will_restart(pod, typed, name);
    let mut replaced = pod.runs.iter().filter(|(_, run)| run.is_replaced).map(|(name, _)| name);
    replaced.any(is_waited_for) && pod::outcome(pod, typed, now).is_none()
}

impl PodState {
    /// Compares the images of a new spec with the current ones, and forgets look-ups, failures and back-offs that
    /// concern an old image.
    pub fn reset_changed_images(&mut self, typed: &Pod) {
        let spec = typed.spec.iter();
        let all = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        for container in all {
            let name = &container.name;
            if self.container_spec(name).is_none_or(|known| known.image == container.image) {
                continue;
            }
            let is_running = self.is_running(name);
            let run = self.run(name);
            run.is_replaced = if is_running { is_outdated(run, container) } else { run.is_replaced };
            run.image = ImageWait::Unasked;
            run.image_retry = None;
            run.restarts = 0;
            run.restart_at = None;
        }
    }
}
