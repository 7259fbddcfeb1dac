//! The nodes of a DaemonSet: sums over the nodes in the usual states, and the pods of the other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;

use crate::derived::{DaemonSetNodes, NodeState};
use crate::facts::{self, Availability};
use crate::names::{NODE, POD, REVISION_LABEL};
use crate::plan::{Plan, View};

/// A pod of the DaemonSet, with its state.
pub(crate) struct DaemonPod<'a> {
    pub object: &'a Arc<Object>,
    pub is_current: bool,
    pub is_ready: bool,
    pub is_available: bool,
}

impl DaemonPod<'_> {
    pub fn is_deleting(&self) -> bool {
        self.object.meta.is_deleting()
    }

    pub fn has_failed(&self) -> bool {
        facts::phase(&self.object.view::<Pod>()) == "Failed"
    }
}

/// A node, whether it should have a pod, and its pods.
pub(crate) struct NodePods<'a> {
    pub node: &'a Arc<Object>,
    pub should_run: bool,
    pub may_stay: bool,
    pub pods: Vec<DaemonPod<'a>>,
}

/// Sums over the nodes that have exactly the pod that they should.
#[derive(Default)]
pub(crate) struct SettledNodes {
    pub all: i64,
    pub ready: i64,
    pub available: i64,
    pub updated: i64,
}

pub(crate) struct Nodes<'a> {
    view: View<'a>,
    namespace: &'a str,
    hash: String,
    seconds: i32,
    index: &'a DaemonSetNodes,
    pub settled: SettledNodes,
    /// The number of nodes that should have a pod, and have none or only one that is being deleted.
    missing: i64,
    pub terminating: i64,
    /// The number of nodes that should have no pod, and whose only one is to be deleted or being deleted.
    pub misplaced: i64,
    /// The other nodes, except those that should have no pod and have none. The pod garbage collector deletes pods of removed nodes.
    pub unsettled: Vec<NodePods<'a>>,
}

impl<'a> Nodes<'a> {
    pub fn of(view: &View<'a>, set: &'a Object, spec: &DaemonSetSpec, hash: &str, plan: &mut Plan) -> Nodes<'a> {
        let index = view.derived.daemonset_nodes.of(&set.meta.uid);
        let mut found = Nodes {
            view: *view,
            namespace: &set.key.namespace,
            hash: hash.to_owned(),
            seconds: spec.min_ready_seconds.unwrap_or(0),
            index,
            settled: SettledNodes::default(),
            missing: 0,
            terminating: 0,
            misplaced: 0,
            unsettled: Vec::new(),
        };
        for (state, nodes) in index.by_state() {
            let count = nodes.len() as i64;
            match state {
                NodeState::Settled { revision, is_ready } => {
                    found.settled.all += count;
                    found.settled.ready += if *is_ready { count } else { 0 };
                    found.settled.updated += if revision == hash { count } else { 0 };
                }
                NodeState::Missing => found.missing += count,
                NodeState::Terminating { should_run: true, .. } => found.terminating += count,
                NodeState::Terminating { .. } | NodeState::Unwanted { .. } => found.misplaced += count,
                NodeState::Unsettled => {
                    found.unsettled = nodes.iter().filter_map(|node| found.node_pods(node)).collect()
                }
            }
        }
        found.settled.available = found.settled.ready;
        for (since, nodes) in found.not_available() {
            found.settled.available -= nodes.len() as i64;
            // A condition without a time counts as set now.
            let since = if since == Timestamp::MAX { view.now } else { since };
            plan.wake(facts::after(since, i64::from(found.seconds)));
        }
        let pods = found.unsettled.iter().flat_map(|node_pods| &node_pods.pods);
        for pod in pods.filter(|pod| pod.is_ready && !pod.is_available) {
            if let Availability::At(at) = facts::availability(&pod.object.view::<Pod>(), found.seconds, view.now) {
                plan.wake(at);
            }
        }
        found
    }

    /// Nodes whose pod is ready but not yet available.
    fn not_available(&self) -> impl Iterator<Item = (Timestamp, &'a BTreeSet<Arc<str>>)> + use<'a> {
        let seconds = i64::from(self.seconds);
        let not_available = (seconds > 0).then(|| self.index.ready_after(facts::after(self.view.now, -seconds)));
        not_available.into_iter().flatten()
    }

    fn node_pods(&self, node: &str) -> Option<NodePods<'a>> {
        let fit = self.index.fit(node)?;
        let pod = |name: &Arc<str>| {
            let object = self.view.get(POD, self.namespace, name)?;
            let pod = object.view::<Pod>();
            Some(DaemonPod {
                object,
                is_current: object.meta.label(REVISION_LABEL) == Some(&self.hash),
                is_ready: facts::is_ready(&pod),
                is_available: facts::availability(&pod, self.seconds, self.view.now) == Availability::Available,
            })
        };
        let pods = self.index.pods(node).filter_map(pod).collect();
        let node = self.view.get(NODE, "", node)?;
        Some(NodePods { node, should_run: fit.should_run, may_stay: fit.may_stay, pods })
    }

    /// The nodes outside `unsettled` on which a pod has to be deleted or created. Deletions come first, as they may free a quota.
    pub fn to_change(&self) -> impl Iterator<Item = NodePods<'a>> {
        let due =
            self.index.by_state().filter(|(state, _)| matches!(state, NodeState::Missing | NodeState::Unwanted { .. }));
        due.flat_map(|(_, nodes)| nodes).filter_map(|node| self.node_pods(node))
    }

    /// The number of nodes outside `unsettled` that wait for a new pod.
    pub fn without_pod(&self) -> i64 {
        self.missing + self.terminating
    }

    /// The number of nodes that should have a pod.
    pub fn desired(&self) -> i64 {
        self.settled.all
            + self.without_pod()
            + self.unsettled.iter().filter(|node_pods| node_pods.should_run).count() as i64
    }

    /// Nodes with a pod of an old template: those whose pod is unavailable, and up to `most` others, as far as the slice has room.
    pub fn outdated(&self, most: usize) -> Vec<NodePods<'a>> {
        let old = || self.index.settled().filter(|(revision, _, _)| *revision != self.hash);
        let broken = old().filter(|(_, is_ready, _)| !is_ready).flat_map(|(_, _, nodes)| nodes);
        let not_available: BTreeSet<&Arc<str>> = self.not_available().flat_map(|(_, nodes)| nodes).collect();
        let waiting = not_available.iter().copied().filter(|node| old().any(|(_, _, nodes)| nodes.contains(*node)));
        let ready = old().filter(|(_, is_ready, _)| *is_ready).flat_map(|(_, _, nodes)| nodes);
        let ready = ready.filter(|node| !not_available.contains(node)).take(most);
        broken.chain(waiting).chain(ready).take(self.view.writes_max).filter_map(|node| self.node_pods(node)).collect()
    }

    /// Whether any pod has this revision.
    pub fn has_revision(&self, revision: Option<&str>) -> bool {
        let mut pods = self.unsettled.iter().flat_map(|node_pods| &node_pods.pods);
        let has_it = |state: &NodeState| match state {
            NodeState::Settled { revision: one, .. }
            | NodeState::Unwanted { revision: one }
            | NodeState::Terminating { revision: one, .. } => Some(one.as_str()) == revision,
            NodeState::Missing | NodeState::Unsettled => false,
        };
        self.index.by_state().any(|(state, _)| has_it(state))
            || pods.any(|pod| pod.object.meta.label(REVISION_LABEL) == revision)
    }
}
