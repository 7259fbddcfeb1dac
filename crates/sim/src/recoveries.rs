//! Recoveries by an operator who takes silent servers for lost, although they are only off or cut off.
//!
//! The plan and the rules of timelines are the real ones. etcd is a model: a list of members and a log, which takes a
//! write when most members reach each other. Servers lose power, are cut off and are restored from old backups, and
//! the operator deletes Nodes. The checks are Accounted, MajorityStays and OneCluster.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

use jiff::Timestamp;
use stead_recovery::findings::{Findings, Here, Machine, Reach, WorkingServer};
use stead_recovery::plan::{Wishes, plan};
use stead_recovery::step::Step;
use stead_recovery::timeline::{Approval, Fork, Majority, RIVAL_TIMEOUT, Timeline};

use crate::rng::Rng;

const FAULT_SECONDS: u64 = 300;
const SETTLE_SECONDS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A server that starts asks nobody.
    NoAsking,
    /// A server that runs asks nobody.
    NoPolling,
    /// A server that gives way compares from the last fork only.
    LastForkOnly,
    /// Every recovery is recorded as confirmed.
    AllConfirmed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub writes: u64,
    pub forks: u64,
    pub saved: u64,
}

/// The servers of one timeline.
#[derive(Clone, Default)]
struct Side {
    timeline: Timeline,
    members: BTreeSet<usize>,
    /// The number of each write, by its revision.
    log: Vec<u64>,
    /// A restored server has no etcd that others could join.
    is_single: bool,
    /// The side that was taking writes when a script forked this one from it.
    split_from: Option<usize>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Process {
    Off,
    #[default]
    Waiting,
    Serving,
}

#[derive(Clone, Default)]
struct Server {
    process: Process,
    partition: u64,
    side: usize,
    /// How much of its side's log it has.
    revision: usize,
    rival_since: Option<u64>,
}

struct World {
    rng: Rng,
    second: u64,
    sides: Vec<Side>,
    servers: Vec<Server>,
    backup: Side,
    writes: u64,
    /// The time of each write, by its number.
    times: Vec<Timestamp>,
    saved: BTreeSet<u64>,
    sabotage: Option<Sabotage>,
}

fn address(index: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, index as u16)
}

/// Runs one seed.
///
/// # Errors
/// The invariant that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> Result<Outcome, String> {
    let mut rng = Rng::of(seed);
    let count = if rng.percent(70) { 3 } else { 5 };
    let first = Side { members: (0..count).collect(), ..Side::default() };
    let mut world = World {
        rng,
        second: 0,
        sides: vec![first.clone()],
        servers: vec![Server::default(); count],
        backup: first,
        writes: 0,
        times: Vec::new(),
        saved: BTreeSet::new(),
        sabotage,
    };
    world.run().map_err(|violation| format!("seed {seed}, second {}: {violation}", world.second))?;
    Ok(Outcome { writes: world.writes, forks: world.sides.len() as u64 - 1, saved: world.saved.len() as u64 })
}

impl World {
    fn run(&mut self) -> Result<(), String> {
        while self.second < FAULT_SECONDS {
            if self.rng.percent(15) {
                self.inject();
            }
            self.tick()?;
        }
        for server in &mut self.servers {
            server.partition = 0;
            if server.process == Process::Off {
                server.process = Process::Waiting;
            }
        }
        for _ in 0..SETTLE_SECONDS {
            self.tick()?;
        }
        let mut writing = BTreeSet::new();
        for _ in 0..2 * RIVAL_TIMEOUT.as_secs() {
            self.tick()?;
            writing.extend(self.indices().filter(|index| self.works(*index)));
        }
        // Two sides cannot find each other if each had deleted the other's Nodes before its fork.
        for &index in &writing {
            let own = &self.side(index).timeline;
            let is_rival = |other: &&usize| {
                self.servers[**other].side != self.servers[index].side && own.former_servers.contains(&address(**other))
            };
            if let Some(other) = writing.iter().find(is_rival) {
                return Err(format!("OneCluster: the servers {index} and {other} take writes on two timelines"));
            }
        }
        let mut kept = self.saved.clone();
        for server in &self.servers {
            kept.extend(&self.sides[server.side].log[..server.revision]);
        }
        match (0..self.writes).find(|write| !kept.contains(write)) {
            Some(write) => Err(format!("Accounted: write {write} is on no server and in no file")),
            None => Ok(()),
        }
    }

    fn indices(&self) -> std::ops::Range<usize> {
        0..self.servers.len()
    }

    fn side(&self, index: usize) -> &Side {
        &self.sides[self.servers[index].side]
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.servers[to].process != Process::Off && self.servers[from].partition == self.servers[to].partition
    }

    /// The members that would take a write of this server. It is empty without a quorum.
    fn quorum(&self, index: usize) -> Vec<usize> {
        let Side { members, log, .. } = self.side(index);
        let is_there =
            |other: &usize| self.reaches(index, *other) && self.servers[*other].side == self.servers[index].side;
        let present: Vec<usize> = members.iter().copied().filter(is_there).collect();
        let has_leader = present.iter().any(|other| self.servers[*other].revision == log.len());
        if present.contains(&index) && 2 * present.len() > members.len() && has_leader { present } else { Vec::new() }
    }

    fn works(&self, index: usize) -> bool {
        self.servers[index].process == Process::Serving && !self.quorum(index).is_empty()
    }

    /// The former servers of this timeline that answer as working.
    fn ask(&self, index: usize, timeline: &Timeline) -> Vec<usize> {
        let former = timeline.former_servers.iter().map(|address| usize::from(address.port()));
        former.filter(|other| *other != index && self.reaches(index, *other) && self.works(*other)).collect()
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.second as i64).unwrap_or_default()
    }

    fn last_write(&self, log: &[u64]) -> Timestamp {
        log.last().map(|write| self.times[*write as usize]).unwrap_or_default()
    }

    fn majority(&self, index: usize) -> Majority {
        if self.quorum(index).is_empty() {
            Majority::RanUntil(self.last_write(&self.side(index).log[..self.servers[index].revision]))
        } else {
            Majority::Runs
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        self.second += 1;
        for index in self.indices() {
            if self.servers[index].process != Process::Off && self.rng.percent(60) {
                self.keep_member(index)?;
                self.give_way_to_majority(index);
                self.keep_to_one_cluster(index);
                self.write(index);
            }
        }
        Ok(())
    }

    /// A list of members without this one wins, unless the own timeline prevails.
    fn keep_member(&mut self, index: usize) -> Result<(), String> {
        let has_gone_on = |other: &usize| {
            let side = self.side(*other);
            self.reaches(index, *other)
                && !side.is_single
                && !side.members.contains(&index)
                && !self.quorum(*other).is_empty()
                && !self.side(index).timeline.prevails_over(&side.timeline, self.majority(index))
        };
        if let Some(other) = self.side(index).members.iter().copied().find(has_gone_on) {
            let has_kept_running = self.works(index) && self.side(index).timeline.pauses.is_empty();
            if has_kept_running && self.side(other).split_from == Some(self.servers[index].side) {
                return Err(format!("MajorityStays: server {index} gives way to the unconfirmed recovery of {other}"));
            }
            self.join(index, self.servers[other].side);
        }
        Ok(())
    }

    fn give_way_to_majority(&mut self, index: usize) {
        let own = &self.side(index).timeline;
        let prevails = |other: &usize| {
            !self.side(*other).is_single && self.side(*other).timeline.prevails_over(own, Majority::Runs)
        };
        if self.servers[index].process == Process::Waiting
            && let Some(other) = self.ask(index, own).into_iter().find(prevails)
        {
            self.join(index, self.servers[other].side);
        }
    }

    fn keep_to_one_cluster(&mut self, index: usize) {
        let own = &self.side(index).timeline;
        let others: Vec<&Timeline> = self.ask(index, own).into_iter().map(|other| &self.side(other).timeline).collect();
        let running = self.quorum(index).into_iter().filter(|other| self.servers[*other].process == Process::Serving);
        let running: Vec<SocketAddrV4> = running.map(address).collect();
        let may_start = others.iter().all(|other| own.is_same(other)) || self.sabotage == Some(Sabotage::NoAsking);
        let has_rival = others.iter().any(|other| own.stands_by_for(other, &running));
        let has_quorum = !self.quorum(index).is_empty();
        let last_write = self.last_write(&self.side(index).log);
        let now = self.now();
        let server = &mut self.servers[index];
        if server.process == Process::Waiting {
            server.rival_since = None;
            if may_start && has_quorum {
                server.process = Process::Serving;
                self.sides[server.side].timeline.note_start(last_write, now);
            }
        } else if !has_rival || self.sabotage == Some(Sabotage::NoPolling) {
            server.rival_since = None;
        } else if self.second >= *server.rival_since.get_or_insert(self.second) + RIVAL_TIMEOUT.as_secs() {
            server.process = Process::Waiting;
        }
    }

    fn write(&mut self, index: usize) {
        if !self.works(index) {
            return;
        }
        let members = self.quorum(index);
        self.times.push(self.now());
        let log = &mut self.sides[self.servers[index].side].log;
        log.push(self.writes);
        self.writes += 1;
        for member in members {
            self.servers[member].revision = log.len();
        }
    }

    fn join(&mut self, index: usize, side: usize) {
        let server = &mut self.servers[index];
        let old = &self.sides[server.side];
        let new = &self.sides[side];
        let mut divergence = old.timeline.divergence(&new.timeline);
        if self.sabotage == Some(Sabotage::LastForkOnly) {
            divergence = new.timeline.forks.last().map(|fork| fork.revision);
        }
        if let Some(revision) = divergence {
            self.saved.extend(old.log[..server.revision].iter().skip(revision as usize));
        }
        *server = Server { side, revision: new.log.len(), partition: server.partition, ..Server::default() };
        self.sides[side].members.insert(index);
    }

    fn fork(&mut self, index: usize, mut side: Side, mut approval: Approval) {
        let old = self.servers[index].side;
        let is_running = self.indices().any(|other| self.servers[other].side == old && self.works(other));
        side.split_from = (is_running && approval == Approval::Unconfirmed).then_some(old);
        if self.sabotage == Some(Sabotage::AllConfirmed) {
            approval = Approval::Confirmed;
        }
        let fork = Fork { time: self.now(), id: self.rng.word() as u32, revision: side.log.len() as u64, approval };
        let former_servers = std::mem::take(&mut side.members).into_iter().map(address).collect();
        side.timeline.extend(&Timeline { forks: vec![fork], former_servers, ..Timeline::default() });
        if self.ask(index, &side.timeline).is_empty() {
            self.sides.push(side);
            self.join(index, self.sides.len() - 1);
        }
    }

    fn inject(&mut self) {
        let index = self.rng.below(self.servers.len() as u64) as usize;
        match self.rng.below(10) {
            0 | 1 => self.servers[index].process = Process::Off,
            2 | 3 => self.servers[index].process = Process::Waiting,
            4 | 5 => self.servers[index].partition = self.rng.below(2),
            6 if self.works(index) => self.backup = self.side(index).clone(),
            7 => {
                let is_single = self.rng.percent(50);
                self.fork(index, Side { is_single, ..self.backup.clone() }, Approval::Confirmed);
            }
            _ => self.recover(index),
        }
    }

    fn look(&self, index: usize) -> Findings {
        let side = self.side(index);
        let mut found = Findings { is_ha: !side.is_single, ..Findings::default() };
        let mut working = self.ask(index, &side.timeline);
        for &member in &side.members {
            let is_own = member == index;
            let reach = if is_own || self.reaches(index, member) { Reach::Answers } else { Reach::Silent };
            found.machines.push(Machine {
                name: member.to_string(),
                is_server: true,
                is_own,
                reach,
                ..Machine::default()
            });
            if !is_own && reach == Reach::Answers && self.works(member) {
                working.push(member);
            }
        }
        let rival = working.iter().find(|other| !side.timeline.is_same(&self.side(**other).timeline));
        found.here = match self.servers[index].process {
            _ if self.works(index) => Here::Works,
            _ if rival.is_some() => Here::Split,
            Process::Off => Here::Stopped,
            Process::Waiting | Process::Serving => Here::NoQuorum,
        };
        let describe =
            |other: &usize| WorkingServer { address: address(*other), can_be_joined: !self.side(*other).is_single };
        found.working_server = rival.or(working.first()).map(describe);
        found
    }

    fn recover(&mut self, index: usize) {
        for step in plan(&self.look(index), &Wishes::default()).steps {
            match step {
                Step::Start => self.servers[index].process = Process::Waiting,
                Step::Rejoin(other) => self.join(index, self.servers[usize::from(other.port())].side),
                Step::GoOnAlone => {
                    let mut side = self.side(index).clone();
                    side.log.truncate(self.servers[index].revision);
                    let approval = if self.rng.percent(50) { Approval::Confirmed } else { Approval::Unconfirmed };
                    return self.fork(index, side, approval);
                }
                Step::GiveUp { node, .. } => {
                    self.sides[self.servers[index].side].members.retain(|member| member.to_string() != node);
                }
                other => unreachable!("the findings have no backup and no volume for {other:?}"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_fork_and_save_writes() {
        let outcomes: Vec<Outcome> = (0..200).map(|seed| run(seed, None).unwrap()).collect();
        assert!(outcomes.iter().any(|one| one.forks > 1 && one.saved > 0), "{outcomes:?}");
    }

    #[test]
    fn each_sabotage_is_caught() {
        for (sabotage, invariant) in [
            (Sabotage::NoAsking, "OneCluster"),
            (Sabotage::NoPolling, "OneCluster"),
            (Sabotage::LastForkOnly, "Accounted"),
            (Sabotage::AllConfirmed, "MajorityStays"),
        ] {
            let mut failures = (0..500).filter_map(|seed| run(seed, Some(sabotage)).err());
            assert!(failures.any(|failure| failure.contains(invariant)), "{sabotage:?} does not break {invariant}");
        }
    }
}
