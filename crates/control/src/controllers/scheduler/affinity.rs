//! Pod affinity, pod anti-affinity and topology spread constraints.
//!
//! `TopologyConstraints` is built once per pod to schedule. It refers to the counts (`index/term_counts.rs`) of the
//! pod's own terms, and of the anti-affinity terms of scheduled pods that match the pod. It reads no pods except those
//! that a preemption would delete.
//! Upstream: plugins interpodaffinity and podtopologyspread.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Pod, TopologySpreadConstraint};

use super::context::{CandidateNode, IncomingPod};
use crate::facts::state::placed;
use crate::index::nodes::NodeInfo;
use crate::index::pod_class::EXISTING_ANTI_AFFINITY;
use crate::index::term::{Role, Term, terms};
use crate::index::term_counts::{DomainCounts, TermCount};
use crate::index::topology::{Topology, is_required, listed_hosts};

pub const NO_AFFINITY: &str = "node(s) didn't match pod affinity rules";
const NO_ANTI_AFFINITY: &str = "node(s) didn't match pod anti-affinity rules";
const NO_SPREAD: &str = "node(s) didn't match pod topology spread constraints";
pub const NO_SPREAD_LABEL: &str = "node(s) didn't match pod topology spread constraints (missing required label)";

/// The number of pods by topology domain, without those that a preemption would delete.
struct RemainingPods<'a> {
    topology_key: &'a str,
    counts: &'a DomainCounts,
    removed: BTreeMap<&'a str, u32>,
    /// The pods that will come with their volumes.
    reserved: BTreeMap<&'a str, u32>,
}

impl RemainingPods<'_> {
    fn in_domain(&self, domain: &str) -> u32 {
        self.counts.in_domain(domain).saturating_sub(self.removed.get(domain).copied().unwrap_or(0))
            + self.reserved.get(domain).copied().unwrap_or(0)
    }

    fn are_near(&self, candidate: &CandidateNode) -> bool {
        candidate.label(self.topology_key).is_some_and(|domain| self.in_domain(domain) > 0)
    }

    fn is_empty(&self) -> bool {
        self.counts.total() == self.removed.values().sum::<u32>()
    }
}

pub struct TopologyConstraints<'a> {
    /// The terms of required affinity. The first pod of a group may run in any domain.
    affinity: Vec<RemainingPods<'a>>,
    may_be_first: bool,
    /// The pod's own terms of required anti-affinity.
    anti_affinity: Vec<RemainingPods<'a>>,
    /// The terms of required anti-affinity with which scheduled pods exclude this pod.
    existing_anti_affinity: Vec<RemainingPods<'a>>,
    /// The topology keys and domains from which the pods of reservations exclude this pod.
    reserved_domains: Vec<(&'a str, &'a str)>,
    /// Preferred anti-affinity to the pod's own kind, with positive weights.
    apart: Vec<(RemainingPods<'a>, i64)>,
    preferred: Vec<(RemainingPods<'a>, i64)>,
    spread: Vec<Spread<'a>>,
}

/// One topology spread constraint.
struct Spread<'a> {
    topology_key: &'a str,
    counts: Counts<'a>,
    max_skew: i64,
    min: i64,
    counts_itself: i64,
    is_required: bool,
}

/// The number of pods that a constraint counts, by domain.
enum Counts<'a> {
    /// From the sums of its term.
    All(RemainingPods<'a>),
    /// The pods on the hosts that the pod lists.
    Some(BTreeMap<&'a str, i64>),
}

impl Counts<'_> {
    fn in_domain(&self, domain: &str) -> i64 {
        match self {
            Counts::All(pods) => pods.in_domain(domain).into(),
            Counts::Some(counts) => counts.get(domain).copied().unwrap_or(0),
        }
    }
}

impl<'a> TopologyConstraints<'a> {
    pub fn of(incoming: &IncomingPod<'a>) -> TopologyConstraints<'a> {
        let term_counts = &incoming.view.index.scheduling.term_counts;
        let excluding = term_counts.excluding(incoming.object);
        let mut found = TopologyConstraints {
            affinity: Vec::new(),
            may_be_first: true,
            anti_affinity: Vec::new(),
            existing_anti_affinity: excluding.into_iter().map(|entry| with_anti_affinity(incoming, entry)).collect(),
            reserved_domains: reserved_domains(incoming),
            apart: Vec::new(),
            preferred: Vec::new(),
            spread: Vec::new(),
        };
        for (role, term) in terms(incoming.object, &incoming.pod) {
            // The count exists since the pod was created.
            let Some(entry) = term_counts.get(&term) else { continue };
            let is_member = entry.term.matches(&term_counts.namespaces, incoming.object);
            match role {
                Role::Affinity => {
                    found.may_be_first &= is_member;
                    // A move may fail, so no pod relies on one that is still to come.
                    found.affinity.push(RemainingPods { reserved: BTreeMap::new(), ..matching_pods(incoming, entry) });
                }
                Role::AntiAffinity => found.anti_affinity.push(matching_pods(incoming, entry)),
                Role::Preferred(weight) if is_member && weight < 0 => {
                    found.apart.push((matching_pods(incoming, entry), -weight));
                }
                Role::Preferred(weight) => found.preferred.push((matching_pods(incoming, entry), weight)),
                Role::Spread(index) => {
                    let constraints = incoming.spec().topology_spread_constraints.as_deref().unwrap_or_default();
                    found.spread.push(Spread::of(incoming, &constraints[index], entry, is_member));
                }
            }
        }
        found
    }

    /// Whether the result could change if other pods were deleted.
    pub fn depend_on_pods(&self) -> bool {
        !(self.affinity.is_empty()
            && self.anti_affinity.is_empty()
            && self.existing_anti_affinity.is_empty()
            && self.spread.is_empty())
    }

    pub fn check_affinity(&self, candidate: &CandidateNode) -> Result<(), &'static str> {
        let is_first = self.may_be_first && self.affinity.iter().all(RemainingPods::is_empty);
        let is_met = |pods: &RemainingPods| {
            candidate.label(pods.topology_key).is_some() && (is_first || pods.are_near(candidate))
        };
        if !self.affinity.iter().all(is_met) {
            return Err(NO_AFFINITY);
        }
        if self.anti_affinity.iter().any(|pods| pods.are_near(candidate)) {
            return Err(NO_ANTI_AFFINITY);
        }
        if self.existing_anti_affinity.iter().any(|pods| pods.are_near(candidate))
            || self.reserved_domains.iter().any(|(key, domain)| candidate.label(key) == Some(domain))
        {
            return Err(EXISTING_ANTI_AFFINITY);
        }
        Ok(())
    }

    pub fn check_spread(&self, candidate: &CandidateNode) -> Result<(), &'static str> {
        for spread in self.spread.iter().filter(|s| s.is_required) {
            let Some(domain) = candidate.label(spread.topology_key) else { return Err(NO_SPREAD_LABEL) };
            if spread.counts.in_domain(domain) + spread.counts_itself - spread.min > spread.max_skew {
                return Err(NO_SPREAD);
            }
        }
        Ok(())
    }

    /// The score of a node for preferred affinity. Anti-affinity makes it negative.
    pub fn affinity_score(&self, candidate: &CandidateNode) -> i64 {
        weighted(&self.preferred, candidate) - weighted(&self.apart, candidate)
    }

    /// Whether the pod asks to be away from others of its kind, and may have been placed beside them all the same.
    pub fn wants_spread(&self) -> bool {
        !self.apart.is_empty() || self.spread.iter().any(|spread| spread.counts_itself > 0)
    }

    /// How many of those the pod would have around it on a node. A constraint weighs as much as the strongest term.
    pub fn crowding(&self, candidate: &CandidateNode) -> i64 {
        const SPREAD_WEIGHT: i64 = 100;
        let mut sum = weighted(&self.apart, candidate);
        for spread in self.spread.iter().filter(|spread| spread.counts_itself > 0) {
            if let Some(domain) = candidate.label(spread.topology_key) {
                sum += SPREAD_WEIGHT * spread.counts.in_domain(domain);
            }
        }
        sum
    }

    /// The number of pods in the node's domains for spread constraints with ScheduleAnyway.
    pub fn spread_score(&self, candidate: &CandidateNode) -> i64 {
        let count =
            |spread: &Spread| candidate.label(spread.topology_key).map_or(0, |domain| spread.counts.in_domain(domain));
        self.spread.iter().filter(|s| !s.is_required).map(count).sum()
    }
}

fn matching_pods<'a>(incoming: &IncomingPod<'a>, entry: &'a TermCount) -> RemainingPods<'a> {
    let namespaces = &incoming.view.index.scheduling.term_counts.namespaces;
    let mut pods = remaining(incoming, entry, &entry.matching, |object, _| entry.term.counts(namespaces, object));
    for place in incoming.reserved.iter().filter(|place| entry.term.matches(namespaces, &place.pod.0)) {
        if let Some(domain) = domain_of(incoming, &entry.term, &place.node) {
            *pods.reserved.entry(domain).or_insert(0) += 1;
        }
    }
    pods
}

fn weighted(terms: &[(RemainingPods, i64)], candidate: &CandidateNode) -> i64 {
    let weight = |(pods, weight): &(RemainingPods, i64)| {
        candidate.label(pods.topology_key).map_or(0, |domain| i64::from(pods.in_domain(domain)) * weight)
    };
    terms.iter().map(weight).sum()
}

fn domain_of<'a>(incoming: &IncomingPod<'a>, term: &'a Term, node: &str) -> Option<&'a str> {
    term.topology.domain(incoming.view.index.scheduling.nodes.get(node)?.properties.as_ref()?)
}

fn reserved_domains<'a>(incoming: &IncomingPod<'a>) -> Vec<(&'a str, &'a str)> {
    let namespaces = &incoming.view.index.scheduling.term_counts.namespaces;
    let mut domains = Vec::new();
    for &place in &incoming.reserved {
        for term in place.anti_affinity.iter().filter(|term| term.matches(namespaces, incoming.object)) {
            if let Some(domain) = domain_of(incoming, term, &place.node) {
                domains.push((term.topology_key(), domain));
            }
        }
    }
    domains
}

fn with_anti_affinity<'a>(incoming: &IncomingPod<'a>, entry: &'a TermCount) -> RemainingPods<'a> {
    let has_term = |(role, term): &(Role, Term)| *role == Role::AntiAffinity && term.id == entry.term.id;
    remaining(incoming, entry, &entry.anti_affinity, |object, pod| terms(object, pod).iter().any(has_term))
}

fn remaining<'a>(
    incoming: &IncomingPod<'a>,
    entry: &'a TermCount,
    counts: &'a DomainCounts,
    is_counted: impl Fn(&stead_api::Object, &Pod) -> bool,
) -> RemainingPods<'a> {
    let topology_key = entry.term.topology_key();
    let mut removed = BTreeMap::new();
    for removed_pod in incoming.removed.values() {
        let object = removed_pod.object;
        let pod = object.view::<Pod>();
        let domain = placed(&pod).and_then(|node| domain_of(incoming, &entry.term, node));
        if let Some(domain) = domain.filter(|_| is_counted(object, &pod)) {
            *removed.entry(domain).or_insert(0) += 1;
        }
    }
    RemainingPods { topology_key, counts, removed, reserved: BTreeMap::new() }
}

impl<'a> Spread<'a> {
    fn of(
        incoming: &IncomingPod<'a>,
        constraint: &TopologySpreadConstraint,
        entry: &'a TermCount,
        is_member: bool,
    ) -> Spread<'a> {
        let (scheduling, pods) = (&incoming.view.index.scheduling, matching_pods(incoming, entry));
        let (counts, domains, min) = match listed_hosts(constraint, incoming.spec()) {
            None => {
                let domains = scheduling.term_counts.topologies.domains(&entry.term.id.topology);
                let lowered = pods.removed.keys().map(|domain| pods.in_domain(domain));
                let min = lowered.fold(pods.counts.least(domains), u32::min);
                (Counts::All(pods), domains, i64::from(min))
            }
            Some(hosts) => {
                let (topology, nodes) = (Topology::of_spread(constraint, incoming.spec()), &scheduling.nodes);
                let names = hosts.into_iter().flat_map(|host| nodes.with_hostname(host).chain([host.as_str()]));
                let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
                for info in BTreeSet::from_iter(names).into_iter().filter_map(|name| nodes.get(name)) {
                    let Some(domain) = info.properties.as_ref().and_then(|node| topology.domain(node)) else {
                        continue;
                    };
                    *counts.entry(domain).or_insert(0) += i64::from(pods.on_node(incoming, info, entry));
                }
                let (domains, min) = (counts.len(), counts.values().min().copied().unwrap_or(0));
                (Counts::Some(counts), domains, min)
            }
        };
        let is_enough = domains as i64 >= i64::from(constraint.min_domains.unwrap_or(1));
        Spread {
            topology_key: entry.term.topology_key(),
            counts,
            max_skew: i64::from(constraint.max_skew),
            min: if is_enough { min } else { 0 },
            counts_itself: i64::from(is_member),
            is_required: is_required(constraint),
        }
    }
}

impl RemainingPods<'_> {
    /// The number of pods on one node.
    fn on_node(&self, incoming: &IncomingPod, info: &NodeInfo, entry: &TermCount) -> u32 {
        let namespaces = &incoming.view.index.scheduling.term_counts.namespaces;
        let removed = incoming.removed.values().filter(|removed| removed.is_from(info));
        let removed = removed.filter(|removed| entry.term.counts(namespaces, removed.object)).count();
        let reserved = incoming.reserved.iter().filter(|place| *place.node == *info.name);
        let reserved = reserved.filter(|place| entry.term.matches(namespaces, &place.pod.0)).count();
        self.counts.on_node(&info.name).saturating_sub(removed as u32) + reserved as u32
    }
}
