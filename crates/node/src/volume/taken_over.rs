//! Reports whether the volume that a claim has taken over has files. See [`first_mount`].
//!
//! Guarantee: no container of the pod starts until the claim has the report, because it would write files itself.

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as core;
use stead_api::request::{PatchType, Resource, Verb};
use stead_api::{Key, Object, Status};
use stead_json::Value;
use stead_kinds::names::{CLAIM, POD};
use stead_kinds::persistentvolumeclaim::first_mount;
use stead_store::Snapshot;

use super::directory_owner::resource;
use crate::action::{Failure, Reason};
use crate::agent::NodeAgent;
use crate::agent::messages::Pending;
use crate::event::Event;
use crate::pod::state::Retry;

/// The claim of a pod's volume, if that awaits the report.
pub(super) fn awaiting_claim(namespace: &str, volume: &core::Volume, snapshot: &Snapshot) -> Option<Key> {
    let claim = snapshot.find(CLAIM, namespace, &volume.persistent_volume_claim.as_ref()?.claim_name)?;
    first_mount::is_awaited(claim).then(|| claim.key.clone())
}

/// Whether a patch is only a report on the files of this claim, by a node that has a pod with it.
pub fn is_report_of_files(snapshot: &Snapshot, claim: &Object, node: &str, patch: &Value) -> bool {
    let uses_claim = |pod: &Object| {
        stead_kinds::pod::references(&pod.view()).iter().any(|(kind, name)| *kind == CLAIM && *name == *claim.key.name)
    };
    let mut pods = snapshot.list(POD, &claim.key.namespace);
    let is_report = first_mount::is_report(claim, patch) || stead_planner::seen_files::is_report(claim, patch);
    is_report && pods.any(|pod| pod.field("spec.nodeName") == Some(node) && uses_claim(pod))
}

impl NodeAgent {
    /// `empty` has the volumes without files, by their names in the pod.
    pub(crate) fn report_first_mounts(&mut self, uid: &str, empty: &[String]) {
        let Some(asked) = self.pods.get(uid).and_then(|pod| pod.volumes_asked.as_ref()) else { return };
        for (volume, key) in asked.awaiting_claims.clone() {
            let claim = self.snapshot.as_ref().and_then(|snapshot| snapshot.get(&key));
            // Another pod may have been first.
            let Some(claim) = claim.filter(|claim| first_mount::is_awaited(claim)) else { continue };
            let patch = first_mount::report(&claim.revision().to_string(), empty.contains(&volume));
            let target = Resource { namespace: (*key.namespace).into(), ..resource(&key) };
            self.request(Pending::FirstMount(uid.into()), Verb::Patch(PatchType::Merge), target, patch);
        }
    }

    /// Mounting the volumes again repeats the report.
    pub(crate) fn first_mount_not_reported(&mut self, now: Timestamp, uid: &str, status: &Status) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        let message = format!("the first mount of a claim cannot be recorded: {}", status.message);
        let failure = Failure { reason: Reason::FailedMount, message: message.clone() };
        pod.volumes_retry = Some(Retry::of_machine(pod.volumes_retry.as_deref(), failure, now));
        self.dirty.insert(uid.to_owned());
        if status.reason != "Conflict" {
            self.record_pod_event(uid, &Event::warning("FailedMount", message), now);
        }
    }
}
