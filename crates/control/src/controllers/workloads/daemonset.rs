//! The DaemonSet controller: runs a pod on each matching node.
//!
//! Guarantees: every node that the pod's node selector, affinity and tolerations match has one pod of the DaemonSet;
//! other nodes lose theirs. A rolling update leaves at most maxUnavailable nodes without an available pod, or adds at
//! most maxSurge pods beside old ones. The scheduler binds the pods, which a node affinity ties to their nodes.
//! `revision.rs` has the ControllerRevisions.
//! Upstream: pkg/controller/daemon.

mod nodes;
mod pods;
mod revision;
mod rollout;

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetSpec};
use nodes::{DaemonPod, FAILED_SECONDS, NodePods, Nodes};
use pods::{create, remove};
use stead_api::{Key, LabelSelector, Object};
use stead_json::json;
use stead_store::Event;

use crate::controllers::workloads::dependencies;
use crate::facts;
use crate::facts::daemonset::is_same_to_daemons;
use crate::facts::names::{DAEMON_SET, NODE, POD};
use crate::facts::owner::OwnerId;
use crate::facts::selector::selector_of;
use crate::index::Adoptable;
use crate::plan::group::Group;
use crate::plan::{ANY, Controller, Note, Plan, Settles, View, Watch, lookup};

pub const CONTROLLER: Controller = Controller {
    name: "daemonset-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: DAEMON_SET, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: ANY, keys: |view, event| dependencies::dependents(view, event, DAEMON_SET) },
        Watch { kind: POD, keys: sets_of_pod },
    ],
    group_watches: &[Watch { kind: NODE, keys: sets_of_node }],
    reconcile,
};

fn sets_of_pod(view: &View, event: &Event) -> Vec<Key> {
    let mut keys: Vec<Key> = Vec::new();
    for object in event.old.iter().chain([&event.object]) {
        if let Some(owner) = object.meta.controller().filter(|owner| owner.kind == "DaemonSet") {
            keys.push(Key::new(DAEMON_SET, &object.key.namespace, &owner.name));
        }
    }
    keys.dedup();
    let pod = &event.object;
    if pod.meta.controller().is_none() && !event.deleted && !pod.meta.labels.is_empty() {
        keys.extend(lookup::selecting(view, DAEMON_SET, pod));
    }
    keys
}

/// Wakes the DaemonSets when a node's labels or taints change. Heartbeats do not matter.
fn sets_of_node(_: &View, event: &Event) -> Vec<Group> {
    if !event.deleted && event.old.as_ref().is_some_and(|old| is_same_to_daemons(old, &event.object)) {
        return Vec::new();
    }
    vec![Group::All(DAEMON_SET)]
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    if let Some(waiting) = dependencies::hold(view, object) {
        return waiting;
    }
    let selector = selector_of(object);
    if selector.is_everything() || selector == LabelSelector::Nothing {
        return plan;
    }
    claim(view, object, &selector, &mut plan);
    if !plan.actions.is_empty() {
        return plan;
    }
    if view.index.daemonset_nodes.needs_recount(&OwnerId::of(object)) {
        return Plan { wake_at: Some(view.now), ..plan };
    }
    let typed = object.view::<DaemonSet>();
    let empty = DaemonSetSpec::default();
    let spec = typed.spec.as_ref().unwrap_or(&empty);
    let is_deleting = object.meta.is_deleting();
    let Some(hash) = revision::ensure(view, object, &mut plan) else { return plan };
    let nodes = Nodes::of(view, object, spec, &hash);
    if let Some(at) = nodes.next_change() {
        plan.wake(at);
    }
    if !is_deleting {
        plan.add_for_each(view, nodes.stranded(), |plan, pod| pods::remove(object, &pod, plan));
        plan.add_for_each(view, nodes.to_change(), |plan, node_pods| manage(view, object, &hash, &node_pods, plan));
        if plan.actions.is_empty() {
            rollout::roll(object, spec, &nodes, &mut plan);
        }
        revision::trim(view, object, spec, &hash, &nodes, &mut plan);
    }
    status(object, &nodes, &mut plan);
    plan
}

/// Adopts orphans that match the selector, and releases pods that no longer do.
fn claim(view: &View, set: &Arc<Object>, selector: &LabelSelector, plan: &mut Plan) {
    let uid = &set.meta.uid;
    let unselected = view.index.replicas.of(&OwnerId::of(set)).unselected(selector);
    let unselected = unselected.filter_map(|name| view.get(POD, &set.key.namespace, name));
    plan.add_for_each(view, unselected, |plan, pod| plan.update(POD, facts::released(pod, uid)));
    if set.meta.is_deleting() {
        return;
    }
    plan.add_for_each(view, lookup::orphans(view, (POD, &set.key.namespace), selector, Adoptable::All), |plan, pod| {
        plan.update(POD, facts::adopted(pod, facts::controller_reference("apps/v1", "DaemonSet", set)));
    });
}

/// Creates missing pods, and deletes failed and surplus ones and those that no longer match their node.
fn manage(view: &View, set: &Arc<Object>, hash: &str, node_pods: &NodePods, plan: &mut Plan) {
    for pod in node_pods.pods.iter().filter(|pod| pod.has_failed() && !pod.is_deleting()) {
        if facts::after(pod.object.meta.creation_timestamp.unwrap_or_default(), FAILED_SECONDS) <= view.now {
            let key = &pod.object.key;
            let message = format!(
                "Found failed daemon pod {}/{} on node {}, will try to kill it",
                key.namespace, key.name, node_pods.node.key.name
            );
            remove(set, pod, plan);
            plan.note(Note::warning(&set.key, "FailedDaemonPod", message));
        }
    }
    let mut alive: Vec<&DaemonPod> =
        node_pods.pods.iter().filter(|pod| !pod.is_deleting() && !pod.has_failed()).collect();
    if !node_pods.may_stay {
        alive.iter().for_each(|pod| remove(set, pod, plan));
    } else if node_pods.pods.is_empty() && node_pods.should_run {
        create(set, hash, node_pods.node, plan);
    } else {
        // Of several pods of one template the oldest stays.
        alive.sort_by_key(|pod| (pod.object.meta.creation_timestamp, pod.object.key.clone()));
        for of_current in [true, false] {
            for pod in alive.iter().filter(|pod| pod.is_current == of_current).skip(1) {
                remove(set, pod, plan);
            }
        }
    }
}

fn status(set: &Arc<Object>, nodes: &Nodes, plan: &mut Plan) {
    let (desired, misplaced, ready, available) = (nodes.desired(), nodes.misplaced(), nodes.ready(), nodes.available());
    let current = nodes.count(|state| !state.pods.is_empty());
    let updated = nodes.count(|state| state.pods.iter().any(|pod| !pod.is_deleting && pod.revision == nodes.hash));
    let mut value = set.value();
    let mut status = json!({"currentNumberScheduled": current, "numberMisscheduled": misplaced,
        "desiredNumberScheduled": desired, "numberReady": ready, "observedGeneration": set.meta.generation});
    for (field, count) in [
        ("updatedNumberScheduled", updated),
        ("numberAvailable", available),
        ("numberUnavailable", desired - available),
    ] {
        if count > 0 {
            status[field] = json!(count);
        }
    }
    for field in ["collisionCount", "conditions"] {
        if !value["status"][field].is_null() {
            status[field] = value["status"][field].clone();
        }
    }
    if value["status"] != status {
        value["status"] = status;
        plan.update_status(DAEMON_SET, value);
    }
}

#[cfg(test)]
mod tests;
