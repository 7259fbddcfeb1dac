//! `Topology`: how an affinity term or a spread constraint divides the nodes into domains, and how many domains there
//! are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorTerm, PodSpec, Toleration, TopologySpreadConstraint};
use stead_json::Name;
use stead_kinds::pod::placement::{node_selector_matches, required_affinity, tolerates};

use super::counts::{count_down, count_up};
use super::nodes::{NodeProperties, Nodes};
use crate::facts::hashed::{Hashed, hashed};
use crate::facts::names::HOSTNAME;

/// The topology key, and the conditions for nodes as text.
pub type TopologyId = (String, String);

#[derive(Clone, Debug, PartialEq)]
pub struct Topology {
    pub key: String,
    /// `None` if all nodes with the label count.
    eligible: Option<Box<Eligible>>,
}

/// The conditions for a node to count for a spread constraint.
#[derive(Clone, Debug, Default, PartialEq)]
struct Eligible {
    /// The topology keys of the pod's other required constraints.
    other_keys: Vec<String>,
    labels: BTreeMap<String, String>,
    affinity: Option<NodeSelector>,
    /// `None` if taints do not matter.
    tolerations: Option<Vec<Toleration>>,
}

impl Topology {
    pub fn of_all_nodes(key: &str) -> Topology {
        Topology { key: key.to_owned(), eligible: None }
    }

    pub fn of_spread(constraint: &TopologySpreadConstraint, spec: &PodSpec) -> Topology {
        let key = constraint.topology_key.clone();
        let required = spec.topology_spread_constraints.iter().flatten().filter(|other| is_required(other));
        let placement = honours_affinity(constraint).then_some(spec);
        let honours_taints = constraint.node_taints_policy.as_deref() == Some("Honor");
        let eligible = Eligible {
            other_keys: required.map(|other| &other.topology_key).filter(|other| **other != key).cloned().collect(),
            labels: placement.and_then(|spec| spec.node_selector.clone()).unwrap_or_default(),
            affinity: placement.and_then(required_affinity).cloned(),
            tolerations: honours_taints.then(|| spec.tolerations.clone().unwrap_or_default()),
        };
        Topology { key, eligible: (eligible != Eligible::default()).then(|| Box::new(eligible)) }
    }

    pub fn id(&self) -> TopologyId {
        let text = |Eligible { other_keys, labels, affinity, tolerations }: &Eligible| {
            serde_json::to_string(&(other_keys, labels, affinity, tolerations)).expect("all keys are strings")
        };
        (self.key.clone(), self.eligible.as_deref().map(text).unwrap_or_default())
    }

    /// The domain of a node, if the node counts.
    pub fn domain<'n>(&self, node: &'n NodeProperties) -> Option<&'n str> {
        node.label(&self.key).filter(|_| self.eligible.as_ref().is_none_or(|eligible| eligible.includes(node)))
    }
}

impl Eligible {
    fn includes(&self, node: &NodeProperties) -> bool {
        let mut taints = node.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule");
        self.other_keys.iter().all(|key| node.label(key).is_some())
            && self.labels.iter().all(|(key, value)| node.label(key) == Some(value))
            && self.affinity.as_ref().is_none_or(|required| node_selector_matches(required, &node.object.0))
            && self.tolerations.as_ref().is_none_or(|all| taints.all(|taint| tolerates(all, taint)))
    }
}

pub fn is_required(constraint: &TopologySpreadConstraint) -> bool {
    constraint.when_unsatisfiable != "ScheduleAnyway"
}

fn honours_affinity(constraint: &TopologySpreadConstraint) -> bool {
    constraint.node_affinity_policy.as_deref() != Some("Ignore")
}

/// The names or hostnames of the only nodes that can count for a constraint, if the pod lists them. Such pods get no
/// sums for their nodes, because each pod of a DaemonSet would need its own.
pub fn listed_hosts<'s>(constraint: &TopologySpreadConstraint, spec: &'s PodSpec) -> Option<Vec<&'s String>> {
    if !honours_affinity(constraint) {
        return None;
    }
    if let Some(host) = spec.node_selector.as_ref().and_then(|labels| labels.get(HOSTNAME)) {
        return Some(vec![host]);
    }
    let of_term = |term: &'s NodeSelectorTerm| {
        let by_hostname = term.match_expressions.iter().flatten().filter(|one| one.key == HOSTNAME);
        term.match_fields.iter().flatten().chain(by_hostname).find(|one| one.operator == "In")?.values.as_ref()
    };
    let lists: Option<Vec<_>> = required_affinity(spec)?.node_selector_terms.iter().map(of_term).collect();
    Some(lists?.into_iter().flatten().collect())
}

/// The domains of the topologies that spread constraints use. The nodes of a new topology are read in parts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topologies {
    all: BTreeMap<TopologyId, Domains>,
    recounts: BTreeSet<TopologyId>,
}

#[derive(Clone, Debug, PartialEq)]
struct Domains {
    topology: Topology,
    users: u32,
    /// The number of nodes in each domain.
    nodes: BTreeMap<Hashed<Name>, u32>,
    /// The last node that was read, until all were.
    counted_up_to: Option<Arc<str>>,
}

impl Domains {
    fn change(&mut self, node: &NodeProperties, is_added: bool) {
        let Some(domain) = self.topology.domain(node).map(|domain| hashed(Name::new(domain))) else { return };
        if is_added { count_up(&mut self.nodes, &domain) } else { count_down(&mut self.nodes, &domain) }
    }
}

impl Topologies {
    pub fn domains(&self, id: &TopologyId) -> usize {
        self.all.get(id).map_or(0, |domains| domains.nodes.len())
    }

    pub fn is_recounting(&self) -> bool {
        !self.recounts.is_empty()
    }

    pub fn needs_recount(&self, id: &TopologyId) -> bool {
        self.recounts.contains(id)
    }

    /// Continues the recounts for this many nodes.
    pub fn recount(&mut self, nodes: &Nodes, mut left: usize) {
        while let Some(domains) = self.recounts.first().and_then(|id| self.all.get_mut(id)) {
            for (info, node) in nodes.after(domains.counted_up_to.as_deref().unwrap_or_default()) {
                if left == 0 {
                    return;
                }
                left -= 1;
                domains.change(node, true);
                domains.counted_up_to = Some(Arc::clone(&info.name));
            }
            domains.counted_up_to = None;
            self.recounts.pop_first();
        }
    }

    pub fn node(&mut self, name: &str, old: Option<&NodeProperties>, new: Option<&NodeProperties>) {
        for domains in self.all.values_mut().filter(|one| one.counted_up_to.as_deref().is_none_or(|last| name <= last))
        {
            old.into_iter().for_each(|node| domains.change(node, false));
            new.into_iter().for_each(|node| domains.change(node, true));
        }
    }

    pub fn add_user(&mut self, id: &TopologyId, topology: &Topology) {
        let domains = self.all.entry(id.clone()).or_insert_with(|| {
            self.recounts.insert(id.clone());
            Domains { topology: topology.clone(), users: 0, nodes: BTreeMap::new(), counted_up_to: Some("".into()) }
        });
        domains.users += 1;
    }

    pub fn remove_user(&mut self, id: &TopologyId) {
        let Some(domains) = self.all.get_mut(id) else { return };
        domains.users -= 1;
        if domains.users == 0 {
            self.all.remove(id);
            self.recounts.remove(id);
        }
    }
}
