//! The nodes of a DaemonSet: sums over all of them, and searches for those that need a change.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;

use crate::facts;
use crate::facts::names::{NODE, POD, REVISION_LABEL};
use crate::facts::owner::OwnerId;
use crate::index::{DaemonSetNodes, NodeGroup, NodeState, NodesByTime};
use crate::plan::View;

/// A failed pod is not replaced before this age, in seconds.
pub const FAILED_SECONDS: i64 = 10;

/// A pod of the DaemonSet, with its state.
pub(crate) struct DaemonPod<'a> {
    pub object: &'a Arc<Object>,
    pub is_current: bool,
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

pub(crate) struct Nodes<'a> {
    pub view: View<'a>,
    namespace: &'a str,
    pub hash: &'a str,
    min_ready_seconds: i64,
    index: &'a DaemonSetNodes,
}

impl<'a> Nodes<'a> {
    pub fn of(view: &View<'a>, set: &'a Object, spec: &DaemonSetSpec, hash: &'a str) -> Nodes<'a> {
        Nodes {
            view: *view,
            namespace: &set.key.namespace,
            hash,
            min_ready_seconds: spec.min_ready_seconds.unwrap_or(0).into(),
            index: view.index.daemonset_nodes.of(&OwnerId::of(set)),
        }
    }

    /// The nodes that should have a pod.
    pub fn wanted(&self) -> impl Iterator<Item = (&'a NodeState, &'a NodeGroup)> {
        self.index.by_state().filter(|(state, _)| state.fit.should_run)
    }

    /// The number of these nodes with a matching state.
    pub fn count(&self, matches: impl Fn(&NodeState) -> bool) -> usize {
        self.wanted().filter(|(state, _)| matches(state)).map(|(_, group)| group.all.len()).sum()
    }

    pub fn desired(&self) -> usize {
        self.count(|_| true)
    }

    pub fn ready(&self) -> usize {
        self.count(|state| state.pods.iter().any(|pod| pod.is_ready))
    }

    pub fn available(&self) -> usize {
        let waiting = self.wanted().flat_map(|(_, group)| after(&group.ready_since, self.available_up_to()));
        self.ready() - waiting.map(|(_, nodes)| nodes.len()).sum::<usize>()
    }

    /// The number of nodes that should have no pod, and have one.
    pub fn misplaced(&self) -> usize {
        self.index.by_state().filter(|(state, _)| !state.fit.should_run).map(|(_, group)| group.all.len()).sum()
    }

    /// Pods that have been ready since this time are available.
    fn available_up_to(&self) -> Timestamp {
        if self.min_ready_seconds > 0 { facts::after(self.view.now, -self.min_ready_seconds) } else { Timestamp::MAX }
    }

    /// Failed pods that were created up to this time are replaced.
    fn replaced_up_to(&self) -> Timestamp {
        facts::after(self.view.now, -FAILED_SECONDS)
    }

    /// When the next pod becomes available, or old enough to be replaced.
    pub fn next_change(&self) -> Option<Timestamp> {
        let groups = || self.index.by_state().map(|(_, group)| group);
        let end_of_wait = |nodes, up_to, seconds| {
            let (since, _) = after(nodes, up_to).next()?;
            // A condition without a time counts as set now.
            Some(facts::after(if *since == Timestamp::MAX { self.view.now } else { *since }, seconds))
        };
        let ready = groups().flat_map(|group| &group.pod_ready_since);
        let available = ready.filter_map(|nodes| end_of_wait(nodes, self.available_up_to(), self.min_ready_seconds));
        available
            .chain(groups().filter_map(|group| end_of_wait(&group.failed, self.replaced_up_to(), FAILED_SECONDS)))
            .min()
    }

    /// The positions in a state of the pods of the current or of an old template that have neither failed nor are being
    /// deleted.
    pub fn alive(&self, state: &NodeState, is_current: bool) -> impl Iterator<Item = usize> {
        let alive = state.pods.iter().enumerate().filter(|(_, pod)| !pod.is_deleting && !pod.has_failed);
        alive.filter(move |(_, pod)| (pod.revision == self.hash) == is_current).map(|(position, _)| position)
    }

    /// The nodes of a group on which the pod at a position is available.
    pub fn with_available(&self, (group, pod): (&'a NodeGroup, usize)) -> impl Iterator<Item = &'a Arc<str>> {
        group.pod_ready_since[pod].range(..=self.available_up_to()).flat_map(|(_, nodes)| nodes)
    }

    /// The other nodes of that group.
    pub fn with_unavailable(&self, (group, pod): (&'a NodeGroup, usize)) -> impl Iterator<Item = &'a Arc<str>> {
        let ready = &group.pod_ready_since[pod];
        let waiting = after(ready, self.available_up_to()).map(|(_, nodes)| nodes);
        waiting.chain(ready.is_empty().then_some(&group.all)).flatten()
    }

    pub fn node_pods(&self, node: &str) -> Option<NodePods<'a>> {
        let fit = self.index.fit(node)?;
        let pods = self.index.pods(node).filter_map(|name| self.view.get(POD, self.namespace, name));
        let pods =
            pods.map(|object| DaemonPod { object, is_current: object.meta.label(REVISION_LABEL) == Some(self.hash) });
        let node = self.view.get(NODE, "", node)?;
        Some(NodePods { node, should_run: fit.should_run, may_stay: fit.may_stay, pods: pods.collect() })
    }

    /// The nodes on which a pod has to be deleted or created, apart from a rollout. Deletions come first, as they may
    /// free a quota.
    pub fn to_change(&self) -> impl Iterator<Item = NodePods<'a>> {
        let due = self.index.by_state().rev().flat_map(|(state, group)| {
            let has_surplus = |is_current| self.alive(state, is_current).count() > usize::from(state.fit.may_stay);
            let are_all_due = state.pods.is_empty() || has_surplus(true) || has_surplus(false);
            let failed = group.failed.range(..=self.replaced_up_to()).map(|(_, nodes)| nodes);
            failed.take_while(move |_| !are_all_due).chain(are_all_due.then_some(&group.all))
        });
        due.flatten().filter_map(|node| self.node_pods(node))
    }

    /// The pods that wait for a node that is gone. The garbage collector deletes only those that were scheduled.
    pub fn stranded(&self) -> impl Iterator<Item = DaemonPod<'a>> {
        let names = self.index.gone.iter().flat_map(|node| self.index.pods(node));
        let pods = names.filter_map(|name| self.view.get(POD, self.namespace, name));
        pods.filter(|pod| !pod.meta.is_deleting() && pod.field("spec.nodeName").is_none_or(str::is_empty))
            .map(|object| DaemonPod { object, is_current: object.meta.label(REVISION_LABEL) == Some(self.hash) })
    }

    /// The hashes of the pods' revisions, some of them more than once.
    pub fn revisions(&self) -> impl Iterator<Item = &str> {
        self.index.by_state().flat_map(|(state, _)| &state.pods).map(|pod| &*pod.revision)
    }
}

fn after(nodes: &NodesByTime, time: Timestamp) -> impl Iterator<Item = (&Timestamp, &BTreeSet<Arc<str>>)> {
    nodes.range((Bound::Excluded(time), Bound::Unbounded))
}
