//! Tells the agent of an action that waits for a disk, a mount or a program such as `mkfs` without progress.
//!
//! Such an action may still write when its disk responds. So it does not fail, and no other takes its place.

use std::time::Duration;

use stead_node::action::{Action, Observation};

use crate::Host;

/// Longer than a call to a CSI driver may take, which has a better message.
const POD_STALL_MAX: Duration = Duration::from_secs(150);
/// The sync of a file system shows no progress, and may have gigabytes to write.
const VOLUME_STALL_MAX: Duration = Duration::from_secs(600);

impl Host {
    pub(super) fn with_deadline<T>(&self, action: &Action, work: impl FnOnce() -> T) -> T {
        let (limit, subject) = match action {
            Action::EnsureVolumes { .. } => (POD_STALL_MAX, "mounting the volumes"),
            Action::EnsureSandbox(_) | Action::EnsureContainer(_) => (POD_STALL_MAX, "the start"),
            Action::StopSandbox { .. } | Action::RemovePod { .. } => (POD_STALL_MAX, "the removal of the pod"),
            Action::CopyDirectory { .. } => (VOLUME_STALL_MAX, "the copy"),
            Action::DeleteDirectory { .. } => (VOLUME_STALL_MAX, "the deletion"),
            _ => return work(),
        };
        stead_io::stall::report(limit, work, || {
            let message = format!(
                "{subject} has made no progress for {} s: a disk or a mount of node {} does not respond",
                limit.as_secs(),
                self.config.node
            );
            self.inner.report(Observation::Stalled { action: Box::new(action.clone()), message });
        })
    }
}
