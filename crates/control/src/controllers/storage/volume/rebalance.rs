//! Spreads the pods of a StatefulSet or of an operator again after drains have gathered them. Its keys are the volumes
//! that drains have moved.
//!
//! Guarantees: one replica of a set moves at a time, only while all are ready, and only if its disruption budget
//! allows the eviction. The leader stays. A volume loses its mark by this move, so nothing moves back and forth.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use stead_api::{Key, KindName, Object};
use stead_apiserver::drain;
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::moves::{DISPLACED_FROM, Move, MoveSpec, Phase, is_of_operator};
use stead_kinds::statefulset::options::Options;
use stead_store::Event;

use super::moves::load::{Load, is_open};
use super::{moves, users};
use crate::facts::names::{CLAIM, DISRUPTION_BUDGET, NODE, POD, STATEFUL_SET, VOLUME};
use crate::facts::{self, Availability};
use crate::index::links::Link;
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Controller, Plan, Settles, View, Watch};

/// While the set is not ready for a move.
const POLL_SECONDS: i64 = 5;
/// While no node is better, and after a move that has failed.
const RETRY_SECONDS: i64 = 300;
/// A replica that has just become ready may still be catching up with the others.
const READY_SECONDS_MIN: i32 = 15;

pub const CONTROLLER: Controller = Controller {
    name: "volume-rebalance-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: VOLUME, keys: woken_by_volume }, Watch { kind: POD, keys: woken_by_pod }],
    group_watches: &[Watch { kind: NODE, keys: |view, event| moves::woken_by_node(view, event, Link::Displaced) }],
    reconcile,
};

fn is_displaced(volume: &Object) -> bool {
    volume.meta.annotation(DISPLACED_FROM).is_some()
}

fn woken_by_volume(_: &View, event: &Event) -> Vec<Key> {
    if is_displaced(&event.object) { vec![event.key().clone()] } else { Vec::new() }
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    if view.index.links.with(&Link::Displaced).next().is_none() {
        return Vec::new();
    }
    let volumes = users::volumes_of(view, &event.object).into_iter().map(|(_, volume)| volume);
    volumes.filter(|volume| is_displaced(volume)).map(|volume| volume.key.clone()).collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(volume) = view.at(key).filter(|volume| is_displaced(volume)) else { return plan };
    let Some(claim) = claim_of_volume(view, volume) else { return plan };
    let Ok(load) = Load::of_claim(view, &claim.key) else { return plan };
    let Some(pod) = load.running().pop() else { return plan };
    plan.wake(facts::after(view.now, RETRY_SECONDS));
    let Some(trial) = users::trial(view, pod) else { return plan };
    if !trial.is_crowded_on(&load.source.key.name) || set_of(view, pod).is_none() && !is_of_operator(pod) {
        let mut value = volume.value();
        put(&mut value["metadata"]["annotations"], DISPLACED_FROM, None);
        plan.update(VOLUME, value);
        return plan;
    }
    let Ok(replica) = Replica::of(view, &load) else { return plan };
    if replica.options.skips_rebalance || load.claim_that_stays().is_some() || !is_open(load.source) {
        return plan;
    }
    let is_busy = replica.other_move(view).is_some();
    if !is_busy && load.less_crowded_target(|_| true).is_none() {
        return plan;
    }
    plan.wake(facts::after(view.now, POLL_SECONDS));
    let may_retry = drain::last_move(view.snapshot, volume).map(|last| Move::of(last)).is_none_or(|last| {
        last.end_time.is_some_and(|end| last.phase == Phase::Moved || facts::after(end, RETRY_SECONDS) <= view.now)
    });
    if !is_busy && may_retry && replica.obstacle(view).is_none() {
        moves::request(view, &MoveSpec { rebalance: true, ..MoveSpec::following(&claim.key) }, &load.bound, &mut plan);
    }
    plan
}

fn set_of<'a>(view: &View<'a>, pod: &Object) -> Option<&'a Arc<Object>> {
    let set = view.get(STATEFUL_SET, &pod.key.namespace, &pod.meta.controller()?.name)?;
    facts::is_controlled_by(pod, &set.meta.uid).then_some(set)
}

/// The budgets of a pod that allow no eviction now.
fn exhausted_budgets<'a>(view: &View<'a>, pod: &Object) -> Vec<&'a Object> {
    let mut all = Vec::new();
    let budgets = view.index.selectors.of(DISRUPTION_BUDGET, &pod.key.namespace, &pod.meta.labels);
    for object in budgets.into_iter().filter_map(|key| view.at(key)) {
        let budget = object.view::<PodDisruptionBudget>();
        let allowed = budget.status.as_ref().and_then(|status| status.disruptions_allowed).unwrap_or(0);
        if allowed <= 0 && facts::selector::selector_of(object).matches(&pod.meta.labels) {
            all.push(&**object);
        }
    }
    all
}

/// Fails if stopping this ready pod could cost its application the quorum. A budget that allows nothing although all
/// its pods are up would never let a move by hand go ahead, so that does not count.
pub(super) fn require_spare(view: &View, pod: &Object) -> Result<(), String> {
    for object in exhausted_budgets(view, pod) {
        let status = object.view::<PodDisruptionBudget>().status.clone().unwrap_or_default();
        if facts::is_ready(&pod.view()) && status.current_healthy < status.expected_pods {
            return Err(format!(
                "another pod is down, so the disruption budget {} cannot spare pod {}",
                object.key.name, pod.key.name
            ));
        }
    }
    Ok(())
}

/// A pod that may be moved to spread its set.
pub(super) struct Replica<'a> {
    pod: &'a Arc<Object>,
    /// The uid of its controller.
    owner: &'a str,
    /// `None` for the pod of an operator.
    set: Option<&'a Arc<Object>>,
    options: Options,
}

impl<'a> Replica<'a> {
    pub fn of(view: &View<'a>, load: &Load<'a>) -> Result<Replica<'a>, String> {
        let &[pod] = load.running().as_slice() else { return Err("it is not in use by exactly one pod".into()) };
        let set = set_of(view, pod);
        let Some(owner) = pod.meta.controller().filter(|_| set.is_some() || is_of_operator(pod)) else {
            return Err(format!("pod {} belongs to no StatefulSet and to no operator", pod.key.name));
        };
        let options = set.map(|set| Options::of(&set.view())).unwrap_or_default();
        if options.leader.as_ref().is_some_and(|leader| leader.matches(&pod.meta.labels)) {
            return Err(format!("pod {} is the leader", pod.key.name));
        }
        let replica = Replica { pod, owner: &owner.uid, set, options };
        // An operator guards its primary in this way, so waiting would not help. While a member is away, the budget of
        // the replicas may count one pod too.
        let is_of_one_pod = |budget: &&Object| {
            budget.view::<PodDisruptionBudget>().status.as_ref().is_some_and(|status| status.expected_pods == Some(1))
        };
        if let Some(budget) = exhausted_budgets(view, pod).into_iter().find(is_of_one_pod)
            && replica.unrest(view).is_none()
        {
            return Err(format!("the disruption budget {} guards pod {} alone", budget.key.name, pod.key.name));
        }
        Ok(replica)
    }

    fn owned<'v>(&self, view: &View<'v>, kind: KindName) -> impl Iterator<Item = &'v Arc<Object>> {
        let namespace = &self.pod.key.namespace;
        view.owned(self.owner).filter(move |one| {
            one.key.kind == kind && one.key.namespace == *namespace && facts::is_controlled_by(one, self.owner)
        })
    }

    /// Why the set cannot spare the pod now.
    pub fn obstacle(&self, view: &View) -> Option<String> {
        self.unrest(view).or_else(|| {
            let budget = exhausted_budgets(view, self.pod).pop()?;
            Some(format!("the disruption budget {} allows no eviction", budget.key.name))
        })
    }

    /// Why the set is not complete and ready.
    fn unrest(&self, view: &View) -> Option<String> {
        let pods: Vec<&Arc<Object>> = self.owned(view, POD).filter(|pod| !facts::is_finished(&pod.view())).collect();
        let mut seconds = READY_SECONDS_MIN;
        if let Some(set) = self.set {
            let name = &set.key.name;
            let set = set.view::<StatefulSet>();
            let spec = set.spec.as_ref()?;
            if self.options.is_paused {
                return Some(format!("StatefulSet {name} is paused"));
            }
            if i32::try_from(pods.len()).ok() != spec.replicas {
                return Some(format!("StatefulSet {name} does not have its number of pods"));
            }
            seconds = seconds.max(spec.min_ready_seconds.unwrap_or(0));
        } else {
            // Only the operator knows its number of pods. A claim without a pod shows that one is missing.
            let is_unused = |claim: &&Arc<Object>| view.index.scheduling.storage.users_of(&claim.key).next().is_none();
            if let Some(claim) = self.owned(view, CLAIM).find(is_unused) {
                return Some(format!("claim {} has no pod", claim.key.name));
            }
        }
        for pod in pods {
            if pod.meta.is_deleting() || facts::availability(&pod.view(), seconds, view.now) != Availability::Available
            {
                return Some(format!("pod {} has not been ready for {seconds} seconds", pod.key.name));
            }
        }
        None
    }

    /// Names another replica whose move has begun and whose successor has no node yet.
    pub fn other_move(&self, view: &View) -> Option<String> {
        let mut moving = view.index.scheduling.reservations.all().map(|place| &place.pod.0);
        let other = moving.find(|other| {
            other.key != self.pod.key
                && other.key.namespace == self.pod.key.namespace
                && facts::is_controlled_by(other, self.owner)
        })?;
        Some(format!("pod {} is moving", other.key.name))
    }
}
