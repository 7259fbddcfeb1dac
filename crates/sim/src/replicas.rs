//! One replicated volume on three machines: the real decisions of nodes and controller, against a model of DRBD 8.4.
//!
//! Machines lose power, links are cut, processes restart, disks are replaced, and nodes drain. A node decides on a
//! record that may be old, acts later, and its reports arrive late or without an answer. The invariants:
//! - **NoLostWrite**: a pod starts only on data with every acknowledged write.
//! - **OnePrimary**: at most one machine is a primary that a pod writes to.

mod drbd;

use std::collections::BTreeSet;

use stead_kinds::persistentvolume::replicas::{PeerState, Replicas, Report, Surroundings};
use stead_node::replica::{Act, Device, Step, next};

use self::drbd::{Drbd, MACHINES};
use crate::rng::Rng;

const NAMES: [&str; MACHINES] = ["a", "b", "c"];
const STEPS_WITH_FAULTS: u64 = 6000;
const RECOVERY_STEPS: u64 = 3000;

/// A defect, to show that the checks find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A frozen primary goes on without asking the server.
    ResumeUnrecorded,
    /// The server takes a report although the record has changed since.
    NoConditions,
    /// A silent machine counts as fenced while its pod still runs.
    NoFence,
    /// A peer leaves writes in its disk's cache, as DRBD does by itself.
    PeerCaches,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    pub writes: u64,
    pub terms: u64,
}

#[derive(Clone, Default)]
struct Node {
    /// The place in the history of the record that it sees.
    seen: usize,
    decided: Option<(usize, Step)>,
    is_cut_from_server: bool,
    is_cordoned: bool,
    has_container: bool,
}

struct World {
    rng: Rng,
    sabotage: Option<Sabotage>,
    drbd: Drbd,
    nodes: [Node; MACHINES],
    history: Vec<Replicas>,
    late_reports: Vec<(usize, usize, Report)>,
    /// The node of the pod's object.
    pod: Option<usize>,
    acknowledged: BTreeSet<u64>,
}

fn number(name: &str) -> Option<usize> {
    NAMES.iter().position(|known| *known == name)
}

/// Runs one seed.
///
/// # Errors
/// The invariant that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Outcome, String> {
    let (drbd, nodes, late_reports, acknowledged) = Default::default();
    let history = vec![Replicas { primary: NAMES[0].into(), ..Replicas::default() }];
    let mut world = World { rng: Rng::of(seed), sabotage, drbd, nodes, history, late_reports, pod: None, acknowledged };
    let calm = [15, 60, 200][world.rng.below(3) as usize];
    for step in 0..STEPS_WITH_FAULTS + RECOVERY_STEPS {
        if step == STEPS_WITH_FAULTS {
            (0..MACHINES).for_each(|machine| world.heal(machine));
        } else if step < STEPS_WITH_FAULTS && world.rng.below(calm) == 0 {
            world.inject();
        }
        world.step(step).map_err(|violation| format!("seed {seed}, step {step}: {violation}"))?;
    }
    let record = world.record();
    if !record.is_in_sync() || !record.retired.is_empty() || world.acknowledged.last() < Some(&STEPS_WITH_FAULTS) {
        return Err(format!("seed {seed}: Stable: {record:?}\n{:?}", [0, 1, 2].map(|machine| world.device(machine))));
    }
    Ok(Outcome { writes: world.acknowledged.len() as u64, terms: record.term })
}

impl World {
    fn record(&self) -> &Replicas {
        &self.history[self.history.len() - 1]
    }

    fn device(&self, machine: usize) -> Device {
        let mut device = self.drbd.device(machine);
        device.has_containers = self.nodes[machine].has_container;
        device.is_write_through |= self.sabotage == Some(Sabotage::PeerCaches) && !device.is_primary;
        device
    }

    fn is_ready(&self, machine: usize) -> bool {
        !self.drbd.is_off(machine) && !self.nodes[machine].is_cut_from_server
    }

    fn is_fenced(&self, machine: usize) -> bool {
        !self.is_ready(machine) && (!self.nodes[machine].has_container || self.sabotage == Some(Sabotage::NoFence))
    }

    fn heal(&mut self, machine: usize) {
        self.drbd.heal(machine);
        (self.nodes[machine].is_cut_from_server, self.nodes[machine].is_cordoned) = (false, false);
    }

    fn inject(&mut self) {
        let machine = self.rng.below(MACHINES as u64) as usize;
        let fault = self.rng.below(17);
        // Nothing can help if the only replica with all writes is destroyed.
        let has_spare = self.record().is_in_sync()
            && self.record().handover.is_none()
            && self.late_reports.is_empty()
            && self.drbd.are_two_in_sync();
        let is_idle = self.nodes.iter().all(|node| node.decided.is_none());
        let node = &mut self.nodes[machine];
        match fault {
            0 | 1 => self.power_off(machine, fault == 1 && has_spare && is_idle),
            2 => self.drbd.cut(machine),
            3 => node.is_cut_from_server = true,
            4 => {
                node.is_cut_from_server = true;
                self.drbd.cut(machine);
            }
            5 => node.decided = None,
            6 => node.is_cordoned = true,
            // The whole site loses power, and one machine does not boot for now.
            7 => {
                (0..MACHINES).for_each(|each| self.power_off(each, false));
                (0..MACHINES).filter(|other| *other != machine).for_each(|other| self.heal(other));
            }
            _ => self.heal(machine),
        }
    }

    fn power_off(&mut self, machine: usize, loses_disk: bool) {
        self.nodes[machine].decided = None;
        self.nodes[machine].has_container = false;
        self.drbd.power_off(machine, loses_disk);
    }

    fn step(&mut self, step: u64) -> Result<(), String> {
        let machine = self.rng.below(MACHINES as u64) as usize;
        match self.rng.below(12) {
            0 | 1 => self.drbd.tick(machine),
            2 => self.steer(),
            3 => self.run_pod(machine)?,
            4 if self.nodes[machine].has_container => self.drbd.write(machine, step),
            5 if !self.late_reports.is_empty() && self.rng.percent(20) => {
                let (node, seen, report) = self.late_reports.remove(0);
                self.commit(node, seen, report);
            }
            6 | 7 if self.is_ready(machine) => self.nodes[machine].seen = self.history.len() - 1,
            8.. if !self.drbd.is_off(machine) => self.tend(machine, step < STEPS_WITH_FAULTS),
            _ => {}
        }
        for machine in 0..MACHINES {
            self.acknowledged
                .extend(self.drbd.take_completed(machine).into_iter().filter(|_| self.nodes[machine].has_container));
        }
        match (0..MACHINES)
            .filter(|machine| self.nodes[*machine].has_container && self.drbd.device(*machine).is_primary)
            .count()
        {
            0 | 1 => Ok(()),
            _ => Err("OnePrimary: pods write on two machines".into()),
        }
    }

    fn run_pod(&mut self, machine: usize) -> Result<(), String> {
        let is_open = |record: &Replicas| record.takes_pods() && record.primary == NAMES[machine];
        let (node, is_here, is_ready) = (&self.nodes[machine], self.pod == Some(machine), self.is_ready(machine));
        let has_to_leave = node.is_cordoned || self.record().primary != NAMES[machine];
        if is_here && (self.is_fenced(machine) || is_ready && has_to_leave && !node.has_container) {
            self.pod = None;
        } else if self.pod.is_none() && is_ready && !node.is_cordoned && is_open(self.record()) {
            self.pod = Some(machine);
        } else if node.has_container {
            // The fence takes its time.
            self.nodes[machine].has_container = if is_ready { is_here && !has_to_leave } else { self.rng.percent(90) };
        } else if is_here && is_ready && is_open(&self.history[node.seen]) && self.drbd.device(machine).is_mounted {
            self.nodes[machine].has_container = true;
            if let Some(lost) = self.acknowledged.difference(self.drbd.data(machine)).next() {
                return Err(format!("NoLostWrite: the pod starts on {} without write {lost}", NAMES[machine]));
            }
        }
        Ok(())
    }

    fn steer(&mut self) {
        let (is_lost_for_long, record) = (self.rng.percent(5), self.record());
        let (primary, peer) = (number(&record.primary).unwrap_or(0), record.peer.as_deref().and_then(number));
        let is_peer_ready = peer.is_some_and(|peer| self.is_ready(peer));
        let spare = (0..MACHINES).find(|machine| self.is_ready(*machine) && !record.is_member(NAMES[*machine]));
        let next = record.steer(&Surroundings {
            has_pods: self.pod == Some(primary),
            is_primary_fenced: self.is_fenced(primary),
            is_peer_ready,
            is_peer_wanted: self.nodes[primary].is_cordoned && peer.is_some_and(|peer| !self.nodes[peer].is_cordoned),
            new_peer: spare
                .filter(|_| peer.is_none() || !is_peer_ready && is_lost_for_long)
                .map(|machine| NAMES[machine].into()),
        });
        if next != *record {
            self.history.push(next);
        }
    }

    fn commit(&mut self, machine: usize, seen: usize, report: Report) -> bool {
        let holds = seen + 1 == self.history.len() || self.sabotage == Some(Sabotage::NoConditions);
        let next = self.record().after(NAMES[machine], report).filter(|_| holds);
        next.map(|next| self.history.push(next)).is_some()
    }

    fn tend(&mut self, machine: usize, has_faults: bool) {
        let Some((seen, step)) = self.nodes[machine].decided.take() else {
            let seen = self.nodes[machine].seen;
            let step = self.history[seen]
                .involves(NAMES[machine])
                .then(|| next(&self.history[seen], NAMES[machine], &self.device(machine)));
            self.nodes[machine].decided = step.filter(|step| *step != Step::Rest).map(|step| (seen, step));
            return;
        };
        let (report, then) = match step {
            Step::ActAlone(Act::Resume) if self.sabotage == Some(Sabotage::ResumeUnrecorded) => {
                return self.act(machine, seen, Act::Resume);
            }
            Step::Act(act) => return self.act(machine, seen, act),
            Step::ActAlone(act) => (Report::Peer(PeerState::Outdated), Some((seen, Step::Act(act)))),
            Step::Report(report) => (report, None),
            Step::Rest | Step::Refuse(_) => return,
        };
        if self.is_ready(machine) && has_faults && self.rng.percent(15) {
            self.late_reports.push((machine, seen, report));
        } else if self.is_ready(machine) && self.commit(machine, seen, report) {
            self.nodes[machine].decided = then;
        }
    }

    fn act(&mut self, machine: usize, seen: usize, act: Act) {
        let (record, has_container) = (&self.history[seen], self.nodes[machine].has_container);
        let peer = record
            .peer
            .iter()
            .chain([&record.primary])
            .find(|name| *name != NAMES[machine])
            .and_then(|name| number(name));
        // The secret of a connection comes from the server. A file system in use cannot be unmounted.
        if act == Act::Connect && (!self.is_ready(machine) || record.term != self.record().term)
            || act == Act::Unmount && has_container
        {
            return;
        }
        self.drbd.perform(machine, act, record, peer);
        self.nodes[machine].has_container &= act != Act::Stop;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_acknowledged_write_is_lost() {
        let outcomes: Vec<Outcome> =
            (0..100).map(|seed| run(seed, None).unwrap_or_else(|why| panic!("{why}"))).collect();
        assert!(outcomes.iter().map(|outcome| outcome.terms).sum::<u64>() > 200, "too few failovers: {outcomes:?}");
    }

    #[test]
    fn each_sabotage_is_found() {
        use Sabotage::*;
        for (sabotage, invariant) in [
            (ResumeUnrecorded, "NoLostWrite"),
            (NoConditions, "NoLostWrite"),
            (NoFence, "OnePrimary"),
            (PeerCaches, "NoLostWrite"),
        ] {
            assert!(
                (0..5000).any(|seed| run(seed, Some(sabotage)).is_err_and(|why| why.contains(invariant))),
                "{sabotage:?}"
            );
        }
    }
}
