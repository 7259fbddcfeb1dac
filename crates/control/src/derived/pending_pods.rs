//! The pending pods, grouped into classes with equal scheduling requirements.
//!
//! If one pod of a class fits on no node, no other does. Therefore the scheduler checks the nodes only for the first pod of each class when
//! something changes, and copies its message to the others. The next pod has its turn when the first one is scheduled or deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, Object};
use stead_kinds::pod::placement::host_ports;

use super::read_count;
use super::storage::change;
use crate::resources;
use crate::state::{self, SCHEDULER, nominated, uses_claims};

/// The reason of condition PodScheduled for a pod whose binding was refused.
pub const BINDING_REFUSED: &str = "SchedulerError";

#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingPods {
    classes: BTreeMap<Arc<str>, Class>,
    pods: BTreeMap<Key, PendingPod>,
    /// The pods that use claims.
    with_claims: BTreeSet<Key>,
    /// The number of pods with a message.
    unschedulable: usize,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Class {
    /// Whether the pods have affinity to other pods or spread constraints.
    depends_on_pods: bool,
    members: BTreeSet<Key>,
    /// By the message of their condition PodScheduled, which is empty before the first attempt.
    by_message: BTreeMap<String, BTreeSet<Key>>,
}

#[derive(Clone, Debug, PartialEq)]
struct PendingPod {
    class: Arc<str>,
    message: String,
}

impl PendingPods {
    /// The first pod of each class.
    pub fn first_pods(&self) -> impl Iterator<Item = &Key> {
        self.classes.values().inspect(|_| read_count::add(1)).filter_map(|class| class.members.first())
    }

    /// The first pod of each class with affinity to other pods or spread constraints.
    pub fn first_dependent_pods(&self) -> impl Iterator<Item = &Key> {
        let drawn = self.classes.values().filter(|class| class.depends_on_pods);
        drawn.inspect(|_| read_count::add(1)).filter_map(|class| class.members.first())
    }

    /// The first pod of the class of a former pending pod. `None` while no pod is unschedulable, because then none waits for its turn.
    pub fn first_of_class(&self, pod: &Object) -> Option<&Key> {
        if self.unschedulable == 0 {
            return None;
        }
        self.classes.get(&*class(pod, &pod.view())?)?.members.first()
    }

    /// The message of the first pod of the class, if that is another pod.
    pub fn first_message(&self, pod: &Key) -> Option<&str> {
        let class = self.classes.get(&self.pods.get(pod)?.class)?;
        let first = class.members.first().filter(|first| *first != pod)?;
        self.pods.get(first).map(|first| first.message.as_str()).filter(|message| !message.is_empty())
    }

    /// A pod of the class whose message differs from that of the first pod.
    pub fn with_other_message(&self, pod: &Key) -> Option<&Key> {
        let class = self.classes.get(&self.pods.get(pod)?.class)?;
        let message = &self.pods.get(class.members.first()?)?.message;
        class
            .by_message
            .iter()
            .filter(|(text, _)| *text != message && !message.is_empty())
            .find_map(|(_, pods)| pods.first())
    }

    /// The pending pods that use claims.
    pub fn with_claims(&self) -> impl Iterator<Item = &Key> {
        self.with_claims.iter()
    }

    pub fn pod(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(key) = new.or(old).map(|pod| &pod.key) else { return };
        let Some(new) = new else { return self.remove(key) };
        let pod = new.view::<Pod>();
        if !is_pending(new, &pod) {
            return self.remove(key);
        }
        let is_same = old.is_some_and(|old| is_same_class(old, new));
        let class = self.pods.get(key).filter(|_| is_same).map(|member| Arc::clone(&member.class));
        self.remove(key);
        if let Some(class) = class.or_else(|| self::class(new, &pod).map(Arc::from)) {
            self.add(key, &pod, class);
        }
    }

    fn add(&mut self, key: &Key, pod: &Pod, name: Arc<str>) {
        let message = message(pod).to_owned();
        self.unschedulable += usize::from(!message.is_empty());
        let class = self.classes.entry(Arc::clone(&name)).or_default();
        class.depends_on_pods = depends_on_pods(pod);
        class.members.insert(key.clone());
        change(&mut class.by_message, &message, key.clone(), true);
        if uses_claims(pod) {
            self.with_claims.insert(key.clone());
        }
        self.pods.insert(key.clone(), PendingPod { class: name, message });
    }

    fn remove(&mut self, key: &Key) {
        let Some(member) = self.pods.remove(key) else { return };
        self.unschedulable -= usize::from(!member.message.is_empty());
        self.with_claims.remove(key);
        let Some(class) = self.classes.get_mut(&member.class) else { return };
        class.members.remove(key);
        change(&mut class.by_message, &member.message, key.clone(), false);
        if class.members.is_empty() {
            self.classes.remove(&member.class);
        }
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

/// Whether two versions of a pending pod belong to the same class.
pub fn is_same_class(old: &Object, new: &Object) -> bool {
    let (before, after) = (old.view::<Pod>(), new.view::<Pod>());
    state::has_same_spec(old, new)
        && old.meta.labels == new.meta.labels
        && nominated(&before) == nominated(&after)
        && is_refused(&before) == is_refused(&after)
}

/// Whether the binding of the pod was refused. Such a pod has its own class, because the others may still be bound.
fn is_refused(pod: &Pod) -> bool {
    let condition = state::pod_condition(pod, "PodScheduled");
    condition.is_some_and(|c| c.status == "False" && c.reason.as_deref() == Some(BINDING_REFUSED))
}

/// The message that says why the pod is unschedulable.
fn message(pod: &Pod) -> &str {
    let condition = state::pod_condition(pod, "PodScheduled");
    let condition = condition.filter(|c| c.status == "False" && c.reason.as_deref() == Some("Unschedulable"));
    condition.and_then(|condition| condition.message.as_deref()).unwrap_or_default()
}

fn depends_on_pods(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let affinity = spec.affinity.as_ref();
    affinity.is_some_and(|affinity| affinity.pod_affinity.is_some()) || spec.topology_spread_constraints.is_some()
}

/// Everything that decides where a pod fits. `None` if it is not pending. Pods with claims have a class each.
fn class(object: &Object, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref().filter(|_| is_pending(object, pod))?;
    if uses_claims(pod) || is_refused(pod) {
        return Some(object.key.to_string());
    }
    let placement = (&spec.node_selector, &spec.affinity, &spec.tolerations, &spec.topology_spread_constraints);
    let resources = (resources::requests(spec), host_ports(pod), spec.priority, &spec.preemption_policy);
    let identity = (&*object.key.namespace, &object.meta.labels, nominated(pod));
    serde_json::to_string(&(identity, placement, resources)).ok()
}
