//! VolumeMoves: takes the directories of a claim's pods to another node. [`Phase`] has the steps, and the server
//! copies.
//!
//! Guarantees: a volume has one move at a time. All volumes of a move change their node in one write, and only while no
//! pod has them, their last changes are on the target's disk, and the target is not cordoned. Until then the source is
//! not touched, and it is deleted only after the end. A move keeps its target: to choose anew, it fails.

mod begin;
pub(super) mod load;

use std::sync::Arc;

use stead_api::{Key, Object};
use stead_apiserver::drain;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::moves::{
    DISPLACED_FROM, FINALIZER, MOVE, Move, MoveSpec, Phase, Purpose, SEALED, VolumeMove,
};
use stead_store::Event;

use self::load::{Load, is_on};
use super::users::{self, Bound, ready_node};
use super::{directory, identity, rebalance};
use crate::facts::names::{CLAIM, NODE, POD, VOLUME, VOLUME_MOVE};
use crate::facts::state::has_same_spec;
use crate::facts::{self, finalizers};
use crate::index::links::Link;
use crate::plan::group::Group;
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Action, Controller, Note, Plan, Settles, View, Watch};

const POLL_SECONDS: i64 = 2;
const KEPT_SECONDS: i64 = 600;
/// How long a move waits for a node that is not ready, or for a set that is not.
const WAIT_SECONDS_MAX: i64 = 600;
/// How long pods stay down for a job that fails, if they could run elsewhere.
const OUTAGE_SECONDS_MAX: i64 = 120;
/// How long a reservation outlasts its move if no pod takes it.
const RESERVED_SECONDS: i64 = 120;
const UNKNOWN_PHASE: &str = "this release does not know its phase";
const UNWANTED: &str = "it is no longer wanted";
const UNCONFIRMED: &str = "the volume was restored, and is not yet known to be the newest copy";

pub const CONTROLLER: Controller = Controller {
    name: "volume-move-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: VOLUME_MOVE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: woken_by_pod },
    ],
    group_watches: &[Watch { kind: NODE, keys: |view, event| woken_by_node(view, event, Link::Moving) }],
    reconcile,
};

/// Why a move does not advance.
enum Halt {
    Wait(String),
    Fail(String),
    Skip(String),
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    if view.snapshot.count(VOLUME_MOVE) == 0 {
        return Vec::new();
    }
    let volumes = users::volumes_of(view, &event.object);
    volumes.iter().filter_map(|(_, volume)| Some(Key::new(VOLUME_MOVE, "", volume.meta.annotation(MOVE)?))).collect()
}

/// Wakes the objects with a link if a node comes, goes, is cordoned or changes its taints.
pub(super) fn woken_by_node(view: &View, event: &Event, link: Link) -> Vec<Group> {
    if view.index.links.with(&link).next().is_none() {
        return Vec::new();
    }
    let is_same = !event.deleted && event.old.as_ref().is_some_and(|old| has_same_spec(old, &event.object));
    if is_same { Vec::new() } else { vec![Group::Linked(link)] }
}

/// Creates a move and names it in its volumes, so that no second one is created.
pub(super) fn request(view: &View, spec: &MoveSpec, bound: &[Bound], plan: &mut Plan) {
    let name = format!("{:.50}-{}", spec.claim.replace('.', "-"), view.snapshot.revision());
    plan.create(VOLUME_MOVE, spec.object(json!({"name": name})));
    for (_, volume) in bound {
        let mut value = volume.value();
        value["metadata"]["annotations"][MOVE] = json!(name);
        plan.update(VOLUME, value);
    }
}

struct Mover<'a> {
    view: &'a View<'a>,
    object: &'a Object,
    spec: MoveSpec,
    claim: Key,
    state: Move,
    plan: Plan,
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.at(key) else { return Plan::none() };
    let VolumeMove { spec, status: before } = match VolumeMove::of(object) {
        Ok(read) if read.status.phase == Phase::Unknown => return leave_alone(object, UNKNOWN_PHASE.into()),
        Ok(read) => read,
        Err(why) => return leave_alone(object, why.to_string()),
    };
    let claim = Key::new(CLAIM, &spec.namespace, &spec.claim);
    let mut mover = Mover { view, object, spec, claim, state: before.clone(), plan: Plan::none() };
    if before.end_time.is_some() {
        mover.clean_up();
    } else {
        mover.step();
        mover.plan.wake(facts::after(view.now, POLL_SECONDS));
    }
    let is_changed = mover.plan.set_status(object, &mover.state);
    if !is_changed && before.phase != Phase::Pending && before.end_time.is_none() {
        mover.plan.transfer(object);
    }
    mover.plan
}

/// Any step could delete the wrong copy.
fn leave_alone(object: &Object, message: String) -> Plan {
    let mut plan = Plan::none();
    plan.set_status(object, &Move { message, ..Move::of(object) });
    plan
}

impl<'a> Mover<'a> {
    fn step(&mut self) {
        self.state.follow_job();
        let outcome = match self.state.phase {
            _ if self.state.has_ended() => Ok(()),
            // No pod has used the copy, so the move can still go back to the source.
            Phase::Switching => self.node(&self.state.to).map(|_| ()),
            _ if self.object.meta.is_deleting() => Err(Halt::Fail("it was cancelled".into())),
            Phase::Pending => self.begin(),
            _ => self.advance(),
        };
        match outcome {
            Ok(()) => {}
            Err(Halt::Wait(why)) => self.state.message = why,
            Err(Halt::Fail(why)) => {
                self.state.phase = Phase::Failed;
                self.state.message = why;
            }
            Err(Halt::Skip(why)) => {
                self.state.phase = Phase::Skipped;
                self.state.message = why;
            }
        }
        if self.state.has_ended() {
            self.end();
        }
    }

    fn node(&self, name: &str) -> Result<&'a Arc<Object>, Halt> {
        self.view.get(NODE, "", name).ok_or_else(|| Halt::Fail(format!("node {name} was deleted")))
    }

    fn volumes(&self) -> Vec<&'a Arc<Object>> {
        self.state.volumes.iter().filter_map(|name| self.view.get(VOLUME, "", name)).collect()
    }

    fn change_volumes(&mut self, change: impl Fn(&mut Value)) {
        for volume in self.volumes() {
            let mut value = volume.value();
            change(&mut value);
            if value != volume.value() {
                self.plan.update(VOLUME, value);
            }
        }
    }

    fn mark_volumes(&mut self, annotation: &str) {
        let name = json!(&*self.object.key.name);
        self.change_volumes(|volume| volume["metadata"]["annotations"][annotation] = name.clone());
    }

    fn load(&self) -> Result<Load<'a>, Halt> {
        let volumes = self.volumes().into_iter().filter(|volume| !volume.meta.is_deleting());
        let bound: Vec<_> = volumes.filter_map(|volume| Some((claim_of_volume(self.view, volume)?, volume))).collect();
        if bound.len() != self.state.volumes.len() {
            return Err(Halt::Fail("a volume or its claim was deleted".into()));
        }
        Ok(Load::new(self.view, self.node(&self.state.from)?, bound))
    }

    fn advance(&mut self) -> Result<(), Halt> {
        let load = self.load()?;
        let target = self.node(&self.state.to)?;
        let scheduled = load.scheduled();
        self.state.has_stopped_pods |= scheduled.iter().any(|pod| pod.meta.is_deleting());
        if drain::is_cordoned(target) {
            return Err(Halt::Fail(format!("node {} was cordoned", self.state.to)));
        }
        if self.state.phase <= Phase::Finishing && load.is_unconfirmed() {
            return Err(Halt::Fail(UNCONFIRMED.into()));
        }
        if self.state.phase <= Phase::Waiting {
            if let Some(why) = load.bound.iter().find_map(|(_, volume)| identity::open_question(self.view, volume)) {
                return Err(Halt::Fail(why.to_owned()));
            }
            return self.advance_before_seal(&load, target);
        }
        if !load.running().is_empty() || self.state.phase > Phase::Stopping && !scheduled.is_empty() {
            return Err(Halt::Fail("a new pod with a nodeName has taken the volume".into()));
        }
        self.check_outage(&load)?;
        self.check_nodes(&load, target)?;
        if self.state.phase == Phase::Stopping && scheduled.is_empty() {
            self.state.phase = Phase::Finishing;
        } else if self.state.phase == Phase::Copied {
            self.change_volumes(|volume| directory::relocate(volume, target));
            self.state.phase = Phase::Switching;
        }
        Ok(())
    }

    fn advance_before_seal(&mut self, load: &Load<'a>, target: &Object) -> Result<(), Halt> {
        let running = load.running();
        let is_wanted = match self.spec.purpose() {
            Purpose::To(_) => true,
            Purpose::Follow => load.claim_that_stays().is_none() && load.is_awaited(),
            Purpose::Rebalance => load.claim_that_stays().is_none(),
        };
        if !is_wanted {
            return Err(Halt::Fail(UNWANTED.into()));
        }
        self.check_nodes(load, target)?;
        self.check_fit(load, target)?;
        if self.state.reserved.is_empty() {
            self.state.reserved = load.outlines();
        }
        let is_copied_from = |name: &String| self.view.index.links.with(&Link::CopyOf(name.clone())).next().is_some();
        if self.state.phase == Phase::Copying || self.state.volumes.iter().any(is_copied_from) {
            return Ok(());
        }
        if matches!(self.spec.purpose(), Purpose::To(_)) && !self.state.has_stopped_pods {
            running.iter().try_for_each(|pod| rebalance::require_spare(self.view, pod)).map_err(Halt::Fail)?;
        }
        for pod in &running {
            match self.spec.purpose() {
                Purpose::Follow => return Ok(()),
                Purpose::To(_) => self.plan.delete(pod),
                Purpose::Rebalance => {
                    self.check_spread(load, target)?;
                    self.plan.actions.push(Action::Evict { pod: pod.key.clone(), uid: pod.meta.uid.clone() });
                }
            }
            self.state.has_stopped_pods = true;
        }
        self.mark_volumes(SEALED);
        self.state.phase = Phase::Stopping;
        Ok(())
    }

    /// Whether a drain keeps the pods from starting on the source again.
    fn is_drained(&self, load: &Load) -> bool {
        self.spec.purpose() == Purpose::Follow && drain::is_cordoned(load.source) && load.is_awaited()
    }

    /// The job retries without end, which pods that are down cannot wait for.
    fn check_outage(&self, load: &Load) -> Result<(), Halt> {
        let Some(failure) = &self.state.job.failure else { return Ok(()) };
        let down_since = |pod: &&Arc<Object>| pod.meta.deletion_timestamp().or(pod.meta.creation_timestamp);
        let since = load.to_place.iter().filter_map(down_since).min();
        let is_long = since.is_some_and(|since| facts::after(since, OUTAGE_SECONDS_MAX) <= self.view.now);
        let is_given_up = self.spec.purpose() == Purpose::Follow && !load.is_awaited();
        if is_given_up || is_long && self.has_alternative(load) { Err(Halt::Fail(failure.to_string())) } else { Ok(()) }
    }

    /// Whether the pods could run anywhere if this move failed. If not, its partial copy is worth keeping.
    fn has_alternative(&self, load: &Load) -> bool {
        drain::is_up(load.source)
            && (!self.is_drained(load) || load.best_target(|node| *node.key.name != self.state.to).is_some())
    }

    fn check_nodes(&self, load: &Load, target: &Object) -> Result<(), Halt> {
        let is_pod_down = load.running().is_empty() && !load.to_place.is_empty();
        if is_pod_down && !drain::is_up(target) && self.has_alternative(load) {
            return Err(Halt::Fail(format!("node {} is not ready", self.state.to)));
        }
        self.check_up(target)?;
        self.check_up(load.source)
    }

    fn check_up(&self, node: &Object) -> Result<(), Halt> {
        if drain::is_up(node) {
            return Ok(());
        }
        let why = format!("node {} is not ready", node.key.name);
        let since = users::unready_since(node).unwrap_or(self.view.now);
        let has_timed_out = facts::after(since, WAIT_SECONDS_MAX) <= self.view.now;
        Err(if has_timed_out { Halt::Fail(why) } else { Halt::Wait(why) })
    }

    fn check_fit(&self, load: &Load<'a>, target: &Object) -> Result<(), Halt> {
        load.check_disks(target).map_err(|shortage| Halt::Fail(shortage.to_string()))?;
        let Some(pod) = load.misfit_on(target) else { return Ok(()) };
        if self.view.index.scheduling.term_counts.needs_recount(pod) {
            return Err(Halt::Wait("the scheduler is counting pods".into()));
        }
        let objections = users::trial(self.view, pod).and_then(|trial| trial.objections(&target.key.name));
        let why = objections.as_deref().unwrap_or("one of its volumes cannot get there");
        Err(Halt::Fail(format!("pod {} does not fit on node {}: {why}", pod.key.name, target.key.name)))
    }

    /// The set may have changed during the first copy.
    fn check_spread(&self, load: &Load<'a>, target: &Object) -> Result<(), Halt> {
        let replica = rebalance::Replica::of(self.view, load).map_err(Halt::Fail)?;
        if let Some(why) = replica.obstacle(self.view).or_else(|| replica.other_move(self.view)) {
            return Err(Halt::Wait(why));
        }
        match load.less_crowded_target(|node| node.key == target.key) {
            Some(_) => Ok(()),
            None => Err(Halt::Fail(UNWANTED.into())),
        }
    }

    fn end(&mut self) {
        let Move { phase, from, to, message, has_stopped_pods, .. } = self.state.clone();
        let has_moved = phase == Phase::Moved;
        let source = self.view.get(NODE, "", &from);
        // A webhook may have let only some of the volumes change their node.
        let has_left = |source: &Object| !self.volumes().iter().all(|volume| is_on(self.view, volume, source));
        let way_back = source.filter(|source| !has_moved && has_left(source));
        let is_following = self.spec.purpose() == Purpose::Follow;
        let has_pods = !self.state.reserved.is_empty();
        let is_displaced = has_moved && is_following && has_pods && source.is_some_and(|node| drain::is_cordoned(node));
        // One drain costs a pod at most one more restart, and a volume stays where a user has put it.
        let is_settled = !is_following && (has_moved || has_stopped_pods);
        self.change_volumes(|volume| {
            if let Some(source) = way_back {
                directory::relocate(volume, source);
            }
            let annotations = &mut volume["metadata"]["annotations"];
            put(annotations, SEALED, None);
            if is_displaced {
                annotations[DISPLACED_FROM] = json!(from);
            } else if is_settled {
                put(annotations, DISPLACED_FROM, None);
            }
        });
        if has_moved {
            self.plan.note(Note::normal(&self.claim, "VolumeMoved", format!("Moved from node {from} to node {to}")));
        } else {
            self.state.reserved.clear();
            if phase == Phase::Failed || is_following {
                let text = format!("The volume stays where it is: {message}");
                self.plan.note(Note::warning(&self.claim, "VolumeMoveFailed", text));
            }
        }
        self.state.end_time = Some(facts::whole_seconds(self.view.now));
    }

    /// The server removes the finalizer when it has deleted the needless copy.
    fn clean_up(&mut self) {
        let now = self.view.now;
        let end = self.state.end_time.unwrap_or(now);
        if !self.state.reserved.is_empty() {
            let expiry = facts::after(end, RESERVED_SECONDS);
            let is_awaited = |load: Load| load.scheduled().is_empty();
            if expiry <= now || !self.load().is_ok_and(is_awaited) {
                return self.state.reserved.clear();
            }
            self.plan.wake(expiry);
        }
        let node = self.state.node_to_clean();
        let expiry = facts::after(end, KEPT_SECONDS);
        if !finalizers::has(self.object, FINALIZER) {
            if now < expiry {
                self.plan.wake(expiry);
            } else if !self.object.meta.is_deleting() {
                self.plan.delete(self.object);
            }
        } else if self.view.get(NODE, "", node).is_none() {
            self.plan.update(VOLUME_MOVE, finalizers::without(self.object, FINALIZER));
        } else {
            if ready_node(self.view, node).is_some() {
                self.plan.transfer(self.object);
            }
            self.plan.wake(facts::after(now, POLL_SECONDS));
        }
    }
}
