//! The pods of each ReplicaSet, ReplicationController and DaemonSet: their number by state, and the order in which a
//! scale-down deletes them.

mod ranking;
mod rejections;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, Bound, SubAssign};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, TextMap};
use stead_json::Name;

use super::by_owner::{ByOwner, OwnedPods};
use super::counts::{count_down, count_up};
use super::label_groups::LabelGroups;
use crate::facts::hashed::{Hashed, hashed};
use crate::facts::state;
pub use ranking::Ranking;
use rejections::Rejections;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// By the uid of the controller.
pub type ReplicasByOwner = ByOwner<Replicas>;

type AgesByNode = BTreeMap<Hashed<Name>, BTreeSet<Age>>;

/// The interchangeable pods of one controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    by_labels: LabelGroups<LabelGroup>,
    counts: Counts,
    /// The active pods by rank and node.
    ranks: BTreeMap<Rank, AgesByNode>,
    /// The number of active pods by node.
    on_node: BTreeMap<Hashed<Name>, usize>,
    /// The number of ready pods by the time since when they are. Unknown times come last.
    ready_since: BTreeMap<Timestamp, usize>,
    pub rejections: Rejections,
}

static NONE: Replicas = Replicas {
    by_labels: LabelGroups::NONE,
    counts: Counts { active: 0, ready: 0, terminating: 0 },
    ranks: BTreeMap::new(),
    on_node: BTreeMap::new(),
    ready_since: BTreeMap::new(),
    rejections: Rejections::NONE,
};

/// Pods with the same labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LabelGroup {
    /// The names of pods that are not being deleted, including finished pods.
    not_deleting: BTreeSet<Hashed<Arc<str>>>,
    counts: Counts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Counts {
    active: usize,
    ready: usize,
    terminating: usize,
}

impl Counts {
    fn change(&mut self, pod: &Entry, change: impl Fn(&mut usize, usize)) {
        change(&mut self.active, usize::from(pod.state == State::Active));
        change(&mut self.ready, usize::from(pod.state == State::Active && pod.rank.is_ready));
        change(&mut self.terminating, usize::from(pod.state == State::Terminating));
    }
}

/// The first criteria for deletion: pods without a node, in an early phase, not ready or with a low deletion cost come
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_scheduled: bool,
    phase: u8,
    is_ready: bool,
    cost: i64,
}

/// The last criteria for deletion: pods that became ready later, have more restarts or are younger come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Age {
    ready_since: Option<Reverse<Timestamp>>,
    restarts: Reverse<i32>,
    created: Option<Reverse<Timestamp>>,
    name: Arc<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Active,
    Terminating,
    Finished,
    Rejected { created: Timestamp },
}

/// The relevant properties of one pod.
#[derive(PartialEq, Eq)]
pub struct Entry<'o> {
    labels: &'o TextMap,
    is_deleting: bool,
    state: State,
    rank: Rank,
    node: Hashed<Name>,
    age: Age,
}

impl<'o> Entry<'o> {
    fn of(object: &'o Object) -> Option<Entry<'o>> {
        let owner = object.meta.controller()?;
        if !matches!(owner.kind.as_str(), "ReplicaSet" | "ReplicationController" | "DaemonSet") {
            return None;
        }
        let pod = object.view::<Pod>();
        let is_deleting = object.meta.is_deleting();
        let state = match (state::is_finished(&pod), is_deleting) {
            (true, true) => return None,
            (true, false) if state::rejection(&pod).is_some() => {
                State::Rejected { created: object.meta.creation_timestamp.unwrap_or_default() }
            }
            (true, false) => State::Finished,
            (false, true) => State::Terminating,
            (false, false) => State::Active,
        };
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).map(Name::new).unwrap_or_default();
        let is_ready = state::is_ready(&pod);
        let rank = Rank {
            is_scheduled: !node.is_empty(),
            phase: match state::phase(&pod) {
                "Pending" => 0,
                "Running" => 2,
                _ => 1,
            },
            is_ready,
            cost: object.meta.annotation(DELETION_COST).and_then(|cost| cost.parse().ok()).unwrap_or(0),
        };
        let age = Age {
            ready_since: state::ready_since(&pod).map(Reverse),
            restarts: Reverse(most_restarts(&pod)),
            created: object.meta.creation_timestamp.map(Reverse),
            name: Arc::clone(&object.key.name),
        };
        Some(Entry { labels: &object.meta.labels, is_deleting, state, rank, node: hashed(node), age })
    }
}

fn most_restarts(pod: &Pod) -> i32 {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers.map(|one| one.restart_count).max().unwrap_or(0)
}

impl OwnedPods for Replicas {
    type Entry<'o> = Entry<'o>;

    fn none() -> &'static Replicas {
        &NONE
    }

    fn entry(pod: &Object) -> Option<Entry<'_>> {
        Entry::of(pod)
    }

    fn add(&mut self, pod: Entry) {
        if let State::Rejected { created } = pod.state {
            self.rejections.add(created, &pod.age.name);
        }
        self.counts.change(&pod, usize::add_assign);
        self.by_labels.change(pod.labels, |group| {
            group.counts.change(&pod, usize::add_assign);
            group.not_deleting.extend((!pod.is_deleting).then(|| hashed(Arc::clone(&pod.age.name))));
        });
        if pod.state != State::Active {
            return;
        }
        if pod.rank.is_ready {
            count_up(&mut self.ready_since, &since(&pod.age));
        }
        count_up(&mut self.on_node, &pod.node);
        self.ranks.entry(pod.rank).or_default().entry(pod.node).or_default().insert(pod.age);
    }

    fn remove(&mut self, pod: &Entry) {
        if let State::Rejected { created } = pod.state {
            self.rejections.remove(created, &pod.age.name);
        }
        self.counts.change(pod, usize::sub_assign);
        self.by_labels.change(pod.labels, |group| {
            group.counts.change(pod, usize::sub_assign);
            group.not_deleting.remove(&hashed(Arc::clone(&pod.age.name)));
        });
        if pod.state != State::Active {
            return;
        }
        if pod.rank.is_ready {
            count_down(&mut self.ready_since, &since(&pod.age));
        }
        count_down(&mut self.on_node, &pod.node);
        let Some(nodes) = self.ranks.get_mut(&pod.rank) else { return };
        if let Some(ages) = nodes.get_mut(&pod.node) {
            ages.remove(&pod.age);
            if ages.is_empty() {
                nodes.remove(&pod.node);
            }
        }
        if nodes.is_empty() {
            self.ranks.remove(&pod.rank);
        }
    }
}

impl Replicas {
    /// The names of pods that do not match a selector and are not being deleted.
    pub fn unselected<'c>(&'c self, selector: &'c LabelSelector) -> impl Iterator<Item = &'c Arc<str>> {
        self.by_labels.unselected(selector).flat_map(|group| &group.not_deleting).map(|name| &name.text)
    }

    /// Whether any pod has not finished.
    pub fn has_unfinished(&self) -> bool {
        self.counts.active + self.counts.terminating > 0
    }

    /// The number of pods that have not finished and are not being deleted.
    pub fn active(&self) -> usize {
        self.counts.active
    }

    /// The number of active pods with all of these labels.
    pub fn labeled(&self, wanted: &BTreeMap<String, String>) -> usize {
        self.selected(&LabelSelector::from_labels(wanted), |counts| counts.active)
    }

    /// The number of active pods that are ready.
    pub fn ready(&self) -> usize {
        self.counts.ready
    }

    /// The number of pods that match a selector, are being deleted and have not finished.
    pub fn terminating(&self, selector: &LabelSelector) -> usize {
        self.selected(selector, |counts| counts.terminating)
    }

    fn selected(&self, selector: &LabelSelector, count: fn(&Counts) -> usize) -> usize {
        count(&self.counts) - self.by_labels.unselected(selector).map(|group| count(&group.counts)).sum::<usize>()
    }

    /// The number of pods that became ready after a time, and when the first of them did. `Timestamp::MAX` stands for
    /// an unknown time.
    pub fn ready_after(&self, time: Timestamp) -> (usize, Option<Timestamp>) {
        let late = self.ready_since.range((Bound::Excluded(time), Bound::Unbounded));
        late.fold((0, None), |(count, first), (since, more)| (count + more, first.or(Some(*since))))
    }
}

fn since(age: &Age) -> Timestamp {
    age.ready_since.map_or(Timestamp::MAX, |since| since.0)
}
