//! The job of a VolumeMove. It reports milestones, from which the controller advances the phase.
//!
//! The data passes through the server, because machines have no credentials for each other. After a lost connection or
//! a restart, the copy goes on from what the target has on disk.

use std::time::Duration;

use stead_api::{Object, Verb};
use stead_control::facts::finalizers;
use stead_control::names::NODE;
use stead_kinds::patch;
use stead_kinds::persistentvolume::moves::{FINALIZER, Milestone, Move, Phase, VolumeMove};
use stead_kinds::stead::job::JobStatus;

use crate::context::{Backoff, Session};
use crate::limits::{EARLY_PASSES_MAX, PASS_DELAY, PHASE_TIMEOUT};
use crate::protocol::moves::{Load, MoveOrder, Step};
use crate::protocol::{Answer, Order, unexpected};
use crate::subject::{Subject, request};
use crate::{FailureKind, Progress, Result};

#[derive(Clone, Copy, PartialEq)]
enum Duty {
    Copy,
    Install,
    CleanUp,
    AwaitController,
}

fn duty(object: &Object) -> Duty {
    let Ok(VolumeMove { status: state, .. }) = VolumeMove::of(object) else { return Duty::AwaitController };
    if state.phase != Phase::Unknown && state.end_time.is_some() {
        Duty::CleanUp
    } else if state.has_job_failed() {
        Duty::AwaitController
    } else if (Phase::Copying..=Phase::Finishing).contains(&state.phase) && state.reached < Milestone::LastCopy {
        Duty::Copy
    } else if state.phase == Phase::Switching && state.reached < Milestone::Installed {
        Duty::Install
    } else {
        Duty::AwaitController
    }
}

pub async fn run(subject: &Subject<'_>) -> Result<()> {
    let mut backoff = Backoff::default();
    while let Ok(object) = subject.current() {
        let state = Move::of(&object);
        let now_due = duty(&object);
        let is_due = |object: &Object| duty(object) == now_due;
        let is_over = || !subject.current().is_ok_and(|object| is_due(&object));
        let outcome = match now_due {
            Duty::Copy => subject.while_wanted(is_due, copy(subject, &state)).await,
            Duty::Install => subject.while_wanted(is_due, install(subject, &state)).await,
            Duty::CleanUp => return clean_up(subject, &state).await,
            Duty::AwaitController if subject.context.wait_for(PHASE_TIMEOUT, is_over).await => continue,
            Duty::AwaitController => break,
        };
        let Err(failure) = outcome else { continue };
        // The write of a milestone may have taken place although it seemed to fail.
        if is_due(&*subject.confirmed().await?) {
            let reached = if now_due == Duty::Copy { Milestone::Nothing } else { state.reached };
            subject.report(Some(&failure), patch!(Move { reached })).await?;
            subject.context.wait_for(backoff.next_delay(), is_over).await;
        }
    }
    Ok(())
}

fn order(subject: &Subject, step: Step) -> Order {
    Order::Move(MoveOrder { name: subject.object.key.name.to_string(), uid: subject.object.meta.uid.clone(), step })
}

async fn copy(subject: &Subject<'_>, state: &Move) -> Result<()> {
    let context = subject.context;
    let target = context.connect(&state.to).await?;
    target.order(order(subject, Step::Reserve)).await?;
    // A deposed leader fails at this write, before it touches a copy that its successor has completed.
    subject.write_status(patch!(Move { reached: Milestone::Nothing }).into()).await?;
    let source = context.connect(&state.from).await?;
    let Answer::Load(load) = source.order(order(subject, Step::Measure)).await? else { return Err(unexpected()) };
    let copied = target.order(order(subject, Step::Expect(load.clone()))).await?.count()?;
    subject.report(None, patch!(Move { total_bytes: load.bytes, copied_bytes: copied.min(load.bytes) })).await?;
    if copied > 0 {
        target.relay(order(subject, Step::SendSurvey), &source, order(subject, Step::ReceiveSurvey)).await?;
    }

    let mut stream = Stream { subject, source, target, load, copied };
    stream.catch_up().await?;
    subject.report(None, patch!(Move { reached: Milestone::FirstCopy, copied_bytes: stream.load.bytes })).await?;
    let is_in = |phase: Phase| subject.current().is_ok_and(|object| Move::of(&object).phase >= phase);
    // The delays grow, because an eviction may wait for hours.
    let begin = context.now();
    while !context.wait_for(PASS_DELAY.max(context.since(begin) / 4), || is_in(Phase::Stopping)).await {
        stream.pass(false).await?;
    }
    context.wait_until(|| is_in(Phase::Finishing)).await;

    let Answer::Identities(identities) = stream.source.order(order(subject, Step::HandOver)).await? else {
        return Err(unexpected());
    };
    stream.pass(true).await?;
    stream.target.order(order(subject, Step::Seal(identities))).await?;
    subject.report(None, patch!(Move { reached: Milestone::LastCopy })).await
}

struct Stream<'a> {
    subject: &'a Subject<'a>,
    source: Session,
    target: Session,
    load: Load,
    copied: u64,
}

impl Stream<'_> {
    /// Repeats passes while they become much shorter, so that little is left when the pods stop.
    async fn catch_up(&mut self) -> Result<()> {
        let mut before = Duration::MAX;
        for _ in 0..EARLY_PASSES_MAX {
            let begin = self.subject.context.now();
            self.pass(false).await?;
            let took = self.subject.context.since(begin);
            if took <= PASS_DELAY || took >= before / 2 {
                break;
            }
            before = took;
        }
        Ok(())
    }

    async fn pass(&mut self, is_last: bool) -> Result<()> {
        if self.load.is_rename {
            return Ok(());
        }
        let status = |sent: Progress| {
            let done = self.copied.saturating_add(sent.done).min(self.load.bytes);
            let progress = Progress { done, total: self.load.bytes };
            patch!(Move { copied_bytes: done }).with_job(Some(patch!(JobStatus { progress: Some(progress) })))
        };
        let send = order(self.subject, Step::Send { is_last });
        let receive = order(self.subject, Step::Receive { is_last });
        self.subject.with_progress(status, self.source.relay(send, &self.target, receive)).await?;
        self.copied = self.load.bytes;
        Ok(())
    }
}

async fn install(subject: &Subject<'_>, state: &Move) -> Result<()> {
    let target = subject.context.connect(&state.to).await?;
    target.order(order(subject, Step::Install)).await?;
    subject.report(None, patch!(Move { reached: Milestone::Installed })).await
}

async fn clean_up(subject: &Subject<'_>, state: &Move) -> Result<()> {
    let context = subject.context;
    if !finalizers::has(&*subject.current()?, FINALIZER) {
        return Ok(());
    }
    if context.objects().find(NODE, "", &state.to).is_some() {
        let target = context.connect(&state.to).await?;
        if state.phase == Phase::Moved {
            delete_source(subject, state, &target).await?;
        } else {
            target.order(order(subject, Step::DeleteCopy)).await?;
        }
    }
    let object = subject.current()?;
    context.write(request(Verb::Update, &object.key, "", finalizers::without(&object, FINALIZER))).await
}

/// The move may come from a backup of the objects, so only the target's disk can say that the source is superseded.
async fn delete_source(subject: &Subject<'_>, state: &Move, target: &Session) -> Result<()> {
    let newer = match target.order(order(subject, Step::Identify)).await {
        Ok(Answer::Identities(newer)) => newer,
        Ok(_) => return Err(unexpected()),
        Err(failure) if failure.kind == FailureKind::Damaged => return Ok(()),
        Err(failure) => return Err(failure),
    };
    let source = subject.context.connect(&state.from).await?;
    source.order(order(subject, Step::DeleteSource(newer))).await?;
    Ok(())
}
