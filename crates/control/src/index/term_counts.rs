//! Counts scheduled pods by topology domain for each affinity term and topology spread constraint.
//!
//! Pods with equal terms share one count, which exists as long as one of them does. Terms are indexed by namespace and
//! label, so that a change of a pod costs only the terms that can match it. The pods that match a new term are found by
//! their labels, and read in parts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;
use stead_json::Name;
use stead_store::Snapshot;

use super::counts::{count_down, count_up};
use super::nodes::{NodeInfo, NodeProperties, Nodes};
use super::object_version::ObjectVersion;
use super::progress::Progress;
use super::read_count;
use super::selector_tree::{self, SelectorTree};
use super::term::{NamespaceObjects, Role, Term, TermId, terms};
use super::topology::{Topologies, Topology};
use crate::facts::hashed::{Hashed, hashed};
use crate::facts::names::POD;
use crate::facts::state::{self, placed};

/// How many pods the recount of a term reads before the next term has its turn.
const RECOUNTED_AT_ONCE: usize = 32;

/// The number of pods by node and by topology domain.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DomainCounts {
    nodes: BTreeMap<Hashed<Name>, u32>,
    domains: BTreeMap<Hashed<Name>, u32>,
    /// The number of domains by their number of pods.
    sizes: BTreeMap<u32, u32>,
    /// The sum over all domains.
    total: u32,
}

impl DomainCounts {
    fn change(&mut self, node: &str, info: Option<&NodeInfo>, topology: &Topology, is_added: bool) {
        let name = hashed(node.into());
        if is_added {
            count_up(&mut self.nodes, &name);
        } else {
            count_down(&mut self.nodes, &name);
        }
        let domain = info.and_then(|info| info.properties.as_ref()).and_then(|properties| topology.domain(properties));
        self.change_domain(domain, 1, is_added);
    }

    fn change_domain(&mut self, domain: Option<&str>, by: u32, is_added: bool) {
        let Some(domain) = domain.filter(|_| by > 0).map(|domain| hashed(Name::new(domain))) else { return };
        let count = self.domains.entry(domain.clone()).or_default();
        count_down(&mut self.sizes, count);
        (*count, self.total) = if is_added { (*count + by, self.total + by) } else { (*count - by, self.total - by) };
        if *count > 0 {
            count_up(&mut self.sizes, count);
        } else {
            self.domains.remove(&domain);
        }
    }

    fn move_node(&mut self, node: &str, from: Option<&str>, to: Option<&str>) {
        let pods = self.on_node(node);
        self.change_domain(from, pods, false);
        self.change_domain(to, pods, true);
    }

    pub fn on_node(&self, node: &str) -> u32 {
        self.nodes.get(&hashed(node.into())).copied().unwrap_or(0)
    }

    pub fn in_domain(&self, domain: &str) -> u32 {
        self.domains.get(&hashed(domain.into())).copied().unwrap_or(0)
    }

    pub fn total(&self) -> u32 {
        self.total
    }

    /// The lowest number of pods in a domain, if there are this many domains.
    pub fn least(&self, domains: usize) -> u32 {
        // Domains without pods have no count.
        self.sizes.keys().next().filter(|_| self.domains.len() >= domains).copied().unwrap_or(0)
    }
}

/// The counts for one term.
#[derive(Clone, Debug, PartialEq)]
pub struct TermCount {
    pub term: Term,
    /// The number of pods with this term, scheduled or not.
    users: u32,
    /// The scheduled pods that match the term.
    pub matching: DomainCounts,
    progress: Progress,
    /// The scheduled pods that have the term as required anti-affinity.
    pub anti_affinity: DomainCounts,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TermCounts {
    all: BTreeMap<TermId, TermCount>,
    pub topologies: Topologies,
    /// By [`Term::namespace`].
    index: SelectorTree<Arc<str>, TermId>,
    /// The terms whose matching pods are being read, the next one first.
    recounts: VecDeque<TermId>,
    pub namespaces: NamespaceObjects,
    /// The number of pods by namespace. The labels of an empty one change no count.
    pods: BTreeMap<Arc<str>, u32>,
}

impl TermCounts {
    pub fn get(&self, term: &Term) -> Option<&TermCount> {
        read_count::add(1);
        self.all.get(&term.id)
    }

    /// The terms with which scheduled pods exclude this pod from their topology domain (required anti-affinity).
    pub fn excluding<'c>(&'c self, pod: &Object) -> Vec<&'c TermCount> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let indexed = candidates(&self.index, pod).filter_map(|id| self.all.get(id));
        indexed.filter(|entry| entry.anti_affinity.total() > 0 && entry.term.matches(&self.namespaces, pod)).collect()
    }

    pub fn is_recounting(&self) -> bool {
        !self.recounts.is_empty() || self.topologies.is_recounting()
    }

    /// Whether the count of one of a pod's terms is incomplete.
    pub fn needs_recount(&self, pod: &Object) -> bool {
        let is_incomplete = |(_, term): &(Role, Term)| {
            self.get(term).is_some_and(|entry| entry.progress != Progress::All)
                || self.topologies.needs_recount(&term.id.topology)
        };
        self.is_recounting() && terms(pod, &pod.view()).iter().any(is_incomplete)
    }

    /// Continues the recounts for about this many pods, and as many nodes. All writes have to be applied before.
    pub fn recount(&mut self, snapshot: &Snapshot, nodes: &Nodes, mut pods: usize) {
        self.topologies.recount(nodes, pods);
        while pods > 0
            && let Some(id) = self.recounts.pop_front()
        {
            let Some(TermCount { term, matching, progress, .. }) = self.all.get_mut(&id) else { continue };
            let Progress::UpTo(last) = progress else { continue };
            let next = snapshot.candidates((POD, term.namespace()), term.selector(), last.as_ref());
            let next: Vec<_> = next.take(RECOUNTED_AT_ONCE).collect();
            for node in next.iter().filter(|pod| term.counts(&self.namespaces, pod)).filter_map(|pod| node_of(pod)) {
                matching.change(node, nodes.get(node), &term.topology, true);
            }
            *progress =
                next.get(RECOUNTED_AT_ONCE - 1).map_or(Progress::All, |last| Progress::UpTo(Some(last.key.clone())));
            if *progress != Progress::All {
                self.recounts.push_back(id);
            }
            pods = pods.saturating_sub(next.len() + 1);
        }
    }

    pub fn namespace(&mut self, name: &Arc<str>, object: Option<&Arc<Object>>) {
        let old = match object {
            Some(object) => self.namespaces.insert(Arc::clone(name), ObjectVersion(Arc::clone(object))),
            None => self.namespaces.remove(name),
        };
        if old.as_ref().map(|old| &old.0.meta.labels) == object.map(|object| &object.meta.labels)
            || !self.pods.contains_key(name)
        {
            return;
        }
        for entry in self.all.values_mut().filter(|entry| entry.term.has_namespace_selector()) {
            entry.matching = DomainCounts::default();
            if std::mem::replace(&mut entry.progress, Progress::UpTo(None)) == Progress::All {
                self.recounts.push_back(entry.term.id.clone());
            }
        }
    }

    /// Moves the pods of a node to other domains when the node is created, deleted, relabelled or tainted.
    pub fn node(&mut self, name: &str, old: Option<&NodeProperties>, new: Option<&NodeProperties>) {
        let [before, after] = [old, new].map(|node| node.map(|node| (&node.object.0.meta.labels, &node.taints)));
        if before == after {
            return;
        }
        for entry in self.all.values_mut() {
            let [from, to] = [old, new].map(|node| entry.term.topology.domain(node?));
            if from != to {
                entry.matching.move_node(name, from, to);
                entry.anti_affinity.move_node(name, from, to);
            }
        }
        self.topologies.node(name, old, new);
    }

    pub fn pod(&mut self, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>, nodes: &Nodes) {
        match (old, new) {
            (None, Some(pod)) => count_up(&mut self.pods, &pod.key.namespace),
            (Some(pod), None) => count_down(&mut self.pods, &pod.key.namespace),
            _ => {}
        }
        let (old, new) = (old.map(PodVersion::of), new.map(PodVersion::of));
        if let (Some(old), Some(new)) = (&old, &new)
            && old.is_equal(new)
        {
            return;
        }
        let (before, after) = (terms_of(old.as_ref()), terms_of(new.as_ref()));
        for (version, is_added) in [(&new, true), (&old, false)] {
            if let Some(version) = version {
                self.count_pod(version, nodes, is_added);
            }
        }
        after
            .iter()
            .for_each(|(role, term)| self.add_term(*role, term, new.as_ref().and_then(PodVersion::node), nodes));
        before
            .iter()
            .for_each(|(role, term)| self.remove_term(*role, term, old.as_ref().and_then(PodVersion::node), nodes));
    }

    /// Adds or removes a pod in the counts of the terms that match it.
    fn count_pod(&mut self, version: &PodVersion, nodes: &Nodes, is_added: bool) {
        let Some(node) = version.node().filter(|_| !self.all.is_empty()) else { return };
        let info = nodes.get(node);
        for id in candidates(&self.index, version.object) {
            if let Some(entry) = self.all.get_mut(id)
                && entry.progress.has_counted(&version.object.key)
                && entry.term.counts(&self.namespaces, version.object)
            {
                entry.matching.change(node, info, &entry.term.topology, is_added);
            }
        }
    }

    fn add_term(&mut self, role: Role, term: &Term, node: Option<&str>, nodes: &Nodes) {
        let entry = self.all.entry(term.id.clone()).or_insert_with(|| {
            self.index.insert(term.namespace().into(), &path(term), term.id.clone());
            self.recounts.push_front(term.id.clone());
            let (matching, anti_affinity) = Default::default();
            TermCount { term: term.clone(), users: 0, matching, progress: Progress::UpTo(None), anti_affinity }
        });
        entry.users += 1;
        if let Some(node) = node.filter(|_| role == Role::AntiAffinity) {
            entry.anti_affinity.change(node, nodes.get(node), &term.topology, true);
        }
        if matches!(role, Role::Spread(_)) {
            self.topologies.add_user(&term.id.topology, &term.topology);
        }
    }

    fn remove_term(&mut self, role: Role, term: &Term, node: Option<&str>, nodes: &Nodes) {
        if let Some(entry) = self.all.get_mut(&term.id) {
            if let Some(node) = node.filter(|_| role == Role::AntiAffinity) {
                entry.anti_affinity.change(node, nodes.get(node), &term.topology, false);
            }
            entry.users -= 1;
            if entry.users == 0 {
                self.all.remove(&term.id);
                self.index.remove(&term.namespace().into(), &path(term), &term.id);
            }
        }
        if matches!(role, Role::Spread(_)) {
            self.topologies.remove_user(&term.id.topology);
        }
    }
}

fn path(term: &Term) -> Vec<u64> {
    selector_tree::path(term.selector().required_labels())
}

/// The terms that can match a pod.
fn candidates<'i>(
    index: &'i SelectorTree<Arc<str>, TermId>,
    pod: &Object,
) -> impl Iterator<Item = &'i TermId> + use<'i> {
    let found = [&Arc::default(), &pod.key.namespace].map(|namespace| index.find(namespace, &pod.meta.labels));
    found.into_iter().flatten().inspect(|_| read_count::add(1))
}

/// The same as [`placed`], but only a pod that waits for its nominated node is decoded.
fn node_of(pod: &Object) -> Option<&str> {
    let field = |name| pod.field(name).filter(|text| !text.is_empty());
    match field("spec.nodeName") {
        Some(node) => (!state::has_final_phase(pod)).then_some(node),
        None => field("status.nominatedNodeName").filter(|_| placed(&pod.view()).is_some()),
    }
}

/// A version of a pod, with its decoded view.
struct PodVersion<'o> {
    object: &'o Arc<Object>,
    pod: Arc<Pod>,
}

impl<'o> PodVersion<'o> {
    fn of(object: &'o Arc<Object>) -> PodVersion<'o> {
        PodVersion { object, pod: object.view() }
    }

    /// The node whose resources the pod uses.
    fn node(&self) -> Option<&str> {
        placed(&self.pod)
    }

    /// Whether both versions count the same.
    fn is_equal(&self, other: &PodVersion) -> bool {
        let specs = self.pod.spec.as_ref().zip(other.pod.spec.as_ref());
        self.node() == other.node()
            && state::is_finished(&self.pod) == state::is_finished(&other.pod)
            && self.object.meta.is_deleting() == other.object.meta.is_deleting()
            && self.object.meta.labels == other.object.meta.labels
            && specs.is_some_and(|(a, b)| {
                a.affinity == b.affinity
                    && a.topology_spread_constraints == b.topology_spread_constraints
                    && (a.topology_spread_constraints.is_none()
                        || (&a.node_selector, &a.tolerations) == (&b.node_selector, &b.tolerations))
            })
    }
}

/// The terms of a pod. Finished pods have none.
fn terms_of(version: Option<&PodVersion>) -> Vec<(Role, Term)> {
    version
        .filter(|version| !state::is_finished(&version.pod))
        .map(|version| terms(version.object, &version.pod))
        .unwrap_or_default()
}
