//! Checks that the cost of a change of one pod does not depend on the size of its set, by the number of objects that
//! controllers read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_store::Event;

use super::Index;
use crate::facts::names::{NODE, POD};
use crate::fixture::World;
use crate::index::read_count;
use crate::plan::{ANY, Action, Controller, Plan, View};

const SMALL: usize = 100;
const LARGE: usize = 2_000;
/// The allowed difference: trees are a little deeper, and a batch of deletions may be full.
const MORE_MAX: usize = 4;

fn controllers() -> impl Iterator<Item = &'static Controller> {
    crate::controllers::ALL
        .iter()
        .filter(|controller| controller.name != crate::controllers::scheduler::CONTROLLER.name)
}

fn woken(world: &World, controller: &Controller, event: &Event) -> Vec<Key> {
    let (view, is_watched) = (world.view(), |kind| kind == event.key().kind || kind == ANY);
    let watches = controller.watches.iter().filter(|watch| is_watched(watch.kind));
    let group_watches = controller.group_watches.iter().filter(|watch| is_watched(watch.kind));
    let of_groups = group_watches.flat_map(|watch| (watch.keys)(&view, event)).flat_map(|group| group.keys(&view));
    watches.flat_map(|watch| (watch.keys)(&view, event)).chain(of_groups).collect()
}

/// Continues an unfinished plan, as the next slices would.
fn whole_plan(world: &World, controller: &Controller, key: &Key) -> Plan {
    let mut plan = (controller.reconcile)(&world.view(), key);
    while let Some(memory) = plan.remember.take_if(|memory| memory.is_unfinished_plan()) {
        plan = (controller.reconcile)(&View { memory: Some(&memory), ..world.view() }, key);
    }
    plan
}

/// Applies a plan that creates or updates objects. Returns whether it had any actions.
fn perform(world: &mut World, plan: Plan) -> bool {
    let is_over = plan.actions.is_empty();
    for action in plan.actions {
        match action {
            Action::Create { kind, mut value, .. } => {
                if value["metadata"]["uid"].is_null() {
                    value["metadata"]["uid"] = json!(format!("{kind}-{}", world.store.next_revision()));
                }
                world.put(kind, value);
            }
            Action::Update { kind, value, .. } | Action::UpdateStatus { kind, value } => world.put(kind, value),
            other => panic!("not at rest: {other:?}"),
        }
    }
    !is_over
}

/// Runs the controllers, except on pods and nodes, until nothing changes.
fn settle(world: &mut World) {
    let mut busy = BTreeSet::new();
    for _ in 0..20 {
        let objects: Vec<Arc<Object>> =
            world.store.snapshot().all().filter(|object| !matches!(object.key.kind, POD | NODE)).cloned().collect();
        busy.clear();
        for object in objects {
            for controller in controllers() {
                for key in woken(world, controller, &Event::new(None, Arc::clone(&object), false)) {
                    let plan = whole_plan(world, controller, &key);
                    if perform(world, plan) {
                        busy.insert((controller.name, key));
                    }
                }
            }
        }
        if busy.is_empty() {
            return;
        }
    }
    panic!("the world does not come to rest: {busy:?}");
}

/// The number of objects that each controller reads when one pod becomes unready.
fn cost(text: &str) -> BTreeMap<&'static str, usize> {
    let mut world = World::of(text);
    settle(&mut world);
    assert_eq!(world.index, Index::of(world.store.snapshot()), "Summed");
    let old = world.store.snapshot().find(POD, "default", "web-7").cloned().expect("a pod");
    let mut value = old.value();
    value["status"]["conditions"][0]["status"] = json!("False");
    world.put(POD, value);
    let new = world.store.snapshot().get(&old.key).cloned().expect("the pod");
    let event = Event::new(Some(old), new, false);
    let looked = controllers().map(|controller| {
        read_count::take();
        for key in woken(&world, controller, &event) {
            let _ = whole_plan(&world, controller, &key);
        }
        (controller.name, read_count::take())
    });
    looked.collect()
}

/// Compares a small set with a large one. The named controllers must have read something.
fn check(world: impl Fn(usize) -> String, concerned: &[&str]) {
    let (small, large) = (cost(&world(SMALL)), cost(&world(LARGE)));
    for name in concerned {
        assert!(small.get(name).is_some_and(|looked| *looked > 0), "{name} did not look: {small:?}");
    }
    for (name, looked) in &large {
        assert!(
            *looked <= small[name] + MORE_MAX,
            "{name} looks at {} of {SMALL} and {looked} of {LARGE}",
            small[name]
        );
    }
}

fn pods(count: usize, owner: &str, more: &Value) -> String {
    let pod = |n: usize| {
        let ip = format!("10.{}.{}.{}", n >> 16, n >> 8 & 255, n & 255);
        let name = json!({"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": format!("web-{n}")}}});
        let mut all = if owner.starts_with("sts") { name } else { json!({}) };
        crate::fixture::merge(&mut all, more);
        format!("pod web-{n} owner={owner} ready ip={ip} {all}\n")
    };
    (0..count).map(pod).collect()
}

#[test]
fn a_pod_of_a_deployment_costs_the_same_in_a_large_one() {
    let world = |count: usize| {
        format!(
            r#"deploy web annotation=deployment.kubernetes.io/revision:1 {{"spec":{{"replicas":{count}}}}}
               rs web owner=deploy:web label=app:web annotation=deployment.kubernetes.io/revision:1 {{"spec":{{"replicas":{count}}}}}
               svc web
               pdb web {{"spec":{{"selector":{{"matchLabels":{{"app":"web"}}}},"maxUnavailable":1}}}}
               quota few {{"spec":{{"hard":{{"pods":"20000"}}}}}}
               {}"#,
            pods(count, "rs:web", &json!({}))
        )
    };
    check(
        world,
        &["replicaset-controller", "endpointslice-controller", "endpoint-controller", "disruption-controller"],
    );
}

fn stateful(policy: &'static str) -> impl Fn(usize) -> String {
    move |count| {
        format!(
            r#"sts web {{"spec":{{"replicas":{count},"podManagementPolicy":"{policy}"}}}}
               {}"#,
            pods(count, "sts:web", &json!({"metadata": {"labels": {"controller-revision-hash": "web-5bbb9985"}}}))
        )
    }
}

#[test]
fn a_pod_of_a_stateful_set_costs_the_same_in_a_large_one() {
    check(stateful("Parallel"), &["statefulset-controller"]);
}

#[test]
fn a_pod_of_an_ordered_stateful_set_costs_the_same_in_a_large_one() {
    check(stateful("OrderedReady"), &["statefulset-controller"]);
}

#[test]
fn a_pod_of_a_job_costs_the_same_in_a_large_one() {
    let world = |count: usize| {
        format!(
            r#"job web {{"spec":{{"completions":{count},"parallelism":{count}}}}}
               {}"#,
            pods(count, "job:web", &json!({"metadata": {"finalizers": ["batch.kubernetes.io/job-tracking"]}}))
        )
    };
    check(world, &["job-controller"]);
}
