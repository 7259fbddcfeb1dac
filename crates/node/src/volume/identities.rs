//! Tells the cluster which copies of volumes the machine has, and deletes those that are superseded or abandoned.
//!
//! The identity of each volume of this node is recorded in its object. Other copies are reported on the node's Lease,
//! which no other node can read.
//!
//! Guarantees: the report names an epoch only after the whole disk was inspected in that epoch and all records were
//! seen to match it. So the controller can tell what a node has from what restored objects remember.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::request::{PatchType, Verb};
use stead_api::{Object, Revision, Status};
use stead_kinds::machine::{NODE_LEASES, epoch};
use stead_kinds::names::NODE;
use stead_kinds::persistentvolume::directory;
use stead_kinds::persistentvolume::identity::{
    self, ADOPT, DISMISSED, Identity, LEFT_BY, NOTICE, Record, Report, SUPERSEDED, State,
};
use stead_kinds::persistentvolume::moves::{self, Move, SEALED};
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_planner::copies::{Age, Disposal, compare};
use stead_store::Snapshot;

use super::directory_owner::{VOLUMES, resource};
use super::{VolumeError, is_provisioned, reclaim};
use crate::action::{Action, Failure, Volume, VolumeSource};
use crate::agent::NodeAgent;
use crate::agent::messages::{Output, Pending};
use crate::event::Event;
use crate::feed::{LEASES, identity_patch};
use crate::volume_store::{CopyOutcome, CopyTask, Expected, Inspection, Opening, STAGING_PREFIX, name_of};

/// The poll finds what has changed on the disk without a change of an object.
const POLL_EVERY: SignedDuration = SignedDuration::from_secs(60);
const RETRY_AFTER: SignedDuration = SignedDuration::from_secs(2);
/// The agent may see a new move later than the code that copies for it.
const STAGED_GRACE: SignedDuration = SignedDuration::from_secs(10);
/// The annotations of a Lease may have 256 KiB, and the controller's answer can be as long as the report.
const REPORT_BYTES_MAX: usize = 100 << 10;

#[derive(Debug, Default)]
pub(crate) struct Identities {
    pub is_enabled: bool,
    epoch: String,
    dirty: BTreeSet<String>,
    /// When the next full inspection is due; `None` means now.
    poll_at: Option<Timestamp>,
    /// The epoch in which the running inspection began.
    in_flight: Option<String>,
    /// The volumes that this node has or should have. Changes of others need no inspection.
    known: BTreeSet<String>,
    /// The records that the report waits for. It is `None` before the first full inspection of the epoch.
    unconfirmed: Option<BTreeSet<String>>,
    reported: BTreeMap<String, Identity>,
    undecided: BTreeSet<String>,
    is_report_current: bool,
    /// The revision of the Lease whose list of superseded copies was carried out.
    lease_seen: Option<Revision>,
    /// The copies that are being discarded or marked.
    changing: BTreeSet<String>,
    /// Since when each directory of a move has been without its move.
    abandoned: BTreeMap<String, Timestamp>,
}

impl Identities {
    pub fn look_at(&mut self, name: &str) {
        if self.is_enabled {
            self.dirty.insert(name.to_owned());
        }
    }

    pub fn look_at_all(&mut self) {
        self.poll_at = None;
    }

    /// The machine refuses a copy that was closed without the agent's knowledge.
    pub fn mount_failed(&mut self, volumes: &[Volume]) {
        for volume in volumes {
            if let VolumeSource::Directory { path, .. } | VolumeSource::Disk { path, .. } = &volume.source {
                self.look_at(name_of(path));
            }
        }
    }

    pub fn wake_at(&self) -> Option<Timestamp> {
        self.poll_at.filter(|_| self.in_flight.is_none())
    }

    pub fn replied(&mut self, now: Timestamp, failure: Option<&Status>) {
        // After a conflict the next head has the changed volume.
        if failure.is_some_and(|status| !matches!(status.code, 404 | 409)) {
            self.poll_by(now + RETRY_AFTER);
        }
    }

    fn poll_by(&mut self, at: Timestamp) {
        self.poll_at = self.poll_at.min(Some(at));
    }

    fn report(&self) -> Report {
        let mut report = Report::default();
        if !self.unconfirmed.as_ref().is_some_and(BTreeSet::is_empty) {
            return report;
        }
        report.epoch = Some(self.epoch.clone());
        report.undecided.clone_from(&self.undecided);
        // A copy that has never moved is mostly an orphan. Many of those must not make restored volumes wait.
        let has_never_moved = |identity: &Identity| identity.is_open() && identity.generation <= 1;
        let mut copies = Vec::from_iter(&self.reported);
        copies.sort_by_key(|(_, identity)| has_never_moved(identity));
        let mut bytes = 0;
        for (name, identity) in copies {
            bytes += name.len() + serde_json::to_vec(identity).map_or(0, |text| text.len());
            if bytes > REPORT_BYTES_MAX {
                report.is_truncated = !has_never_moved(identity);
                break;
            }
            report.copies.insert(name.clone(), identity.clone());
        }
        report
    }
}

/// Holds a pod back until its volume is recorded as open here. The machine checks its disk again at the mount.
pub(super) fn require_usable(volume: &Object, node: &str) -> Result<(), VolumeError> {
    let Some(record) = Record::of(volume).filter(|_| moves::is_movable(volume)) else { return Ok(()) };
    let may_be_given_up = record.identity.is_open() && !record.given_up.is_empty();
    if record.node == node && !record.identity.is_closed() && !may_be_given_up {
        return Ok(());
    }
    Err(volume.meta.annotation(NOTICE).map_or(VolumeError::Pending, |why| VolumeError::Mount(why.to_owned())))
}

fn is_sealed(volume: &Object) -> bool {
    volume.meta.annotation(SEALED).is_some()
}

fn expected(volume: &Object, node: &str, epoch: &str) -> Expected {
    let typed = volume.view::<PersistentVolume>();
    let claim = typed.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let claim_uid = claim.and_then(|claim| claim.uid.clone());
    let claim = claim.and_then(|claim| Some(format!("{}/{}", claim.namespace.as_ref()?, claim.name.as_ref()?)));
    let phase = typed.status.as_ref().and_then(|status| status.phase.as_deref());
    let opening = match identity::newest(volume, epoch) {
        _ if !moves::is_movable(volume) => Opening::Any,
        Some(token) if !is_sealed(volume) => Opening::Token(token.to_owned()),
        _ => Opening::None,
    };
    // During an adoption the volume is about to leave this node, where its copy has to keep its name.
    let dismissed = identity::dismissed(volume.meta.annotation(DISMISSED)).remove(node);
    let record = Record::of(volume);
    Expected {
        uid: volume.meta.uid.clone(),
        claim: claim.unwrap_or_default(),
        claim_uid,
        left_by: volume.meta.annotation(LEFT_BY).map(str::to_owned),
        is_released: volume.meta.is_deleting() || matches!(phase, Some("Released" | "Failed")),
        least_generation: Replicas::of(volume).map_or(0, |replicas| replicas.term.saturating_add(1)),
        is_recorded_elsewhere: record.as_ref().is_some_and(|record| record.node != node),
        in_use_until: record.as_ref().and_then(|record| record.in_use_until),
        given_up: record.as_ref().map(|record| record.given_up.clone()).unwrap_or_default(),
        recorded: record.map(|record| record.identity),
        opening,
        is_adopted: volume.meta.annotation(ADOPT) == Some(node),
        dismissed: dismissed.filter(|_| volume.meta.annotation(ADOPT).is_none()),
    }
}

/// The identity that the object of a volume of this node should have. `None` leaves the object as it is.
fn to_record(volume: &Object, found: Option<&Identity>) -> Option<Identity> {
    if !moves::is_movable(volume) || reclaim::is_being_reclaimed(volume) {
        return None;
    }
    if let Some(found) = found.filter(|found| found.state != State::Gone) {
        return (found.uid == volume.meta.uid).then(|| found.clone());
    }
    // The directory is still to come from a move, or with the first pod.
    if is_sealed(volume) || found.is_none() && !directory::is_made(volume) {
        return None;
    }
    // The latest token that was ever known tells the controller which copies elsewhere are new enough.
    let mut latest = Record::of(volume).map(|record| record.identity).unwrap_or_default();
    if let Some(found) = found
        && (latest.token.is_empty() || matches!(compare(found, &latest).age, Age::Newer | Age::Replacement))
    {
        latest = found.clone();
    }
    Some(Identity { uid: volume.meta.uid.clone(), state: State::Gone, ..latest })
}

/// Whether a copy belongs into the report. `volume` is its object if that names this node.
fn may_have_rival(found: &Identity, volume: Option<&Object>) -> bool {
    match volume {
        _ if !found.is_open() => found.is_closed(),
        _ if found.is_given_up => true,
        // A restored move may give the volume away, and its record with it.
        Some(volume) => is_sealed(volume),
        // The volume may have been restored elsewhere while this machine was away.
        None => !found.uid.is_empty(),
    }
}

impl NodeAgent {
    pub(crate) fn sync_identities(&mut self, now: Timestamp, snapshot: &Snapshot) {
        if !self.identities.is_enabled {
            return;
        }
        if self.identities.epoch != epoch(snapshot) {
            self.identities.epoch = epoch(snapshot).to_owned();
            self.identities.unconfirmed = None;
            self.identities.look_at_all();
        }
        self.begin_inspection(now, snapshot);
        self.discard_superseded(snapshot);
        if !self.identities.is_report_current && self.heartbeat.lease_in_flight.is_none() {
            self.identities.is_report_current = true;
            let text = Some(self.identities.report().text());
            if self.heartbeat.copies != text {
                self.heartbeat.copies = text;
                self.heartbeat.lease_at = Some(now);
            }
        }
    }

    fn own_volume<'a>(&self, snapshot: &'a Snapshot, name: &str) -> Option<&'a Object> {
        let volume = snapshot.find(VOLUMES, "", name)?;
        let typed = volume.view::<PersistentVolume>();
        let is_here = reclaim::hostnames(&typed)?.first() == Some(&&self.config.name);
        (is_here && is_provisioned(&typed)).then_some(&**volume)
    }

    fn begin_inspection(&mut self, now: Timestamp, snapshot: &Snapshot) {
        if self.identities.in_flight.is_some() {
            return;
        }
        let mut names = std::mem::take(&mut self.identities.dirty);
        let is_full = self.identities.poll_at.is_none_or(|at| at <= now || at > now + POLL_EVERY);
        if is_full {
            self.identities.poll_at = Some(now + POLL_EVERY);
            names.extend(snapshot.list(VOLUMES, "").map(|volume| volume.key.name.to_string()));
            names.extend(self.identities.known.iter().cloned());
        }
        let mut volumes = BTreeMap::new();
        for name in names {
            let own = self
                .own_volume(snapshot, &name)
                .map(|volume| expected(volume, &self.config.name, &self.identities.epoch));
            if own.is_some() || self.identities.known.contains(&name) {
                volumes.insert(name, own);
            }
        }
        if is_full || !volumes.is_empty() {
            self.identities.in_flight = Some(self.identities.epoch.clone());
            self.begin_copy_task(CopyTask::Inspect { volumes, is_full });
        }
    }

    fn begin_copy_task(&mut self, task: CopyTask) {
        self.outputs.push(Output::Act(Action::Copies(Box::new(task))));
    }

    pub(crate) fn copy_task_done(&mut self, now: Timestamp, outcome: CopyOutcome) {
        match outcome {
            CopyOutcome::Inspected(inspection) => self.inspected(now, inspection),
            CopyOutcome::Changed { name } => {
                self.identities.changing.remove(&name);
                self.identities.look_at(&name);
            }
        }
    }

    pub(crate) fn copy_task_failed(&mut self, now: Timestamp, task: CopyTask, failure: Failure) {
        match task {
            CopyTask::Inspect { .. } => {
                self.identities.in_flight = None;
                self.identities.poll_by(now + RETRY_AFTER);
                self.record_node_event(&Event::warning("VolumeIdentityFailed", failure.message), now);
            }
            // The next renewal of the Lease or the next poll retries these.
            CopyTask::GiveUp { name, .. } => {
                self.identities.changing.remove(&name);
                let text = format!("write the identity of volume {name}: {}", failure.message);
                self.record_node_event(&Event::warning("VolumeIdentityFailed", text), now);
            }
            CopyTask::Discard { name, .. } | CopyTask::DiscardStaged { name } => {
                self.identities.changing.remove(&name);
                let text = format!("delete the stale copy {name}: {}", failure.message);
                self.record_node_event(&Event::warning("VolumeFailedDelete", text), now);
            }
        }
    }

    fn inspected(&mut self, now: Timestamp, inspection: Inspection) {
        let Some(snapshot) = self.snapshot.clone() else { return };
        if self.identities.in_flight.take().as_deref() != Some(epoch(&snapshot)) {
            return;
        }
        self.identities.is_report_current = false;
        if let Some(staged) = inspection.staged {
            self.identities.unconfirmed.get_or_insert_with(|| inspection.copies.keys().cloned().collect());
            self.discard_abandoned(now, &snapshot, staged);
        }
        if let Some((name, error)) = inspection.errors.first_key_value() {
            self.identities.poll_by(now + RETRY_AFTER);
            let text = format!("write the identity of volume {name}: {error}");
            self.record_node_event(&Event::warning("VolumeIdentityFailed", text), now);
        }
        for (name, found) in inspection.copies {
            let volume = self.own_volume(&snapshot, &name);
            self.identities.known.insert(name.clone());
            match found.as_ref().filter(|found| may_have_rival(found, volume)) {
                Some(found) => self.identities.reported.insert(name.clone(), found.clone()),
                None => self.identities.reported.remove(&name),
            };
            let is_undecided = inspection.undecided.contains(&name);
            if is_undecided {
                self.identities.undecided.insert(name.clone());
            }
            // If the object has changed meanwhile, the disk may have, too. Another inspection follows.
            if self.identities.dirty.contains(&name) || self.identities.poll_at.is_none() {
                continue;
            }
            // An undecided copy is judged by the record, so it must not replace that. A directory whose first identity
            // could not be written is not missing.
            let is_unwritten = is_undecided || found.is_none() && inspection.errors.contains_key(&name);
            let is_recorded = is_unwritten || volume.is_none_or(|volume| self.record_identity(volume, found.as_ref()));
            // Until the record is that of the chosen copy, the controller must not act on it.
            if is_recorded && !is_undecided {
                self.identities.undecided.remove(&name);
            }
            if is_recorded && let Some(unconfirmed) = &mut self.identities.unconfirmed {
                unconfirmed.remove(&name);
            }
            if volume.is_none() && found.is_none_or(|found| found.state == State::Gone) {
                self.identities.known.remove(&name);
            }
        }
    }

    /// Returns whether the object has that identity already.
    fn record_identity(&mut self, volume: &Object, found: Option<&Identity>) -> bool {
        let Some(identity) = to_record(volume, found) else { return true };
        let mut record = Record::new(&self.config.name, identity);
        let known = Record::of(volume);
        // In both cases the controller would write the time again.
        let has_node = self.snapshot.as_ref().is_some_and(|all| all.find(NODE, "", &self.config.name).is_some());
        if record.identity.state == State::Gone || !has_node {
            record.in_use_until = known.as_ref().and_then(|known| known.in_use_until);
        }
        if !record.identity.is_open() {
            // The token of a closed copy that was adopted must not be held against it again.
            let is_of_other = |token: &String| *token != record.identity.token || !record.identity.is_whole();
            record.given_up = known.iter().flat_map(|known| known.given_up.clone()).filter(is_of_other).collect();
        }
        if known.as_ref() != Some(&record) {
            let patch = identity_patch(volume, &record);
            self.request(Pending::Identity, Verb::Patch(PatchType::Merge), resource(&volume.key), patch);
        }
        known.is_some_and(|known| known.node == record.node && known.identity == record.identity)
    }

    fn discard_superseded(&mut self, snapshot: &Snapshot) {
        if self.identities.reported.is_empty() {
            return;
        }
        let Some(lease) = snapshot.find(LEASES, NODE_LEASES, &self.config.name) else { return };
        if self.identities.lease_seen.replace(lease.revision()) == Some(lease.revision()) {
            return;
        }
        let Some(superseded) = Report::in_epoch(lease, SUPERSEDED, &self.identities.epoch) else { return };
        for (name, token) in superseded.given_up {
            let is_due = self.identities.reported.get(&name).is_some_and(|copy| !copy.is_given_up);
            if is_due && self.own_volume(snapshot, &name).is_none() && self.identities.changing.insert(name.clone()) {
                self.begin_copy_task(CopyTask::GiveUp { name, token });
            }
        }
        for (name, identity) in superseded.copies {
            let is_needed = self.own_volume(snapshot, &name).is_some()
                || self.reclaim.copies.values().any(|source| *source == name);
            let is_held = self.identities.reported.get(&name) == Some(&identity);
            if is_held && !is_needed && self.identities.changing.insert(name.clone()) {
                let disposal = if superseded.kept.contains(&name) { Disposal::SetAside } else { Disposal::Delete };
                self.begin_copy_task(CopyTask::Discard { name, identity, disposal });
            }
        }
    }

    fn discard_abandoned(&mut self, now: Timestamp, snapshot: &Snapshot, mut staged: BTreeSet<String>) {
        for running in snapshot.list(moves::KIND, "").filter(|object| !Move::of(object).has_ended()) {
            staged.remove(&format!("{STAGING_PREFIX}{}", running.meta.uid));
        }
        self.identities.abandoned.retain(|name, _| staged.contains(name));
        for name in staged {
            let due = *self.identities.abandoned.entry(name.clone()).or_insert(now) + STAGED_GRACE;
            if now < due {
                self.identities.poll_by(due);
            } else if self.identities.changing.insert(name.clone()) {
                self.begin_copy_task(CopyTask::DiscardStaged { name });
            }
        }
    }
}
