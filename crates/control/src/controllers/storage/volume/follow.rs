//! Has volumes follow their pod: creates a VolumeMove for a pod whose eviction waits, or that fits only on another
//! node, and for the unused volumes of a node that is drained. Its keys are pods and nodes.
//!
//! Guarantee: an evicted pod keeps its finalizer, and `kubectl drain` waits, until its volumes have left or an operator
//! has said that they stay. Failed moves are retried meanwhile.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_apiserver::drain;
use stead_json::json;
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::moves::{self, EVICTING, FINALIZER, Move, MoveSpec, Phase};
use stead_store::Event;

use super::moves::load::{Load, is_on};
use super::users::{self, Bound};
use crate::facts::names::{NODE, POD, VOLUME, VOLUME_MOVE};
use crate::facts::{self, finalizers};
use crate::index::pod_class::message;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

const POLL_SECONDS: i64 = 5;
/// How long a pod waits for a node that is not cordoned, which may soon have room again.
const PATIENCE_SECONDS: i64 = 30;
/// The drain was given up if it has not asked for this long.
const EVICTION_EXPIRES_SECONDS: i64 = 300;
const CORDON: &str = "node.kubernetes.io/unschedulable";

pub const CONTROLLER: Controller = Controller {
    name: "volume-follow-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: POD, keys: woken_by_pod }, Watch { kind: VOLUME_MOVE, keys: woken_by_move }],
    group_watches: &[],
    reconcile,
};

fn is_marked(pod: &Object) -> bool {
    pod.meta.annotation(EVICTING).is_some() || finalizers::has(pod, FINALIZER)
}

/// The scheduler's message says so once another node has passed the filters before that of volumes.
fn is_held_back(pod: &Object) -> bool {
    users::is_unschedulable(pod) && message(&pod.view()).contains("volume node affinity conflict")
}

fn woken_by_pod(_: &View, event: &Event) -> Vec<Key> {
    let pod = &event.object;
    if event.deleted || !is_marked(pod) && !is_held_back(pod) {
        return Vec::new();
    }
    let mut keys = vec![pod.key.clone()];
    if let Some(node) = users::node_name(pod) {
        keys.push(Key::new(NODE, "", node));
    }
    keys
}

fn woken_by_move(view: &View, event: &Event) -> Vec<Key> {
    let volumes = Move::of(&event.object).volumes.into_iter().filter_map(|name| view.get(VOLUME, "", &name));
    volumes.flat_map(|volume| users::all_pods_of(view, volume)).map(|pod| pod.key.clone()).collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    match view.at(key) {
        Some(node) if key.kind == NODE => move_unused(view, node, &mut plan),
        Some(pod) if is_marked(pod) && users::node_name(pod).is_some() => follow_evicted(view, pod, &mut plan),
        Some(pod) if finalizers::has(pod, FINALIZER) => plan.update(POD, finalizers::without(pod, FINALIZER)),
        Some(pod) if users::is_unschedulable(pod) => follow_unschedulable(view, pod, &mut plan),
        _ => {}
    }
    plan
}

/// A cordon alone moves nothing. Only an eviction shows that the node is drained.
fn move_unused(view: &View, node: &Object, plan: &mut Plan) {
    let pods = lookup::with_field(view, POD, "spec.nodeName", &node.key.name);
    if !pods.iter().any(|pod| is_evicting(view, pod)) || !drain::waits_for_volumes(view.snapshot, node) {
        return;
    }
    plan.wake(facts::after(view.now, POLL_SECONDS));
    if let Some(next) = drain::unused_on(view.snapshot, node, view.now).into_iter().find(|one| is_due(view, &[*one])) {
        request(view, &[next], plan);
        plan.wake(view.now);
    }
}

fn follow_evicted(view: &View, pod: &Object, plan: &mut Plan) {
    plan.wake(facts::after(view.now, POLL_SECONDS));
    let node = users::node_name(pod).and_then(|name| view.get(NODE, "", name));
    let mut leaving = Vec::new();
    if let Some(node) = node.filter(|node| drain::waits_for_volumes(view.snapshot, node)) {
        leaving = drain::leaving_with(view.snapshot, pod, view.now);
        leaving.retain(|(_, volume)| is_on(view, volume, node));
    }
    let last = last_move(view, &users::volumes_of(view, pod)).map(|last| Move::of(last));
    let is_sealed = last.is_some_and(|last| last.phase >= Phase::Stopping && last.end_time.is_none());
    if finalizers::has(pod, FINALIZER) && (!pod.meta.is_deleting() || leaving.is_empty() && !is_sealed) {
        plan.update(POD, finalizers::without(pod, FINALIZER));
    } else if pod.meta.annotation(EVICTING).is_some() && !is_evicting(view, pod) {
        let mut value = pod.value();
        put(&mut value["metadata"]["annotations"], EVICTING, None);
        plan.update(POD, value);
    } else if is_due(view, &leaving) {
        request(view, &leaving, plan);
    }
}

fn follow_unschedulable<'a>(view: &View<'a>, pod: &'a Arc<Object>, plan: &mut Plan) {
    let bound = users::volumes_of(view, pod);
    let created = pod.meta.creation_timestamp.unwrap_or(view.now);
    for (claim, _) in &bound {
        let Ok(load) = Load::of_claim(view, &claim.key) else { continue };
        if !moves::transfers(load.source) {
            continue;
        }
        plan.wake(facts::after(view.now, POLL_SECONDS));
        if let Some(failed) = failed_by_hand(view, &load) {
            return return_to(load.source, pod, &failed, plan);
        }
        let has_waited = users::is_cordoned(load.source)
            || facts::after(created, PATIENCE_SECONDS) <= view.now
            || load.bound.iter().all(|(_, volume)| moves::is_unplaced(volume));
        if has_waited && is_held_back(pod) && is_due(view, &bound) && is_free_to_go(view, &load) {
            return request(view, &load.bound, plan);
        }
    }
}

fn is_free_to_go(view: &View, load: &Load) -> bool {
    drain::is_up(load.source)
        && load.scheduled().is_empty()
        && load.is_awaited()
        && load.bound.iter().all(|one| drain::can_leave(view.snapshot, *one, view.now))
        && load.best_target(|_| true).is_some()
}

/// A move to a chosen node that has just failed after it had stopped the pods. No drain waits for such a move.
fn failed_by_hand(view: &View, load: &Load) -> Option<Move> {
    let last = last_move(view, &load.bound).filter(|last| MoveSpec::of(last).is_ok_and(|spec| spec.to.is_some()))?;
    let state = Move::of(last);
    let is_recent = view.now < facts::after(state.end_time?, PATIENCE_SECONDS);
    (is_recent && state.phase == Phase::Failed && state.has_stopped_pods).then_some(state)
}

fn is_evicting(view: &View, pod: &Object) -> bool {
    let asked = pod.meta.annotation(EVICTING).and_then(|text| text.parse().ok());
    let node = users::node_name(pod).and_then(|name| view.get(NODE, "", name));
    node.is_some_and(|node| users::is_cordoned(node))
        && asked.is_some_and(|asked| view.now < facts::after(asked, EVICTION_EXPIRES_SECONDS))
}

fn last_move<'a>(view: &View<'a>, bound: &[Bound]) -> Option<&'a Arc<Object>> {
    let known = bound.iter().filter_map(|(_, volume)| drain::last_move(view.snapshot, volume));
    known.max_by_key(|last| Move::of(last).end_time.unwrap_or(Timestamp::MAX))
}

/// Whether these volumes may get a new move. That one backs off from a target that has failed, so a pause is needed
/// only after a move that never had one.
fn is_due(view: &View, bound: &[Bound]) -> bool {
    let Some(last) = last_move(view, bound).map(|last| Move::of(last)) else { return true };
    last.end_time.is_some_and(|end| !last.to.is_empty() || facts::after(end, POLL_SECONDS) <= view.now)
}

fn request(view: &View, bound: &[Bound], plan: &mut Plan) {
    if let Some((claim, _)) = bound.first() {
        super::moves::request(view, &MoveSpec::following(&claim.key), bound, plan);
    }
}

/// Lets a pod that was stopped for a failed move start where its data is, although that node is cordoned.
fn return_to(source: &Object, pod: &Object, failed: &Move, plan: &mut Plan) {
    let mut value = pod.value();
    let tolerations = facts::list(&value["spec"]["tolerations"]);
    if users::is_cordoned(source) && users::is_unschedulable(pod) && !tolerations.iter().any(|one| one["key"] == CORDON)
    {
        value["spec"]["tolerations"] = tolerations
            .iter()
            .cloned()
            .chain([json!({"key": CORDON, "operator": "Exists", "effect": "NoSchedule"})])
            .collect();
        plan.update(POD, value);
        let text = format!(
            "Starting on the cordoned node {} again, because its volumes could not move: {}",
            source.key.name, failed.message
        );
        plan.note(Note::warning(&pod.key, "VolumeMoveFailed", text));
    }
}
