//! A model of the machine's side of a session, by the contract in `stead_transfer::protocol`.

use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;

use jiff::Timestamp;
use stead_control::names::VOLUME;
use stead_json::Value;
use stead_kinds::persistentvolume::directory::DIRECTORY_MADE;
use stead_kinds::stead::drill::DrillResult;
use stead_node::volume_store::VolumeStore;
use stead_transfer::job::SessionId;
use stead_transfer::limits::{CLOSED_COPY_TIMEOUT, FROZEN_MAX, GATES_CLOSED_MAX};
use stead_transfer::manifest::{self, Gap, Volume};
use stead_transfer::protocol::{Answer, Drilled, MemberCopy, Order, Selection};
use stead_transfer::{Failure, FailureKind, Result};

use super::machine::{Data, Machine};
use super::runner::SILENCE_MAX;
use super::{Sabotage, World};

const GATE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub job: u64,
    pub id: SessionId,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pause {
    #[default]
    Running,
    Settled,
    GatesClosed,
    Frozen,
}

#[derive(Default)]
pub struct Session {
    pub is_closed_by_server: bool,
    pub pause: Pause,
    pub paused_since: Timestamp,
    /// The copies by the name of their source.
    pub copies: BTreeMap<String, Data>,
    /// The data of a move on its way through the server.
    pub stream: BTreeMap<String, Data>,
    pub reserved_move: Option<String>,
    members: Vec<MemberCopy>,
    listed: Vec<Volume>,
    closed_since: BTreeMap<String, Timestamp>,
}

pub fn refused(error: std::io::Error) -> Failure {
    FailureKind::Refused.because(error.to_string())
}

fn busy(error: std::io::Error) -> Failure {
    FailureKind::Busy.because(error.to_string())
}

impl Machine {
    pub fn read(&self, name: &str) -> Result<Data> {
        self.directories().get(name).cloned().ok_or_else(|| FailureKind::Refused.because(format!("{name} is missing")))
    }

    /// The entry of a volume in this machine's part of a cluster backup.
    fn list(&self, volume: &Value) -> Option<Volume> {
        let name = volume["metadata"]["name"].as_str()?;
        let mut entry = Volume { name: name.into(), of: manifest::user_of(volume), ..Volume::default() };
        if !volume["spec"]["hostPath"]["path"].as_str()?.starts_with(&format!("/{}/", self.node.name)) {
            entry.leave_out(Gap::Elsewhere, "it is on another machine");
        } else if self.directories().contains_key(name) {
            entry.member = Some(manifest::member(&self.node.name, name));
            entry.files = 1;
        } else if volume["metadata"]["annotations"][DIRECTORY_MADE] == "true" {
            entry.leave_out(Gap::Unreadable, "it is missing");
        } else {
            return None;
        }
        Some(entry)
    }
}

impl Session {
    fn copy(&mut self, machine: &mut Machine, selection: &Selection, now: Timestamp) -> Result<()> {
        self.pause = Pause::Running;
        self.copies.clear();
        match selection {
            Selection::Snapshots(members) => {
                for member in members {
                    machine.disk().remove(&member.to).map_err(refused)?;
                    self.copies.insert(member.from.clone(), machine.read(&member.from)?);
                    machine.disk().require_open(&member.from).map_err(busy)?;
                }
            }
            Selection::All { objects, .. } => {
                let volumes = objects.iter().filter(|(kind, _)| kind == VOLUME);
                self.listed = volumes.filter_map(|(_, volume)| machine.list(volume)).collect();
                self.leave_out_closed(machine, now)?;
                for volume in self.listed.iter().filter(|volume| volume.member.is_some()) {
                    self.copies.insert(volume.name.clone(), machine.read(&volume.name)?);
                }
            }
        }
        Ok(())
    }

    fn leave_out_closed(&mut self, machine: &mut Machine, now: Timestamp) -> Result<()> {
        let mut outcome = Ok(());
        for volume in self.listed.iter_mut().filter(|volume| volume.member.is_some()) {
            let Err(error) = machine.disk().require_open(&volume.name) else { continue };
            volume.leave_out(Gap::Unreadable, &error.to_string());
            if now < *self.closed_since.entry(volume.name.clone()).or_insert(now) + CLOSED_COPY_TIMEOUT {
                outcome = Err(busy(error));
            }
        }
        outcome
    }

    fn advance(&mut self, from: Pause, to: Pause, now: Timestamp) -> Result<()> {
        if std::mem::take(&mut self.pause) != from {
            return Err(FailureKind::Busy.because("the pause has timed out"));
        }
        self.pause = to;
        self.paused_since = now;
        Ok(())
    }
}

impl World {
    pub(super) fn expire_sessions(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        match machine.cut_since {
            Some(since) if self.now >= since + SILENCE_MAX => machine.sessions.clear(),
            Some(_) => {}
            None => machine.sessions.retain(|_, session| !session.is_closed_by_server),
        }
        for session in machine.sessions.values_mut().filter(|session| session.pause >= Pause::GatesClosed) {
            let timeout = if session.pause == Pause::Frozen { FROZEN_MAX } else { GATES_CLOSED_MAX };
            if self.now >= session.paused_since + timeout && self.sabotage != Some(Sabotage::NoPauseTimeout) {
                session.pause = Pause::Running;
            }
        }
    }

    /// The session is not among those of its machine meanwhile.
    pub(super) fn obey(
        &mut self,
        index: usize,
        session: &mut Session,
        order: &Order,
        waited: Duration,
    ) -> Poll<Result<Answer>> {
        let machine = &mut self.machines[index];
        match order {
            Order::Move(order) => return self.obey_move(index, session, order, waited),
            // They change no data that the model has.
            Order::Preload { .. } | Order::LookAtFiles => {}
            Order::Copy(selection) => session.copy(machine, selection, self.now)?,
            Order::CloseGates => {
                let is_busy = session.copies.keys().any(|volume| machine.is_starting_on(volume))
                    || machine.sessions.values().any(|other| other.pause >= Pause::GatesClosed);
                if is_busy && waited < GATE_TIMEOUT {
                    return Poll::Pending;
                } else if is_busy {
                    return Poll::Ready(Err(FailureKind::Busy.because("a container takes too long to start")));
                }
                session.advance(Pause::Running, Pause::GatesClosed, self.now)?;
            }
            Order::Freeze => session.advance(Pause::GatesClosed, Pause::Frozen, self.now)?,
            Order::Settle => {
                session.advance(Pause::Frozen, Pause::Settled, self.now)?;
                for (source, copy) in &mut session.copies {
                    *copy = machine.read(source)?;
                }
                return Poll::Ready(Ok(Answer::Paused(Duration::ZERO)));
            }
            Order::Release => session.pause = Pause::Running,
            Order::ReserveSnapshots(members) => {
                if machine
                    .sessions
                    .values()
                    .any(|other| other.members.iter().any(|member| members.iter().any(|own| own.to == member.to)))
                {
                    return Poll::Ready(Err(FailureKind::Busy.because("an earlier attempt has not ended")));
                }
                session.members.clone_from(members);
            }
            Order::KeepSnapshots => {
                session.advance(Pause::Settled, Pause::Running, self.now)?;
                for member in &session.members {
                    machine.disk().directories.insert(member.to.clone(), session.copies[&member.from].clone());
                    if self.sabotage == Some(Sabotage::SkipSync) {
                        machine.unsynced.push(member.to.clone());
                    }
                }
            }
            Order::DiscardSnapshots(members) => {
                session.pause = Pause::Running;
                for member in members {
                    machine.disk().remove(&member.to).map_err(refused)?;
                }
            }
            Order::Save { backup, .. } => {
                session.advance(Pause::Settled, Pause::Running, self.now)?;
                for volume in &session.listed {
                    let Some(member) = &volume.member else { continue };
                    let uploaded = self.upload(backup, member, session.copies[&volume.name].clone());
                    if uploaded.is_err() && self.sabotage == Some(Sabotage::HideFailedUpload) {
                        return Poll::Ready(Ok(Answer::Volumes(Vec::new())));
                    }
                    uploaded?;
                }
                return Poll::Ready(Ok(Answer::Volumes(session.listed.clone())));
            }
            Order::SaveSnapshots(order) => {
                for (member, directory) in &order.snapshots {
                    self.upload(&order.backup, member, self.machines[index].read(directory)?)?;
                }
                return Poll::Ready(Ok(Answer::Count(order.snapshots.len() as u64)));
            }
            Order::Drill(_) if self.repository.hang == Some(super::repository::Hang::Drills) => return Poll::Pending,
            Order::Drill(order) => {
                // No set is ready within a second. Half of the others do not fit into a sandbox.
                let mut drilled = Drilled::untried("the model says so".into());
                drilled.report.result = if order.check.timeout() == 1 {
                    Some(DrillResult::Failed)
                } else {
                    self.rng.percent(50).then_some(DrillResult::Passed)
                };
                self.repository.passed_drills += usize::from(drilled.report.result == Some(DrillResult::Passed));
                return Poll::Ready(Ok(Answer::Drilled(drilled)));
            }
            _ => unreachable!("only commands give other orders"),
        }
        Poll::Ready(Ok(Answer::Done))
    }
}
