//! Reports when a claim first has files, and when it has lost them. See [`seen_files`].
//!
//! Guarantee: no container starts on a claim that has lost its files until the claim has the report.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use stead_api::Object;
use stead_api::request::{PatchType, Resource, Verb};
use stead_kinds::names::{CLAIM, VOLUME};
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_planner::claims::{key_of, name_of};
use stead_planner::seen_files::{self, Directory, Sight, Watch};
use stead_store::Snapshot;

use super::directory_owner::resource;
use crate::action::{Action, ContainerRef, Failure, Mount, MountedClaim, Reason, SeenClaim, WatchedClaim};
use crate::agent::NodeAgent;
use crate::agent::messages::{Output, Pending};
use crate::event::Event;
use crate::pod::state::{PodState, Retry};

const RETRY_FIRST: SignedDuration = SignedDuration::from_secs(1);
/// Shorter than the time between two looks for files, because each node has other files under a `hostPath`.
const RETRY_MAX: SignedDuration = SignedDuration::from_secs(4);

fn claims_of(state: &PodState, typed: &Pod, snapshot: &Snapshot) -> Vec<WatchedClaim> {
    let mut claims = Vec::new();
    for volume in typed.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        if let Some(source) = &volume.persistent_volume_claim
            && let Some(claim) = snapshot.find(CLAIM, &state.pod.namespace, &source.claim_name)
        {
            let pod = state.pod.uid.clone();
            let mounted = MountedClaim { pod, volume: volume.name.clone(), claim: name_of(&claim.key) };
            claims.push(WatchedClaim { mounted, watch: Watch::of(claim) });
        }
    }
    claims
}

/// The claims that have to have their files when a container with these mounts starts.
pub(crate) fn filled_claims(state: &PodState, typed: &Pod, snapshot: &Snapshot, mounts: &[Mount]) -> Vec<WatchedClaim> {
    let mut claims = claims_of(state, typed, snapshot);
    claims.retain(|one| one.watch.is_for_loss() && mounts.iter().any(|mount| mount.volume == one.mounted.volume));
    claims
}

/// Whether the directory is that of a static volume, or one that somebody has mounted over a provisioned volume.
/// Stead itself gives its volumes other directories, and a driver may do so too.
fn is_directory_of_owner(claim: &Object, sight: Sight, snapshot: &Snapshot) -> bool {
    let claim = claim.view::<PersistentVolumeClaim>();
    let name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
    let Some(object) = snapshot.find(VOLUME, "", name) else { return false };
    let volume = object.view::<PersistentVolume>();
    let is_on_machine = volume.spec.as_ref().is_some_and(|spec| spec.local.is_some() || spec.host_path.is_some());
    let is_mounted_by_stead = [REPLICATED, SHARED_FROM].iter().any(|name| object.meta.annotation(name).is_some());
    is_on_machine && (!super::is_provisioned(&volume) || sight.is_mount_point && !is_mounted_by_stead)
}

impl NodeAgent {
    /// Looks for the first files on the claims of this pod, or of all pods.
    pub(crate) fn look_for_first_files(&mut self, only_pod: Option<&str>) {
        let Some(snapshot) = self.snapshot.as_ref().filter(|_| self.volume_disks.are_real) else { return };
        let states = match only_pod {
            Some(uid) => Vec::from_iter(self.pods.get(uid)),
            None => Vec::from_iter(self.pods.values()),
        };
        let mut claims = Vec::new();
        for state in states.into_iter().filter(|state| state.volumes.is_some()) {
            let all = state.spec().map(|typed| claims_of(state, typed, snapshot)).unwrap_or_default();
            claims.extend(all.into_iter().filter(|one| one.watch == Watch::ForFirstFiles).map(|one| one.mounted));
        }
        if !claims.is_empty() {
            self.outputs.push(Output::Act(Action::LookForFiles { claims }));
        }
    }

    /// The next look repeats a report that fails.
    pub(crate) fn first_files_seen(&mut self, claims: &[SeenClaim]) {
        let Some(snapshot) = self.snapshot.clone() else { return };
        for seen in claims {
            let Some(claim) = snapshot.get(&key_of(&seen.claim)) else { continue };
            if Watch::of(claim) == Watch::ForFirstFiles {
                let directory = seen.sight.directory.filter(|_| is_directory_of_owner(claim, seen.sight, &snapshot));
                self.report_files(claim, directory);
            }
        }
    }

    /// The container has not started, and tries again soon.
    pub(crate) fn files_are_gone(&mut self, now: Timestamp, container: &ContainerRef, claims: &[WatchedClaim]) {
        let mut names = Vec::new();
        for lost in claims {
            let key = key_of(&lost.mounted.claim);
            let claim = self.snapshot.as_ref().and_then(|snapshot| snapshot.get(&key)).cloned();
            // Another pod may have been first.
            if let Some(claim) = claim.filter(|claim| Watch::of(claim) == lost.watch) {
                self.report_files(&claim, None);
            }
            names.push(key.name.to_string());
        }
        let message = format!(
            "claim {} has lost its files: its directory is empty, or is another one than before",
            names.join(" and ")
        );
        let failure = Failure { reason: Reason::FilesLost, message: message.clone() };
        self.put_off_start(container, |earlier| Retry::after(earlier, failure, now, RETRY_FIRST, RETRY_MAX));
        self.record_pod_event(&container.pod, &Event::warning("FilesLost", message), now);
    }

    fn report_files(&mut self, claim: &Object, directory: Option<Directory>) {
        let Some(patch) = seen_files::report(claim, &claim.revision().to_string(), directory) else { return };
        let target = Resource { namespace: (*claim.key.namespace).into(), ..resource(&claim.key) };
        self.request(Pending::SeenFiles, Verb::Patch(PatchType::Merge), target, patch);
    }
}
