//! Version 1 of the protocol, and the translation of orders for a machine that knows no other.
//!
//! It had a kind of session each for backups, moves and group snapshots. Errors were text, a machine closed its gates
//! and froze its pods in one order, and volumes had no identity. These types must not change.

pub mod group;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use stead_io::channel::{Channel, Frame};
use stead_json::Value;
use stead_transfer::FailureKind;
use stead_transfer::moment::volumes_changed;
use stead_transfer::protocol::moves::{Identities, Load, MoveOrder, Step};
use stead_transfer::protocol::{Answer, Destination, Fetch, Order, Refill, SaveSnapshots, Selection};
use stead_transfer::repository::{Access, Backup, Retention};

use self::group::Group;
use super::{Dial, Route};

const TOO_OLD: &str = "it has an earlier release; `stead down --keep-containers && stead up` replaces that";

/// The first message of a session.
#[derive(Serialize, Deserialize)]
pub enum Purpose {
    Backup,
    Move { name: String, uid: String },
}

#[derive(Serialize, Deserialize)]
pub enum BackupOrder {
    Repositories,
    BackUpCluster {
        access: Access,
        retention: Option<Retention>,
    },
    /// The answer is a second result, whose error says that a volume is missing.
    Copy {
        objects: Vec<(String, Value)>,
        #[serde(default)]
        may_leave_out: bool,
        repository: Option<String>,
    },
    /// The answer says whether the machine has copied all its volumes.
    Pause,
    /// The answer has the pause in milliseconds.
    Resume {
        is_settled: bool,
    },
    Save {
        access: Access,
        backup: Backup,
    },
    SaveSnapshots(SaveSnapshots),
    Fetch(Fetch),
    Install {
        node: String,
        name: String,
    },
    CheckRefill(Refill),
    Refill {
        refill: Refill,
        workspace: Option<String>,
    },
    Measure {
        node: String,
    },
}

#[derive(Serialize, Deserialize)]
pub enum MoveStep {
    Measure,
    Expect(Load),
    Send {
        is_last: bool,
    },
    Receive {
        is_last: bool,
    },
    AwaitStop,
    Install,
    /// Deletes the source or the copy, by the phase.
    CleanUp,
}

type Decode = fn(Frame) -> Result<Answer>;

fn done(frame: Frame) -> Result<Answer> {
    frame.outcome::<Value>()?;
    Ok(Answer::Done)
}

pub struct Translator {
    dial: Dial,
    pub(super) channel: Option<Channel>,
    group: Option<Group>,
    is_frozen: bool,
    /// The answer to the last order, if none comes through the channel.
    pub(super) ready: Option<Answer>,
    pub(super) decode: Decode,
}

impl Translator {
    pub(super) fn new(dial: Dial) -> Translator {
        Translator { dial, channel: None, group: None, is_frozen: false, ready: None, decode: done }
    }

    pub(super) fn send(&mut self, order: Order) -> Result<()> {
        if matches!(order, Order::ReserveSnapshots(_)) {
            self.group = Some(Group::default());
        }
        if let Some(group) = &mut self.group {
            self.ready = Some(group.perform(&self.dial, order)?);
            return Ok(());
        }
        let was_frozen = std::mem::replace(&mut self.is_frozen, matches!(order, Order::Freeze));
        let (order, decode): (BackupOrder, Decode) = match order {
            Order::Move(order) => return self.send_step(order),
            Order::Copy(Selection::All { objects, destination: Destination::Repository { id, may_leave_out } }) => {
                (BackupOrder::Copy { objects, may_leave_out, repository: id }, |frame| {
                    frame.outcome::<Result<(), String>>()?.map_err(|why| FailureKind::Damaged.because(why))?;
                    Ok(Answer::Done)
                })
            }
            Order::Freeze => {
                (BackupOrder::Pause, |frame| if frame.outcome()? { Ok(Answer::Done) } else { bail!(volumes_changed()) })
            }
            Order::Settle => (BackupOrder::Resume { is_settled: true }, |frame| {
                Ok(Answer::Paused(std::time::Duration::from_millis(frame.outcome()?)))
            }),
            Order::Release if was_frozen => (BackupOrder::Resume { is_settled: false }, done),
            Order::CloseGates | Order::Release => return self.skip(Answer::Done),
            Order::Save { access, backup } => {
                (BackupOrder::Save { access, backup }, |frame| frame.outcome().map(Answer::Volumes))
            }
            Order::SaveSnapshots(save) => {
                (BackupOrder::SaveSnapshots(save), |frame| frame.outcome().map(Answer::Count))
            }
            Order::Repositories => (BackupOrder::Repositories, |frame| frame.outcome().map(Answer::Repositories)),
            Order::BackUpCluster { access, retention } => {
                (BackupOrder::BackUpCluster { access, retention }, |frame| frame.outcome().map(Answer::BackedUp))
            }
            Order::Fetch(fetch) => (BackupOrder::Fetch(fetch), done),
            Order::Install { node, name } => (BackupOrder::Install { node, name }, done),
            Order::CheckRefill(refill) => (BackupOrder::CheckRefill(refill), done),
            Order::Refill { refill, workspace } => (BackupOrder::Refill { refill, workspace }, done),
            Order::Measure { node, of_snapshots: false } => {
                (BackupOrder::Measure { node }, |frame| frame.outcome().map(Answer::Sizes))
            }
            _ => bail!(TOO_OLD),
        };
        self.write(&Purpose::Backup, &order, decode)
    }

    fn send_step(&mut self, MoveOrder { name, uid, step }: MoveOrder) -> Result<()> {
        let (step, decode): (MoveStep, Decode) = match step {
            Step::Reserve | Step::Seal(_) => return self.skip(Answer::Done),
            Step::Identify => return self.skip(Answer::Identities(Identities::new())),
            Step::Measure => (MoveStep::Measure, |frame| frame.outcome().map(Answer::Load)),
            // The machine discards its partial copy.
            Step::Expect(load) => (MoveStep::Expect(load), |frame| done(frame).map(|_| Answer::Count(0))),
            Step::Send { is_last } => (MoveStep::Send { is_last }, done),
            Step::Receive { is_last } => (MoveStep::Receive { is_last }, done),
            Step::HandOver => (MoveStep::AwaitStop, |frame| done(frame).map(|_| Answer::Identities(Identities::new()))),
            Step::Install => (MoveStep::Install, done),
            Step::DeleteSource(_) | Step::DeleteCopy => (MoveStep::CleanUp, done),
            Step::SendSurvey | Step::ReceiveSurvey => bail!(TOO_OLD),
        };
        self.write(&Purpose::Move { name, uid }, &step, decode)
    }

    fn skip(&mut self, answer: Answer) -> Result<()> {
        self.ready = Some(answer);
        Ok(())
    }

    fn write(&mut self, purpose: &Purpose, order: &impl Serialize, decode: Decode) -> Result<()> {
        self.decode = decode;
        if let Some(channel) = &self.channel {
            return channel.send(order);
        }
        let channel = self.channel.insert(Channel::new((self.dial)(Route::Version1)?.context(TOO_OLD)?)?);
        channel.send(purpose)?;
        channel.send(order)
    }
}
