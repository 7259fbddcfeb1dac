//! Reports when a claim first has files, and when it has lost them all. See [`seen_files`].
//!
//! Guarantee: no container starts on a claim that has lost its files until the claim has the report.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use stead_api::request::{PatchType, Resource, Verb};
use stead_kinds::names::CLAIM;
use stead_planner::claims::{key_of, name_of};
use stead_planner::seen_files::{self, Watch};
use stead_store::Snapshot;

use super::directory_owner::resource;
use crate::action::{Action, ContainerRef, Failure, Mount, MountedClaim, Reason};
use crate::agent::NodeAgent;
use crate::agent::messages::{Output, Pending};
use crate::event::Event;
use crate::pod::state::{PodState, Retry};

const RETRY_FIRST: SignedDuration = SignedDuration::from_secs(1);
/// Shorter than the time between two looks for files, because each node has other files under a `hostPath`.
const RETRY_MAX: SignedDuration = SignedDuration::from_secs(4);

/// The claims of a pod that have this watch.
fn watched(state: &PodState, typed: &Pod, snapshot: &Snapshot, watch: Watch) -> Vec<MountedClaim> {
    let mut claims = Vec::new();
    for volume in typed.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        if let Some(source) = &volume.persistent_volume_claim
            && let Some(claim) = snapshot.find(CLAIM, &state.pod.namespace, &source.claim_name)
            && Watch::of(claim) == watch
        {
            let pod = state.pod.uid.clone();
            claims.push(MountedClaim { pod, volume: volume.name.clone(), claim: name_of(&claim.key) });
        }
    }
    claims
}

/// The claims that have to have files when a container with these mounts starts.
pub(crate) fn filled_claims(state: &PodState, typed: &Pod, snapshot: &Snapshot, mounts: &[Mount]) -> Vec<MountedClaim> {
    let mut claims = watched(state, typed, snapshot, Watch::ForLoss);
    claims.retain(|claim| mounts.iter().any(|mount| mount.volume == claim.volume));
    claims
}

impl NodeAgent {
    /// Looks for the first files on the claims of this pod, or of all pods.
    pub(crate) fn look_for_first_files(&mut self, only_pod: Option<&str>) {
        let Some(snapshot) = self.snapshot.as_ref().filter(|_| self.volume_disks.are_real) else { return };
        let states: Vec<&PodState> = match only_pod {
            Some(uid) => self.pods.get(uid).map(|state| &**state).into_iter().collect(),
            None => self.pods.values().map(|state| &**state).collect(),
        };
        let mut claims = Vec::new();
        for state in states.into_iter().filter(|state| state.volumes.is_some()) {
            if let Some(typed) = state.spec() {
                claims.extend(watched(state, typed, snapshot, Watch::ForFirstFiles));
            }
        }
        if !claims.is_empty() {
            self.outputs.push(Output::Act(Action::LookForFiles { claims }));
        }
    }

    /// The next look repeats a report that fails.
    pub(crate) fn report_files(&mut self, claims: &[MountedClaim], watch: Watch) {
        for MountedClaim { claim, .. } in claims {
            let found = self.snapshot.as_ref().and_then(|snapshot| snapshot.get(&key_of(claim))).cloned();
            // Another pod may have been first.
            let Some(claim) = found.filter(|claim| Watch::of(claim) == watch) else { continue };
            let Some(patch) = seen_files::report(&claim, &claim.revision().to_string()) else { continue };
            let target = Resource { namespace: (*claim.key.namespace).into(), ..resource(&claim.key) };
            self.request(Pending::SeenFiles, Verb::Patch(PatchType::Merge), target, patch);
        }
    }

    /// The container has not started, and tries again soon.
    pub(crate) fn files_are_gone(&mut self, now: Timestamp, container: &ContainerRef, claims: &[MountedClaim]) {
        self.report_files(claims, Watch::ForLoss);
        let names = Vec::from_iter(claims.iter().map(|one| key_of(&one.claim).name.to_string())).join(" and ");
        let message =
            format!("the volume of claim {names} has lost all its files, so the container starts without them");
        let failure = Failure { reason: Reason::VolumeEmptied, message: message.clone() };
        self.put_off_start(container, |earlier| Retry::after(earlier, failure, now, RETRY_FIRST, RETRY_MAX));
        self.record_pod_event(&container.pod, &Event::warning("VolumeEmptied", message), now);
    }
}
