//! Chooses the steps that lose least.
//!
//! Guarantees: no step begins a timeline while another server takes writes. A machine that answers is never given up,
//! and one that is on only if the user names it. Only a volume that no remaining machine has is restored (Intact), and
//! with it the other claims of its pod, whose files are kept.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::findings::{Findings, Here, Machine, Orphan, Reach, Saved, Volume, VolumeKind};
use crate::step::{Step, VolumeRestore};

const NAME_A_BACKUP: &str = "name a repository or an archive with --from";

/// The flags of the command.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
    /// Without it, the machines that do not answer count as lost.
    pub lost: Option<Vec<String>>,
    pub onto: Option<String>,
    pub snapshot: Option<Saved>,
    /// Whether an earlier run has printed these flags, so that no name in them is mistyped.
    pub are_from_plan: bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What needs no step, or has another way.
    pub remarks: Vec<String>,
    /// What stays broken after the steps, with what to do about it.
    pub obstacles: Vec<String>,
}

struct Planner<'a> {
    found: &'a Findings,
    wishes: &'a Wishes,
    plan: Plan,
    /// The node that gets the volumes of each lost one. They stay together, because a pod may have several.
    heirs: BTreeMap<&'a str, &'a str>,
}

pub fn plan(found: &Findings, wishes: &Wishes) -> Plan {
    let mut planner = Planner { found, wishes, plan: Plan::default(), heirs: BTreeMap::new() };
    match planner.check_wishes().and_then(|()| planner.step_for_server()) {
        Err(obstacle) => planner.plan.obstacles.push(obstacle),
        Ok(step) => {
            let keeps_objects = matches!(step, None | Some(Step::GoOnAlone));
            planner.plan.steps.extend(step);
            if keeps_objects {
                planner.give_up_machines();
                for volume in &found.volumes {
                    planner.bring_back(volume);
                }
            }
        }
    }
    planner.plan.remarks.extend_from_slice(&found.remarks);
    planner.plan
}

impl Wishes {
    pub fn counts_as_lost(&self, machine: &Machine) -> bool {
        match &self.lost {
            _ if machine.is_own || machine.reach == Reach::Answers => false,
            Some(names) => names.contains(&machine.name),
            None => machine.reach == Reach::Silent,
        }
    }
}

impl<'a> Planner<'a> {
    fn machine(&self, name: &str) -> Option<&'a Machine> {
        self.found.machines.iter().find(|machine| machine.name == name)
    }

    fn is_gone(&self, name: &str) -> bool {
        self.machine(name).is_none_or(|machine| self.wishes.counts_as_lost(machine))
    }

    fn check_wishes(&self) -> Result<(), String> {
        for name in self.wishes.lost.iter().flatten() {
            match self.machine(name) {
                Some(machine) if machine.reach == Reach::Answers => {
                    return Err(format!(
                        "node {name} answers, so it is not lost; `stead leave` there takes it out, but if its machine has \
                         joined again under another name, only run `kubectl delete node {name}`"
                    ));
                }
                Some(_) => {}
                // An interrupted run may have deleted it, or the objects are not known yet.
                None if self.found.volumes.iter().any(|volume| volume.node == *name) => {}
                None if self.found.machines.is_empty() || self.wishes.are_from_plan => {}
                None => {
                    let nodes = Vec::from_iter(self.found.machines.iter().map(|machine| machine.name.as_str()));
                    return Err(format!(
                        "--lost names {name}, which is no node, or is given up already; the nodes are {}. \
                         `stead token create --print-join-command` lets a new machine join",
                        nodes.join(", ")
                    ));
                }
            }
        }
        if let Some(onto) = &self.wishes.onto
            && !self.found.volumes.is_empty()
            && self.machine(onto).is_none_or(|machine| machine.reach != Reach::Answers)
        {
            return Err(format!("--onto names {onto}, which is no node that answers"));
        }
        Ok(())
    }

    fn other_servers(&self) -> impl Iterator<Item = &'a Machine> + use<'a> {
        self.found.machines.iter().filter(|machine| machine.is_server && !machine.is_own)
    }

    /// The other servers that are on and may have newer objects.
    fn remaining_servers(&self) -> Vec<&'a str> {
        let remains = |server: &&Machine| server.reach != Reach::Silent && !self.wishes.counts_as_lost(server);
        self.other_servers().filter(remains).map(|server| server.name.as_str()).collect()
    }

    fn step_for_server(&mut self) -> Result<Option<Step>, String> {
        let found = self.found;
        if let Some(snapshot) = &self.wishes.snapshot {
            return match &found.working_server {
                None => Ok(Some(Step::RestoreSnapshot(snapshot.clone()))),
                Some(server) => Err(format!(
                    "etcd has a quorum at {}; to go back to a snapshot, run `stead down` on the other servers first",
                    server.address.ip()
                )),
            };
        }
        let step = match (&found.here, &found.working_server) {
            (Here::Works, _) => return Ok(None),
            (Here::Node, _) => {
                return Err("run `stead recover` on a server; if all are lost, on an empty machine with --from".into());
            }
            (Here::Stopped, Some(_)) => Step::Start,
            (Here::Empty, Some(server)) => {
                let own = found.machines.iter().find(|machine| machine.is_own);
                let lost = own.map(|machine| format!(" --lost {}", machine.name)).unwrap_or_default();
                let from = found.backup.as_ref().map(|saved| format!(" --from {}", saved.place)).unwrap_or_default();
                return Err(format!(
                    "the cluster still runs at {}; run `stead recover{lost}{from}` there, which prints how to join it",
                    server.address.ip()
                ));
            }
            (Here::NoQuorum, Some(server)) => {
                let server = server.address.ip();
                return Err(format!("etcd has a quorum at {server}; is its TCP port 12379 open to this machine?"));
            }
            (_, Some(server)) if server.can_be_joined => Step::Rejoin(server.address),
            (_, Some(server)) => {
                return Err(format!(
                    "this server cannot join the one at {}, which runs no etcd or knows another server of this name. \
                     Both keep their data: `stead down` the one that you do not want, and run `stead join` on its \
                     machine, which keeps its volumes",
                    server.address.ip()
                ));
            }
            (Here::DamagedStore(losses), None) => {
                let other_way = "to take all objects from a backup instead, run `stead restore BACKUP --keep-volumes`";
                self.plan.remarks.push(other_way.into());
                Step::RepairStore { losses: losses.clone() }
            }
            (Here::Empty | Here::NoObjects(_), None) => self.step_without_objects()?,
            (Here::Stopped | Here::NoQuorum | Here::Split, None) => self.step_towards_quorum()?,
        };
        Ok(Some(step))
    }

    fn step_towards_quorum(&self) -> Result<Step, String> {
        let remaining = self.remaining_servers();
        let can_have_quorum = 2 * (remaining.len() + 1) > self.other_servers().count() + 1;
        if self.found.is_ha && !can_have_quorum {
            Ok(Step::GoOnAlone)
        } else if self.found.here == Here::Stopped {
            Ok(Step::Start)
        } else if !self.found.is_ha || remaining.is_empty() {
            Err("the store takes no writes, and `stead status` says why; docs/etcd.md covers an etcd of yours".into())
        } else {
            Err(format!(
                "enough servers are on for a quorum: run `stead up` on {}, or add --lost {} if the disk is gone",
                remaining.join(" and "),
                self.other_servers().map(|server| server.name.as_str()).collect::<Vec<_>>().join(",")
            ))
        }
    }

    fn step_without_objects(&mut self) -> Result<Step, String> {
        let Findings { here, machines, snapshot, backup, .. } = self.found;
        if let Some(server) = self.remaining_servers().first() {
            let absent = machines.iter().filter(|machine| !machine.is_own && machine.reach != Reach::Answers);
            return Err(format!(
                "server {server} is on and may have newer objects: run `stead recover` there, or add --lost {} if the \
                 disk is gone",
                absent.map(|machine| machine.name.as_str()).collect::<Vec<_>>().join(",")
            ));
        }
        if let Some(snapshot) = snapshot
            && backup.as_ref().is_none_or(|backup| backup.time <= snapshot.time)
        {
            return Ok(Step::RestoreSnapshot(snapshot.clone()));
        }
        let applications = self.found.applications.clone();
        let Some(backup) = backup.clone() else {
            if applications.is_empty() {
                return Err(format!("no backup of the cluster was found; {NAME_A_BACKUP}"));
            }
            return Ok(Step::RebuildSite { applications });
        };
        if *here != Here::Empty {
            return Ok(Step::RestoreObjects(backup));
        }
        let are_all_lost = machines.iter().all(|machine| machine.is_own || self.wishes.counts_as_lost(machine));
        if !are_all_lost && !machines.iter().any(|machine| machine.is_own && machine.is_server) {
            self.plan.remarks.push(
                "this machine has no server's address, so run `stead reconnect` with its own on each node".into(),
            );
        }
        if !are_all_lost {
            let remark = "only the server's volumes go back to a backup in this step; the other machines keep theirs, and a \
                          second plan follows for those that are lost";
            self.plan.remarks.push(remark.into());
        }
        // An archive has the volumes of one machine only.
        Ok(Step::RestoreSite { are_machines_lost: are_all_lost && backup.id.is_some(), backup, applications })
    }

    fn give_up_machines(&mut self) {
        for machine in &self.found.machines {
            let name = &machine.name;
            if self.wishes.counts_as_lost(machine) {
                self.plan.steps.push(Step::GiveUp { node: name.clone(), is_server: machine.is_server });
            } else if machine.reach != Reach::Answers {
                let way = format!("run `stead up` on it, or `stead recover --lost {name}` here if its disk is gone");
                self.plan.remarks.push(format!("node {name} is kept: {way}"));
            }
        }
    }

    fn bring_back(&mut self, volume: &'a Volume) {
        let Volume { name, claim, node, .. } = volume;
        if !volume.is_missing && !self.is_gone(node) {
            if volume.is_claim_deleted {
                let way = "`stead status` says how to keep its data";
                self.plan.remarks.push(format!("claim {claim} is being deleted, and goes with its pod; {way}"));
            }
            return;
        }
        let (namespace, claim_name) = claim.split_once('/').unwrap_or_default();
        if volume.is_claim_deleted {
            self.plan.remarks.push(format!(
                "claim {claim} is being deleted, so no backup is restored into it, and its volume goes with its pod \
                 unless it has the policy Retain. After that, `stead restore pvc/{claim_name} -n {namespace}` looks \
                 for a backup"
            ));
        }
        if let Some(other) = &volume.moved_to {
            let remark =
                format!("claim {claim} has moved to node {other} since the backup, and goes on with its data there");
            return self.plan.remarks.push(remark);
        }
        let way_to_backup = if volume.is_claim_deleted { "" } else { "; move that directory away to get the backup" };
        if let Some(Orphan { node, directory }) = &volume.orphan {
            let other_way = match volume.backup.as_ref().and_then(|backup| backup.id.as_ref()) {
                Some(id) if !volume.is_claim_deleted => {
                    format!("; add --backup {id} to `stead recover` to get the backup")
                }
                _ => way_to_backup.into(),
            };
            return self.plan.obstacles.push(format!(
                "claim {claim} has other data on node {node}, which may be newer than any backup: \
                 `stead volume adopt {directory} --node {node}` uses it{other_way}"
            ));
        }
        let get_it_back = if self.is_gone(node) {
            format!("bring node {node} back with its disk")
        } else {
            format!("put its directory back on node {node}")
        };
        let obstacle = match (&volume.kind, &volume.copy_on, &volume.backup) {
            (VolumeKind::Replicated { peer: Some(peer), is_in_sync }, ..) if !self.is_gone(peer) => {
                if *is_in_sync {
                    return self.plan.remarks.push(format!("claim {claim} fails over to {peer}, with all its writes"));
                }
                format!(
                    "has only an outdated replica: `stead volume promote {claim_name} -n {namespace} --node {peer}`"
                )
            }
            (VolumeKind::Replicated { .. } | VolumeKind::Static, ..) => format!(
                "is static or has lost both replicas: delete its workload with --cascade=orphan, then its pod, the claim \
                 and volume {name}, and run `stead restore BACKUP -n {namespace}`"
            ),
            // If the claim outlasts its Node, the policy has found no source.
            (VolumeKind::Replaced(policy), ..) if self.machine(node).is_some() && !volume.is_missing => {
                let remark = format!("claim {claim} is left to its set's policy {policy}; run this again if it waits");
                return self.plan.remarks.push(remark);
            }
            (_, Some(other), _) => format!(
                "has a copy of unknown age on node {other}: `stead volume adopt {name} --node {other}` uses \
                 it{way_to_backup}"
            ),
            _ if volume.is_claim_deleted => return,
            (_, None, None) if !self.found.unreadable.is_empty() => format!(
                "is in no backup that could be read, so its pods wait: mount or repair {} and run this again, \
                 {get_it_back}, or {NAME_A_BACKUP}",
                self.found.unreadable.join(" and ")
            ),
            (_, None, None) => format!(
                "is in no backup that was found in a repository or an archive, so its pods wait: {get_it_back}, {NAME_A_BACKUP}, \
                 or delete the claim and its pod to start EMPTY"
            ),
            (_, None, Some(backup)) => match self.heir_of(node, backup) {
                None => "has no node to go to: name one that answers with --onto, for an archive this one".into(),
                Some(onto) => {
                    self.remark_on_disk(volume, onto);
                    return self.plan.steps.push(Step::RestoreVolume(VolumeRestore {
                        volume: name.clone(),
                        claim: claim.clone(),
                        from: node.clone(),
                        onto: onto.into(),
                        backup: backup.clone(),
                        along: volume.along.clone(),
                    }));
                }
            },
        };
        self.plan.obstacles.push(format!("claim {claim} {obstacle}"));
    }

    /// This is no obstacle, because a node reports a disk only some seconds after it was added.
    fn remark_on_disk(&mut self, volume: &Volume, onto: &str) {
        let Some(disk) = &volume.disk else { return };
        let remark = format!(
            "node {onto} has no usable disk {disk}, and restores onto that fail until it has: on that machine, \
             `stead disk list` says what is wrong with it, and `stead disk add {disk} DIRECTORY` adds one"
        );
        let has_disk = self.machine(onto).is_some_and(|machine| machine.disks.contains(disk));
        if !has_disk && !self.plan.remarks.contains(&remark) {
            self.plan.remarks.push(remark);
        }
    }

    fn heir_of(&mut self, lost: &'a str, backup: &Saved) -> Option<&'a str> {
        let is_able = |machine: &&Machine| {
            machine.reach == Reach::Answers
                && (machine.is_own || backup.id.is_some())
                && self.wishes.onto.as_ref().is_none_or(|onto| *onto == machine.name)
        };
        let home = |node: &'a str| self.heirs.get(node).copied().unwrap_or(node);
        let rank = |machine: &&Machine| {
            let volumes = self.found.volumes.iter().filter(|volume| home(&volume.node) == machine.name).count();
            let mut needed =
                self.found.volumes.iter().filter(|volume| volume.node == lost).flat_map(|volume| &volume.disk);
            let lacks_disk = needed.any(|disk| !machine.disks.contains(disk));
            (machine.name != home(lost), lacks_disk, !machine.is_schedulable, volumes)
        };
        let heir = self.found.machines.iter().filter(is_able).min_by_key(rank)?;
        self.heirs.insert(lost, &heir.name);
        Some(&heir.name)
    }
}
