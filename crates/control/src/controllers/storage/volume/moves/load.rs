//! What one move takes along, and the nodes that can take it.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_apiserver::drain;
use stead_json::Value;
use stead_kinds::persistentvolume::disks::Share;
use stead_kinds::persistentvolume::identity::{Record, State};
use stead_kinds::persistentvolume::moves::{self, EVICTING, FINALIZER};
use stead_kinds::persistentvolume::replicas::Replicas;

use crate::controllers::storage::volume::directory;
use crate::controllers::storage::volume::disk_room::{Demand, Shortage, is_same_machine};
use crate::controllers::storage::volume::users::{self, Bound};
use crate::facts::finalizers;
use crate::index::nodes::NodeProperties;
use crate::index::reservations::outline;
use crate::plan::View;

const VOLUMES_MAX: usize = 64;
/// If more pods share the volumes, only so many decide on the target and get a reservation.
const PLACED_PODS_MAX: usize = 16;

/// Volumes that have to stay together, with their pods.
pub struct Load<'a> {
    view: View<'a>,
    pub source: &'a Arc<Object>,
    pub bound: Vec<Bound<'a>>,
    /// The pods that run or will.
    pub pods: Vec<&'a Arc<Object>>,
    /// The pods that will need a place on the target, themselves or through their successors.
    pub to_place: Vec<&'a Arc<Object>>,
}

/// Those of a volume's pods that run or will, or else those that have stopped and wait for it to leave.
fn pods_or_held<'a>(view: &View<'a>, volume: &Object) -> Vec<&'a Arc<Object>> {
    let mut pods = users::pods_of(view, volume);
    if pods.is_empty() {
        pods = users::all_pods_of(view, volume);
        pods.retain(|pod| finalizers::has(pod, FINALIZER));
    }
    pods
}

fn distinct<'a>(pods: impl Iterator<Item = &'a Arc<Object>>) -> Vec<&'a Arc<Object>> {
    pods.map(|pod| (&pod.key, pod)).collect::<BTreeMap<_, _>>().into_values().collect()
}

pub fn is_on(view: &View, volume: &Object, node: &Object) -> bool {
    directory::node_of(view, volume).is_some_and(|own| own.key == node.key)
}

/// Whether volumes may be sent to a node.
pub fn is_open(node: &Object) -> bool {
    let is_barred = stead_kinds::machine::bar_from_transfers(node).is_some();
    moves::transfers(node) && !is_barred && drain::is_up(node) && !drain::is_cordoned(node)
}

impl<'a> Load<'a> {
    pub fn new(view: &View<'a>, source: &'a Arc<Object>, bound: Vec<Bound<'a>>) -> Load<'a> {
        let pods = distinct(bound.iter().flat_map(|(_, volume)| users::pods_of(view, volume)));
        let mut to_place = distinct(bound.iter().flat_map(|(_, volume)| pods_or_held(view, volume)));
        to_place.retain(|pod| users::node_name(pod).is_none() || moves::is_replaced(pod));
        to_place.truncate(PLACED_PODS_MAX);
        Load { view: *view, source, bound, pods, to_place }
    }

    /// The claim's volume, with all on its node that share a pod with one of them.
    pub fn of_claim(view: &View<'a>, claim: &Key) -> Result<Load<'a>, String> {
        let name = &claim.name;
        let claim = view.at(claim).ok_or_else(|| format!("persistentvolumeclaim \"{name}\" not found"))?;
        let volume = directory::volume_of(view, claim).ok_or_else(|| format!("claim {name} is not bound"))?;
        if !moves::is_movable(volume) {
            return Err(format!("the volume of claim {name} is no directory of one node"));
        }
        let source =
            directory::node_of(view, volume).ok_or_else(|| format!("the node of claim {name} does not exist"))?;
        let mut bound = vec![(claim, volume)];
        for next in 0..=VOLUMES_MAX {
            let Some((_, volume)) = bound.get(next) else { return Ok(Load::new(view, source, bound)) };
            for (claim, other) in pods_or_held(view, volume).iter().flat_map(|pod| users::volumes_of(view, pod)) {
                let is_known = bound.iter().any(|(_, known)| known.key == other.key);
                if !is_known && moves::is_movable(other) && is_on(view, other, source) {
                    bound.push((claim, other));
                }
            }
        }
        Err(format!("its pods need more than {VOLUMES_MAX} volumes on one node"))
    }

    /// The pods that have a node, and may have containers.
    pub fn scheduled(&self) -> Vec<&'a Arc<Object>> {
        self.pods.iter().copied().filter(|pod| users::node_name(pod).is_some()).collect()
    }

    /// Those of them that nobody has told to stop.
    pub fn running(&self) -> Vec<&'a Arc<Object>> {
        self.scheduled().into_iter().filter(|pod| !pod.meta.is_deleting()).collect()
    }

    pub fn claim_that_stays(&self) -> Option<&'a Arc<Object>> {
        self.bound.iter().find(|(claim, volume)| !moves::follows(claim, volume)).map(|(claim, _)| *claim)
    }

    /// Whether a drain or a pod without a node waits for these volumes to leave.
    pub fn is_awaited(&self) -> bool {
        if drain::keeps_volumes(self.source) {
            return false;
        }
        let running = self.running();
        if running.is_empty() {
            drain::is_cordoned(self.source) || self.pods.iter().any(|pod| users::node_name(pod).is_none())
        } else {
            running.iter().any(|pod| pod.meta.annotation(EVICTING).is_some())
        }
    }

    /// The volumes of a pod that are not part of this move.
    fn others_of(&self, pod: &Object) -> Vec<Bound<'a>> {
        let mut others = users::volumes_of(&self.view, pod);
        others.retain(|(_, other)| !self.bound.iter().any(|(_, own)| own.key == other.key));
        others
    }

    /// A pod that could not run on this node.
    pub fn misfit_on(&self, node: &Object) -> Option<&'a Arc<Object>> {
        let can_get_there = |(claim, volume): Bound| match Replicas::of(volume) {
            Some(record) => record.is_member(&node.key.name),
            None => !moves::is_movable(volume) || moves::follows(claim, volume) || is_on(&self.view, volume, node),
        };
        self.to_place.iter().copied().find(|pod| {
            !users::fits(&self.view, pod, &node.key.name) || !self.others_of(pod).into_iter().all(can_get_there)
        })
    }

    /// A restored copy cannot be handed over, and no pod gets it while a move has its volume.
    pub fn is_unconfirmed(&self) -> bool {
        self.bound
            .iter()
            .filter_map(|(_, volume)| Record::of(volume))
            .any(|record| record.identity.state == State::Restored)
    }

    pub fn check_disks(&self, target: &Object) -> Result<(), Shortage> {
        let mut demand = Demand::default();
        for share in self.bound.iter().filter_map(|(_, volume)| Share::of(volume)) {
            demand
                .add(Some(share.disk), if is_same_machine(&self.view, target, &share.node) { 0 } else { share.bytes });
        }
        demand.check_without(&self.view, target, |key| self.bound.iter().any(|(_, volume)| volume.key == *key))
    }

    /// Why no node can take the volumes, if that is because of their disks.
    pub fn disk_obstacle(&self) -> Option<Shortage> {
        let nodes = self.view.index.scheduling.nodes.after("").map(|(_, node)| &node.object.0);
        let others = nodes.filter(|node| node.key != self.source.key && is_open(node));
        others
            .filter_map(|node| self.check_disks(node).err().filter(|_| self.misfit_on(node).is_none()))
            .max_by_key(|one| one.left)
    }

    fn can_go_to(&self, node: &Object) -> bool {
        node.key != self.source.key && is_open(node) && self.check_disks(node).is_ok() && self.misfit_on(node).is_none()
    }

    pub fn best_target(&self, is_allowed: impl Fn(&Object) -> bool) -> Option<String> {
        let is_possible = |node: &Object| is_allowed(node) && self.can_go_to(node);
        let Some(pod) = self.to_place.first() else { return self.target_without_pod(is_possible) };
        let trial = users::trial(&self.view, pod)?;
        // Volumes that have moved while they had no pod may have come apart.
        let others = self.others_of(pod);
        let has_others =
            |node: &Object| others.iter().any(|(_, other)| moves::is_movable(other) && is_on(&self.view, other, node));
        trial.best(|node| has_others(node) && is_possible(node)).or_else(|| trial.best(is_possible))
    }

    /// Nothing is known of the next pod, so the target has no taint that the source lacks.
    fn target_without_pod(&self, is_possible: impl Fn(&Object) -> bool) -> Option<String> {
        let nodes = &self.view.index.scheduling.nodes;
        let known = &nodes.get(&self.source.key.name)?.properties.as_ref()?.taints;
        let is_tolerable = |node: &NodeProperties| {
            node.taints.iter().all(|taint| taint.effect == "PreferNoSchedule" || known.contains(taint))
        };
        let possible = nodes.after("").filter(|(_, node)| is_tolerable(node) && is_possible(&node.object.0));
        let (best, _) = possible.min_by_key(|(info, node)| (node.taints.len(), info.usage.claims))?;
        Some(best.name.to_string())
    }

    pub fn less_crowded_target(&self, is_allowed: impl Fn(&Object) -> bool) -> Option<String> {
        let trial = users::trial(&self.view, self.to_place.first()?)?;
        trial.less_crowded(&self.source.key.name, |node| is_allowed(node) && self.can_go_to(node))
    }

    pub fn outlines(&self) -> Vec<Value> {
        let claims: Vec<&str> = self.bound.iter().map(|(claim, _)| &*claim.key.name).collect();
        self.to_place.iter().map(|pod| outline(pod, &claims)).collect()
    }
}
