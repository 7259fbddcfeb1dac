//! The search for a pod's node: a pass that filters the nodes and, if none is feasible, a pass that looks for victims.
//!
//! Guarantees: a search stops when its slice is used up, and goes on in the next one (Bounded). The cluster changes
//! meanwhile, so a node from an earlier slice is checked again before it is selected, and so are its victims.
//!
//! The other pods of the namespace wait meanwhile. A search begins again if a node is added or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::affinity::TopologyConstraints;
use super::context::{CandidateNode, IncomingPod};
use super::filter::{self, Reason, Reasons, Rejection};
use super::preempt::{self, DryRun, Victims};
use super::score;
use crate::facts::cost::DECODE_COST;
use crate::facts::matching;
use crate::facts::names::HOSTNAME;
use crate::facts::state::nominated;
use crate::index::nodes::{NodeInfo, Nodes};
use crate::plan::memory::{Memory, Search};

/// The maximum number of feasible nodes to score, and of nodes with victims to compare.
pub const COMPARED_MAX: usize = 32;
/// What each claim of the pod adds to the cost of filtering a node.
const CLAIM_COST: u64 = 8;

const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";
const NO_VICTIMS: &str = "No preemption victims found for incoming pod";

pub enum Outcome<'a> {
    Feasible(CandidateNode<'a>),
    Victims(Victims<'a>),
    /// No node is feasible, and the pod may not preempt others for this reason.
    NotEligible(&'static str),
    /// No node is feasible, even with preemption.
    NotHelpful,
    /// The slice is used up.
    Unfinished,
    /// What earlier slices have found no longer holds.
    Outdated,
}

/// The part of a search that one plan makes.
pub struct Searcher<'s, 'a> {
    incoming: &'s IncomingPod<'a>,
    nodes: &'a Nodes,
    /// The only nodes that the pod's node affinity allows, if it names them.
    named: Option<Vec<&'a NodeInfo>>,
    constraints: TopologyConstraints<'a>,
    pub search: Search,
    pub cost: u64,
}

impl<'s, 'a> Searcher<'s, 'a> {
    pub fn new(incoming: &'s IncomingPod<'a>, named: Option<BTreeSet<&str>>) -> Searcher<'s, 'a> {
        let (view, nodes) = (&incoming.view, &incoming.view.index.scheduling.nodes);
        let existing = |name| nodes.get(name).filter(|info| info.properties.is_some());
        let named: Option<Vec<_>> = named.map(|names| names.into_iter().filter_map(existing).collect());
        let search = match view.memory {
            Some(Memory::Search(search)) => Search::clone(search),
            _ => Search { began: view.snapshot.revision(), nodes: nodes.listed(), ..Search::default() },
        };
        Searcher { incoming, nodes, named, constraints: TopologyConstraints::of(incoming), search, cost: 0 }
    }

    pub fn run(&mut self) -> Outcome<'a> {
        if self.search.nodes != self.nodes.listed() || self.search.began < self.incoming.object.revision() {
            return Outcome::Outdated;
        }
        let outcome = self.without_search().map(Outcome::Feasible).or_else(|| self.filter());
        outcome.unwrap_or_else(|| self.find_victims())
    }

    /// Prefers the node that was selected for the pod's claims, or else the nominated node, or else a host to which the
    /// pod is tied.
    fn without_search(&self) -> Option<CandidateNode<'a>> {
        let incoming = self.incoming;
        let kept =
            incoming.claims.selected_node.as_deref().or(incoming.view.selected_node).or(nominated(&incoming.pod));
        kept.and_then(|name| self.if_feasible(name)).or_else(|| {
            let hosts = required_hostnames(incoming).into_iter().flat_map(|host| self.nodes.with_hostname(&host));
            let feasible = hosts.filter_map(|name| self.if_feasible(name)).take(COMPARED_MAX);
            score::best(incoming, feasible.collect(), &self.constraints)
        })
    }

    /// Continues the first pass. `None` if it has ended without a feasible node.
    fn filter(&mut self) -> Option<Outcome<'a>> {
        let mut feasible = Vec::with_capacity(COMPARED_MAX);
        let (mut reasons, mut not_helpful, mut without_victims) = (Reasons::new(), 0, 0);
        if let Some(named) = self.named.as_ref().filter(|_| self.incoming.view.memory.is_none()) {
            not_helpful = self.nodes.count() - named.len();
            reasons.insert(Reason::Text("node(s) didn't satisfy plugin(s) [NodeAffinity]"), not_helpful);
        }
        let mut is_unfinished = false;
        for info in self.nodes_after(self.search.filtered) {
            is_unfinished = self.cost >= self.incoming.view.budget();
            if is_unfinished || feasible.len() + self.search.feasible.len() == COMPARED_MAX {
                break;
            }
            self.search.filtered += 1;
            match self.check(info) {
                None => {}
                Some(Ok(candidate)) => feasible.push(candidate),
                Some(Err(rejection)) => {
                    self.cost += self.node_cost();
                    rejection.reasons.into_iter().for_each(|reason| *reasons.entry(reason).or_insert(0) += 1);
                    match rejection.is_resolvable {
                        true if self.has_lower_priority(info) => self.search.may_preempt = true,
                        true => without_victims += 1,
                        false => not_helpful += 1,
                    }
                }
            }
        }
        if !is_unfinished && feasible.len() + self.search.feasible.len() > 0 {
            feasible.splice(..0, self.search.feasible.iter().filter_map(|name| self.if_feasible(name)));
            let best = score::best(self.incoming, feasible, &self.constraints);
            return Some(best.map_or(Outcome::Outdated, Outcome::Feasible));
        }
        self.search.feasible.extend(feasible.iter().map(|candidate| Arc::clone(&candidate.info.name)));
        add(&mut self.search.reasons, reasons);
        add(&mut self.search.preemption_reasons, [(NOT_HELPFUL, not_helpful), (NO_VICTIMS, without_victims)]);
        is_unfinished.then_some(Outcome::Unfinished)
    }

    /// Continues the second pass.
    fn find_victims(&mut self) -> Outcome<'a> {
        if let Some(reason) = preempt::why_not_eligible(self.incoming) {
            return Outcome::NotEligible(reason);
        }
        if !self.search.may_preempt {
            return Outcome::NotHelpful;
        }
        let dry_run = DryRun::new(self.incoming);
        for info in self.nodes_after(self.search.considered) {
            if self.cost >= self.incoming.view.budget() {
                return Outcome::Unfinished;
            }
            // Protected victims are acceptable only if there is no other way.
            let is_harmless = self.search.best.as_ref().is_some_and(|(harm, _)| harm.violations == 0);
            if is_harmless && self.search.with_victims >= COMPARED_MAX {
                break;
            }
            self.search.considered += 1;
            self.cost += self.node_cost();
            match self.check(info) {
                Some(Ok(candidate)) => return Outcome::Feasible(candidate),
                Some(Err(Rejection { is_resolvable: true, .. })) if self.has_lower_priority(info) => {
                    self.compare_victims(&dry_run, info);
                }
                _ => {}
            }
        }
        let Some((harm, name)) = self.search.best.clone() else { return Outcome::NotHelpful };
        if let Some(candidate) = self.if_feasible(&name) {
            return Outcome::Feasible(candidate);
        }
        let victims = self.nodes.get(&name).and_then(|info| self.victims(&dry_run, info).ok());
        victims.filter(|now| now.harm().violations <= harm.violations).map_or(Outcome::Outdated, Outcome::Victims)
    }

    fn compare_victims(&mut self, dry_run: &DryRun<'a>, info: &'a NodeInfo) {
        match self.victims(dry_run, info) {
            Ok(victims) => {
                self.search.with_victims += 1;
                if self.search.best.as_ref().is_none_or(|(least, _)| victims.harm() < *least) {
                    self.search.best = Some((victims.harm(), victims.node));
                }
            }
            Err(reasons) => add(&mut self.search.preemption_reasons, reasons.into_iter().map(|reason| (reason, 1))),
        }
    }

    fn victims(&mut self, dry_run: &DryRun<'a>, info: &'a NodeInfo) -> Result<Victims<'a>, Vec<Reason<'a>>> {
        self.cost += info.usage.pods.unsigned_abs() * DECODE_COST;
        dry_run.victims(self.incoming, (info, info.properties.as_ref().ok_or_else(Vec::new)?))
    }

    /// The nodes in the order of this pod's search, without the first ones.
    fn nodes_after(&self, passed: usize) -> impl Iterator<Item = &'a NodeInfo> + use<'a> {
        let all =
            self.named.is_none().then(|| self.nodes.scattered(&self.incoming.object.meta.uid, passed, COMPARED_MAX));
        self.named.clone().into_iter().flatten().skip(passed).chain(all.into_iter().flatten())
    }

    /// `None` if the node does not exist.
    fn check(&self, info: &'a NodeInfo) -> Option<Result<CandidateNode<'a>, Rejection<'a>>> {
        let candidate = CandidateNode::of(self.incoming, (info, info.properties.as_ref()?));
        Some(filter::check(self.incoming, &candidate, &self.constraints).map(|()| candidate))
    }

    fn if_feasible(&self, name: &str) -> Option<CandidateNode<'a>> {
        self.check(self.nodes.get(name)?)?.ok()
    }

    fn has_lower_priority(&self, info: &NodeInfo) -> bool {
        info.usage.lowest_priority().is_some_and(|lowest| lowest < self.incoming.priority())
    }

    fn node_cost(&self) -> u64 {
        1 + CLAIM_COST * (self.incoming.claims.bound.len() + self.incoming.claims.waiting.len()) as u64
    }
}

fn add(counts: &mut BTreeMap<String, usize>, more: impl IntoIterator<Item = (impl ToString, usize)>) {
    for (reason, nodes) in more.into_iter().filter(|(_, nodes)| *nodes > 0) {
        *counts.entry(reason.to_string()).or_insert(0) += nodes;
    }
}

/// The hosts to which the pod's node selector or one of its volumes limits it. Empty if there is no such limit.
fn required_hostnames(incoming: &IncomingPod) -> Vec<String> {
    let selected = incoming.spec().node_selector.as_ref().and_then(|labels| labels.get(HOSTNAME));
    let of_volumes = || incoming.claims.bound.iter().find_map(|(_, volume)| matching::hostnames(volume));
    selected.map(|hostname| vec![hostname.clone()]).or_else(of_volumes).unwrap_or_default()
}
