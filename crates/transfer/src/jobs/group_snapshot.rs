//! The job of a VolumeGroupSnapshotContent. A group can span machines, so no node agent can pause all of its pods.
//!
//! Guarantees: all copies of a group come from one pause. An attempt that was interrupted begins again with all of
//! them. A failure is final, because a much later attempt would not show the moment that was asked for.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_control::facts::time;
use stead_control::group_snapshot::{is_wanted, pending_copies};
use stead_json::json;

use crate::context::{Session, order_all};
use crate::moment::{Copier, Scope};
use crate::protocol::{MemberCopy, Order};
use crate::subject::Subject;
use crate::{FailureKind, Result};

type ByMachine = BTreeMap<String, Vec<MemberCopy>>;

pub async fn run(subject: &Subject<'_>) -> Result<()> {
    let context = subject.context;
    let Some(pending) = pending_copies(&context.objects(), &subject.object) else { return Ok(()) };
    let mut members = ByMachine::new();
    for mut member in pending {
        member.upload = super::preload::upload_of(&context.objects(), &subject.object, &member.from);
        let machine = if context.origin.nodes.contains(&member.node) { context.own_machine() } else { &member.node };
        members.entry(machine.to_owned()).or_default().push(member);
    }
    match context.retry(&[FailureKind::Unreachable], async || attempt(subject, &members).await).await {
        Err(failure) if is_pending(subject).await? => {
            subject.write_status(json!({"error": {"message": failure.message, "time": time(context.now())}})).await
        }
        outcome => outcome,
    }
}

async fn is_pending(subject: &Subject<'_>) -> Result<bool> {
    let content = subject.confirmed().await?;
    Ok(pending_copies(&subject.context.objects(), &content).is_some())
}

async fn attempt(subject: &Subject<'_>, members: &ByMachine) -> Result<()> {
    let context = subject.context;
    let mut machines = Vec::new();
    for (node, own) in members {
        let machine = context.connect(node).await?;
        context.retry(&[FailureKind::Busy], async || machine.order(Order::ReserveSnapshots(own.clone())).await).await?;
        machines.push(machine);
    }
    // Another leader may have completed the copies before the reservation. If a write fails, the controller asks again.
    if is_pending(subject).await != Ok(true) {
        return Ok(());
    }
    let outcome = copy(subject, &machines, members).await;
    let discard = |node: &str| {
        let mut unwanted = members[node].clone();
        unwanted.retain(|member| outcome.is_err() || !is_wanted(&context.objects(), member));
        Order::DiscardSnapshots(unwanted)
    };
    // What a lost machine keeps is removed by the next attempt, or with its snapshot.
    let _ = order_all(&machines, discard).await;
    let created = time(outcome?);
    let _ = subject.write_status(json!({"readyToUse": true, "creationTime": created, "error": null})).await;
    Ok(())
}

async fn copy(subject: &Subject<'_>, machines: &[Session], members: &ByMachine) -> Result<Timestamp> {
    let copier = Copier { context: subject.context, machines, scope: Scope::Snapshots(members.clone()) };
    let moment = subject.while_wanted(|_| true, copier.take()).await?;
    order_all(machines, |_| Order::KeepSnapshots).await?;
    Ok(moment.time)
}
