//! The nodes of each DaemonSet, by the state of their pods. A new template is compared with the nodes in parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use stead_api::Object;
use stead_kinds::pod::placement::{node_matches, tolerates};

use super::nodes::Nodes;
use super::object_version::ObjectVersion;
use super::storage::change;
use crate::facts::daemonset::{is_same_to_daemons, node_of, spec_of, tolerations};
use crate::facts::names::{DAEMON_SET, NODE, POD, REVISION_LABEL};
use crate::facts::owner::OwnerId;
use crate::facts::state;
use crate::index::nodes::NodeProperties;

/// How many nodes are compared with a new template as it is written.
const COMPARED_AT_ONCE: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodesByDaemonSet {
    sets: BTreeMap<OwnerId, DaemonSetNodes>,
    /// The DaemonSets whose template is new or gone, with the last node that was compared with it.
    recounts: BTreeMap<OwnerId, Arc<str>>,
}

/// The nodes of one DaemonSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaemonSetNodes {
    set: Option<ObjectVersion>,
    by_name: BTreeMap<Arc<str>, NodePods>,
    /// Without the nodes that are gone, or that should have no pod and have none.
    by_state: BTreeMap<NodeState, NodeGroup>,
    /// The nodes that are gone and still have pods.
    pub gone: BTreeSet<Arc<str>>,
}

static NONE: DaemonSetNodes =
    DaemonSetNodes { set: None, by_name: BTreeMap::new(), by_state: BTreeMap::new(), gone: BTreeSet::new() };

/// Everything that the controller's decision for a node depends on, except times.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeState {
    /// Sorted.
    pub pods: Vec<DaemonPodState>,
    pub fit: Fit,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DaemonPodState {
    pub revision: String,
    pub is_deleting: bool,
    /// Both are false for a pod that is being deleted.
    pub has_failed: bool,
    pub is_ready: bool,
}

/// Unknown times come last.
pub type NodesByTime = BTreeMap<Timestamp, BTreeSet<Arc<str>>>;

/// The nodes that have one state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeGroup {
    pub all: BTreeSet<Arc<str>>,
    /// By the time since when any of their pods is ready.
    pub ready_since: NodesByTime,
    /// The same for each pod of the state.
    pub pod_ready_since: Vec<NodesByTime>,
    /// By the creation of their oldest failed pod.
    pub failed: NodesByTime,
}

impl NodeGroup {
    fn change(&mut self, node: &Arc<str>, pods: &[&DaemonPod], is_added: bool) {
        if is_added {
            self.all.insert(Arc::clone(node))
        } else {
            self.all.remove(node)
        };
        let index = |nodes: &mut NodesByTime, time: Option<Timestamp>| {
            time.iter().for_each(|time| change(nodes, time, Arc::clone(node), is_added));
        };
        index(&mut self.ready_since, pods.iter().filter_map(|pod| pod.ready_since).min());
        index(&mut self.failed, pods.iter().filter(|pod| pod.state.has_failed).map(|pod| pod.created).min());
        self.pod_ready_since.resize_with(pods.len(), NodesByTime::new);
        self.pod_ready_since.iter_mut().zip(pods).for_each(|(nodes, pod)| index(nodes, pod.ready_since));
    }
}

/// A node and its pods of one DaemonSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NodePods {
    /// `None` if the node does not exist.
    fit: Option<Fit>,
    pods: BTreeMap<Arc<str>, DaemonPod>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DaemonPod {
    state: DaemonPodState,
    ready_since: Option<Timestamp>,
    created: Timestamp,
}

impl NodePods {
    /// Adds the node to the group of its state, or removes it.
    fn index(&self, groups: &mut BTreeMap<NodeState, NodeGroup>, node: &Arc<str>, is_added: bool) {
        let Some(fit) = self.fit.filter(|fit| fit.should_run || !self.pods.is_empty()) else { return };
        let mut pods = Vec::from_iter(self.pods.values());
        pods.sort();
        let state = NodeState { pods: pods.iter().map(|pod| pod.state.clone()).collect(), fit };
        let group = groups.entry(state.clone()).or_default();
        group.change(node, &pods, is_added);
        if group.all.is_empty() {
            groups.remove(&state);
        }
    }
}

impl NodesByDaemonSet {
    pub fn of(&self, owner: &OwnerId) -> &DaemonSetNodes {
        self.sets.get(owner).unwrap_or(&NONE)
    }

    /// `nodes` has to contain the same write already.
    pub(super) fn follow(&mut self, nodes: &Nodes, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        match new.or(old).map(|object| object.key.kind) {
            Some(POD) => {
                let (old, new) = (old.and_then(daemon_pod), new.and_then(daemon_pod));
                if old == new {
                    return;
                }
                if let Some((owner, node, name, _)) = old {
                    self.change(&owner, &node, |entry| drop(entry.pods.remove(name)));
                }
                if let Some((owner, node, name, daemon_pod)) = new {
                    self.change(&owner, &node, |entry| drop(entry.pods.insert(Arc::clone(name), daemon_pod)));
                }
            }
            Some(NODE) => self.follow_node(nodes, old, new),
            Some(DAEMON_SET) => self.follow_set(nodes, old, new),
            _ => {}
        }
    }

    fn follow_node(&mut self, all: &Nodes, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(name) = new.or(old).map(|node| &node.key.name) else { return };
        if self.sets.is_empty() || old.zip(new).is_some_and(|(old, new)| is_same_to_daemons(old, new)) {
            return;
        }
        let sets: Vec<OwnerId> = self.sets.keys().cloned().collect();
        for owner in &sets {
            let set = self.sets.get(owner).and_then(|nodes| nodes.set.clone());
            let fit = set
                .zip(all.get(name).and_then(|info| info.properties.as_ref()))
                .map(|(set, node)| fit(&spec_of(&set.0), node));
            self.change(owner, name, |entry| entry.fit = fit);
        }
    }

    fn follow_set(&mut self, all: &Nodes, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(owner) = new.or(old).map(|set| OwnerId::of(set)) else { return };
        let spec = |set: &Arc<Object>| spec_of(set);
        let is_same = old.map(spec) == new.map(spec);
        if let Some(set) = new {
            self.sets.entry(owner.clone()).or_default().set = Some(ObjectVersion(Arc::clone(set)));
        } else if let Some(nodes) = self.sets.get_mut(&owner) {
            nodes.set = None;
        }
        if !is_same {
            self.recounts.remove(&owner);
            self.compare(&owner, all, "", COMPARED_AT_ONCE);
        }
        if self.sets.get(&owner) == Some(&NONE) {
            self.sets.remove(&owner);
        }
    }

    pub fn is_recounting(&self) -> bool {
        !self.recounts.is_empty()
    }

    /// Whether the states of some nodes are still those for an earlier template.
    pub fn needs_recount(&self, owner: &OwnerId) -> bool {
        self.recounts.contains_key(owner)
    }

    /// Continues the recounts for this many nodes.
    pub(super) fn recount(&mut self, all: &Nodes, mut left: usize) {
        while left > 0
            && let Some((owner, last)) = self.recounts.pop_first()
        {
            left -= self.compare(&owner, all, &last, left);
        }
    }

    /// Compares the template with the nodes after a name. Returns how many it has read.
    fn compare(&mut self, owner: &OwnerId, all: &Nodes, after: &str, most: usize) -> usize {
        let template = self.of(owner).set.as_ref().map(|set| spec_of(&set.0));
        let nodes: Vec<_> = all.after(after).take(most).collect();
        for (info, node) in &nodes {
            self.change(owner, &info.name, |entry| entry.fit = template.as_ref().map(|template| fit(template, node)));
        }
        self.recounts.extend(nodes.get(most - 1).map(|(last, _)| (owner.to_owned(), Arc::clone(&last.name))));
        nodes.len()
    }

    /// Changes the entry of a node, and moves the node to its new state.
    fn change(&mut self, owner: &OwnerId, node: &Arc<str>, change: impl FnOnce(&mut NodePods)) {
        if !self.sets.contains_key(owner) {
            self.sets.insert(owner.to_owned(), DaemonSetNodes::default());
        }
        let nodes = self.sets.get_mut(owner).expect("it was put there if it was missing");
        let entry = nodes.by_name.entry(Arc::clone(node)).or_default();
        let before = entry.clone();
        change(entry);
        if *entry != before {
            before.index(&mut nodes.by_state, node, false);
            entry.index(&mut nodes.by_state, node, true);
        }
        if entry.fit.is_none() && !entry.pods.is_empty() {
            nodes.gone.insert(Arc::clone(node));
        } else {
            nodes.gone.remove(node);
        }
        if *entry == NodePods::default() {
            nodes.by_name.remove(node);
        }
        if *nodes == NONE {
            self.sets.remove(owner);
        }
    }
}

type PodEntry<'o> = (OwnerId, Arc<str>, &'o Arc<str>, DaemonPod);

fn daemon_pod(object: &Arc<Object>) -> Option<PodEntry<'_>> {
    object.meta.controller().filter(|owner| owner.kind == "DaemonSet")?;
    let pod = object.view::<Pod>();
    let is_deleting = object.meta.is_deleting();
    let state = DaemonPodState {
        revision: object.meta.label(REVISION_LABEL).unwrap_or_default().to_owned(),
        is_deleting,
        has_failed: !is_deleting && state::phase(&pod) == "Failed",
        is_ready: !is_deleting && state::is_ready(&pod),
    };
    let ready_since = state.is_ready.then(|| state::ready_since(&pod).unwrap_or(Timestamp::MAX));
    let daemon_pod = DaemonPod { state, ready_since, created: object.meta.creation_timestamp.unwrap_or_default() };
    Some((OwnerId::controlling(object)?, Arc::from(node_of(&pod)?), &object.key.name, daemon_pod))
}

impl DaemonSetNodes {
    /// Nodes without pods come first.
    pub fn by_state(&self) -> impl DoubleEndedIterator<Item = (&NodeState, &NodeGroup)> {
        self.by_state.iter()
    }

    /// The names of the pods on a node.
    pub fn pods(&self, node: &str) -> impl Iterator<Item = &Arc<str>> {
        self.by_name.get(node).into_iter().flat_map(|entry| entry.pods.keys())
    }

    pub(crate) fn fit(&self, node: &str) -> Option<Fit> {
        self.by_name.get(node)?.fit
    }
}

/// How a DaemonSet applies to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fit {
    pub should_run: bool,
    pub may_stay: bool,
}

pub fn fit(pod: &PodSpec, node: &NodeProperties) -> Fit {
    let (taints, node) = (&node.taints, &node.object.0);
    let refuses =
        |effect: &str| taints.iter().any(|taint| taint.effect == effect && !tolerates(&tolerations(pod), taint));
    let fits = node_matches(pod, node) && pod.node_name.as_deref().is_none_or(|name| name == &*node.key.name);
    let may_stay = fits && !refuses("NoExecute");
    Fit { should_run: may_stay && !refuses("NoSchedule"), may_stay }
}
