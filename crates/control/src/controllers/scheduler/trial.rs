//! Tells other controllers where a pod could run, by the scheduler's filters and scores and without preemption.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;

use super::affinity::TopologyConstraints;
use super::context::{CandidateNode, IncomingPod};
use super::search::COMPARED_MAX;
use super::{claims, filter, incoming, score};
use crate::facts::state::claim_names;
use crate::index::nodes::owner_digest;
use crate::plan::View;

/// A pod as if it had no node yet.
pub struct Trial<'a> {
    incoming: IncomingPod<'a>,
    constraints: TopologyConstraints<'a>,
}

impl<'a> Trial<'a> {
    /// The claims that `is_ignored` names tie the pod to no node. `None` if the pod cannot be scheduled at all now.
    pub fn of(view: &View<'a>, object: &'a Arc<Object>, is_ignored: impl Fn(&str) -> bool) -> Option<Trial<'a>> {
        let pod = object.view::<Pod>();
        let spec = pod.spec.as_ref()?;
        let is_gated = spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty());
        if is_gated || view.index.scheduling.term_counts.needs_recount(object) {
            return None;
        }
        let mut names = claim_names(&object.key.name, &pod);
        names.retain(|name| !is_ignored(name));
        let incoming = incoming(view, object, spec, claims::named(view, object, names).ok()?);
        Some(Trial { constraints: TopologyConstraints::of(&incoming), incoming })
    }

    pub fn fits(&self, node: &str) -> bool {
        self.candidate(node).is_some_and(|node| self.is_feasible(&node))
    }

    /// The filters' reasons against a node, if they have any.
    pub fn objections(&self, node: &str) -> Option<String> {
        let rejection = filter::check(&self.incoming, &self.candidate(node)?, &self.constraints).err()?;
        Some(rejection.reasons.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
    }

    pub fn best(&self, is_allowed: impl Fn(&Object) -> bool) -> Option<String> {
        self.best_of(self.feasible(|node| is_allowed(node.object())))
    }

    /// Whether the pod asks to be apart from others of its kind, and has some around it on this node.
    pub fn is_crowded_on(&self, node: &str) -> bool {
        self.candidate(node).is_some_and(|node| self.constraints.crowding(&node) > 0)
    }

    /// The best node with fewer pods of its kind around, unless the scheduler prefers the present one for other
    /// reasons. Each such step lowers the crowding of the whole set, so a series of them ends.
    pub fn less_crowded(&self, present: &str, is_allowed: impl Fn(&Object) -> bool) -> Option<String> {
        let here = self.candidate(present)?;
        let limit = self.crowding(&here);
        let mut choices = self.feasible(|node| self.crowding(node) < limit && is_allowed(node.object()));
        if self.is_feasible(&here) {
            choices.insert(0, here);
        }
        self.best_of(choices).filter(|best| best != present)
    }

    /// A pod without a wish of its own is spread over the nodes with the others of its controller.
    fn crowding(&self, node: &CandidateNode) -> i64 {
        if self.constraints.wants_spread() {
            return self.constraints.crowding(node);
        }
        owner_digest(self.incoming.object).map_or(0, |owner| node.usage.of_owner(owner).into())
    }

    fn candidate(&self, name: &str) -> Option<CandidateNode<'a>> {
        let info = self.incoming.view.index.scheduling.nodes.get(name)?;
        Some(CandidateNode::of(&self.incoming, (info, info.properties.as_ref()?)))
    }

    fn is_feasible(&self, node: &CandidateNode<'a>) -> bool {
        node.properties.is_ready && filter::check(&self.incoming, node, &self.constraints).is_ok()
    }

    fn feasible(&self, is_allowed: impl Fn(&CandidateNode) -> bool) -> Vec<CandidateNode<'a>> {
        let nodes = self.incoming.view.index.scheduling.nodes.after("");
        let candidates = nodes.map(|node| CandidateNode::of(&self.incoming, node));
        candidates.filter(|node| is_allowed(node) && self.is_feasible(node)).take(COMPARED_MAX).collect()
    }

    fn best_of(&self, choices: Vec<CandidateNode<'a>>) -> Option<String> {
        Some(score::best(&self.incoming, choices, &self.constraints)?.info.name.to_string())
    }
}
