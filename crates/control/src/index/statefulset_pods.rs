//! The ordinals of the pods of each StatefulSet, by state and by the time since when they are ready.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, TextMap};
use stead_json::Name;

use super::by_owner::{ByOwner, OwnedPods};
use super::label_groups::LabelGroups;
use super::labels;
use super::number_set::{NumberSet, remove_from};
use crate::facts::in_place::{Step, UPDATING, next_step};
use crate::facts::names::REVISION_LABEL;
use crate::facts::ordinal::{POD_NAME_LABEL, ordinal_in};
use crate::facts::state;

/// The minimum age of a finished pod before it is replaced, in seconds.
const REPLACED_AFTER_SECONDS: i64 = 1;
/// The same for a pod that its node has rejected, and whose successor it will probably reject too.
const REJECTED_REPLACED_AFTER_SECONDS: i64 = 10;

/// By the uid of the StatefulSet.
pub type PodsByStatefulSet = ByOwner<StatefulSetPods>;

/// The pods of one StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatefulSetPods {
    states: BTreeMap<PodState, NumberSet>,
    all: NumberSet,
    /// By the labels that pods share with others.
    by_labels: LabelGroups<NumberSet>,
    /// Running and ready pods by the time since when they are ready. Unknown times come last.
    ready_since: BTreeMap<Timestamp, NumberSet>,
    /// Finished pods that are not being deleted, by the time from which they may be replaced.
    finished: BTreeMap<Timestamp, NumberSet>,
    /// Pods that are updated in place, by their next step. Those that wait for their node have none.
    steps: BTreeMap<Step, NumberSet>,
    /// The names of pods without an ordinal that are not being deleted.
    without_ordinal: BTreeSet<Arc<str>>,
}

static NONE: StatefulSetPods = StatefulSetPods {
    states: BTreeMap::new(),
    all: NumberSet::NONE,
    by_labels: LabelGroups::NONE,
    ready_since: BTreeMap::new(),
    finished: BTreeMap::new(),
    steps: BTreeMap::new(),
    without_ordinal: BTreeSet::new(),
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The pod has no phase yet.
    New,
    Pending,
    Running,
    /// Failed or Succeeded.
    Finished,
    Unknown,
}

/// The properties by which pods are grouped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodState {
    pub phase: Phase,
    /// Not while it is updated in place.
    pub is_ready: bool,
    pub is_updating: bool,
    /// It has never been ready, or a container cannot start or keeps crashing.
    pub is_stuck: bool,
    pub is_terminating: bool,
    /// Whether the pod-name label is correct.
    pub has_name_label: bool,
    pub revision: Name,
    /// The volumes that use the pod's own claims.
    pub claims: BTreeSet<String>,
}

impl PodState {
    pub fn is_running_and_ready(&self) -> bool {
        self.phase == Phase::Running && self.is_ready
    }

    /// Running, ready and not being deleted.
    pub fn is_healthy(&self) -> bool {
        self.is_running_and_ready() && !self.is_terminating
    }

    /// Finished and not being deleted.
    pub fn needs_replacement(&self) -> bool {
        self.phase == Phase::Finished && !self.is_terminating
    }

    fn of(object: &Object, pod: &Pod) -> PodState {
        let name = &*object.key.name;
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let own = volumes.filter(|volume| {
            let claim = volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.as_str());
            let rest = claim.and_then(|claim| claim.strip_prefix(volume.name.as_str()));
            rest.and_then(|rest| rest.strip_prefix('-')) == Some(name)
        });
        let is_updating = object.meta.annotation(UPDATING).is_some();
        PodState {
            phase: match state::phase(pod) {
                "" => Phase::New,
                "Pending" => Phase::Pending,
                "Running" => Phase::Running,
                "Failed" | "Succeeded" => Phase::Finished,
                _ => Phase::Unknown,
            },
            is_ready: state::is_ready(pod) && !is_updating,
            is_updating,
            is_stuck: !state::is_ready(pod)
                && !state::is_finished(pod)
                && (is_updating || cannot_run(pod) || !was_ready(pod)),
            is_terminating: object.meta.is_deleting(),
            has_name_label: object.meta.label(POD_NAME_LABEL) == Some(name),
            revision: Name::new(object.meta.label(REVISION_LABEL).unwrap_or_default()),
            claims: own.map(|volume| volume.name.clone()).collect(),
        }
    }
}

fn cannot_run(pod: &Pod) -> bool {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| [&status.init_container_statuses, &status.container_statuses])
        .flatten()
        .flatten();
    let mut reasons = containers.filter_map(|one| one.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    reasons.any(|reason| !matches!(reason, "ContainerCreating" | "PodInitializing"))
}

/// Whether a pod that is not ready has been: its condition has changed since the first status. Times are in whole
/// seconds.
fn was_ready(pod: &Pod) -> bool {
    let since = state::pod_condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    let Some((since, status)) = since.zip(pod.status.as_ref()) else { return state::phase(pod) == "Running" };
    let mut starts = status
        .container_statuses
        .iter()
        .flatten()
        .filter_map(|one| one.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    starts.any(|start| start < since)
        || status.start_time.as_ref().map_or(state::phase(pod) == "Running", |start| state::after(start.0, 1) < since.0)
}

/// The relevant properties of one pod.
#[derive(PartialEq, Eq)]
pub struct Entry<'o> {
    name: &'o Arc<str>,
    ordinal: Option<i64>,
    state: PodState,
    labels: TextMap,
    ready_since: Timestamp,
    replaceable_at: Timestamp,
    step: Option<Step>,
}

impl<'o> Entry<'o> {
    fn of(object: &'o Object) -> Option<Entry<'o>> {
        let owner = object.meta.controller().filter(|owner| owner.kind == "StatefulSet")?;
        let pod = object.view::<Pod>();
        let ordinal = ordinal_in(&owner.name, &object.key.name);
        if ordinal.is_none() && object.meta.is_deleting() {
            // Does not count, because no new pod needs its name.
            return None;
        }
        Some(Entry {
            name: &object.key.name,
            ordinal,
            state: PodState::of(object, &pod),
            labels: labels::shared(&object.meta.labels),
            ready_since: state::ready_since(&pod).unwrap_or(Timestamp::MAX),
            replaceable_at: StatefulSetPods::replaceable_at(object, &pod),
            step: next_step(object, &pod),
        })
    }
}

impl OwnedPods for StatefulSetPods {
    type Entry<'o> = Entry<'o>;

    fn none() -> &'static StatefulSetPods {
        &NONE
    }

    fn entry(pod: &Object) -> Option<Entry<'_>> {
        Entry::of(pod)
    }

    fn add(&mut self, pod: Entry) {
        let Some(ordinal) = pod.ordinal else {
            self.without_ordinal.insert(Arc::clone(pod.name));
            return;
        };
        self.all.insert(ordinal);
        self.by_labels.change(&pod.labels, |ordinals| ordinals.insert(ordinal));
        if pod.state.is_running_and_ready() {
            self.ready_since.entry(pod.ready_since).or_default().insert(ordinal);
        }
        if pod.state.needs_replacement() {
            self.finished.entry(pod.replaceable_at).or_default().insert(ordinal);
        }
        if let Some(step) = pod.step {
            self.steps.entry(step).or_default().insert(ordinal);
        }
        self.states.entry(pod.state).or_default().insert(ordinal);
    }

    fn remove(&mut self, pod: &Entry) {
        let Some(ordinal) = pod.ordinal else {
            self.without_ordinal.remove(pod.name);
            return;
        };
        self.all.remove(ordinal);
        self.by_labels.change(&pod.labels, |ordinals| ordinals.remove(ordinal));
        if pod.state.is_running_and_ready() {
            remove_from(&mut self.ready_since, &pod.ready_since, ordinal);
        }
        remove_from(&mut self.finished, &pod.replaceable_at, ordinal);
        pod.step.iter().for_each(|step| remove_from(&mut self.steps, step, ordinal));
        remove_from(&mut self.states, &pod.state, ordinal);
    }
}

impl StatefulSetPods {
    /// The time from which a finished pod may be replaced.
    pub fn replaceable_at(object: &Object, pod: &Pod) -> Timestamp {
        let seconds =
            if state::rejection(pod).is_some() { REJECTED_REPLACED_AFTER_SECONDS } else { REPLACED_AFTER_SECONDS };
        state::after(object.meta.creation_timestamp.unwrap_or_default(), seconds)
    }

    /// The ordinals that have a pod.
    pub fn all(&self) -> &NumberSet {
        &self.all
    }

    pub fn states(&self) -> impl Iterator<Item = (&PodState, &NumberSet)> {
        self.states.iter()
    }

    /// The pods whose shared labels match a selector.
    pub fn selected(&self, selector: &LabelSelector) -> NumberSet {
        self.by_labels
            .selected(selector)
            .into_iter()
            .flat_map(NumberSet::ranges)
            .map(|(first, last)| first..=last)
            .collect()
    }

    /// The others.
    pub fn unselected(&self, selector: &LabelSelector) -> NumberSet {
        self.by_labels.unselected(selector).flat_map(NumberSet::ranges).map(|(first, last)| first..=last).collect()
    }

    pub fn without_ordinal(&self) -> impl Iterator<Item = &Arc<str>> {
        self.without_ordinal.iter()
    }

    /// Finished pods that are not being deleted and may be replaced only after a time, by that time.
    pub fn replaceable_after(&self, time: Timestamp) -> impl Iterator<Item = (&Timestamp, &NumberSet)> + Clone {
        self.finished.range((Bound::Excluded(time), Bound::Unbounded))
    }

    /// Pods that are updated in place, by their next step.
    pub fn steps(&self) -> impl Iterator<Item = (Step, &NumberSet)> {
        self.steps.iter().map(|(step, ordinals)| (*step, ordinals))
    }

    /// Running pods that became ready after a time, by that time. `Timestamp::MAX` stands for an unknown time.
    pub fn ready_after(&self, time: Timestamp) -> impl Iterator<Item = (Timestamp, &NumberSet)> {
        let late = self.ready_since.range((Bound::Excluded(time), Bound::Unbounded));
        late.map(|(since, ordinals)| (*since, ordinals))
    }
}
