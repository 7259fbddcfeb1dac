//! VolumeMoves: takes the directories of a claim's pods to another node. [`Phase`] has the steps, and the server copies.
//!
//! Guarantees: a volume has one move at a time. All volumes of a move change their node in one write, and only while no pod has them and
//! their last changes are on the target's disk. Until then the source is not touched, and it is deleted only after the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::moves::{self, EVICTING, FINALIZER, MOVE, Move, Phase, SEALED};
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_store::Event;

use super::directory;
use super::users::{self, Bound, ready_node};
use crate::facts::names::{CLAIM, NODE, POD, VOLUME, VOLUME_MOVE};
use crate::facts::{self, finalizers};
use crate::index::links::Link;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

const LOOK_EVERY_SECONDS: i64 = 2;
const KEPT_SECONDS: i64 = 600;
const VOLUMES_MAX: usize = 64;

pub const CONTROLLER: Controller = Controller {
    name: "volume-move-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: VOLUME_MOVE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: woken_by_pod },
    ],
    group_watches: &[],
    reconcile,
};

/// The phase in which a move waits or ends, and why.
type Halt = (Phase, String);

fn require(holds: bool, phase: Phase, why: impl FnOnce() -> String) -> Result<(), Halt> {
    if holds { Ok(()) } else { Err((phase, why())) }
}

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let volumes = (view.snapshot.count(VOLUME_MOVE) > 0).then(|| users::volumes_of(view, &event.object));
    volumes
        .iter()
        .flatten()
        .filter_map(|(_, volume)| Some(Key::new(VOLUME_MOVE, "", volume.meta.annotation(MOVE)?)))
        .collect()
}

struct Mover<'a> {
    view: &'a View<'a>,
    object: &'a Object,
    claim: Key,
    /// The node that a user has chosen.
    chosen: Option<String>,
    state: Move,
    plan: Plan,
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.at(key) else { return Plan::none() };
    let (mut value, before) = (object.value(), Move::of(object));
    let [namespace, claim, chosen] = ["namespace", "claim", "to"].map(|field| value["spec"][field].as_str());
    let claim = Key::new(CLAIM, namespace.unwrap_or_default(), claim.unwrap_or_default());
    let mut mover =
        Mover { view, object, claim, chosen: chosen.map(str::to_owned), state: before.clone(), plan: Plan::none() };
    mover.state.follow_job();
    let outcome = match mover.state.phase {
        _ if before.end_time.is_some() => return clean_up(view, object, &before),
        _ if mover.state.has_ended() => Ok(()),
        Phase::Switching => mover.switching(),
        _ if object.meta.is_deleting() => Err((Phase::Failed, "it was cancelled".into())),
        Phase::Pending => mover.begin(),
        _ => mover.advance(),
    };
    if let Err(halt) = outcome {
        (mover.state.phase, mover.state.message) = halt;
    }
    if mover.state.has_ended() && mover.plan.actions.is_empty() {
        mover.end();
    }
    if mover.state != before {
        value["status"] = stead_json::to_value(&mover.state).unwrap_or_default();
        mover.plan.update_status(VOLUME_MOVE, value);
    } else if before.phase != Phase::Pending {
        mover.plan.transfer(object);
    }
    mover.plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
    mover.plan
}

/// The server removes the finalizer when it has deleted the needless copy.
fn clean_up(view: &View, object: &Object, state: &Move) -> Plan {
    let (mut plan, expiry) = (Plan::none(), facts::after(state.end_time.unwrap_or(view.now), KEPT_SECONDS));
    match (finalizers::has(object, FINALIZER), view.get(NODE, "", state.node_to_clean())) {
        (true, None) => plan.update(VOLUME_MOVE, finalizers::without(object, FINALIZER)),
        (true, Some(_)) => {
            ready_node(view, state.node_to_clean()).into_iter().for_each(|_| plan.transfer(object));
            plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
        }
        (false, _) if expiry > view.now => plan.wake(expiry),
        (false, _) if !object.meta.is_deleting() => plan.delete(object),
        (false, _) => {}
    }
    plan
}

/// The best node to which a pod's directories can move.
pub fn target_for<'a>(view: &View<'a>, pod: &'a Arc<Object>, is_allowed: impl Fn(&Object) -> bool) -> Option<String> {
    let replicated: Vec<Replicas> =
        users::volumes_of(view, pod).iter().filter_map(|(_, volume)| Replicas::of(volume)).collect();
    users::node_for(view, pod, |node| {
        moves::transfers(node) && is_allowed(node) && replicated.iter().all(|all| all.is_member(&node.key.name))
    })
}

impl<'a> Mover<'a> {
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

    fn pods_of(&self, volumes: &[&Arc<Object>]) -> Vec<&'a Arc<Object>> {
        let pods = volumes.iter().flat_map(|volume| users::pods_of(self.view, volume));
        pods.map(|pod| (&pod.key, pod)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// The source, and on it the claim's volume with all that share a pod with one of them.
    fn group(&self) -> Result<(&'a Arc<Object>, Vec<Bound<'a>>), String> {
        let (view, name) = (self.view, &self.claim.name);
        let claim = view.at(&self.claim).ok_or_else(|| format!("persistentvolumeclaim \"{name}\" not found"))?;
        let volume = directory::volume_of(view, claim).ok_or_else(|| format!("claim {name} is not bound"))?;
        if !moves::is_movable(volume) {
            return Err(format!("the volume of claim {name} is no directory of one node"));
        }
        let source =
            directory::node_of(view, volume).ok_or_else(|| format!("the node of claim {name} does not exist"))?;
        let is_beside = |other: &Object| {
            moves::is_movable(other) && directory::node_of(view, other).is_some_and(|node| node.key == source.key)
        };
        let mut group = vec![(claim, volume)];
        for next in 0..=VOLUMES_MAX {
            let Some((_, volume)) = group.get(next) else { return Ok((source, group)) };
            for other in users::pods_of(view, volume).iter().flat_map(|pod| users::volumes_of(view, pod)) {
                if is_beside(other.1) && !group.iter().any(|known| known.1.key == other.1.key) {
                    group.push(other);
                }
            }
        }
        Err(format!("its pods need more than {VOLUMES_MAX} volumes on one node"))
    }

    fn begin(&mut self) -> Result<(), Halt> {
        let (view, refused) = (self.view, if self.chosen.is_some() { Phase::Failed } else { Phase::Skipped });
        let (source, group) = self.group().map_err(|why| (refused, why))?;
        for (claim, volume) in &group {
            require(self.chosen.is_some() || moves::follows(claim, volume), refused, || {
                format!("claim {} does not follow its pod", claim.key.name)
            })?;
            directory::error(volume).map_or(Ok(()), |why| Err((refused, why.to_owned())))?;
        }
        let volumes: Vec<_> = group.iter().map(|(_, volume)| *volume).collect();
        let (pods, from) = (self.pods_of(&volumes), source.key.name.to_string());
        let earlier: Vec<_> = volumes
            .iter()
            .flat_map(|volume| view.linked(&Link::To(volume.key.clone())))
            .map(|other| (other, Move::of(other)))
            .collect();
        let has_failed = |node: &Object| {
            earlier.iter().any(|(_, other)| other.phase == Phase::Failed && *other.to == *node.key.name)
        };
        let best = |is_choosy: bool| {
            target_for(view, pods.first()?, |node| node.key != source.key && !(is_choosy && has_failed(node)))
        };
        let to = self
            .chosen
            .clone()
            .or_else(|| best(true))
            .or_else(|| best(false))
            .ok_or((refused, "its pod fits on no other node".into()))?;
        require(to != from, refused, || format!("it is on node {to} already"))?;
        for name in [&from, &to] {
            let node = ready_node(view, name)
                .ok_or_else(|| (refused, format!("node {name} does not exist or is not ready")))?;
            require(moves::transfers(node), refused, || {
                format!("node {name} is simulated, or has an earlier release")
            })?;
        }
        for pod in pods.iter().filter(|_| self.chosen.is_some()) {
            let name = &pod.key.name;
            require(users::node_name(pod).is_none() || moves::is_replaced(pod), refused, || {
                format!("nothing would create pod {name} again; delete it first")
            })?;
            require(target_for(view, pod, |node| *node.key.name == to).is_some(), refused, || {
                format!("pod {name} does not fit on node {to}")
            })?;
        }
        for (object, other) in &earlier {
            let is_over =
                other.end_time.is_some() && !(finalizers::has(object, FINALIZER) && other.node_to_clean() == to);
            require(is_over, Phase::Pending, || format!("move {} has not ended", object.key.name))?;
        }
        if !finalizers::has(self.object, FINALIZER) {
            self.plan.update(VOLUME_MOVE, finalizers::with(self.object, FINALIZER));
            return Ok(());
        }
        self.plan.note(Note::normal(&self.claim, "VolumeMoving", format!("Moving from node {from} to node {to}")));
        self.state = Move {
            phase: Phase::Copying,
            from,
            to,
            volumes: volumes.iter().map(|volume| volume.key.name.to_string()).collect(),
            ..Move::default()
        };
        self.mark_volumes(MOVE);
        Ok(())
    }

    fn advance(&mut self) -> Result<(), Halt> {
        let (view, volumes, phase) = (self.view, self.volumes(), self.state.phase);
        let is_there = |volume: &&&Arc<Object>| !volume.meta.is_deleting();
        require(volumes.iter().filter(is_there).count() == self.state.volumes.len(), Phase::Failed, || {
            "a volume was deleted".into()
        })?;
        let ready =
            |name: &str| ready_node(view, name).ok_or_else(|| (Phase::Failed, format!("node {name} is not ready")));
        let target = ready(&self.state.from).and(ready(&self.state.to))?;
        let mut pods = self.pods_of(&volumes);
        pods.retain(|pod| users::node_name(pod).is_some());
        let staying: Vec<_> = pods.iter().filter(|pod| !pod.meta.is_deleting()).collect();
        let is_copied_from = || {
            self.state.volumes.iter().any(|name| view.index.links.with(&Link::CopyOf(name.clone())).next().is_some())
        };
        if self.chosen.is_none() && phase <= Phase::Waiting {
            let follows = |volume: &&Arc<Object>| {
                crate::plan::lookup::claim_of_volume(view, volume).is_some_and(|claim| moves::follows(claim, volume))
            };
            let is_wanted = staying.is_empty() || staying.iter().any(|pod| pod.meta.annotation(EVICTING).is_some());
            require(is_wanted && volumes.iter().all(follows), Phase::Failed, || "it is no longer wanted".into())?;
        }
        match phase {
            Phase::Waiting if (staying.is_empty() || self.chosen.is_some()) && !is_copied_from() => {
                staying.iter().for_each(|pod| self.plan.delete(pod));
                self.mark_volumes(SEALED);
                self.state.phase = Phase::Stopping;
            }
            Phase::Copying | Phase::Waiting => {}
            _ if !staying.is_empty() || phase > Phase::Stopping && !pods.is_empty() => {
                return Err((Phase::Failed, "a new pod with a nodeName has taken the volume".into()));
            }
            Phase::Stopping if pods.is_empty() => self.state.phase = Phase::Finishing,
            Phase::Copied => {
                self.change_volumes(|volume| directory::relocate(volume, target));
                self.state.phase = Phase::Switching;
            }
            _ => {}
        }
        self.state.has_stopped_pods |= pods.iter().any(|pod| pod.meta.is_deleting());
        Ok(())
    }

    /// No pod has used the copy, and the source is still whole.
    fn switching(&mut self) -> Result<(), Halt> {
        require(self.view.get(NODE, "", &self.state.to).is_some(), Phase::Failed, || {
            format!("node {} was deleted", self.state.to)
        })
    }

    fn end(&mut self) {
        let Move { phase, from, to, message, .. } = self.state.clone();
        // A webhook may have let only some of the volumes change their node.
        let is_at_source =
            |volume: &&Arc<Object>| directory::node_of(self.view, volume).is_some_and(|node| *node.key.name == from);
        let source = self
            .view
            .get(NODE, "", &from)
            .filter(|_| phase != Phase::Moved && !self.volumes().iter().all(is_at_source));
        self.change_volumes(|volume| {
            source.into_iter().for_each(|source| directory::relocate(volume, source));
            put(&mut volume["metadata"]["annotations"], SEALED, None);
        });
        self.plan.note(match phase {
            Phase::Moved => Note::normal(&self.claim, "VolumeMoved", format!("Moved from node {from} to node {to}")),
            _ => Note::warning(&self.claim, "VolumeMoveFailed", format!("The volume stays where it is: {message}")),
        });
        self.state.end_time = Some(facts::whole_seconds(self.view.now));
    }
}
