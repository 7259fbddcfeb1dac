//! A model of the machine's side of a move. The admission of orders and the rules of identities are the real ones.

use std::path::Path;
use std::task::Poll;
use std::time::Duration;

use stead_control::names::VOLUME;
use stead_kinds::persistentvolume::directory::is_made;
use stead_kinds::persistentvolume::moves::Move;
use stead_node::volume_store::{STAGING_PREFIX, VolumeStore};
use stead_store::Snapshot;
use stead_transfer::limits::PHASE_TIMEOUT;
use stead_transfer::protocol::Answer;
use stead_transfer::protocol::moves::{Identities, Load, MoveOrder, Step, superseding};
use stead_transfer::{FailureKind, Result};

use super::machine::Machine;
use super::sessions::{Session, refused};
use super::{Sabotage, World};

impl World {
    pub(super) fn obey_move(
        &mut self,
        index: usize,
        session: &mut Session,
        order: &MoveOrder,
        waited: Duration,
    ) -> Poll<Result<Answer>> {
        let machine = &mut self.machines[index];
        let objects = machine.objects.clone().unwrap_or_default();
        let Some(state) = order.admit(&objects) else {
            if waited < PHASE_TIMEOUT {
                return Poll::Pending;
            }
            return Poll::Ready(Err(FailureKind::Transient.because("it does not see the move in that phase")));
        };
        let is_reserved = machine.sessions.values().any(|other| other.reserved_move.as_ref() == Some(&order.uid));
        let is_used =
            state.volumes.iter().any(|name| machine.used_volumes().contains(name) || machine.is_starting_on(name));
        let is_by_name = self.sabotage == Some(Sabotage::DeleteByName);
        Poll::Ready(match order.step {
            Step::Reserve | Step::DeleteCopy if is_reserved => return Poll::Pending,
            Step::HandOver if is_used => return Poll::Pending,
            Step::Receive { .. } if self.has_faults && self.rng.percent(5) => {
                // The pass ends half way, on a full disk or with its connection.
                for data in session.stream.values_mut() {
                    data.truncate(data.len() / 2);
                }
                machine.move_step(session, order, &state, &objects)?;
                let kind = if self.rng.percent(50) { FailureKind::Refused } else { FailureKind::Unreachable };
                Err(kind.because("the pass has ended early"))
            }
            Step::Identify if is_by_name => Ok(Answer::Identities(Identities::new())),
            Step::DeleteSource(_) if is_by_name => {
                machine.disk().directories.retain(|name, _| !state.volumes.contains(name));
                Ok(Answer::Done)
            }
            _ => {
                let answer = machine.move_step(session, order, &state, &objects)?;
                self.outcome.moves += u64::from(matches!(order.step, Step::Install));
                Ok(answer)
            }
        })
    }
}

impl Machine {
    fn move_step(
        &mut self,
        session: &mut Session,
        order: &MoveOrder,
        state: &Move,
        objects: &Snapshot,
    ) -> Result<Answer> {
        let staging = format!("{STAGING_PREFIX}{}", order.uid);
        let mut identities = Identities::new();
        let mut present = 0;
        for name in &state.volumes {
            let staged = format!("{staging}/{name}");
            let own = self.disk().identity(name).map_err(refused)?;
            match &order.step {
                Step::Reserve => session.reserved_move = Some(order.uid.clone()),
                Step::Measure => {
                    if objects.find(VOLUME, "", name).is_some_and(|volume| !is_made(volume)) && self.read(name).is_err()
                    {
                        self.disk().require_open(name).map_err(refused)?;
                        self.disk().directories.insert(name.clone(), Vec::new());
                    }
                    self.read(name)?;
                    identities.extend(own.map(|own| (name.clone(), own)));
                }
                Step::Expect(load) => {
                    self.disk().require_replaceable(name, load.identities.get(name)).map_err(refused)?;
                    self.seals.insert(order.uid.clone(), None);
                    present += self.disk().directories.entry(staged).or_default().len() as u64;
                }
                Step::SendSurvey => {
                    // A survey removes links, so the copy needs another pass.
                    self.disk().directories.get_mut(&staged).and_then(Vec::pop);
                }
                Step::ReceiveSurvey | Step::DeleteCopy => {}
                Step::Send { .. } => {
                    session.stream.insert(name.clone(), self.read(name)?);
                }
                Step::Receive { .. } => {
                    self.disk().directories.insert(staged, session.stream[name].clone());
                }
                Step::HandOver => {
                    identities.insert(name.clone(), self.disk().hand_over(name, &state.to).map_err(refused)?);
                }
                Step::Seal(sealed) => {
                    self.seals.insert(order.uid.clone(), Some(sealed.clone()));
                }
                Step::Install => {
                    let seal = self.seals.get(&order.uid).cloned().unwrap_or(Some(Identities::new()));
                    let sealed = seal.ok_or_else(|| FailureKind::Damaged.because("its copy is not complete"))?;
                    let installed = self.disk().install_volume(Path::new(&staged), name, sealed.get(name), &state.from);
                    installed.map_err(|error| FailureKind::Damaged.because(error.to_string()))?;
                }
                Step::Identify => {
                    identities.insert(name.clone(), own.ok_or_else(|| FailureKind::Damaged.because("it is gone"))?);
                }
                Step::DeleteSource(newer) => {
                    if let Some(by) = superseding(objects, state, name, own, newer) {
                        self.disk().delete_superseded(name, &by, &state.to).map_err(refused)?;
                    }
                }
            }
        }
        Ok(match order.step {
            Step::Measure => Answer::Load(Load { identities, can_resume: true, ..Load::default() }),
            Step::Expect(_) => Answer::Count(present),
            Step::HandOver | Step::Identify => Answer::Identities(identities),
            Step::Install | Step::DeleteCopy => {
                self.seals.remove(&order.uid);
                self.disk().remove(&staging).map_err(refused)?;
                Answer::Done
            }
            _ => Answer::Done,
        })
    }
}
