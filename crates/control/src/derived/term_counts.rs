//! Counts scheduled pods by topology domain for each affinity term and topology spread constraint.
//!
//! Pods with equal terms share one count, which exists as long as one of them does. Terms are indexed by namespace and label, so that a
//! change of a pod costs only the terms that can match it.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, Object, fnv1a};
use stead_json::Name;

use super::counts::{count_down, count_up};
use super::nodes::{NodeInfo, Nodes};
use super::object_version::ObjectVersion;
use super::read_count;
use super::term::{IndexKey, NamespaceObjects, Role, Term, TermId, terms};
use crate::hashed::{Hashed, hashed};
use crate::names::POD;
use crate::state::{self, placed};

/// The number of pods by node and by topology domain.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DomainCounts {
    nodes: BTreeMap<Hashed<Name>, u32>,
    domains: BTreeMap<Hashed<Name>, u32>,
    /// The sum over all domains.
    total: u32,
}

impl DomainCounts {
    fn change(&mut self, node: &str, info: Option<&NodeInfo>, topology_key: &str, is_added: bool) {
        let name = hashed(node.into());
        if is_added {
            count_up(&mut self.nodes, &name);
        } else {
            count_down(&mut self.nodes, &name);
        }
        let domain =
            info.and_then(|info| info.properties.as_ref()).and_then(|properties| properties.label(topology_key));
        self.change_domain(domain, 1, is_added);
    }

    fn change_domain(&mut self, domain: Option<&str>, by: u32, is_added: bool) {
        let Some(domain) = domain.filter(|_| by > 0).map(|domain| hashed(Name::new(domain))) else { return };
        if !is_added {
            self.total -= by;
            match self.domains.get_mut(&domain) {
                Some(count) if *count > by => *count -= by,
                _ => drop(self.domains.remove(&domain)),
            }
            return;
        }
        self.total += by;
        *self.domains.entry(domain).or_default() += by;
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

    /// The domains with at least one pod.
    pub fn domains(&self) -> impl ExactSizeIterator<Item = (&str, u32)> {
        self.domains.iter().map(|(domain, count)| (domain.text.as_str(), *count))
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
    /// The scheduled pods that have the term as required anti-affinity.
    pub anti_affinity: DomainCounts,
}

/// The nodes by their value of the topology key of a spread constraint.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topology {
    users: u32,
    /// The number of nodes with each value.
    pub values: BTreeMap<String, u32>,
    /// The number of nodes with the label.
    pub nodes: usize,
}

impl Topology {
    fn change_domain(&mut self, value: Option<&str>, is_added: bool) {
        let Some(value) = value.map(str::to_owned) else { return };
        if is_added {
            count_up(&mut self.values, &value);
            self.nodes += 1;
        } else {
            count_down(&mut self.values, &value);
            self.nodes -= 1;
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct TermCounts {
    all: BTreeMap<TermId, TermCount>,
    topologies: BTreeMap<String, Topology>,
    /// The scheduled pods that have not finished, and those that wait for their volumes.
    scheduled: BTreeMap<PodPlace, ObjectVersion>,
    pub namespaces: NamespaceObjects,
}

impl TermCounts {
    pub fn get(&self, term: &Term) -> Option<&TermCount> {
        read_count::add(1);
        self.all.get(&term.id)
    }

    pub fn topology(&self, key: &str) -> Option<&Topology> {
        self.topologies.get(key)
    }

    /// The terms with which scheduled pods exclude this pod from their topology domain (required anti-affinity).
    pub fn excluding<'c>(&'c self, pod: &Object) -> Vec<&'c TermCount> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let indexed = index_keys(pod)
            .into_iter()
            .flat_map(|index_key| self.indexed_under(index_key))
            .inspect(|_| read_count::add(1));
        indexed.filter(|entry| entry.anti_affinity.total() > 0 && entry.term.matches(&self.namespaces, pod)).collect()
    }

    fn indexed_under(&self, index_key: IndexKey) -> impl Iterator<Item = &TermCount> {
        let first = TermId { index_key: index_key.clone(), ..TermId::default() };
        self.all.range(first..).take_while(move |(id, _)| id.index_key == index_key).map(|(_, entry)| entry)
    }

    pub fn namespace(&mut self, name: &Arc<str>, object: Option<&Arc<Object>>, nodes: &Nodes) {
        let old = match object {
            Some(object) => self.namespaces.insert(Arc::clone(name), ObjectVersion(Arc::clone(object))),
            None => self.namespaces.remove(name),
        };
        if old.as_ref().map(|old| &old.0.meta.labels) == object.map(|object| &object.meta.labels) {
            return;
        }
        for entry in self.all.values_mut().filter(|entry| entry.term.has_namespace_selector()) {
            entry.matching = matching(&entry.term, &self.scheduled, &self.namespaces, nodes);
        }
    }

    /// Moves the pods of a node to other domains when the node is created, deleted or relabelled.
    pub fn node(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(name) = new.or(old).map(|node| &*node.key.name) else { return };
        if old.map(|old| &old.meta.labels) == new.map(|new| &new.meta.labels) {
            return;
        }
        let label = |node: Option<&Object>, key: &str| node.and_then(|node| node.meta.label(key)).map(str::to_owned);
        for entry in self.all.values_mut() {
            let (from, to) = (label(old, entry.term.topology_key()), label(new, entry.term.topology_key()));
            for counts in [&mut entry.matching, &mut entry.anti_affinity] {
                counts.move_node(name, from.as_deref(), to.as_deref());
            }
        }
        for (key, topology) in &mut self.topologies {
            topology.change_domain(label(old, key).as_deref(), false);
            topology.change_domain(label(new, key).as_deref(), true);
        }
    }

    pub fn pod(&mut self, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>, nodes: &Nodes) {
        let (old, new) = (old.map(PodVersion::of), new.map(PodVersion::of));
        if let (Some(old), Some(new)) = (&old, &new)
            && old.is_equal(new)
        {
            if new.node().is_some() {
                self.scheduled.insert(place(&new.object.key), ObjectVersion(Arc::clone(new.object)));
            }
            return;
        }
        let (before, after) = (terms_of(old.as_ref()), terms_of(new.as_ref()));
        for (version, is_added) in [(&new, true), (&old, false)] {
            if let Some(version) = version {
                self.count_pod(version, nodes, is_added);
            }
        }
        // New terms are counted over these pods below.
        if let Some(old) = &old {
            self.scheduled.remove(&place(&old.object.key));
        }
        if let Some(new) = new.as_ref().filter(|new| new.node().is_some()) {
            self.scheduled.insert(place(&new.object.key), ObjectVersion(Arc::clone(new.object)));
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
        for index_key in index_keys(version.object) {
            let first = TermId { index_key: index_key.clone(), ..TermId::default() };
            let indexed =
                self.all.range_mut(first..).take_while(|(id, _)| id.index_key == index_key).map(|(_, entry)| entry);
            for entry in indexed.filter(|entry| entry.term.counts(&self.namespaces, version.object)) {
                entry.matching.change(node, info, entry.term.topology_key(), is_added);
            }
        }
    }

    fn add_term(&mut self, role: Role, term: &Term, node: Option<&str>, nodes: &Nodes) {
        let entry = self.all.entry(term.id.clone()).or_insert_with(|| {
            let matching = matching(term, &self.scheduled, &self.namespaces, nodes);
            TermCount { term: term.clone(), users: 0, matching, anti_affinity: DomainCounts::default() }
        });
        entry.users += 1;
        if let Some(node) = node.filter(|_| role == Role::AntiAffinity) {
            entry.anti_affinity.change(node, nodes.get(node), term.topology_key(), true);
        }
        if matches!(role, Role::Spread(_)) {
            let key = term.topology_key();
            let topology = self.topologies.entry(key.to_owned()).or_insert_with(|| {
                let mut topology = Topology::default();
                nodes.iter().for_each(|(_, properties)| topology.change_domain(properties.label(key), true));
                topology
            });
            topology.users += 1;
        }
    }

    fn remove_term(&mut self, role: Role, term: &Term, node: Option<&str>, nodes: &Nodes) {
        if let Some(entry) = self.all.get_mut(&term.id) {
            if let Some(node) = node.filter(|_| role == Role::AntiAffinity) {
                entry.anti_affinity.change(node, nodes.get(node), term.topology_key(), false);
            }
            entry.users -= 1;
            if entry.users == 0 {
                self.all.remove(&term.id);
            }
        }
        if let Some(topology) = self.topologies.get_mut(term.topology_key()).filter(|_| matches!(role, Role::Spread(_)))
        {
            topology.users -= 1;
            if topology.users == 0 {
                self.topologies.remove(term.topology_key());
            }
        }
    }
}

/// A key after the digests of its namespace and its name, which are faster to compare.
type PodPlace = (u64, u64, Key);

fn place(key: &Key) -> PodPlace {
    (fnv1a(key.namespace.as_bytes()), fnv1a(key.name.as_bytes()), key.clone())
}

/// Counts the scheduled pods that match a term.
fn matching(
    term: &Term,
    scheduled: &BTreeMap<PodPlace, ObjectVersion>,
    namespaces: &NamespaceObjects,
    nodes: &Nodes,
) -> DomainCounts {
    let mut counts = DomainCounts::default();
    let namespace = &*term.id.index_key.namespace;
    let digest = (!namespace.is_empty()).then(|| fnv1a(namespace.as_bytes()));
    let in_namespace = scheduled.range((digest.unwrap_or(0), 0, Key::new(POD, "", ""))..);
    let in_namespace = in_namespace.take_while(|((theirs, ..), _)| digest.is_none_or(|ours| ours == *theirs));
    for (_, pod) in in_namespace.filter(|(_, pod)| term.counts(namespaces, &pod.0)) {
        let field = |name| pod.0.field(name).filter(|node| !node.is_empty());
        if let Some(node) = field("spec.nodeName").or_else(|| field("status.nominatedNodeName")) {
            counts.change(node, nodes.get(node), term.topology_key(), true);
        }
    }
    counts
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
                a.affinity == b.affinity && a.topology_spread_constraints == b.topology_spread_constraints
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

/// The index keys of the terms that can match a pod.
fn index_keys(pod: &Object) -> Vec<IndexKey> {
    let labels = pod.meta.labels.iter().map(|(key, value)| format!("{key}={value}"));
    let labels: Vec<String> = std::iter::once(String::new()).chain(labels).collect();
    let of = |namespace: &str| {
        let namespace = namespace.to_owned();
        labels
            .iter()
            .map(move |label| IndexKey { namespace: namespace.clone(), label: label.clone() })
            .collect::<Vec<_>>()
    };
    of("").into_iter().chain(of(&pod.key.namespace)).collect()
}
