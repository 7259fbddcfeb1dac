//! The node lifecycle controller: conditions and taints of nodes that stop responding.
//!
//! What counts is when this server saw the Lease change, not the times in it, because clocks may be set back. After 50
//! s without a renewal (60 s for a new node) the node's conditions become Unknown, its pods become not ready, and it is
//! tainted (F-01). Pods that do not tolerate the taint are evicted (F-02). This is a graceful deletion: their objects
//! stay until the node has confirmed it (F-03), so no second pod with the same identity can start (**AtMostOne**).
//! Upstream: pkg/controller/nodelifecycle and tainteviction. Eviction rates (F-09) are not limited.

pub mod eviction;
pub mod fence;
pub(crate) mod leases;
pub mod roll_call;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting;

use crate::facts;
use crate::facts::names::{LEASE, NODE, NODE_LEASES, POD};
use crate::plan::heartbeat_times::{self, written};
use crate::plan::memory::{Memory, NodeHeartbeat};
use crate::plan::{Action, Controller, Note, Plan, Settles, View, Watch, lookup};

const GRACE_SECONDS: i64 = 50;
const STARTUP_GRACE_SECONDS: i64 = 60;

pub const NOT_READY: &str = "node.kubernetes.io/not-ready";
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

pub const CONTROLLER: Controller = Controller {
    name: "node-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: NODE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: LEASE, keys: leases::woken },
    ],
    group_watches: &[],
    reconcile: |view, key| if key.kind == NODE { reconcile(view, key) } else { leases::check(view) },
};

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key).filter(|node| !node.meta.is_deleting()) else { return plan };
    let node = object.view::<Node>();
    let lease = view.get(LEASE, NODE_LEASES, &key.name).map(Arc::as_ref);
    let (heard, grace) = heartbeat(view, object, lease);
    let ends = facts::after(heard.at, grace);
    plan.remember = Some(Memory::Node(heard));
    if ends <= view.now {
        if silence(view, object, &node, &mut plan) {
            return plan;
        }
    } else if !(crate::facts::state::is_node_ready(&node)
        && lease.is_some_and(|lease| leases::is_checked_in_time(view, lease, ends)))
    {
        plan.wake(ends);
    }
    if taint(view, object, &node, &mut plan) {
        return plan;
    }
    if !crate::facts::state::is_node_ready(&node) {
        unready_pods(view, object, &mut plan);
    }
    plan
}

/// The last heartbeat of a node, and the seconds after which it counts as lost.
fn heartbeat(view: &View, object: &Object, lease: Option<&Object>) -> (NodeHeartbeat, i64) {
    let (renewed, posted) = (lease.and_then(heartbeat_times::renew_time), heartbeat_times::status_time(object));
    let first = match renewed.max(posted) {
        // No heartbeat could arrive while the server was down.
        Some(last) => last.max(view.started),
        None => object.meta.creation_timestamp.unwrap_or(view.now),
    };
    let at = match view.memory {
        Some(Memory::Node(before)) => {
            let renewed_at = match lease {
                Some(lease) => (before.renewed != renewed).then(|| written(view, lease)),
                None => {
                    before.renewed.and(view.heartbeat_times).and_then(|times| times.of_deleted_lease(&object.key.name))
                }
            };
            let posted_at = (posted > before.posted).then(|| written(view, object));
            renewed_at.max(posted_at).map_or(before.at, |at| at.max(before.at))
        }
        _ => first.min(view.now),
    };
    let grace = if renewed.or(posted).is_some() { GRACE_SECONDS } else { STARTUP_GRACE_SECONDS };
    (NodeHeartbeat { renewed, posted, at }, grace)
}

/// Sets the conditions to Unknown. Returns whether any has changed.
fn silence(view: &View, object: &Arc<Object>, node: &Node, plan: &mut Plan) -> bool {
    let mut value = object.value();
    let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
    let mut changed = false;
    for kind in ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"] {
        let old = conditions.iter().find(|c| c["type"] == kind);
        if old.is_some_and(|c| c["status"] == "Unknown") {
            continue;
        }
        let (reason, message) = match old {
            Some(_) => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
            None => ("NodeStatusNeverUpdated", "Kubelet never posted node status."),
        };
        let heartbeat = old
            .map_or_else(|| json!(object.meta.creation_timestamp.map(facts::time)), |c| c["lastHeartbeatTime"].clone());
        let condition = json!({"type": kind, "status": "Unknown", "reason": reason, "message": message,
            "lastHeartbeatTime": heartbeat, "lastTransitionTime": facts::time(view.now)});
        changed |= facts::set_condition(&mut conditions, condition);
    }
    if !changed {
        return false;
    }
    value["status"]["conditions"] = json!(conditions);
    plan.update_status(NODE, value);
    if crate::facts::state::is_node_ready(node) {
        let message = format!("Node {} status is now: NodeNotReady", object.key.name);
        plan.note(Note::normal(&object.key, "NodeNotReady", message));
    }
    true
}

/// Sets the taints that follow from conditions and `spec.unschedulable`, and keeps all others. Returns whether any has
/// changed.
fn taint(view: &View, object: &Arc<Object>, node: &Node, plan: &mut Plan) -> bool {
    let condition = |kind: &str| {
        let conditions = node.status.as_ref().and_then(|s| s.conditions.as_ref());
        conditions.into_iter().flatten().find(|c| c.type_ == kind).map(|c| c.status.clone()).unwrap_or_default()
    };
    let ready = condition("Ready");
    // A new node has no conditions yet: no pods are scheduled to it, but none are evicted either.
    let is_true = |kind: &str| condition(kind) == "True";
    let wanted = [
        (NOT_READY, "NoSchedule", ready == "False" || ready.is_empty()),
        (NOT_READY, "NoExecute", ready == "False"),
        (UNREACHABLE, "NoSchedule", ready == "Unknown"),
        (UNREACHABLE, "NoExecute", ready == "Unknown"),
        ("node.kubernetes.io/memory-pressure", "NoSchedule", is_true("MemoryPressure")),
        ("node.kubernetes.io/disk-pressure", "NoSchedule", is_true("DiskPressure")),
        ("node.kubernetes.io/pid-pressure", "NoSchedule", is_true("PIDPressure")),
        ("node.kubernetes.io/network-unavailable", "NoSchedule", is_true("NetworkUnavailable")),
        (
            "node.kubernetes.io/unschedulable",
            "NoSchedule",
            node.spec.as_ref().and_then(|s| s.unschedulable) == Some(true),
        ),
    ];
    let has = |key: &str, effect: &str| {
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        taints.any(|taint| taint.key == key && taint.effect == effect)
    };
    if wanted.iter().all(|(key, effect, is_wanted)| has(key, effect) == *is_wanted) {
        return false;
    }
    let mut value = object.value();
    let mut taints = facts::list(&value["spec"]["taints"]).to_vec();

    for (key, effect, is_wanted) in wanted {
        let is_it = |taint: &Value| taint["key"] == key && taint["effect"] == effect;
        match (taints.iter().any(is_it), is_wanted) {
            (false, true) if effect == "NoExecute" => {
                taints.push(json!({"key": key, "effect": effect, "timeAdded": facts::time(view.now)}));
            }
            (false, true) => taints.push(json!({"key": key, "effect": effect})),
            (true, false) => taints.retain(|taint| !is_it(taint)),
            _ => {}
        }
    }

    defaulting::put_list(&mut value["spec"], "taints", taints);
    plan.update(NODE, value);
    true
}

/// Sets the pods of an unready node to not ready, so that Services do not use them.
fn unready_pods(view: &View, node: &Arc<Object>, plan: &mut Plan) {
    let pods = lookup::with_field(view, POD, "spec.nodeName", &node.key.name).into_iter();
    plan.add_for_each(view, pods.filter(|pod| facts::is_ready(&pod.view::<Pod>())), |plan, object| {
        let mut value = object.value();
        for condition in value["status"]["conditions"].as_array_mut().into_iter().flatten() {
            if condition["type"] == "Ready" {
                condition["status"] = json!("False");
                condition["lastTransitionTime"] = facts::time(view.now);
            }
        }
        let on_success = Some(Note::warning(&object.key, "NodeNotReady", "Node is not ready"));
        plan.actions.push(Action::UpdateSubresource {
            kind: POD,
            subresource: "status",
            value,
            on_success,
            on_failure: None,
        });
    });
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(NODE, "", "n"))));
    }

    const SILENT: &str = r#""Unknown","lastHeartbeatTime":"1970-01-12T13:40:00Z""#;

    #[test]
    fn a_node_is_unknown_after_fifty_seconds_without_its_lease_f01() {
        let lease = r#"lease kube-node-lease/n {"spec":{"renewTime":"1970-01-12T13:46:00.000000Z"}}"#;
        check(
            &format!("node n\n {lease}"),
            expect![[r#"
            wake in 10 s
        "#]],
        );
        check(
            &format!("node n\n {}", lease.replace("46:00", "45:50")),
            expect![[r#"
            status Node n {"conditions":[{"type":"Ready","status":"Unknown","reason":"NodeStatusUnknown","message":"Kubelet stopped posting node status.","lastHeartbeatTime":null,"lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"MemoryPressure","status":"Unknown","reason":"NodeStatusNeverUpdated","message":"Kubelet never posted node status.","lastHeartbeatTime":"1970-01-01T00:00:00Z","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"DiskPressure","status":"Unknown","reason":"NodeStatusNeverUpdated","message":"Kubelet never posted node status.","lastHeartbeatTime":"1970-01-01T00:00:00Z","lastTransitionTime":"1970-01-12T13:46:40Z"},{"type":"PIDPressure","status":"Unknown","reason":"NodeStatusNeverUpdated","message":"Kubelet never posted node status.","lastHeartbeatTime":"1970-01-01T00:00:00Z","lastTransitionTime":"1970-01-12T13:46:40Z"}]}
            event nodes/n Normal NodeNotReady: Node n status is now: NodeNotReady
        "#]],
        );
    }

    #[test]
    fn the_time_at_which_a_heartbeat_was_seen_counts_f01() {
        let heard = |seconds: i64, renewed: &str, memory: Option<NodeHeartbeat>| {
            let lease = format!(r#"lease kube-node-lease/n {{"spec":{{"renewTime":"{renewed}"}}}}"#);
            let mut world = World::of(&format!("node n {{\"status\":{{\"conditions\":[]}}}}\n {lease}"));
            world.now = facts::after(world.now, seconds);
            let memory = memory.map(Memory::Node);
            let view = View { memory: memory.as_ref(), ..world.view() };
            let node = view.get(NODE, "", "n").expect("the node");
            let (heard, grace) = heartbeat(&view, node, view.get(LEASE, NODE_LEASES, "n").map(Arc::as_ref));
            assert_eq!(grace, GRACE_SECONDS);
            heard
        };
        let at = |seconds| facts::after(World::of("").now, seconds);
        let ahead = "1970-01-13T00:00:00.000000Z";
        let first = heard(0, ahead, None);
        assert_eq!(first.at, at(0), "a time that has yet to come counts from now");
        let again = heard(40, ahead, Some(first));
        assert_eq!(again, first, "the same sign is no new one");
        let back = heard(40, "1970-01-12T12:00:00.000000Z", Some(again));
        assert_eq!(back.at, at(40), "another is, whatever time its node says it is");
    }

    #[test]
    fn a_node_without_heartbeats_is_tainted_and_its_pods_are_not_ready() {
        let conditions: Vec<String> = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"]
            .iter()
            .map(|kind| format!(r#"{{"type":"{kind}","status":{SILENT}}}"#))
            .collect();
        let status = format!(r#""status":{{"conditions":[{}]}}"#, conditions.join(","));
        check(
            &format!("node n {{{status}}}"),
            expect![[r#"
            update Node n {"spec":{"taints":[{"key":"node.kubernetes.io/unreachable","effect":"NoSchedule"},{"key":"node.kubernetes.io/unreachable","effect":"NoExecute","timeAdded":"1970-01-12T13:46:40Z"}]}}
        "#]],
        );
        let taints = r#""spec":{"taints":[{"key":"node.kubernetes.io/unreachable","effect":"NoSchedule"},{"key":"node.kubernetes.io/unreachable","effect":"NoExecute"}]}"#;
        check(
            &format!("node n {{{status},{taints}}}\n pod web-0 node=n ready"),
            expect![[r#"
            status Pod web-0 {"status":{"conditions":[{"type":"Ready","status":"False","lastTransitionTime":"1970-01-12T13:46:40Z"}]}}
        "#]],
        );
    }

    #[test]
    fn a_recovered_node_loses_its_taints_and_a_cordoned_one_is_unschedulable() {
        let status =
            r#""status":{"conditions":[{"type":"Ready","status":"True","lastHeartbeatTime":"1970-01-12T13:46:30Z"}]}"#;
        let spec = r#""spec":{"unschedulable":true,"taints":[{"key":"mine","effect":"NoSchedule"},{"key":"node.kubernetes.io/unreachable","effect":"NoExecute"}]}"#;
        check(
            &format!("node n {{{status},{spec}}}"),
            expect![[r#"
            update Node n {"spec":{"taints":[{"key":"mine","effect":"NoSchedule"},{"key":"node.kubernetes.io/unschedulable","effect":"NoSchedule"}]}}
            wake in 40 s
        "#]],
        );
    }

    #[test]
    fn an_annotation_is_no_renewal() {
        let world = World::of("node n\n lease kube-node-lease/n annotation=renewTime:1970-01-12T13:46:00Z");
        assert_eq!(heartbeat_times::renew_time(world.view().get(LEASE, NODE_LEASES, "n").unwrap()), None);
    }
}
