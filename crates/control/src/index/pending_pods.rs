//! The pending pods, grouped into classes with equal scheduling requirements (`pod_class.rs`).
//!
//! If one pod of a class fits on no node, no other does. Therefore the scheduler checks the nodes only for the first
//! pod of each class when something changes, and copies its message to the others. The next pod has its turn when the
//! first one leaves the class.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, Object};
use stead_store::Snapshot;

use super::counts::{count_down, count_up};
use super::storage::{Storage, change, keys_after};
use super::{pod_class, read_count};
use crate::facts::names::POD;
use crate::facts::state::{self, SCHEDULER, uses_claims};

/// Whether the pods of a class depend on other pods, and its name.
pub type ClassId = (bool, Arc<str>);

/// A selection of classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Classes {
    All,
    WithClaims,
    /// The pods of other classes are queued, or wait for their volumes.
    Failed,
    /// Failed ones with affinity to other pods or spread constraints.
    Dependent,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingPods {
    classes: BTreeMap<Arc<str>, Class>,
    pods: BTreeMap<Key, PendingPod>,
    /// The pods that use claims.
    with_claims: BTreeSet<Key>,
    /// The number of pods whose last attempt failed, by class.
    failed: BTreeMap<ClassId, usize>,
    /// The pods whose turn has come since `take_turns`.
    turns: Vec<Key>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Class {
    members: BTreeSet<Key>,
    /// By the message of their condition PodScheduled, which is empty before the first attempt.
    by_message: BTreeMap<String, BTreeSet<Key>>,
}

#[derive(Clone, Debug, PartialEq)]
struct PendingPod {
    class: Arc<str>,
    message: String,
    has_failed: bool,
    /// Whether it has affinity to other pods or spread constraints.
    depends_on_pods: bool,
}

impl PendingPods {
    /// The classes after one of them, each with its first pod if it is selected.
    pub fn first_pods(
        &self,
        selected: Classes,
        after: Option<&ClassId>,
    ) -> Box<dyn Iterator<Item = (ClassId, Option<&Key>)> + '_> {
        if matches!(selected, Classes::Failed | Classes::Dependent) {
            let first = (selected == Classes::Dependent, Arc::default());
            let failed = self.failed.range((after.map_or(Bound::Included(&first), Bound::Excluded), Bound::Unbounded));
            return Box::new(failed.map(|(id, _)| (id.clone(), self.first_of(&id.1))));
        }
        let start = after.map_or(Bound::Unbounded, |(_, name)| Bound::Excluded(&**name));
        Box::new(self.classes.range::<str, _>((start, Bound::Unbounded)).filter_map(move |(name, class)| {
            let first = class.members.first()?;
            let is_selected = selected == Classes::All || self.with_claims.contains(first);
            Some(((self.pods.get(first)?.depends_on_pods, Arc::clone(name)), is_selected.then_some(first)))
        }))
    }

    fn first_of(&self, class: &str) -> Option<&Key> {
        read_count::add(1);
        self.classes.get(class)?.members.first()
    }

    /// The first pod of the class, if that is another pod.
    pub fn first_before(&self, pod: &Key) -> Option<&Key> {
        let class = self.classes.get(&self.pods.get(pod)?.class)?;
        class.members.first().filter(|first| *first != pod)
    }

    /// The message of the first pod of the class, if that is another pod.
    pub fn first_message(&self, pod: &Key) -> Option<&str> {
        let first = self.first_before(pod)?;
        self.pods.get(first).map(|first| first.message.as_str()).filter(|message| !message.is_empty())
    }

    /// A pod of the class whose message differs from that of the first pod.
    fn with_other_message(&self, class: &str) -> Option<&Key> {
        let class = self.classes.get(class)?;
        let message = &self.pods.get(class.members.first()?)?.message;
        class
            .by_message
            .iter()
            .filter(|(text, _)| *text != message && !message.is_empty())
            .find_map(|(_, pods)| pods.first())
    }

    /// The pending pods that use claims, starting after a key. With a set, only those whose names begin with its name.
    pub fn with_claims<'p>(
        &'p self,
        set: Option<&'p Key>,
        after: Option<&Key>,
    ) -> impl Iterator<Item = &'p Key> + use<'p> {
        let before_first = set.map(|set| Key::new(POD, &set.namespace, &set.name));
        let is_its =
            move |pod: &&Key| set.is_none_or(|set| set.namespace == pod.namespace && pod.name.starts_with(&*set.name));
        keys_after(Some(&self.with_claims), after.or(before_first.as_ref())).take_while(is_its)
    }

    /// The pods that the scheduler has to look at, because they have become the first of a class or lack its message.
    pub fn take_turns(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.turns)
    }

    /// Follows a write of a pod.
    pub fn pod(&mut self, key: &Key, new: Option<&Object>, snapshot: &Snapshot, storage: &Storage) {
        let before = self.remove(key);
        let pending = new.map(|new| (new, new.view::<Pod>())).filter(|(new, pod)| is_pending(new, pod));
        let class = pending.map(|(new, pod)| {
            let class = Arc::from(pod_class::of(new, &pod, snapshot, storage));
            self.add(key, &pod, Arc::clone(&class));
            class
        });
        if self.failed.is_empty() {
            return;
        }
        let left = before.filter(|before| Some(before) != class.as_ref());
        let successor = left.as_ref().and_then(|left| self.first_of(left)).filter(|first| *first > key);
        let outdated = left.iter().chain(&class).filter_map(|class| self.with_other_message(class));
        let turns: Vec<Key> = successor.into_iter().chain(outdated).cloned().collect();
        self.turns.extend(turns);
    }

    pub fn has_failed_pods(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Follows a write of a claim or of its volume, or a change of its users.
    pub fn claim(&mut self, claim: &Key, snapshot: &Snapshot, storage: &Storage) {
        // A class has only the name of a shared claim. With two users, it may just have become shared.
        if self.failed.is_empty() || storage.count_users(claim) > 2 {
            return;
        }
        for key in storage.users_of(claim) {
            let Some(before) = self.pods.get(key).filter(|pod| pod.has_failed).cloned() else { continue };
            self.pod(key, snapshot.get(key).map(Arc::as_ref), snapshot, storage);
            if self.pods.get(key).is_some_and(|pod| pod.class != before.class) {
                self.turns.push(key.clone());
            }
        }
    }

    fn add(&mut self, key: &Key, pod: &Pod, name: Arc<str>) {
        let (message, depends_on_pods) = (pod_class::message(pod).to_owned(), depends_on_pods(pod));
        let name = self.classes.get_key_value(&name).map_or(name, |(shared, _)| Arc::clone(shared));
        let has_failed = !message.is_empty() || pod_class::is_refused(pod);
        if has_failed {
            count_up(&mut self.failed, &(depends_on_pods, Arc::clone(&name)));
        }
        let class = self.classes.entry(Arc::clone(&name)).or_default();
        class.members.insert(key.clone());
        change(&mut class.by_message, &message, key.clone(), true);
        if uses_claims(pod) {
            self.with_claims.insert(key.clone());
        }
        self.pods.insert(key.clone(), PendingPod { class: name, message, has_failed, depends_on_pods });
    }

    /// Returns the class that the pod had.
    fn remove(&mut self, key: &Key) -> Option<Arc<str>> {
        let member = self.pods.remove(key)?;
        if member.has_failed {
            count_down(&mut self.failed, &(member.depends_on_pods, Arc::clone(&member.class)));
        }
        self.with_claims.remove(key);
        let class = self.classes.get_mut(&member.class)?;
        class.members.remove(key);
        change(&mut class.by_message, &member.message, key.clone(), false);
        if class.members.is_empty() {
            self.classes.remove(&member.class);
        }
        Some(member.class)
    }
}

/// Whether the scheduler has to find a node for the pod.
pub fn is_pending(object: &Object, pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    spec.node_name.as_deref().unwrap_or_default().is_empty()
        && !object.meta.is_deleting()
        && !state::is_finished(pod)
        && spec.scheduler_name.as_deref().is_none_or(|name| name == SCHEDULER)
        && spec.scheduling_gates.as_deref().unwrap_or_default().is_empty()
}

fn depends_on_pods(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let affinity = spec.affinity.as_ref();
    affinity.is_some_and(|affinity| affinity.pod_affinity.is_some()) || spec.topology_spread_constraints.is_some()
}
