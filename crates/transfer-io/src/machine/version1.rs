//! Serves a server or a command of an earlier release, by translating its orders.

use std::io::BufReader;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use anyhow::{Result, bail};
use serde_json::{Value, json};
use stead_control::names::{VOLUME, VOLUME_MOVE};
use stead_io::channel::Channel;
use stead_kinds::persistentvolume::moves::Move;
use stead_transfer::FailureKind;
use stead_transfer::limits::FROZEN_MAX;
use stead_transfer::protocol::moves::{Identities, MoveOrder, Step};
use stead_transfer::protocol::{Answer, Destination, Fetch, MemberCopy, Order, Selection, unexpected};

use super::Machine;
use super::copies::Copier;
use super::moves::Mover;
use crate::session::failure_of;
use crate::session::version1::group::{COPY_TIMEOUT, Lines};
use crate::session::version1::{BackupOrder, MoveStep, Purpose};
use crate::{Server, host};

pub fn serve(server: &Arc<dyn Server>, channel: &Channel) -> Result<()> {
    let purpose = channel.frame()?.message()?;
    let mut machine = Machine::new(server, channel);
    while let Ok(frame) = machine.next_order() {
        channel.answer(match &purpose {
            Purpose::Backup => for_backup(&mut machine, frame.message()?),
            Purpose::Move { name, uid } => for_move(&**server, &mut machine.mover, name, uid, frame.message()?),
        })?;
    }
    Ok(())
}

fn untagged(answer: Answer) -> Result<Value> {
    Ok(match answer {
        Answer::Done => Value::Null,
        Answer::Count(count) => json!(count),
        Answer::Paused(paused) => json!(paused.as_millis() as u64),
        Answer::Volumes(volumes) => serde_json::to_value(volumes)?,
        Answer::Load(load) => json!(load),
        Answer::Sizes(sizes) => json!(sizes),
        Answer::Repositories(all) => serde_json::to_value(all)?,
        Answer::BackedUp(made) => serde_json::to_value(made)?,
        _ => bail!(unexpected()),
    })
}

fn for_backup(machine: &mut Machine, order: BackupOrder) -> Result<Value> {
    let order = match order {
        BackupOrder::Copy { objects, may_leave_out, repository } => {
            let destination = Destination::Repository { id: repository, may_leave_out };
            return match machine.copier.copy(Selection::All { objects, destination }) {
                Err(error) if failure_of(&error).kind == FailureKind::Damaged => Ok(json!({"Err": error.to_string()})),
                outcome => outcome.map(|()| json!({"Ok": null})),
            };
        }
        BackupOrder::Pause => {
            return match machine.copier.close_gates().and_then(|()| machine.copier.freeze()) {
                Err(error) if failure_of(&error).kind.may_retry() => Ok(json!(false)),
                outcome => outcome.map(|()| json!(true)),
            };
        }
        BackupOrder::Resume { is_settled: false } => {
            machine.copier.release();
            return Ok(json!(0));
        }
        BackupOrder::Resume { is_settled: true } => Order::Settle,
        BackupOrder::Repositories => Order::Repositories,
        BackupOrder::BackUpCluster { access, retention } => Order::BackUpCluster { access, retention },
        BackupOrder::Save { access, backup } => Order::Save { access, backup },
        BackupOrder::SaveSnapshots(order) => Order::SaveSnapshots(order),
        BackupOrder::Fetch(order) => Order::Fetch(Fetch { reports_kept: false, ..order }),
        BackupOrder::Install { node, name } => Order::Install { node, name },
        BackupOrder::CheckRefill(order) => Order::CheckRefill(order),
        BackupOrder::Refill { refill, workspace } => Order::Refill { refill, workspace },
        BackupOrder::Measure { node } => Order::Measure { node, of_snapshots: false },
    };
    untagged(machine.perform(order)?)
}

/// Such a server could not have a closed volume opened again, so the source stays open until the move has succeeded.
fn for_move(server: &dyn Server, mover: &mut Mover, name: &str, uid: &str, step: MoveStep) -> Result<Value> {
    let order = |step: Step| MoveOrder { name: name.into(), uid: uid.into(), step };
    let known = server.snapshot().find(VOLUME_MOVE, "", name).map(|object| Move::of(object));
    let is_target = known.is_some_and(|state| server.hosts().contains_key(&state.to));
    let steps = match step {
        MoveStep::Measure => return untagged(mover.perform(&order(Step::Measure))?),
        MoveStep::Expect(load) => vec![Step::Reserve, Step::Expect(load)],
        MoveStep::Send { is_last } => vec![Step::Send { is_last }],
        MoveStep::Receive { is_last: false } => vec![Step::Receive { is_last: false }],
        MoveStep::Receive { is_last: true } => vec![Step::Receive { is_last: true }, Step::Seal(Identities::new())],
        MoveStep::AwaitStop => {
            mover.await_containers(&mover.await_phase(&order(Step::HandOver))?)?;
            Vec::new()
        }
        MoveStep::Install => vec![Step::Install],
        MoveStep::CleanUp if is_target => vec![Step::DeleteCopy],
        MoveStep::CleanUp => {
            let mut state = mover.await_phase(&order(Step::Identify))?;
            let source = host(server, &state.from)?;
            let objects = server.snapshot();
            state.volumes.retain(|name| {
                let node = objects.find(VOLUME, "", name).and_then(|volume| stead_node::node_of_directory(volume));
                node.as_ref() != Some(&state.from) && source.volume_path(name).is_ok_and(|path| path.exists())
            });
            vec![Step::DeleteSource(mover.hand_over(&state)?)]
        }
    };
    for step in steps {
        mover.perform(&order(step))?;
    }
    Ok(Value::Null)
}

/// The machine discards nothing by itself: the server may count on a copy although its answer was lost.
pub fn serve_group(server: &dyn Server, socket: UnixStream) -> Result<()> {
    let mut lines = Lines(BufReader::new(socket));
    let mut copier = Copier::new(server);
    let members = lines.receive_members()?;
    if let Err(error) = copy_group(&mut copier, &mut lines, members) {
        copier.release();
        lines.send(&format!("{error:#}").into())?;
    }
    copier.discard_snapshots(&lines.receive_members()?)
}

fn copy_group(copier: &mut Copier, lines: &mut Lines, members: Vec<MemberCopy>) -> Result<()> {
    copier.reserve_snapshots(members.clone())?;
    copier.copy(Selection::Snapshots(members))?;
    lines.exchange(&true.into(), COPY_TIMEOUT)?;
    copier.close_gates()?;
    copier.freeze()?;
    lines.exchange(&true.into(), FROZEN_MAX)?;
    copier.settle()?;
    copier.keep_snapshots()?;
    lines.exchange(&true.into(), COPY_TIMEOUT)
}
