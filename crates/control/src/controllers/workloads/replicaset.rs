//! The ReplicaSet controller. It also serves ReplicationControllers, which work the same way.
//!
//! Guarantees: keeps the requested number of active pods, created in slow-start batches. A scale-down deletes pods in
//! the order of Kubernetes: unassigned, pending and unready ones, then by lower deletion cost, more related pods on the
//! node, and younger age. A terminating pod does not count and is replaced at once, even on a dead node (F-04).
//! Unlike upstream, it backs off when nodes reject its pods, and keeps only a few of those (X-22).
//! Upstream: pkg/controller/replicaset.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, ReplicationController};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as TypedSelector;
use stead_api::{Key, KindName, LabelSelector, Object};
use stead_json::{Value, json};
use stead_store::Event;

use crate::facts;
use crate::facts::names::{POD, REPLICA_SET, REPLICATION_CONTROLLER};
use crate::facts::owner::OwnerId;
use crate::index::{Adoptable, Replicas};
use crate::plan::memory::Memory;
use crate::plan::{Action, Controller, Note, Plan, RefusalCondition, Settles, View, Watch, lookup};

/// The most pods that one plan creates or deletes (upstream: 500 per sync).
const PODS_PER_PLAN_MAX: usize = 100;
/// The condition of a ReplicaSet whose pods cannot be created or deleted.
pub const REPLICA_FAILURE: &str = "ReplicaFailure";

pub const CONTROLLER: Controller = Controller {
    name: "replicaset-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: REPLICA_SET, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: |view, event| sets_of_pod(view, event, &SETS) },
    ],
    group_watches: &[],
    reconcile,
};

pub const OF_CONTROLLERS: Controller = Controller {
    name: "replication-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: REPLICATION_CONTROLLER, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: |view, event| sets_of_pod(view, event, &CONTROLLERS) },
    ],
    group_watches: &[],
    reconcile,
};

/// The names of the two kinds.
struct Names {
    storage: KindName,
    api_version: &'static str,
    kind: &'static str,
}

const SETS: Names = Names { storage: REPLICA_SET, api_version: "apps/v1", kind: "ReplicaSet" };
const CONTROLLERS: Names = Names { storage: REPLICATION_CONTROLLER, api_version: "v1", kind: "ReplicationController" };

fn names(set: &Object) -> &'static Names {
    if set.key.kind == REPLICATION_CONTROLLER { &CONTROLLERS } else { &SETS }
}

/// The spec of either kind.
struct SetSpec {
    replicas: i32,
    min_ready_seconds: i32,
    selector: LabelSelector,
    /// The labels of the pod template.
    labels: BTreeMap<String, String>,
}

fn wanted(set: &Object) -> SetSpec {
    if set.key.kind == REPLICATION_CONTROLLER {
        let typed = set.view::<ReplicationController>();
        let Some(spec) = &typed.spec else { return SetSpec::nothing() };
        let selector = stead_kinds::replicationcontroller::selector(spec);
        return SetSpec::of(spec.replicas, spec.min_ready_seconds, &selector, spec.template.as_ref());
    }
    let typed = set.view::<ReplicaSet>();
    let Some(spec) = &typed.spec else { return SetSpec::nothing() };
    SetSpec::of(spec.replicas, spec.min_ready_seconds, &spec.selector, spec.template.as_ref())
}

impl SetSpec {
    fn nothing() -> SetSpec {
        SetSpec { replicas: 1, min_ready_seconds: 0, selector: LabelSelector::Nothing, labels: BTreeMap::new() }
    }

    fn of(
        replicas: Option<i32>,
        min_ready_seconds: Option<i32>,
        selector: &TypedSelector,
        template: Option<&PodTemplateSpec>,
    ) -> SetSpec {
        SetSpec {
            replicas: replicas.unwrap_or(1).max(0),
            min_ready_seconds: min_ready_seconds.unwrap_or(0),
            selector: LabelSelector::from_typed(Some(selector)).unwrap_or(LabelSelector::Nothing),
            labels: template.and_then(|t| t.metadata.as_ref()?.labels.clone()).unwrap_or_default(),
        }
    }
}

fn sets_of_pod(view: &View, event: &Event, of: &Names) -> Vec<Key> {
    if is_same_to_sets(event) {
        return Vec::new();
    }
    let mut keys: Vec<Key> = Vec::new();
    for object in event.old.iter().chain([&event.object]) {
        if let Some(owner) = object.meta.controller().filter(|owner| owner.kind == of.kind) {
            keys.push(Key::new(of.storage, &object.key.namespace, &owner.name));
        }
    }
    keys.dedup();
    let pod = &event.object;
    if pod.meta.controller().is_none() && !event.deleted && !pod.meta.labels.is_empty() {
        keys.extend(lookup::selecting(view, of.storage, pod));
    }
    keys
}

/// Whether a change of a pod does not affect its ReplicaSet. This is true for most status updates.
fn is_same_to_sets(event: &Event) -> bool {
    let pod = &event.object;
    let same = |old: &Arc<Object>| {
        let (a, b) = (old.view::<Pod>(), pod.view::<Pod>());
        old.meta.labels == pod.meta.labels
            && old.meta.has_owners_of(&pod.meta)
            && old.meta.is_deleting() == pod.meta.is_deleting()
            && facts::is_finished(&a) == facts::is_finished(&b)
            && facts::rejection(&a) == facts::rejection(&b)
            && facts::is_ready(&a) == facts::is_ready(&b)
            && facts::ready_since(&a) == facts::ready_since(&b)
    };
    !event.deleted && event.old.as_ref().is_some_and(same)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(set) = view.at(key) else { return Plan::none() };
    let mut plan = Plan::none();
    let wanted = wanted(set);
    let selector = &wanted.selector;
    if selector.is_everything() || *selector == LabelSelector::Nothing {
        return plan;
    }
    let uid = &set.meta.uid;
    let pods = view.index.replicas.of(&OwnerId::of(set));
    let unselected = pods.unselected(selector).filter_map(|name| view.get(POD, &key.namespace, name));
    plan.add_for_each(view, unselected, |plan, pod| plan.update(POD, facts::released(pod, uid)));
    if !set.meta.is_deleting() {
        let orphans = lookup::orphans(view, (POD, &key.namespace), selector, Adoptable::Unfinished);
        plan.add_for_each(view, orphans, |plan, pod| {
            let reference = facts::controller_reference(names(set).api_version, names(set).kind, set);
            plan.update(POD, facts::adopted(pod, reference));
        });
    }
    if !plan.actions.is_empty() {
        return plan;
    }
    status(view, set, &wanted, pods, &mut plan);
    if !set.meta.is_deleting() {
        let before = plan.actions.len();
        scale(view, set, &wanted, pods, &mut plan);
        if plan.actions.len() == before {
            remove_rejected(view, set, pods, &mut plan);
        }
    }
    plan
}

fn remove_rejected(view: &View, set: &Object, pods: &Replicas, plan: &mut Plan) {
    // These pods are no replicas, so a refusal is no ReplicaFailure.
    plan.on_refusal = None;
    let surplus = pods.rejections.surplus(view.now).filter_map(|name| view.get(POD, &set.key.namespace, name));
    plan.add_for_each(view, surplus, |plan, pod| plan.delete(pod));
}

fn scale(view: &View, set: &Arc<Object>, wanted: &SetSpec, pods: &Replicas, plan: &mut Plan) {
    let wanted = usize::try_from(wanted.replicas).unwrap_or(0);
    let active = pods.active();
    let about = || set.key.clone();
    let on_refusal = |reason| {
        let (condition, status, prefix) = (REPLICA_FAILURE, "True", "");
        Some(RefusalCondition { about: about(), condition, status, reason, prefix, replaces: false })
    };
    if active < wanted {
        if let Some(end) = pods.rejections.backoff_end(view.now) {
            return plan.wake(end);
        }
        plan.on_refusal = on_refusal("FailedCreate");
        let pod = new_pod(set);
        for _ in 0..(wanted - active).min(PODS_PER_PLAN_MAX).min(view.writes_max) {
            plan.actions.push(Action::Create {
                kind: POD,
                value: pod.clone(),
                on_success: Some(Note::normal(&set.key, "SuccessfulCreate", "Created pod: {name}")),
                on_failure: Some(Note::warning(&set.key, "FailedCreate", "Error creating: {error}")),
            });
        }
        return;
    }
    plan.on_refusal = on_refusal("FailedDelete");
    for pod in to_remove(view, set, pods, (active - wanted).min(PODS_PER_PLAN_MAX).min(view.writes_max), plan) {
        let name = &pod.key.name;
        plan.delete_noted(
            pod,
            Some(Note::normal(&set.key, "SuccessfulDelete", format!("Deleted pod: {name}"))),
            Some(Note::warning(&set.key, "FailedDelete", "Error deleting: {error}")),
        );
    }
}

fn new_pod(set: &Arc<Object>) -> Value {
    let value = set.value();
    let template = &value["spec"]["template"];
    let mut metadata = json!({"generateName": format!("{}-", set.key.name), "namespace": &*set.key.namespace,
        "ownerReferences": [facts::controller_reference(names(set).api_version, names(set).kind, set)]});
    for field in ["labels", "annotations", "finalizers"] {
        if !template["metadata"][field].is_null() {
            metadata[field] = template["metadata"][field].clone();
        }
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]})
}

/// Up to `most` pods to delete, in order.
fn to_remove<'a>(view: &View<'a>, set: &Object, pods: &Replicas, most: usize, plan: &mut Plan) -> Vec<&'a Arc<Object>> {
    if most == 0 {
        return Vec::new();
    }
    // The pods of all ReplicaSets of a Deployment count as related, so an old pod is deleted on a node that has a new
    // one.
    let above = OwnerId::controlling(set).map(|owner| view.index.revisions.of(REPLICA_SET, &owner).active());
    let siblings = above.into_iter().flatten().filter(|key| **key != set.key).filter_map(|key| view.at(key));
    let related: Vec<&Replicas> =
        siblings.map(|sibling| view.index.replicas.of(&OwnerId::of(sibling))).chain([pods]).collect();
    let known = if let Some(Memory::Ranking(known)) = view.memory { Some(&**known) } else { None };
    let (chosen, ranking) = pods.to_delete(most, &related, known, view.now);
    if ranking.is_some() && chosen.len() < most {
        plan.wake(view.now);
    }
    plan.remember = ranking.map(|ranking| Memory::Ranking(Box::new(ranking)));
    chosen.iter().filter_map(|name| view.get(POD, &set.key.namespace, name)).collect()
}

fn status(view: &View, set: &Arc<Object>, wanted: &SetSpec, pods: &Replicas, plan: &mut Plan) {
    let seconds = i64::from(wanted.min_ready_seconds);
    let (active, ready) = (pods.active(), pods.ready());
    let mut available = ready;
    if seconds > 0 {
        let (waiting, first) = pods.ready_after(facts::after(view.now, -seconds));
        available -= waiting;
        if let Some(since) = first {
            // A condition without a time counts as set now.
            plan.wake(facts::after(if since == Timestamp::MAX { view.now } else { since }, seconds));
        }
    }
    let mut value = set.value();
    let old = value["status"].clone();
    let mut status = json!({"replicas": active});
    let counts = [
        ("fullyLabeledReplicas", pods.labeled(&wanted.labels)),
        ("readyReplicas", ready),
        ("availableReplicas", available),
        ("terminatingReplicas", pods.terminating(&wanted.selector)),
    ];
    for (field, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        status[field] = json!(count);
    }
    status["observedGeneration"] = json!(set.meta.generation);
    // The failure is over once the size is correct.
    let is_settled = usize::try_from(wanted.replicas) == Ok(active);
    let mut conditions = facts::list(&old["conditions"]).to_vec();
    conditions.retain(|one| !is_settled || one["type"] != REPLICA_FAILURE);
    if !conditions.is_empty() {
        status["conditions"] = json!(conditions);
    }
    if !same_status(&old, &status) {
        value["status"] = status;
        plan.update_status(names(set).storage, value);
    }
}

fn same_status(old: &Value, new: &Value) -> bool {
    let counts = [
        "replicas",
        "fullyLabeledReplicas",
        "readyReplicas",
        "availableReplicas",
        "terminatingReplicas",
        "observedGeneration",
    ];
    counts.iter().all(|field| old[*field].as_i64().unwrap_or(0) == new[*field].as_i64().unwrap_or(0))
        && facts::list(&old["conditions"]) == facts::list(&new["conditions"])
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    fn check(text: &str, expected: Expect) {
        let world = World::of(text);
        let plan = reconcile(&world.view(), &Key::new(REPLICA_SET, "default", "web"));
        expected.assert_eq(&show(&world, &plan));
    }

    #[test]
    fn missing_pods_are_made_and_terminating_ones_replaced_at_once_f04() {
        check(
            "rs web {\"spec\":{\"replicas\":2}}\n pod web-a owner=rs:web ready deleting",
            expect![[r#"
            status ReplicaSet web {"terminatingReplicas":1,"observedGeneration":1}
            create Pod web-
            create Pod web-
        "#]],
        );
    }

    #[test]
    fn a_replication_controller_is_the_same_by_its_older_name() {
        let world = World::of("rc web {\"spec\":{\"replicas\":2}}\n pod web-a owner=rc:web ready\n pod web-b running");
        let plan = reconcile(&world.view(), &Key::new(REPLICATION_CONTROLLER, "default", "web"));
        expect![[r#"
            update Pod web-b {"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"ReplicationController","name":"web","uid":"rc-web","controller":true,"blockOwnerDeletion":true}]}}
        "#]]
        .assert_eq(&show(&world, &plan));
    }

    #[test]
    fn surplus_pods_go_in_upstreams_ranking() {
        check(
            r#"rs web {"spec":{"replicas":1}}
               pod web-old owner=rs:web ready=500 node=a created=900
               pod web-young owner=rs:web ready=10 node=b created=20
               pod web-cheap owner=rs:web ready=600 node=b created=700 annotation=controller.kubernetes.io/pod-deletion-cost:-5
               pod web-broken owner=rs:web running node=b
               pod web-unbound owner=rs:web"#,
            expect![[r#"
                status ReplicaSet web {"replicas":5,"fullyLabeledReplicas":5,"readyReplicas":3,"availableReplicas":3,"observedGeneration":1}
                delete pods/default/web-unbound
                delete pods/default/web-broken
                delete pods/default/web-cheap
                delete pods/default/web-young
            "#]],
        );
    }

    #[test]
    fn orphans_are_adopted_and_strangers_released() {
        check(
            "rs web\n pod web-a ready\n pod web-b owner=rs:web ready {\"metadata\":{\"labels\":{\"app\":\"x\"}}}",
            expect![[r#"
                update Pod web-b {"metadata":{"ownerReferences":[]}}
                update Pod web-a {"metadata":{"ownerReferences":[{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"web","uid":"rs-web","controller":true,"blockOwnerDeletion":true}]}}
            "#]],
        );
    }

    /// The plan for a set with failed pods of these ages, without its status.
    fn after_failures(message: &str, ages: &[i64]) -> String {
        let status = json!({"status": {"phase": "Failed", "message": message}});
        let mut text = "rs web".to_owned();
        for (number, age) in ages.iter().enumerate() {
            text.push_str(&format!("\n pod web-{number} owner=rs:web created={age} {status}"));
        }
        let world = World::of(&text);
        let plan = reconcile(&world.view(), &Key::new(REPLICA_SET, "default", "web"));
        Vec::from_iter(show(&world, &plan).lines().filter(|line| !line.starts_with("status"))).join("; ")
    }

    #[test]
    fn rejected_pods_are_replaced_ever_later_and_do_not_pile_up_x22() {
        let after = |ages: &[i64]| after_failures("Pod was rejected: no", ages);
        assert_eq!(after(&[0]), "wake in 1 s");
        assert_eq!(after(&[1]), "create Pod web-");
        assert_eq!(after(&[0, 2, 3]), "wake in 4 s");
        assert_eq!(after(&[0, 0]), "delete pods/default/web-1; wake in 1 s");
        assert_eq!(after(&[0, 64, 128, 192, 256, 320, 384, 448]), "delete pods/default/web-7; wake in 64 s");
        assert_eq!(after(&[0, 900, 901]), "wake in 1 s", "an earlier trouble is forgotten");
        assert_eq!(after(&[-3600]), "create Pod web-", "the clock was set back");
        assert_eq!(after_failures("The node was low on resource: memory.", &[0, 0]), "create Pod web-");
    }

    #[test]
    fn availability_waits_for_min_ready_seconds() {
        check(
            "rs web {\"spec\":{\"minReadySeconds\":30}}\n pod web-a owner=rs:web ready=10",
            expect![[r#"
            status ReplicaSet web {"replicas":1,"fullyLabeledReplicas":1,"readyReplicas":1,"observedGeneration":1}
            wake in 20 s
        "#]],
        );
    }
}
