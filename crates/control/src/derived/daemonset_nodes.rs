//! The nodes of each DaemonSet, by the state of their pods. A new template is compared with the nodes in parts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;

use super::nodes::Nodes;
use super::object_version::ObjectVersion;
use crate::daemonset::{Fit, fit, is_same_to_daemons, node_of, spec_of};
use crate::names::{DAEMON_SET, NODE, POD, REVISION_LABEL};
use crate::state;

/// How many nodes are compared with a new template as it is written.
const COMPARED_AT_ONCE: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodesByDaemonSet {
    /// By the uid of the DaemonSet.
    sets: BTreeMap<String, DaemonSetNodes>,
    /// The DaemonSets whose template is new or gone, with the last node that was compared with it.
    recounts: BTreeMap<String, Arc<str>>,
}

/// The nodes of one DaemonSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaemonSetNodes {
    set: Option<ObjectVersion>,
    by_name: BTreeMap<Arc<str>, NodePods>,
    by_state: BTreeMap<NodeState, BTreeSet<Arc<str>>>,
    /// Nodes whose only pod is ready, by the time since when it is. Unknown times come last.
    ready_since: BTreeMap<Timestamp, BTreeSet<Arc<str>>>,
}

static NONE: DaemonSetNodes =
    DaemonSetNodes { set: None, by_name: BTreeMap::new(), by_state: BTreeMap::new(), ready_since: BTreeMap::new() };

/// The state of a node for a DaemonSet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeState {
    /// The node should have a pod, and has exactly one, which has neither failed nor is being deleted.
    Settled { revision: String, is_ready: bool },
    /// The node has one pod, which has not failed and has to be deleted.
    Unwanted { revision: String },
    /// The node should have a pod, and has none.
    Missing,
    /// The node has one pod, which is being deleted.
    Terminating { revision: String, should_run: bool },
    /// Anything else. The controller reads the pods of these nodes for each plan.
    Unsettled,
}

/// A node and its pods of one DaemonSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NodePods {
    /// `None` if the node does not exist.
    fit: Option<Fit>,
    pods: BTreeMap<Arc<str>, DaemonPod>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct DaemonPod {
    revision: String,
    is_alive: bool,
    is_deleting: bool,
    is_ready: bool,
    ready_since: Timestamp,
}

impl NodePods {
    fn state(&self) -> Option<(NodeState, Option<Timestamp>)> {
        let fit = self.fit?;
        let mut pods = self.pods.values();
        match (fit.should_run, pods.next(), pods.next()) {
            (true, Some(only), None) if only.is_alive => {
                let state = NodeState::Settled { revision: only.revision.clone(), is_ready: only.is_ready };
                Some((state, only.is_ready.then_some(only.ready_since)))
            }
            (should_run, None, _) => should_run.then_some((NodeState::Missing, None)),
            (should_run, Some(only), None) if only.is_deleting => {
                Some((NodeState::Terminating { revision: only.revision.clone(), should_run }, None))
            }
            (_, Some(only), None) if only.is_alive && !fit.may_stay => {
                Some((NodeState::Unwanted { revision: only.revision.clone() }, None))
            }
            _ => Some((NodeState::Unsettled, None)),
        }
    }
}

impl NodesByDaemonSet {
    pub fn of(&self, uid: &str) -> &DaemonSetNodes {
        self.sets.get(uid).unwrap_or(&NONE)
    }

    /// `nodes` has to contain the same write already.
    pub(super) fn follow(&mut self, nodes: &Nodes, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        match new.or(old).map(|object| object.key.kind) {
            Some(POD) => {
                let (old, new) = (old.and_then(daemon_pod), new.and_then(daemon_pod));
                if old == new {
                    return;
                }
                if let Some((uid, node, name, _)) = old {
                    self.change(uid, &node, |entry| drop(entry.pods.remove(name)));
                }
                if let Some((uid, node, name, daemon_pod)) = new {
                    self.change(uid, &node, |entry| drop(entry.pods.insert(Arc::clone(name), daemon_pod)));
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
        let sets: Vec<String> = self.sets.keys().cloned().collect();
        for uid in &sets {
            let set = self.sets.get(uid).and_then(|nodes| nodes.set.clone());
            let fit = set
                .zip(all.get(name).and_then(|info| info.properties.as_ref()))
                .map(|(set, node)| fit(&spec_of(&set.0), node));
            self.change(uid, name, |entry| entry.fit = fit);
        }
    }

    fn follow_set(&mut self, all: &Nodes, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(uid) = new.or(old).map(|set| set.meta.uid.clone()) else { return };
        let spec = |set: &Arc<Object>| spec_of(set);
        let is_same = old.map(spec) == new.map(spec);
        if let Some(set) = new {
            self.sets.entry(uid.clone()).or_default().set = Some(ObjectVersion(Arc::clone(set)));
        } else if let Some(nodes) = self.sets.get_mut(&uid) {
            nodes.set = None;
        }
        if !is_same {
            self.recounts.remove(&uid);
            self.compare(&uid, all, "", COMPARED_AT_ONCE);
        }
        if self.sets.get(&uid) == Some(&NONE) {
            self.sets.remove(&uid);
        }
    }

    pub fn is_recounting(&self) -> bool {
        !self.recounts.is_empty()
    }

    /// Whether the states of some nodes are still those for an earlier template.
    pub fn needs_recount(&self, uid: &str) -> bool {
        self.recounts.contains_key(uid)
    }

    /// Continues the recounts for this many nodes.
    pub(super) fn recount(&mut self, all: &Nodes, mut left: usize) {
        while left > 0
            && let Some((uid, last)) = self.recounts.pop_first()
        {
            left -= self.compare(&uid, all, &last, left);
        }
    }

    /// Compares the template with the nodes after a name. Returns how many it has read.
    fn compare(&mut self, uid: &str, all: &Nodes, after: &str, most: usize) -> usize {
        let template = self.of(uid).set.as_ref().map(|set| spec_of(&set.0));
        let nodes: Vec<_> = all.after(after).take(most).collect();
        for (info, node) in &nodes {
            self.change(uid, &info.name, |entry| entry.fit = template.as_ref().map(|template| fit(template, node)));
        }
        self.recounts.extend(nodes.get(most - 1).map(|(last, _)| (uid.to_owned(), Arc::clone(&last.name))));
        nodes.len()
    }

    /// Changes the entry of a node, and moves the node to its new state.
    fn change(&mut self, uid: &str, node: &Arc<str>, change: impl FnOnce(&mut NodePods)) {
        if !self.sets.contains_key(uid) {
            self.sets.insert(uid.to_owned(), DaemonSetNodes::default());
        }
        let nodes = self.sets.get_mut(uid).expect("it was put there if it was missing");
        let entry = nodes.by_name.entry(Arc::clone(node)).or_default();
        let before = entry.state();
        change(entry);
        let after = entry.state();
        if *entry == NodePods::default() {
            nodes.by_name.remove(node);
        }
        if before != after {
            if let Some((state, since)) = before {
                remove_from(&mut nodes.by_state, &state, node);
                since.iter().for_each(|since| remove_from(&mut nodes.ready_since, since, node));
            }
            if let Some((state, since)) = after {
                nodes.by_state.entry(state).or_default().insert(Arc::clone(node));
                since.into_iter().for_each(|since| {
                    nodes.ready_since.entry(since).or_default().insert(Arc::clone(node));
                });
            }
        }
        if *nodes == NONE {
            self.sets.remove(uid);
        }
    }
}

type PodEntry<'o> = (&'o str, Arc<str>, &'o Arc<str>, DaemonPod);

fn daemon_pod(object: &Arc<Object>) -> Option<PodEntry<'_>> {
    let owner = object.meta.controller().filter(|owner| owner.kind == "DaemonSet")?;
    let pod = object.view::<Pod>();
    let daemon_pod = DaemonPod {
        revision: object.meta.label(REVISION_LABEL).unwrap_or_default().to_owned(),
        is_alive: !object.meta.is_deleting() && state::phase(&pod) != "Failed",
        is_deleting: object.meta.is_deleting(),
        is_ready: state::is_ready(&pod),
        ready_since: state::ready_since(&pod).unwrap_or(Timestamp::MAX),
    };
    Some((&owner.uid, Arc::from(node_of(&pod)?), &object.key.name, daemon_pod))
}

fn remove_from<K: Ord>(sets: &mut BTreeMap<K, BTreeSet<Arc<str>>>, of: &K, name: &Arc<str>) {
    let Some(names) = sets.get_mut(of) else { return };
    names.remove(name);
    if names.is_empty() {
        sets.remove(of);
    }
}

impl DaemonSetNodes {
    pub fn by_state(&self) -> impl Iterator<Item = (&NodeState, &BTreeSet<Arc<str>>)> {
        self.by_state.iter()
    }

    /// The nodes that have exactly the pod that they should, by its revision and whether it is ready.
    pub fn settled(&self) -> impl Iterator<Item = (&str, bool, &BTreeSet<Arc<str>>)> {
        self.by_state.iter().filter_map(|(state, nodes)| match state {
            NodeState::Settled { revision, is_ready } => Some((revision.as_str(), *is_ready, nodes)),
            _ => None,
        })
    }

    /// The nodes of `settled` whose pod became ready after a time, by that time. `Timestamp::MAX` stands for an unknown time.
    pub fn ready_after(&self, time: Timestamp) -> impl Iterator<Item = (Timestamp, &BTreeSet<Arc<str>>)> {
        let late = self.ready_since.range((Bound::Excluded(time), Bound::Unbounded));
        late.map(|(since, nodes)| (*since, nodes))
    }

    /// The names of the pods on a node.
    pub fn pods(&self, node: &str) -> impl Iterator<Item = &Arc<str>> {
        self.by_name.get(node).into_iter().flat_map(|entry| entry.pods.keys())
    }

    pub(crate) fn fit(&self, node: &str) -> Option<Fit> {
        self.by_name.get(node)?.fit
    }
}
