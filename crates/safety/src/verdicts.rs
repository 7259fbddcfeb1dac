//! What each hazard would do to the data of one claim.

use stead_api::Object;
use stead_control::drain;
use stead_control::facts::state::is_node_ready;
use stead_control::names::NODE;
use stead_json::Value;
use stead_kinds::persistentvolume::identity::{Record, State, open_question};
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_kinds::persistentvolume::{SHARED_FROM, directory, disks, moves};
use stead_store::Snapshot;

use crate::{Hazard, Outcome, Verdict};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// A directory that moves with its pod.
    Following,
    /// A directory that could do so.
    Staying,
    /// A path or a device that cannot leave its machine.
    Fixed,
    InSync,
    Degraded,
    /// NFS or a CSI driver.
    Foreign,
}

pub struct Facts {
    pub storage: Storage,
    pub nodes: Vec<String>,
    is_retained: bool,
    /// Whether only its pod keeps the claim from being deleted.
    is_deleted: bool,
    is_out_of_reach: bool,
    /// Whether its pods wait until it is known which copy counts.
    is_in_question: bool,
    pub has_other_node: bool,
    promises: Vec<Verdict>,
    /// Why the data may be somewhere else than on the claim.
    pub bypass: Option<String>,
}

impl Facts {
    /// `selector` is the `nodeSelector` of the claim's set.
    pub fn of(objects: &Snapshot, claim: &Object, volume: &Object, selector: &Value, promises: Vec<Verdict>) -> Facts {
        let spec = &volume.value()["spec"];
        let term = &spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0];
        let host = term["values"][0].as_str().filter(|_| term["key"] == "kubernetes.io/hostname");
        let mut nodes = Vec::from_iter(volume.meta.annotation(SHARED_FROM).or(host).map(str::to_owned));
        let storage = if let Some(replicas) = Replicas::of(volume) {
            nodes = [&replicas.primary].into_iter().chain(&replicas.peer).cloned().collect();
            let are_ready =
                nodes.iter().all(|name| objects.find(NODE, "", name).is_some_and(|node| is_node_ready(&node.view())));
            if replicas.state(are_ready) == "InSync" { Storage::InSync } else { Storage::Degraded }
        } else if moves::is_movable(volume) {
            if moves::follows(claim, volume) { Storage::Following } else { Storage::Staying }
        } else if spec["hostPath"].is_object() || spec["local"].is_object() {
            Storage::Fixed
        } else {
            Storage::Foreign
        };
        let is_down = |name: &String| objects.find(NODE, "", name).is_none_or(|node| !is_node_ready(&node.view()));
        let is_gone = Record::of(volume).is_some_and(|record| record.identity.state == State::Gone);
        let is_out_of_reach = is_gone
            || directory::is_being_restored(volume)
            || directory::error(volume).is_some()
            || !nodes.is_empty() && nodes.iter().all(is_down);
        let is_selected = |node: &Object| {
            selector.as_object().into_iter().flatten().all(|(key, value)| node.meta.label(key) == value.as_str())
                && disks::disk_of(&volume.key.name).is_none_or(|disk| disks::of_node(node).contains_key(disk))
        };
        let mut others = objects.list(NODE, "").filter(|node| host != Some(&*node.key.name) && is_selected(node));
        let home = nodes.first().and_then(|name| objects.find(NODE, "", name));
        let is_confined = |home: &Object| {
            volume.meta.annotation(SHARED_FROM).is_none() && drain::is_claim_confined(objects, &claim.key, home)
        };
        let has_other_node = objects.count(NODE) > 1
            && others.any(|node| is_node_ready(&node.view()) && node.value()["spec"]["unschedulable"] != true)
            && !home.is_some_and(|home| is_confined(home));
        let is_in_question = open_question(objects, volume, nodes.first().map(String::as_str)).is_some();
        Facts {
            storage,
            nodes,
            is_retained: spec["persistentVolumeReclaimPolicy"] == "Retain",
            is_deleted: claim.meta.is_deleting(),
            is_out_of_reach,
            is_in_question,
            has_other_node,
            promises,
            bypass: None,
        }
    }

    pub fn verdict(&self, hazard: Hazard) -> Verdict {
        let verdict = self.of_volume(hazard);
        match &self.bypass {
            Some(why) if verdict.outcome > Outcome::Depends => {
                Verdict { outcome: Outcome::Depends, why: why.clone(), ..verdict }
            }
            _ => verdict,
        }
    }

    fn of_volume(&self, hazard: Hazard) -> Verdict {
        let plain =
            |outcome: Outcome, why: &str| Verdict { hazard, outcome, as_of: None, why: why.into(), command: None };
        match (hazard, self.storage) {
            (Hazard::Restart | Hazard::Drain, _) | (Hazard::LostMachine, Storage::InSync)
                if self.is_deleted && self.is_retained =>
            {
                plain(Outcome::Depends, "the claim is being deleted, and only its retained volume outlasts the pod")
            }
            (Hazard::Restart | Hazard::Drain, _) | (Hazard::LostMachine, Storage::InSync) if self.is_deleted => {
                plain(Outcome::Lost, "the claim is being deleted, and its volume goes with the pod")
            }
            (Hazard::Restart | Hazard::Drain, _) if self.is_out_of_reach => {
                plain(Outcome::Depends, "the volume is missing or out of reach now")
            }
            (Hazard::Restart | Hazard::Drain, _) if self.is_in_question => {
                plain(Outcome::Depends, "its pods wait until it is known which copy of the volume counts")
            }
            (Hazard::Restart, _) => plain(Outcome::Whole, "the data is on a claim"),
            (Hazard::Drain, _) if !self.has_other_node => plain(Outcome::Waits, "no other node takes its pod"),
            (Hazard::Drain | Hazard::LostMachine, Storage::InSync) => {
                plain(Outcome::Whole, "another machine has every write")
            }
            (Hazard::Drain, Storage::Following) => plain(Outcome::Whole, "the volume follows its pod"),
            (Hazard::Drain, Storage::Degraded) => plain(Outcome::Waits, "the second replica is not in sync"),
            (Hazard::Drain, Storage::Foreign) => plain(Outcome::Depends, "another node has to reach the storage"),
            (Hazard::Drain, _) => plain(Outcome::Waits, "the volume stays on its node"),
            _ => self.promises.iter().find(|promise| promise.hazard == hazard).cloned().unwrap_or_else(|| {
                match (hazard, self.storage) {
                    (Hazard::Delete, _) if self.is_retained => {
                        plain(Outcome::Depends, "the volume outlives its claim, but deleted files have no copy")
                    }
                    (Hazard::Delete, _) => plain(Outcome::Lost, "no backup or snapshot is known"),
                    (_, Storage::Foreign) => plain(Outcome::Depends, "the storage system has to survive"),
                    (Hazard::LostMachine, Storage::Degraded) => {
                        plain(Outcome::Lost, "the second replica is not in sync")
                    }
                    _ => plain(Outcome::Lost, "no backup in a repository is known"),
                }
            }),
        }
    }
}
