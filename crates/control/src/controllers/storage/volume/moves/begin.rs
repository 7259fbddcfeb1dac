//! The phase Pending: finds the volumes and the target of a move, and reserves a place for the pods.

use std::sync::Arc;

use stead_api::Object;
use stead_apiserver::drain;
use stead_kinds::persistentvolume::moves::{self, FINALIZER, MOVE, Move, Phase, Purpose};

use super::load::Load;
use super::{Halt, Mover, UNCONFIRMED, UNWANTED};
use crate::controllers::storage::volume::{directory, identity, rebalance, users};
use crate::facts::names::VOLUME_MOVE;
use crate::facts::{self, finalizers};
use crate::index::links::Link;
use crate::plan::Note;

/// A node to which a move has failed is not chosen for so long. The time doubles with each failure.
const BACKOFF_SECONDS: i64 = 5;
const DOUBLINGS_MAX: usize = 6;

/// Another move of the same volumes.
struct Earlier<'a> {
    object: &'a Arc<Object>,
    state: Move,
}

impl<'a> Mover<'a> {
    pub(super) fn begin(&mut self) -> Result<(), Halt> {
        if self.spec.to.is_some() && self.spec.rebalance {
            return Err(Halt::Fail("spec.to and spec.rebalance exclude each other".into()));
        }
        let load = Load::of_claim(self.view, &self.claim).map_err(|why| self.impossible(why))?;
        self.check_source(&load)?;
        let earlier = self.earlier(&load);
        if let Some(other) = earlier.iter().find(|other| other.state.end_time.is_none()) {
            return Err(Halt::Wait(format!("move {} has not ended", other.object.key.name)));
        }
        let to = match self.spec.purpose() {
            Purpose::To(node) => self.check_chosen(&load, node)?,
            Purpose::Follow => self.choose_to_follow(&load, &earlier)?,
            Purpose::Rebalance => self.choose_to_spread(&load, &earlier)?,
        };
        for other in &earlier {
            if finalizers::has(other.object, FINALIZER) && other.state.node_to_clean() == to {
                return Err(Halt::Wait(format!("move {} still cleans up on node {to}", other.object.key.name)));
            }
        }
        if !finalizers::has(self.object, FINALIZER) {
            // The status is written by the next plan, which has the new resourceVersion.
            self.state = Move::of(self.object);
            self.plan.update(VOLUME_MOVE, finalizers::with(self.object, FINALIZER));
            return Ok(());
        }
        let from = self.state.from.clone();
        self.plan.note(Note::normal(&self.claim, "VolumeMoving", format!("Moving from node {from} to node {to}")));
        let volumes = load.bound.iter().map(|(_, volume)| volume.key.name.to_string()).collect();
        self.state = Move { phase: Phase::Copying, from, to, volumes, reserved: load.outlines(), ..Move::default() };
        self.mark_volumes(MOVE);
        Ok(())
    }

    /// For volumes that cannot move. That is a failure only if a user has asked for these very volumes.
    fn impossible(&self, why: String) -> Halt {
        if self.spec.to.is_some() { Halt::Fail(why) } else { Halt::Skip(why) }
    }

    fn check_source(&mut self, load: &Load) -> Result<(), Halt> {
        let from = &*load.source.key.name;
        if self.spec.to.is_none() && !self.state.from.is_empty() && self.state.from != from {
            return Err(Halt::Skip(format!("it has moved to node {from} meanwhile")));
        }
        self.state.from = from.to_owned();
        if let Some(claim) = load.claim_that_stays().filter(|_| self.spec.to.is_none()) {
            return Err(Halt::Skip(format!("claim {} does not follow its pod", claim.key.name)));
        }
        if let Some(why) = load.bound.iter().find_map(|(_, volume)| directory::error(volume)) {
            // The data may be there all the same, as on a disk that is not mounted, so a drain must not pass it by.
            let is_awaited = self.spec.purpose() == Purpose::Follow && load.is_awaited();
            return Err(if is_awaited { Halt::Wait(why.to_owned()) } else { self.impossible(why.to_owned()) });
        }
        if load.is_unconfirmed() {
            return Err(Halt::Wait(UNCONFIRMED.into()));
        }
        if let Some(why) = load.bound.iter().find_map(|(_, volume)| identity::open_question(self.view, volume)) {
            return Err(if self.spec.to.is_some() { Halt::Fail(why.to_owned()) } else { Halt::Wait(why.to_owned()) });
        }
        if !moves::transfers(load.source) {
            return Err(self.impossible(format!("node {from} is simulated, or has an earlier release")));
        }
        Ok(())
    }

    fn earlier(&self, load: &Load) -> Vec<Earlier<'a>> {
        let linked = load.bound.iter().flat_map(|(_, volume)| self.view.linked(&Link::To(volume.key.clone())));
        let mut all: Vec<_> = linked.map(|object| Earlier { object, state: Move::of(object) }).collect();
        all.sort_by_key(|other| (other.state.end_time, &other.object.key));
        all.dedup_by_key(|other| &other.object.key);
        all
    }

    fn check_chosen(&self, load: &Load<'a>, to: &str) -> Result<String, Halt> {
        if to == self.state.from {
            return Err(Halt::Fail(format!("it is on node {to} already")));
        }
        let ready = |name: &str| {
            users::ready_node(self.view, name)
                .ok_or_else(|| Halt::Fail(format!("node {name} does not exist or is not ready")))
        };
        ready(&self.state.from)?;
        let target = ready(to)?;
        if !moves::transfers(target) {
            return Err(Halt::Fail(format!("node {to} is simulated, or has an earlier release")));
        }
        if let Some(pod) = load.scheduled().iter().find(|pod| !moves::is_replaced(pod)) {
            return Err(Halt::Fail(format!("nothing would create pod {} again; delete it first", pod.key.name)));
        }
        self.check_fit(load, target)?;
        if drain::is_cordoned(target) {
            return Err(Halt::Fail(format!("node {to} is cordoned")));
        }
        Ok(to.to_owned())
    }

    fn choose_to_follow(&self, load: &Load<'a>, earlier: &[Earlier]) -> Result<String, Halt> {
        if !load.is_awaited() {
            return Err(Halt::Fail(UNWANTED.into()));
        }
        if !drain::is_up(load.source) {
            return Err(Halt::Wait(format!("node {} is not ready", self.state.from)));
        }
        if let Some(node) = self.choose(earlier, |is_allowed| load.best_target(is_allowed))? {
            return Ok(node);
        }
        if let Some(pod) = load.to_place.iter().find(|pod| drain::is_confined(self.view.snapshot, pod, load.source)) {
            return Err(Halt::Skip(format!("the rules of pod {} allow no other node", pod.key.name)));
        }
        Err(Halt::Wait(match load.disk_obstacle() {
            Some(shortage) => shortage.to_string(),
            None if load.to_place.is_empty() => "no other node is ready and free of taints".into(),
            None => "its pod fits on no other node".into(),
        }))
    }

    fn choose_to_spread(&self, load: &Load<'a>, earlier: &[Earlier]) -> Result<String, Halt> {
        if drain::is_cordoned(load.source) {
            return Err(Halt::Skip(format!("node {} is cordoned", self.state.from)));
        }
        let replica = rebalance::Replica::of(self.view, load).map_err(Halt::Skip)?;
        let target = self.choose(earlier, |is_allowed| load.less_crowded_target(is_allowed))?;
        let target = target.ok_or_else(|| Halt::Skip("no other node spreads its set better".into()))?;
        let Some(why) = replica.obstacle(self.view).or_else(|| replica.other_move(self.view)) else {
            return Ok(target);
        };
        let created = self.object.meta.creation_timestamp.unwrap_or(self.view.now);
        let has_timed_out = facts::after(created, super::WAIT_SECONDS_MAX) <= self.view.now;
        Err(if has_timed_out { Halt::Fail(why) } else { Halt::Wait(why) })
    }

    /// Prefers the nodes to which no move has failed, and waits if all that are possible are in their back-off.
    fn choose(
        &self,
        earlier: &[Earlier],
        best_of: impl Fn(&dyn Fn(&Object) -> bool) -> Option<String>,
    ) -> Result<Option<String>, Halt> {
        let failures = |node: &str| -> Vec<&Move> {
            let states = earlier.iter().map(|other| &other.state);
            states.filter(|state| state.phase == Phase::Failed && state.to == node).collect()
        };
        let may_retry = |node: &Object| {
            let failures = failures(&node.key.name);
            let Some(end) = failures.last().and_then(|last| last.end_time) else { return true };
            facts::after(end, BACKOFF_SECONDS << (failures.len() - 1).min(DOUBLINGS_MAX)) <= self.view.now
        };
        let Some(best) = best_of(&|_| true) else { return Ok(None) };
        let Some(last) = failures(&best).pop() else { return Ok(Some(best)) };
        match best_of(&|node| failures(&node.key.name).is_empty()).or_else(|| best_of(&may_retry)) {
            Some(node) => Ok(Some(node)),
            None => {
                Err(Halt::Wait(format!("the move to node {best} has failed and will be retried: {}", last.message)))
            }
        }
    }
}
