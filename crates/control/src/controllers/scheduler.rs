//! The scheduler: binds pods to nodes, or records why they are unschedulable.
//!
//! Each key is a pod. The scheduler filters the nodes, scores the feasible ones, and binds the pod to the best one. If
//! a claim of the pod waits for its first consumer, the pod is nominated to the node and counts there, and the claim
//! gets the node (V-06).
//! The volume controller then binds the claim, and the scheduler the pod. If all that happens in one go, the first step
//! is skipped.
//!
//! Guarantees: a pod is bound once, because the API server refuses to bind it again. Two pods never get the same
//! resources, because each decision is a function of the newest snapshot. The search (`search.rs`) starts at a node
//! that depends on the pod, and ends when it has enough to compare. Other pods are read only through the indexes in
//! `index/`, so the cost does not depend on their number.
//!
//! `preempt.rs` evicts pods of lower priority. `wake.rs` decides which pending pods are tried again after a change: one
//! for all pods with equal requirements.
//! Upstream: pkg/scheduler with its default filter and score plugins. The messages are the same.

mod affinity;
mod claims;
mod context;
mod csi;
mod filter;
mod preempt;
mod score;
mod search;
pub(crate) mod trial;
pub(crate) mod volumes;
mod waiting_claim;
mod wake;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use context::{CandidateNode, IncomingPod, RemovedPod};
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use search::{Outcome, Searcher};
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::pod::placement::{host_ports, required_affinity};

use crate::facts::names::{
    ATTACHMENT, CLAIM, CSI_DRIVER, CSI_NODE, NAMESPACE, NODE, POD, STORAGE_CAPACITY, STORAGE_CLASS, VOLUME, VOLUME_MOVE,
};
use crate::facts::state::{SCHEDULER, assumed, nominated, placed};
use crate::facts::{self, resources};
use crate::index::nodes::PodUsage;
use crate::index::pending_pods::Classes;
use crate::index::pod_class::{self, BINDING_REFUSED};
use crate::plan::memory::Memory;
use crate::plan::{Action, Controller, Note, Plan, RefusalCondition, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: SCHEDULER,
    settles: Settles::Never,
    watches: &[Watch { kind: POD, keys: wake::pod_itself }, Watch { kind: CLAIM, keys: wake::users_of_claim }],
    group_watches: &[
        Watch { kind: POD, keys: wake::by_pod },
        Watch { kind: NODE, keys: wake::by_node },
        Watch { kind: CLAIM, keys: wake::by_shared_claim },
        Watch { kind: VOLUME, keys: wake::by_volume },
        Watch { kind: VOLUME_MOVE, keys: wake::by_move },
        Watch { kind: STORAGE_CLASS, keys: |_, _| wake::first_pods(Classes::WithClaims) },
        Watch { kind: CSI_DRIVER, keys: |_, _| wake::first_pods(Classes::WithClaims) },
        Watch { kind: CSI_NODE, keys: |_, _| wake::first_pods(Classes::WithClaims) },
        Watch { kind: STORAGE_CAPACITY, keys: |_, _| wake::first_pods(Classes::Failed) },
        Watch {
            kind: ATTACHMENT,
            keys: |_, event| if event.deleted { wake::first_pods(Classes::Failed) } else { Vec::new() },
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
        && let Some(why) = view.index.scheduling.pending_pods.first_message(key)
    {
        // Another pod with equal requirements fits on no node. It is tried again when something changes.
        let mut plan = Plan::none();
        record_unschedulable(view, object, ("Unschedulable", why), Nomination::Keep, &mut plan);
        return plan;
    }
    if view.index.scheduling.term_counts.needs_recount(object) {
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
    let incoming = incoming(view, object, spec, claims);
    let named = match named_nodes(spec) {
        Ok(named) => named,
        Err(why) => return record_unresolvable(view, object, why),
    };
    if view.index.scheduling.nodes.count() == 0 {
        return record_unresolvable(view, object, "");
    }
    place(&incoming, named)
}

fn incoming<'a>(
    view: &View<'a>,
    object: &'a Arc<Object>,
    spec: &PodSpec,
    claims: claims::Claims<'a>,
) -> IncomingPod<'a> {
    let pod = object.view::<Pod>();
    let mut removed = BTreeMap::new();
    if placed(&pod).is_some() {
        removed.insert(object.key.clone(), RemovedPod { object, usage: Arc::new(PodUsage::of(object, &pod)) });
    }
    IncomingPod {
        view: *view,
        object,
        requests: resources::Sums::of(&resources::requests(spec)),
        ports: host_ports(&pod),
        reserved: context::reserved_for_others(view, object, &pod),
        pod,
        claims,
        removed,
    }
}

/// The best of the allowed, ready nodes on which a pod would fit without preemption, if some of its claims were new
/// ones.
pub(crate) fn node_without<'a>(
    view: &View<'a>,
    object: &'a Arc<Object>,
    is_replaced: impl Fn(&str) -> bool,
    is_allowed: impl Fn(&Object) -> bool,
) -> Option<String> {
    trial::Trial::of(view, object, is_replaced)?.best(is_allowed)
}

/// Binds the pod, preempts pods of lower priority, or records why the pod is unschedulable.
fn place(incoming: &IncomingPod, named: Option<BTreeSet<&str>>) -> Plan {
    let view = &incoming.view;
    let mut searcher = Searcher::new(incoming, named);
    let outcome = searcher.run();
    let Searcher { search, cost: reading_cost, .. } = searcher;
    let (mut plan, preemption, nomination) = match &outcome {
        Outcome::Feasible(candidate) => return Plan { reading_cost, ..bind(incoming, candidate) },
        Outcome::Unfinished => return Plan::unfinished(Memory::Search(Box::new(search)), reading_cost),
        Outcome::Outdated => return Plan { reading_cost, wake_at: Some(view.now), ..Plan::none() },
        Outcome::Victims(victims) => (preempt::evict(incoming, victims), String::new(), Nomination::Set(&victims.node)),
        Outcome::NotEligible(reason) => (Plan::none(), format!(" preemption: {reason}"), Nomination::Keep),
        Outcome::NotHelpful => {
            (Plan::none(), format!(" preemption: {}", summary(view, &search.preemption_reasons)), Nomination::Remove)
        }
    };
    let message = summary(view, &search.reasons) + &preemption;
    record_unschedulable(view, incoming.object, ("Unschedulable", &message), nomination, &mut plan);
    // Room on a node wakes only pods that have failed before, and there may be some on a node that the search had
    // passed.
    if search.began != view.snapshot.revision() && pod_class::message(&incoming.pod).is_empty() {
        plan.wake(view.now);
    }
    Plan { reading_cost, ..plan }
}

/// The nodes that the required node affinity names, if each of its terms names nodes. Pods of DaemonSets name one.
fn named_nodes(spec: &PodSpec) -> Result<Option<BTreeSet<&str>>, &'static str> {
    let terms = required_affinity(spec).map(|r| r.node_selector_terms.as_slice()).unwrap_or_default();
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
    // The reason puts a refused pod into a class of its own (`index/pod_class.rs`), so that the others do not wait for
    // it.
    plan.on_refusal = Some(RefusalCondition {
        about: pod.clone(),
        condition: "PodScheduled",
        status: "False",
        reason: BINDING_REFUSED,
        prefix: "running Bind plugin \"DefaultBinder\": ",
        replaces: true,
    });
    plan
}

/// The reasons as text, such as `0/3 nodes are available: 1 node(s) were unschedulable, 2 Insufficient cpu.`
fn summary(view: &View, reasons: &BTreeMap<String, usize>) -> String {
    let mut parts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();
    format!("0/{} nodes are available: {}.", view.index.scheduling.nodes.count(), parts.join(", "))
}

/// Records that the pod is unschedulable and that preemption cannot help.
fn record_unresolvable(view: &View, pod: &Object, why: &str) -> Plan {
    let message = match view.index.scheduling.nodes.count() {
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

/// Sets condition PodScheduled to False and the nominated node, and records an Event. Does nothing if both are
/// unchanged.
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
        "observedGeneration": object.meta.generation,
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
