//! The scheduler: binds pods to nodes, or records why they are unschedulable.
//!
//! Each key is a pod. The scheduler filters the nodes, scores the feasible ones, and binds the pod to the best one. If a claim of the pod
//! waits for its first consumer, the pod is nominated to the node and counts there, and the claim gets the node (V-06).
//! The volume controller then binds the claim, and the scheduler the pod. If all that happens in one go, the first step is skipped.
//!
//! Guarantees: a pod is bound once, because the API server refuses to bind it again. Two pods never get the same resources, because each
//! decision is a function of the newest snapshot. At most `FEASIBLE_NODES_MAX` nodes are scored (Bounded); the search starts at a node that
//! depends on the pod. Other pods are read only through the indexes in `derived/`, so the cost does not depend on their number.
//!
//! `preempt.rs` evicts pods of lower priority. `wake.rs` decides which pending pods are tried again after a change: one for all pods with
//! equal requirements.
//! Upstream: pkg/scheduler with its default filter and score plugins. The messages are the same.

mod affinity;
mod claims;
mod context;
mod csi;
mod filter;
mod preempt;
mod score;
pub(crate) mod volumes;
mod waiting_claim;
mod wake;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::pod::placement::host_ports;

use context::{CandidateNode, IncomingPod, RemovedPod};
use filter::{Reason, Reasons};
use preempt::Outcome;

use crate::derived::nodes::{NodeInfo, NodeProperties, PodUsage};
use crate::derived::pod_class::BINDING_REFUSED;
use crate::facts;
use crate::names::{
    ATTACHMENT, CLAIM, CSI_DRIVER, CSI_NODE, NAMESPACE, NODE, POD, STORAGE_CAPACITY, STORAGE_CLASS, VOLUME,
};
use crate::plan::{Action, Blame, Controller, Note, Plan, Settles, View, Watch};
use crate::resources;
use crate::state::{SCHEDULER, assumed, nominated};
use crate::volume::directory::HOSTNAME;
use crate::volume::matching;

/// The maximum number of feasible nodes to score.
const FEASIBLE_NODES_MAX: usize = 32;

pub const CONTROLLER: Controller = Controller {
    name: SCHEDULER,
    settles: Settles::Never,
    watches: &[
        Watch { kind: POD, keys: wake::by_pod },
        Watch { kind: NODE, keys: wake::by_node },
        Watch { kind: CLAIM, keys: wake::by_claim },
        Watch { kind: VOLUME, keys: wake::by_volume },
        Watch { kind: STORAGE_CLASS, keys: |view, _| wake::by_class(view) },
        Watch { kind: CSI_DRIVER, keys: |view, _| wake::by_class(view) },
        Watch { kind: CSI_NODE, keys: |view, _| wake::by_class(view) },
        Watch { kind: STORAGE_CAPACITY, keys: |view, _| wake::by_capacity(view) },
        Watch {
            kind: ATTACHMENT,
            keys: |view, event| if event.deleted { wake::by_capacity(view) } else { Vec::new() },
        },
        Watch { kind: NAMESPACE, keys: wake::by_namespace },
    ],
    reconcile,
};

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.snapshot.get(key).filter(|pod| !pod.meta.is_deleting()) else { return Plan::none() };
    let pod = object.view::<Pod>();
    let Some(spec) = pod.spec.as_ref().filter(|_| !facts::is_finished(&pod)) else { return Plan::none() };
    let is_scheduled = spec.node_name.as_deref().is_some_and(|name| !name.is_empty());
    if is_scheduled || spec.scheduler_name.as_deref().is_some_and(|name| name != SCHEDULER) {
        return Plan::none();
    }
    if spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty()) {
        let why = ("SchedulingGated", "Scheduling is blocked due to non-empty scheduling gates");
        let mut plan = Plan::none();
        record_unschedulable(view, object, why, Nomination::Keep, &mut plan);
        return plan;
    }
    if view.selected_node.is_none()
        && let Some(why) = view.derived.scheduling.pending_pods.first_message(key)
    {
        // Another pod with equal requirements fits on no node. It is tried again when something changes.
        let mut plan = Plan::none();
        record_unschedulable(view, object, ("Unschedulable", why), Nomination::Keep, &mut plan);
        return plan;
    }
    if view.derived.scheduling.term_counts.needs_recount(object) {
        return Plan { wake_at: Some(view.now), ..Plan::none() };
    }
    let claims = match claims::claims(view, object, &pod) {
        // The volume controller is in the middle of binding a claim.
        Ok(claims) if assumed(&pod).is_some() && claims.bound.iter().any(|(claim, _)| claims::awaits_status(claim)) => {
            return Plan::none();
        }
        Err(why) if why == claims::UNBOUND && assumed(&pod).is_some() => return Plan::none(),
        Ok(claims) => claims,
        Err(why) => return record_unresolvable(view, object, &why),
    };
    let requests = resources::Sums::of(&resources::requests(spec));
    let itself =
        assumed(&pod).map(|_| (key.clone(), RemovedPod { object, usage: Arc::new(PodUsage::of(object, &pod)) }));
    let (ports, removed) = (host_ports(&pod), BTreeMap::from_iter(itself));
    let incoming = IncomingPod { view: *view, object, pod: Arc::clone(&pod), requests, ports, claims, removed };
    let named = match named_nodes(spec) {
        Ok(named) => named,
        Err(why) => return record_unresolvable(view, object, why),
    };
    let mut rejected_nodes = 0;
    let plan = match select_node(&incoming, named.as_ref(), &mut rejected_nodes) {
        Ok(candidate) => bind(&incoming, &candidate),
        Err(fit_error) => preempt_or_record(&incoming, &fit_error),
    };
    Plan { rejected_nodes, ..plan }
}

/// The nodes that the required node affinity names, if each of its terms names nodes. Pods of DaemonSets name one.
fn named_nodes(spec: &PodSpec) -> Result<Option<BTreeSet<&str>>, &'static str> {
    let affinity = spec.affinity.as_ref().and_then(|a| a.node_affinity.as_ref());
    let required = affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    let terms = required.map(|r| r.node_selector_terms.as_slice()).unwrap_or_default();
    let mut all = BTreeSet::new();
    for term in terms {
        let names = term.match_fields.iter().flatten().filter(|r| r.key == "metadata.name" && r.operator == "In");
        let names = names.map(|r| r.values.iter().flatten().map(String::as_str).collect::<BTreeSet<&str>>());
        match names.reduce(|some, more| &some & &more) {
            Some(names) => all.extend(names),
            None => return Ok(None),
        }
    }
    match (terms.is_empty(), all.is_empty()) {
        (true, _) => Ok(None),
        (false, true) => Err("pod affinity terms conflict"),
        (false, false) => Ok(Some(all)),
    }
}

/// The hosts to which the pod's node selector or one of its volumes limits it. Empty if there is no such limit.
fn required_hostnames(incoming: &IncomingPod) -> Vec<String> {
    let selected = incoming.spec().node_selector.as_ref().and_then(|labels| labels.get(HOSTNAME));
    let of_volumes = || incoming.claims.bound.iter().find_map(|(_, volume)| matching::hostnames(volume));
    selected.map(|hostname| vec![hostname.clone()]).or_else(of_volumes).unwrap_or_default()
}

/// Why no node is feasible.
struct FitError<'a> {
    /// With the number of nodes for each.
    reasons: Reasons<'a>,
    /// The nodes that could become feasible if pods on them were deleted.
    resolvable: Vec<(&'a NodeInfo, &'a NodeProperties)>,
}

fn select_node<'a>(
    incoming: &IncomingPod<'a>,
    named: Option<&BTreeSet<&str>>,
    rejected_nodes: &mut u64,
) -> Result<CandidateNode<'a>, FitError<'a>> {
    let nodes = &incoming.view.derived.scheduling.nodes;
    let constraints = affinity::TopologyConstraints::of(incoming);
    let of_name = |name: &str| nodes.get(name).and_then(|info| Some((info, info.properties.as_ref()?)));
    // Prefers the node that was selected for the pod's claims, or else the nominated node, as long as it is feasible.
    let kept = incoming.claims.selected_node.as_deref().or(incoming.view.selected_node).or(nominated(&incoming.pod));
    if let Some(node) = kept.and_then(of_name) {
        let candidate = CandidateNode::of(incoming, node);
        if filter::check(incoming, &candidate, &constraints).is_ok() {
            return Ok(candidate);
        }
    }
    // A pod that is tied to a host needs no search. If it does not fit there, the search below collects the reasons.
    let hosts = required_hostnames(incoming).into_iter().flat_map(|hostname| nodes.with_hostname(&hostname));
    let candidates = hosts.filter_map(of_name).map(|node| CandidateNode::of(incoming, node));
    let feasible = candidates.filter(|candidate| filter::check(incoming, candidate, &constraints).is_ok());
    if let Some(best) = score::best(incoming, feasible.take(FEASIBLE_NODES_MAX).collect(), &constraints) {
        return Ok(best);
    }
    let mut fit_error = FitError { reasons: Reasons::new(), resolvable: Vec::new() };
    let mut feasible = Vec::with_capacity(FEASIBLE_NODES_MAX);
    let mut look = |node: (&'a NodeInfo, &'a NodeProperties)| {
        let candidate = CandidateNode::of(incoming, node);
        match filter::check(incoming, &candidate, &constraints) {
            Ok(()) => feasible.push(candidate),
            Err(found) => {
                *rejected_nodes += 1;
                fit_error.resolvable.extend(found.is_resolvable.then_some(node));
                found.reasons.into_iter().for_each(|reason| *fit_error.reasons.entry(reason).or_insert(0) += 1);
            }
        }
        feasible.len() < FEASIBLE_NODES_MAX
    };
    match named {
        Some(names) => {
            let existing: Vec<_> = names.iter().filter_map(|name| of_name(name)).collect();
            let _ = existing.iter().all(|node| look(*node));
            let others = nodes.count() - existing.len();
            if others > 0 {
                fit_error.reasons.insert(Reason::Text("node(s) didn't satisfy plugin(s) [NodeAffinity]"), others);
            }
        }
        None => {
            let uid = incoming.object.meta.uid.bytes();
            let start = uid.fold(0usize, |hash, b| hash.wrapping_mul(31).wrapping_add(b.into()));
            let _ = nodes.scattered_from(start, FEASIBLE_NODES_MAX).all(look);
        }
    }
    score::best(incoming, feasible, &constraints).ok_or(fit_error)
}

/// Binds the pod, or first selects the node for claims that wait for their first consumer.
fn bind(incoming: &IncomingPod, candidate: &CandidateNode) -> Plan {
    let mut plan = Plan::none();
    let node = &*candidate.info.name;
    if !incoming.claims.waiting.is_empty() {
        if volumes::can_bind_at_once(incoming, candidate) {
            plan.delegation = Some(volumes::delegation(incoming, candidate));
            return plan;
        }
        if assumed(&incoming.pod) != Some(node) {
            let mut value = incoming.object.value();
            let others = facts::list(&value["status"]["conditions"])
                .iter()
                .filter(|one| one["type"] != "PodScheduled")
                .cloned()
                .collect();
            stead_kinds::defaulting::put_list(&mut value["status"], "conditions", others);
            preempt::nominate(&mut value, node);
            plan.update_status(POD, value);
        }
        volumes::promise(incoming, candidate, &mut plan);
        return plan;
    }
    let pod = &incoming.object.key;
    let message = format!("Successfully assigned {}/{} to {node}", pod.namespace, pod.name);
    plan.actions.push(Action::Bind {
        pod: pod.clone(),
        uid: incoming.object.meta.uid.clone(),
        node: node.to_owned(),
        on_success: Some(Note::normal(pod, "Scheduled", message)),
    });
    // The reason puts a refused pod into a class of its own (`derived/pod_class.rs`), so that the others do not wait for it.
    plan.blame = Some(Blame {
        about: pod.clone(),
        condition: "PodScheduled",
        status: "False",
        reason: BINDING_REFUSED,
        prefix: "running Bind plugin \"DefaultBinder\": ",
        replaces: true,
    });
    plan
}

/// Preempts lower-priority pods, or records why the pod is unschedulable.
fn preempt_or_record(incoming: &IncomingPod, fit_error: &FitError) -> Plan {
    let (view, object) = (&incoming.view, incoming.object);
    let total = view.derived.scheduling.nodes.count();
    if total == 0 {
        return record_unresolvable(view, object, "");
    }
    let why = format!("0/{total} nodes are available: {}.", summary(&fit_error.reasons));
    let outcome = preempt::find(incoming, &fit_error.resolvable);
    let (text, nominated) = match &outcome {
        Outcome::Victims(victims) => (why, Nomination::Set(&victims.node)),
        Outcome::NotEligible(reason) => (format!("{why} preemption: {reason}"), Nomination::Keep),
        Outcome::NotHelpful(found) => {
            let mut reasons = found.clone();
            if total > fit_error.resolvable.len() {
                let rest = total - fit_error.resolvable.len();
                *reasons.entry(Reason::Text("Preemption is not helpful for scheduling")).or_insert(0) += rest;
            }
            let text = format!("{why} preemption: 0/{total} nodes are available: {}.", summary(&reasons));
            (text, Nomination::Remove)
        }
    };
    let mut plan = match &outcome {
        Outcome::Victims(victims) => preempt::evict(incoming, victims),
        Outcome::NotEligible(_) | Outcome::NotHelpful(_) => Plan::none(),
    };
    record_unschedulable(view, object, ("Unschedulable", &text), nominated, &mut plan);
    plan
}

/// The reasons as text, such as `2 Insufficient cpu, 1 node(s) were unschedulable`.
fn summary(reasons: &Reasons) -> String {
    let mut parts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();
    parts.join(", ")
}

/// Records that the pod is unschedulable and that preemption cannot help.
fn record_unresolvable(view: &View, pod: &Object, why: &str) -> Plan {
    let message = match view.derived.scheduling.nodes.count() {
        0 => "no nodes available to schedule pods".to_owned(),
        total => format!(
            "0/{total} nodes are available: {why}. preemption: 0/{total} nodes are available: {total} Preemption is not helpful for scheduling."
        ),
    };
    let mut plan = Plan::none();
    record_unschedulable(view, pod, ("Unschedulable", &message), Nomination::Remove, &mut plan);
    plan
}

/// The new value of `status.nominatedNodeName`.
enum Nomination<'n> {
    Keep,
    Remove,
    Set(&'n str),
}

/// Sets condition PodScheduled to False and the nominated node, and records an Event. Does nothing if both are unchanged.
fn record_unschedulable(
    view: &View,
    object: &Object,
    (reason, message): (&str, &str),
    nomination: Nomination,
    plan: &mut Plan,
) {
    let pod = object.view::<Pod>();
    let before = nominated(&pod).unwrap_or_default();
    let after = match nomination {
        Nomination::Keep => before,
        Nomination::Remove => "",
        Nomination::Set(node) => node,
    };
    let is_recorded = facts::pod_condition(&pod, "PodScheduled").is_some_and(|c| {
        c.status == "False" && c.reason.as_deref() == Some(reason) && c.message.as_deref() == Some(message)
    });
    if is_recorded && before == after {
        return;
    }
    let mut value = object.value();
    let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
    let condition = json!({"type": "PodScheduled", "status": "False", "reason": reason, "message": message,
        "lastProbeTime": null, "lastTransitionTime": facts::time(view.now)});
    facts::set_condition(&mut conditions, condition);
    value["status"]["conditions"] = json!(conditions);
    if before != after {
        preempt::nominate(&mut value, after);
    }
    plan.update_status(POD, value);
    if reason == "Unschedulable" {
        plan.note(Note::warning(&object.key, "FailedScheduling", message));
    }
}

#[cfg(test)]
mod tests;
