//! Filters nodes: checks whether a pod fits on a node, and gives the reasons of Kubernetes if not.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::core::v1::{Taint, Toleration};
use stead_kinds::pod::placement::{node_matches, ports_meet, tolerates};

use super::affinity::{self, TopologyConstraints};
use super::context::{CandidateNode, IncomingPod};
use super::volumes;
use crate::index::pod_class::CLAIM_IN_USE;

/// A reason why a node is not feasible. It is cheap to create and to count, because there may be thousands.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason<'a> {
    Text(&'static str),
    Taint { key: &'a str, value: &'a str },
    Insufficient(String),
}

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Text(text) => f.write_str(text),
            Reason::Taint { key, value } => write!(f, "node(s) had untolerated taint {{{key}: {value}}}"),
            Reason::Insufficient(name) => write!(f, "Insufficient {name}"),
        }
    }
}

/// The number of nodes for each reason.
pub type Reasons<'a> = BTreeMap<Reason<'a>, usize>;

pub struct Rejection<'a> {
    pub reasons: Vec<Reason<'a>>,
    /// Whether the node could become feasible if pods on it were deleted.
    pub is_resolvable: bool,
}

impl<'a> Rejection<'a> {
    fn node(reason: Reason<'a>) -> Rejection<'a> {
        Rejection { reasons: vec![reason], is_resolvable: false }
    }

    fn pods(reason: &'static str) -> Rejection<'a> {
        Rejection { reasons: vec![Reason::Text(reason)], is_resolvable: true }
    }
}

/// Runs the filters in the order of Kubernetes. Returns the reasons of the first one that fails.
pub fn check<'a>(
    incoming: &IncomingPod<'a>,
    candidate: &CandidateNode<'a>,
    constraints: &TopologyConstraints,
) -> Result<(), Rejection<'a>> {
    let tolerations = incoming.spec().tolerations.as_deref().unwrap_or_default();
    if candidate.properties.is_unschedulable && !tolerates(tolerations, &taint("unschedulable")) {
        return Err(Rejection::node(Reason::Text("node(s) were unschedulable")));
    }
    if let Some(reason) = untolerated(candidate, tolerations) {
        return Err(Rejection::node(reason));
    }
    if !node_matches(incoming.spec(), candidate.object()) {
        return Err(Rejection::node(Reason::Text("node(s) didn't match Pod's node affinity/selector")));
    }
    if !incoming.ports.is_empty() && ports_meet(&incoming.ports, &candidate.usage.ports().cloned().collect()) {
        return Err(Rejection::pods("node(s) didn't have free ports for the requested pod ports"));
    }
    check_resources(incoming, candidate)?;
    if incoming.has_claim_conflict() {
        return Err(Rejection::pods(CLAIM_IN_USE));
    }
    volumes::check(incoming, candidate).map_err(|why| Rejection::node(Reason::Text(why)))?;
    let of_pods = |why: &'static str| {
        let is_resolvable = why != affinity::NO_AFFINITY && why != affinity::NO_SPREAD_LABEL;
        Rejection { is_resolvable, reasons: vec![Reason::Text(why)] }
    };
    constraints.check_spread(candidate).map_err(of_pods)?;
    constraints.check_affinity(candidate).map_err(of_pods)
}

fn taint(name: &str) -> Taint {
    Taint { key: format!("node.kubernetes.io/{name}"), effect: "NoSchedule".into(), ..Taint::default() }
}

/// The first taint that the pod does not tolerate. A node that is not ready counts as tainted even before it gets the
/// taint.
fn untolerated<'a>(candidate: &CandidateNode<'a>, tolerations: &[Toleration]) -> Option<Reason<'a>> {
    let keeps_away = |t: &&Taint| t.effect != "PreferNoSchedule" && !tolerates(tolerations, t);
    let given = candidate.properties.taints.iter().find(keeps_away);
    let given = given.map(|t| Reason::Taint { key: &t.key, value: t.value.as_deref().unwrap_or_default() });
    let is_out = || !candidate.properties.is_ready && !tolerates(tolerations, &taint("not-ready"));
    given.or_else(|| is_out().then_some(Reason::Taint { key: "node.kubernetes.io/not-ready", value: "" }))
}

/// Checks resources and the number of pods. If the request exceeds the node's allocatable resources, deleting pods does
/// not help.
fn check_resources<'a>(incoming: &IncomingPod, candidate: &CandidateNode) -> Result<(), Rejection<'a>> {
    let (has, usage) = (&candidate.properties.allocatable, &candidate.usage);
    let mut rejection = Rejection { reasons: Vec::new(), is_resolvable: true };
    if candidate.properties.pods_max.is_some_and(|max| usage.pods >= max) {
        rejection.reasons.push(Reason::Text("Too many pods"));
    }
    for (name, amount) in incoming.requests.asked() {
        if amount > has.get(name) - usage.requested.get(name) {
            rejection.reasons.push(Reason::Insufficient(name.to_owned()));
            rejection.is_resolvable &= amount <= has.get(name);
        }
    }
    if rejection.reasons.is_empty() { Ok(()) } else { Err(rejection) }
}
