//! The pod garbage collector: deletes pods of nodes that are gone (F-08) or out of service (F-06), and surplus finished
//! pods.
//!
//! **AtMostOne**: this is the only controller that removes a pod without confirmation by its node. It does so only if a
//! user has declared that the node will not come back: the Node object was deleted at least 40 seconds ago, or has the
//! out-of-service taint and is not ready. A node that merely does not respond keeps its pods (F-03).
//! Upstream: pkg/controller/podgc.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use stead_api::request::Propagation;
use stead_api::{Key, Object};
use stead_json::json;
use stead_store::Event;

use crate::facts;
use crate::facts::names::{NODE, POD};
use crate::facts::state::{has_final_phase, is_node_ready};
use crate::plan::{Action, Controller, Plan, Settles, View, Watch, lookup};

pub const NAME: &str = "pod-garbage-collector";
const QUARANTINE_SECONDS: i64 = 40;
/// Upstream's --terminated-pod-gc-threshold.
const FINISHED_PODS_MAX: usize = 12_500;
const DELETIONS_PER_PLAN_MAX: usize = 200;
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
const GONE_MESSAGE: &str = "PodGC: node no longer exists";

pub const CONTROLLER: Controller = Controller {
    name: NAME,
    settles: Settles::Never,
    watches: &[Watch { kind: POD, keys: woken_by_pod }, Watch { kind: NODE, keys: woken_by_node }],
    group_watches: &[],
    reconcile,
};

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    if event.deleted {
        return Vec::new();
    }
    let (pod, old) = (&event.object, event.old.as_ref());
    let node = pod.field("spec.nodeName").filter(|name| !name.is_empty());
    // A node that is deleted later wakes its pods itself.
    let is_gone = |name| view.index.scheduling.nodes.get(name).is_none_or(|info| info.properties.is_none());
    let misplaced = old.and_then(|old| old.field("spec.nodeName")) != node && node.is_some_and(is_gone);
    let going = pod.meta.is_deleting() && old.is_none_or(|old| !old.meta.is_deleting());
    Vec::from_iter((misplaced || going || has_final_phase(pod)).then(|| pod.key.clone()))
}

fn woken_by_node(view: &View, event: &Event) -> Vec<Key> {
    let is_out = |node: &Arc<Object>| is_out_of_service(&node.view::<Node>());
    let came_or_went = event.deleted || event.old.is_none();
    let changed = !came_or_went && is_out(&event.object) && !event.old.as_ref().is_some_and(is_out);
    if !came_or_went && !changed {
        return Vec::new();
    }
    let pods = lookup::with_field(view, POD, "spec.nodeName", &event.key().name);
    pods.into_iter().map(|pod| pod.key.clone()).collect()
}

pub fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|s| s.taints.as_ref());
    !is_node_ready(node) && taints.into_iter().flatten().any(|taint| taint.key == OUT_OF_SERVICE)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    let name = object.field("spec.nodeName").unwrap_or_default();
    if !name.is_empty() {
        // The scheduler's index tells without decoding the Node.
        match view.index.scheduling.nodes.get(name).and_then(|info| info.properties.as_ref()) {
            None => of_gone_node(view, object, &object.view(), &mut plan),
            Some(node) => {
                if object.meta.is_deleting() && !node.is_ready && is_out_of_service(&node.object.0.view::<Node>()) {
                    remove(object, &mut plan);
                }
            }
        }
    }
    if plan.is_empty() && has_final_phase(object) {
        let too_many = view.index.finished_pods.beyond(FINISHED_PODS_MAX).take(DELETIONS_PER_PLAN_MAX);
        plan.add_for_each(view, too_many.filter_map(|key| view.at(key)), |plan, pod| plan.delete(pod));
    }
    plan
}

/// Handles a pod whose node is gone. The condition DisruptionTarget announces the deletion, and its time is that of the
/// node's absence.
fn of_gone_node(view: &View, object: &Arc<Object>, pod: &Pod, plan: &mut Plan) {
    let condition = facts::pod_condition(pod, "DisruptionTarget")
        .filter(|c| c.status == "True" && c.message.as_deref() == Some(GONE_MESSAGE));
    let since: Option<Timestamp> = condition.and_then(|c| c.last_transition_time.as_ref()).map(|t| t.0);
    let Some(since) = since else {
        let mut value = object.value();
        let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
        conditions.retain(|c| c["type"] != "DisruptionTarget");
        conditions.push(json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC",
            "observedGeneration": object.meta.generation,
            "message": GONE_MESSAGE, "lastTransitionTime": facts::time(view.now)}));
        value["status"]["conditions"] = json!(conditions);
        plan.update_status(POD, value);
        plan.wake(facts::after(view.now, QUARANTINE_SECONDS));
        return;
    };
    match facts::after(since, QUARANTINE_SECONDS) {
        ends if ends > view.now => plan.wake(ends),
        _ => remove(object, plan),
    }
}

pub(crate) fn remove(object: &Object, plan: &mut Plan) {
    plan.actions.push(Action::Delete {
        key: object.key.clone(),
        uid: object.meta.uid.clone(),
        propagation: Propagation::Background,
        grace_seconds: Some(0),
        on_success: None,
        on_failure: None,
    });
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        expected.assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(POD, "default", "web-0"))));
    }

    #[test]
    fn pods_of_a_deleted_node_are_removed_after_a_delay_f08() {
        check("node n\n pod web-0 node=n", expect![""]);
        check(
            "pod web-0 node=n",
            expect![[r#"
                status Pod web-0 {"conditions":[{"type":"DisruptionTarget","status":"True","reason":"DeletionByPodGC","observedGeneration":0,"message":"PodGC: node no longer exists","lastTransitionTime":"1970-01-12T13:46:40Z"}]}
                wake in 40 s
            "#]],
        );
        let told = |at| {
            format!(
                r#"pod web-0 node=n {{"status":{{"conditions":[{{"type":"DisruptionTarget","status":"True","message":"{GONE_MESSAGE}","lastTransitionTime":"{at}"}}]}}}}"#
            )
        };
        check(
            &told("1970-01-12T13:46:10Z"),
            expect![[r#"
            wake in 10 s
        "#]],
        );
        check(
            &told("1970-01-12T13:46:00Z"),
            expect![[r#"
            delete pods/default/web-0 grace=0
        "#]],
        );
    }

    #[test]
    fn only_the_taint_removes_pods_of_a_dead_node_f03_f06() {
        let node = |taint: &str| {
            format!(
                r#"node n {{"spec":{{"taints":[{taint}]}},"status":{{"conditions":[{{"type":"Ready","status":"Unknown"}}]}}}}"#
            )
        };
        check(&format!("{}\n pod web-0 node=n deleting", node("")), expect![""]);
        let taint = r#"{"key":"node.kubernetes.io/out-of-service","effect":"NoExecute"}"#;
        check(
            &format!("{}\n pod web-0 node=n deleting", node(taint)),
            expect![[r#"
            delete pods/default/web-0 grace=0
        "#]],
        );
        check(&format!("{}\n pod web-0 node=n", node(taint)), expect![""]);
    }
}
