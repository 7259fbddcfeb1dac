//! The pods of each Job: active, terminating, finished, and finished but not yet counted in the Job's status.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, TextMap};

use super::by_owner::{ByOwner, OwnedPods};
use super::label_groups::LabelGroups;
use super::number_set::{NumberSet, remove_from};
use super::{labels, read_count};
use crate::facts::job::{ended_at, index_of, is_tracked, restarts};
use crate::facts::state;

/// The back-off before a failed pod is replaced. It doubles with each failure up to the maximum.
const BACKOFF_SECONDS: i64 = 10;
const BACKOFF_SECONDS_MAX: i64 = 600;

/// By the uid of the Job.
pub type PodsByJob = ByOwner<JobPods>;

/// The pods of one Job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobPods {
    /// The names of pods that are not being deleted, by their shared labels.
    by_labels: LabelGroups<BTreeSet<Arc<str>>>,
    /// Active pods in the order in which they are deleted: pods that have made the least progress come first.
    active: BTreeSet<ActivePod>,
    ready: usize,
    /// The number of container restarts of active pods.
    restarts: i64,
    /// The number of pods that are being deleted and have not finished.
    terminating: usize,
    /// Finished or deleted pods that still have the tracking finalizer.
    to_count: BTreeSet<PodToCount>,
    /// Their names, by uid.
    names_to_count: BTreeMap<String, Arc<str>>,
    finished: BTreeSet<FinishedPod>,
    /// By completion index.
    by_index: BTreeMap<i64, IndexPods>,
    /// The indexes with an active pod, and with a terminating pod.
    active_indexes: NumberSet,
    terminating_indexes: NumberSet,
    /// The indexes with more than one active pod.
    duplicated_indexes: BTreeSet<i64>,
    /// The indexes without an active pod whose last pod has failed: all, and by the end of their back-off.
    with_backoff: NumberSet,
    by_backoff_end: BTreeMap<Timestamp, NumberSet>,
}

/// The pods of one completion index of an Indexed Job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexPods {
    pub active: BTreeSet<ActivePod>,
    terminating: usize,
    pub finished: BTreeSet<FinishedPod>,
    backoff_end: Option<Timestamp>,
}

/// The progress of an active pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActivePod {
    is_ready: bool,
    is_running: bool,
    is_scheduled: bool,
    created: Reverse<Option<Timestamp>>,
    pub name: Reverse<Arc<str>>,
}

/// In the order in which pods are counted. That of their indexes keeps `completedIndexes` short.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodToCount {
    is_running: bool,
    index: Option<i64>,
    name: Arc<str>,
}

/// The time and the result of a finished pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FinishedPod {
    pub at: Timestamp,
    pub has_failed: bool,
    pub name: Arc<str>,
}

/// The end of the back-off after the failures since the last success.
fn backoff_end(finished: &BTreeSet<FinishedPod>) -> Option<Timestamp> {
    const DOUBLINGS_MAX: usize = 16;
    let last = finished.last().filter(|pod| pod.has_failed)?;
    let failures = finished.iter().rev().take(DOUBLINGS_MAX + 1).take_while(|pod| pod.has_failed).count();
    let seconds = (BACKOFF_SECONDS << (failures - 1)).min(BACKOFF_SECONDS_MAX);
    Some(state::after(last.at, seconds))
}

static NONE: JobPods = JobPods {
    by_labels: LabelGroups::NONE,
    active: BTreeSet::new(),
    ready: 0,
    restarts: 0,
    terminating: 0,
    to_count: BTreeSet::new(),
    names_to_count: BTreeMap::new(),
    finished: BTreeSet::new(),
    by_index: BTreeMap::new(),
    active_indexes: NumberSet::NONE,
    terminating_indexes: NumberSet::NONE,
    duplicated_indexes: BTreeSet::new(),
    with_backoff: NumberSet::NONE,
    by_backoff_end: BTreeMap::new(),
};

/// The relevant properties of one pod.
#[derive(PartialEq, Eq)]
pub struct Entry<'o> {
    name: &'o Arc<str>,
    uid: &'o str,
    labels: Option<TextMap>,
    active: Option<(ActivePod, i64)>,
    is_terminating: bool,
    to_count: Option<PodToCount>,
    finished: Option<FinishedPod>,
    index: Option<i64>,
}

impl<'o> Entry<'o> {
    fn of(object: &'o Object) -> Option<Entry<'o>> {
        object.meta.controller().filter(|owner| owner.kind == "Job")?;
        let pod = object.view::<Pod>();
        let (is_deleting, has_ended) = (object.meta.is_deleting(), state::is_finished(&pod));
        let progress = || ActivePod {
            is_ready: state::is_ready(&pod),
            is_running: state::phase(&pod) == "Running",
            is_scheduled: pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some()),
            created: Reverse(object.meta.creation_timestamp),
            name: Reverse(Arc::clone(&object.key.name)),
        };
        let finished = || {
            let has_failed = state::phase(&pod) == "Failed";
            Some(FinishedPod { at: ended_at(object, &pod)?, has_failed, name: Arc::clone(&object.key.name) })
        };
        let index = index_of(object).map(i64::from);
        let to_count = || PodToCount {
            is_running: !has_ended && state::phase(&pod) != "Pending",
            index,
            name: Arc::clone(&object.key.name),
        };
        Some(Entry {
            name: &object.key.name,
            uid: &object.meta.uid,
            labels: (!is_deleting).then(|| labels::shared(&object.meta.labels)),
            active: (!has_ended && !is_deleting).then(|| (progress(), i64::from(restarts(object)))),
            is_terminating: !has_ended && is_deleting,
            to_count: (is_tracked(object) && (has_ended || is_deleting)).then(to_count),
            finished: has_ended.then(finished).flatten(),
            index,
        })
    }

    /// Whether the pod counts anywhere. A finished pod that is being deleted may not.
    fn is_counted(&self) -> bool {
        self.labels.is_some()
            || self.active.is_some()
            || self.is_terminating
            || self.to_count.is_some()
            || self.finished.is_some()
    }
}

impl OwnedPods for JobPods {
    type Entry<'o> = Entry<'o>;

    fn none() -> &'static JobPods {
        &NONE
    }

    fn entry(pod: &Object) -> Option<Entry<'_>> {
        Entry::of(pod).filter(Entry::is_counted)
    }

    fn add(&mut self, pod: Entry) {
        if let Some(labels) = &pod.labels {
            self.by_labels.change(labels, |names| _ = names.insert(Arc::clone(pod.name)));
        }
        if let Some((progress, restarts)) = &pod.active {
            self.active.insert(progress.clone());
            self.ready += usize::from(progress.is_ready);
            self.restarts += restarts;
        }
        self.terminating += usize::from(pod.is_terminating);
        if let Some(to_count) = pod.to_count {
            self.to_count.insert(to_count);
            self.names_to_count.insert(pod.uid.to_owned(), Arc::clone(pod.name));
        }
        self.finished.extend(pod.finished.clone());
        if let Some(number) = pod.index {
            let pods = self.by_index.entry(number).or_default();
            pods.active.extend(pod.active.iter().map(|(progress, _)| progress.clone()));
            pods.terminating += usize::from(pod.is_terminating);
            pods.finished.extend(pod.finished.clone());
            self.update_index(number);
        }
    }

    fn remove(&mut self, pod: &Entry) {
        if let Some(labels) = &pod.labels {
            self.by_labels.change(labels, |names| _ = names.remove(pod.name));
        }
        if let Some((progress, restarts)) = &pod.active {
            self.active.remove(progress);
            self.ready -= usize::from(progress.is_ready);
            self.restarts -= restarts;
        }
        self.terminating -= usize::from(pod.is_terminating);
        if let Some(to_count) = &pod.to_count {
            self.to_count.remove(to_count);
            self.names_to_count.remove(pod.uid);
        }
        if let Some(finished) = &pod.finished {
            self.finished.remove(finished);
        }
        if let Some(number) = pod.index
            && let Some(pods) = self.by_index.get_mut(&number)
        {
            if let Some((progress, _)) = &pod.active {
                pods.active.remove(progress);
            }
            pods.terminating -= usize::from(pod.is_terminating);
            if let Some(finished) = &pod.finished {
                pods.finished.remove(finished);
            }
            self.update_index(number);
        }
    }
}

impl JobPods {
    /// Updates the sets of indexes after a change of an index's pods.
    fn update_index(&mut self, number: i64) {
        let Some(pods) = self.by_index.get_mut(&number) else { return };
        let mark = |set: &mut NumberSet, is_in: bool| if is_in { set.insert(number) } else { set.remove(number) };
        mark(&mut self.active_indexes, !pods.active.is_empty());
        mark(&mut self.terminating_indexes, pods.terminating > 0);
        pods.backoff_end.iter().for_each(|end| remove_from(&mut self.by_backoff_end, end, number));
        pods.backoff_end = backoff_end(&pods.finished).filter(|_| pods.active.is_empty());
        pods.backoff_end.iter().for_each(|end| self.by_backoff_end.entry(*end).or_default().insert(number));
        mark(&mut self.with_backoff, pods.backoff_end.is_some());
        match pods.active.len() > 1 {
            true => drop(self.duplicated_indexes.insert(number)),
            false => drop(self.duplicated_indexes.remove(&number)),
        }
        if *pods == IndexPods::default() {
            self.by_index.remove(&number);
        }
    }

    /// The names of pods that may not match a selector and are not being deleted.
    pub fn unselected<'c>(&'c self, selector: &'c LabelSelector) -> impl Iterator<Item = &'c Arc<str>> {
        self.by_labels.unselected(selector).flatten()
    }

    /// The active pods in the order in which they are deleted.
    pub fn active(&self) -> &BTreeSet<ActivePod> {
        &self.active
    }

    pub fn ready(&self) -> usize {
        self.ready
    }

    pub fn restarts(&self) -> i64 {
        self.restarts
    }

    pub fn terminating(&self) -> usize {
        self.terminating
    }

    /// The finished or deleted pods that still have the tracking finalizer, with or without those that are still
    /// running.
    pub fn to_count(&self, with_running: bool) -> impl Iterator<Item = &Arc<str>> {
        self.to_count.iter().take_while(move |pod| with_running || !pod.is_running).map(|pod| &pod.name)
    }

    /// The name of one of these pods.
    pub fn name_to_count(&self, uid: &str) -> Option<&Arc<str>> {
        self.names_to_count.get(uid)
    }

    /// The end of the back-off of the whole Job.
    pub fn backoff_end(&self) -> Option<Timestamp> {
        backoff_end(&self.finished)
    }

    pub fn indexes_with_backoff(&self) -> &NumberSet {
        &self.with_backoff
    }

    pub fn indexes_by_backoff_end(&self) -> impl Iterator<Item = (Timestamp, &NumberSet)> {
        self.by_backoff_end.iter().inspect(|_| read_count::add(1)).map(|(end, indexes)| (*end, indexes))
    }

    pub fn index(&self, number: i64) -> Option<&IndexPods> {
        read_count::add(1);
        self.by_index.get(&number)
    }

    pub fn active_indexes(&self) -> &NumberSet {
        &self.active_indexes
    }

    pub fn terminating_indexes(&self) -> &NumberSet {
        &self.terminating_indexes
    }

    pub fn duplicated_indexes(&self) -> impl Iterator<Item = i64> {
        self.duplicated_indexes.iter().copied()
    }
}
