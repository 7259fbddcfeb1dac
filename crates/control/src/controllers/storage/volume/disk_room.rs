//! Counts the room of named disks, for the scheduler, the provisioner, growing claims and moves.
//!
//! A volume takes its whole size from its creation to its deletion, and on the target of a move from the start of that
//! move. The nodes of the server's machine share its disks.

use std::fmt;

use stead_api::{Key, Object};
use stead_kinds::machine::has_joined;
use stead_kinds::persistentvolume::disks::{self, Share, Sizes, quantity};
use stead_kinds::persistentvolume::moves::Move;

use super::{directory, parameters, search};
use crate::facts::matching;
use crate::facts::names::{NODE, VOLUME};
use crate::index::links::Link;
use crate::plan::View;
use crate::plan::lookup::class_of;

/// How often a claim without a pod to schedule looks for room again.
pub const POLL_SECONDS: i64 = 5;

/// The bytes that something would add to the named disks of a node.
#[derive(Default)]
pub struct Demand(Sizes);

pub struct Shortage {
    node: String,
    disk: String,
    needed: u64,
    /// `None` if the node does not have the disk.
    pub left: Option<u64>,
}

impl Demand {
    pub fn of(disk: Option<&str>, bytes: u64) -> Demand {
        let mut demand = Demand::default();
        demand.add(disk, bytes);
        demand
    }

    pub fn add(&mut self, disk: Option<&str>, bytes: u64) {
        if let Some(disk) = disk {
            let sum = self.0.entry(disk.to_owned()).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }

    /// Adds the claims that have chosen this node and wait for their volumes. Otherwise a pod with two
    /// claims could get one volume here, and no room for the second.
    pub fn add_selected(&mut self, view: &View, node: &Object) {
        if self.0.is_empty() {
            return;
        }
        for claim in view.linked(&Link::SelectedNode(node.key.name.to_string())) {
            if search::promised(view, claim).is_none() {
                self.add(disk_for(view, claim).filter(|disk| self.0.contains_key(disk)).as_deref(), bytes_of(claim));
            }
        }
    }

    pub fn check(&self, view: &View, node: &Object) -> Result<(), Shortage> {
        self.check_without(view, node, |_| false)
    }

    /// The same for volumes whose own move may count already.
    pub fn check_without(&self, view: &View, node: &Object, is_own: impl Fn(&Key) -> bool) -> Result<(), Shortage> {
        for (disk, needed) in &self.0 {
            let left = disks::of_node(node).get(disk).map(|size| size.saturating_sub(taken(view, node, disk, &is_own)));
            if left < Some(*needed) {
                return Err(Shortage { node: node.key.name.to_string(), disk: disk.clone(), needed: *needed, left });
            }
        }
        Ok(())
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortage { node, disk, needed, left } = self;
        match left.map(quantity) {
            None => write!(f, "node {node} has no disk {disk}, or that is not mounted"),
            Some(left) => {
                write!(f, "disk {disk} of node {node} has {left} unclaimed, and it needs {}", quantity(*needed))
            }
        }
    }
}

pub fn bytes_of(claim: &Object) -> u64 {
    matching::requested(claim).value().unsigned_abs()
}

/// The disk that the class of a claim names.
pub fn disk_for(view: &View, claim: &Object) -> Option<String> {
    let (_, class) = class_of(view, claim)?;
    parameters::disk(&class).filter(|_| directory::serves(view, &class.provisioner)).map(str::to_owned)
}

pub fn is_same_machine(view: &View, node: &Object, other: &str) -> bool {
    *node.key.name == *other || !has_joined(node) && view.get(NODE, "", other).is_some_and(|other| !has_joined(other))
}

fn taken(view: &View, node: &Object, disk: &str, is_left_out: impl Fn(&Key) -> bool) -> u64 {
    let is_here = |other: &str| is_same_machine(view, node, other);
    let sums = view.index.scheduling.storage.on_disk(disk);
    let mut bytes: u128 = sums.filter(|(other, _)| is_here(other)).map(|(_, bytes)| bytes).sum();
    for state in view.linked(&Link::Moving).map(|object| Move::of(object)).filter(|state| is_here(&state.to)) {
        let volumes = state.volumes.iter().filter_map(|name| view.get(VOLUME, "", name));
        for share in volumes.filter(|volume| !is_left_out(&volume.key)).filter_map(|volume| Share::of(volume)) {
            if share.disk == disk && !is_here(&share.node) {
                bytes += u128::from(share.bytes);
            }
        }
    }
    bytes.try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;
    use crate::facts::names::VOLUME_MOVE;
    use crate::fixture::World;

    #[test]
    fn volumes_moves_and_selected_claims_take_room_on_their_machine() {
        let disk = "annotation=stead.local/disks:ssd=10Gi";
        let mut world = World::of(&format!(
            r#"node a {disk}
               node b {disk}
               node far {disk} {{"metadata":{{"labels":{{"stead.local/joined":"true"}}}}}}
               node bare
               sc fast {{"parameters":{{"disk":"ssd"}}}}
               pvc early annotation=volume.kubernetes.io/selected-node:a {{"spec":{{"storageClassName":"fast"}}}}"#
        ));
        let name = "pvc-0a1b2c3d-0000-4000-8000-0123456789ab-on-ssd";
        let spec = json!({"capacity": {"storage": "4Gi"}});
        world.put(VOLUME, stead_kinds::persistentvolume::directory::volume_of_existing(name.as_ref(), "a", spec));
        let largest_fit = |world: &World| {
            let view = &world.view();
            ["a", "b", "far", "bare"].map(|name| {
                let node = view.get(NODE, "", name).unwrap();
                (0..20).rfind(|gibibytes| {
                    let mut demand = Demand::of(Some("ssd"), gibibytes << 30);
                    demand.add_selected(view, node);
                    demand.check(view, node).is_ok()
                })
            })
        };
        assert_eq!(largest_fit(&world), [Some(5), Some(6), Some(10), None]);
        for (phase, on_target) in [("Copying", 6), ("Failed", 10)] {
            let status = json!({"phase": phase, "from": "a", "to": "far", "volumes": [name]});
            world.put(VOLUME_MOVE, json!({"metadata": {"name": "m", "uid": "m"}, "status": status}));
            assert_eq!(largest_fit(&world), [Some(5), Some(6), Some(on_target), None]);
        }
    }
}
