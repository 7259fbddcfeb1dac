//! Scores the feasible nodes.
//!
//! The score is a sum of values from 0 to 100 with the weights of Kubernetes: free resources (1), spreading of pods
//! with the same controller (2), preferred node affinity (2), preferred pod affinity (2), ScheduleAnyway spread
//! constraints (2), PreferNoSchedule taints (3). Of equal nodes the first one wins. Their order starts at a node that
//! depends on the pod.

use stead_kinds::pod::placement::{node_term_matches, tolerates};

use super::affinity::TopologyConstraints;
use super::context::{CandidateNode, IncomingPod};
use crate::index::nodes::owner_digest;

pub fn best<'a>(
    incoming: &IncomingPod,
    mut feasible: Vec<CandidateNode<'a>>,
    constraints: &TopologyConstraints,
) -> Option<CandidateNode<'a>> {
    if feasible.len() <= 1 {
        return feasible.pop();
    }
    let mut total = vec![0; feasible.len()];
    let mut count = |weight: i64, is_better_higher: bool, score: &dyn Fn(&CandidateNode) -> i64| {
        let scores: Vec<i64> = feasible.iter().map(score).collect();
        let (low, high) = (scores.iter().min().copied().unwrap_or(0), scores.iter().max().copied().unwrap_or(0));
        if low == high {
            return;
        }
        for (sum, score) in total.iter_mut().zip(scores) {
            let from_worst = if is_better_higher { score - low } else { high - score };
            *sum += weight * from_worst * 100 / (high - low);
        }
    };
    if let Some(owner) = owner_digest(incoming.object) {
        count(2, false, &|candidate| candidate.usage.of_owner(owner).into());
    }
    count(2, true, &|candidate| preferred_nodes(incoming, candidate));
    count(2, true, &|candidate| constraints.affinity_score(candidate));
    count(2, false, &|candidate| constraints.spread_score(candidate));
    count(3, false, &|candidate| soft_taints(incoming, candidate));
    for (sum, candidate) in total.iter_mut().zip(&feasible) {
        *sum += free(incoming, candidate);
    }
    let high = total.iter().max().copied()?;
    let index = total.iter().position(|score| *score == high)?;
    Some(feasible.swap_remove(index))
}

/// The average of the cpu and the memory that would stay free, in percent.
fn free(incoming: &IncomingPod, candidate: &CandidateNode) -> i64 {
    let (has, asked) = (&candidate.properties.allocatable, &candidate.usage.requested);
    let left = |has: i128, asked: i128| if has <= 0 { 0 } else { ((has - asked).max(0) * 100 / has) as i64 };
    let cpu = left(has.cpu, asked.cpu + incoming.requests.cpu);
    let memory = left(has.memory, asked.memory + incoming.requests.memory);
    (cpu + memory) / 2
}

fn preferred_nodes(incoming: &IncomingPod, candidate: &CandidateNode) -> i64 {
    let affinity = incoming.spec().affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let terms = affinity.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref());
    let fits =
        |t: &&k8s_openapi::api::core::v1::PreferredSchedulingTerm| node_term_matches(&t.preference, candidate.object());
    terms.into_iter().flatten().filter(fits).map(|t| i64::from(t.weight)).sum()
}

fn soft_taints(incoming: &IncomingPod, candidate: &CandidateNode) -> i64 {
    let tolerations = incoming.spec().tolerations.as_deref().unwrap_or_default();
    let counts = |t: &&k8s_openapi::api::core::v1::Taint| t.effect == "PreferNoSchedule" && !tolerates(tolerations, t);
    candidate.properties.taints.iter().filter(counts).count() as i64
}
