//! The server's job for a VolumeMove. The data passes through the server, because machines have no credentials for each other.

pub mod machine;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Verb;
use stead_backup::orders::Session;
use stead_control::facts::finalizers;
use stead_io::channel::{Channel, Frame, Progress, Watcher};
use stead_json::json;
use stead_kinds::persistentvolume::moves::{FINALIZER, Move, Phase};

use self::machine::{Load, Order};
use crate::api::{self, Subject};

const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Between the passes that keep the copy close while the pods run.
const PASS_PAUSE: Duration = Duration::from_secs(1);
const EARLY_PASSES_MAX: usize = 5;
const ATTEMPTS_MAX: usize = 5;

pub fn run(subject: &Subject) -> Result<()> {
    let state = Move::of(&subject.object);
    if (Phase::Copying..=Phase::Finishing).contains(&state.phase)
        && let Err(error) = copy(subject, &state)
    {
        return change(subject, Phase::Finishing, Phase::Failed, &format!("{error:#}"));
    }
    if wait_while(subject, Phase::Copied, PASS_PAUSE)? == Phase::Switching {
        let installed = call::<()>(&session(subject, &state.to)?, &Order::Install, &state.to);
        installed.inspect_err(|error| drop(subject.write_status(json!({"message": format!("{error:#}")}))))?;
        return change(subject, Phase::Switching, Phase::Moved, "");
    }
    if state.end_time.is_some() && finalizers::has(&subject.object, FINALIZER) {
        call::<()>(&session(subject, state.node_to_clean())?, &Order::CleanUp, state.node_to_clean())?;
        let object = subject.current()?;
        subject.server.write_as_leader(api::request(
            Verb::Update,
            &object.key,
            "",
            finalizers::without(&object, FINALIZER),
        ))?;
    }
    Ok(())
}

fn session(Subject { server, object }: &Subject, node: &str) -> Result<Channel> {
    crate::open_session(
        *server,
        node,
        &Session::Move { name: object.key.name.to_string(), uid: object.meta.uid.clone() },
    )
}

fn call<T: serde::de::DeserializeOwned>(channel: &Channel, order: &Order, node: &str) -> Result<T> {
    channel.call(order, &mut |_| Ok(())).with_context(|| format!("node {node}"))
}

fn phase(subject: &Subject) -> Result<Phase> {
    Ok(Move::of(&*subject.current()?).phase)
}

fn wait_while(subject: &Subject, known: Phase, longest: Duration) -> Result<Phase> {
    let begin = Instant::now();
    while phase(subject)? == known && begin.elapsed() < longest {
        std::thread::sleep(LOOK_EVERY);
    }
    phase(subject)
}

/// Writes the next phase, unless the controller has gone beyond the latest one that this is for.
fn change(subject: &Subject, latest: Phase, next: Phase, message: &str) -> Result<()> {
    let attempt = || {
        let object = subject.current()?;
        ensure!(Move::of(&object).phase <= latest, "it has gone on meanwhile {message}");
        let patch = json!({"metadata": {"resourceVersion": object.revision().to_string()}, "status": {"phase": next, "message": message, "reached": if next == Phase::Copying { "Nothing" } else { "FirstCopy" }}});
        subject.server.write_as_leader(api::patch(&object.key, "status", patch))
    };
    (1..ATTEMPTS_MAX).fold(attempt(), |outcome, _| outcome.or_else(|_| attempt()))
}

fn copy(subject: &Subject, state: &Move) -> Result<()> {
    // What the target has is known only to the session that has sent it. The pods must not wait for a whole new copy.
    ensure!(state.phase <= Phase::Waiting, "the server has restarted");
    change(subject, Phase::Waiting, Phase::Copying, "")?;
    let source = session(subject, &state.from)?;
    let load: Option<Load> = call(&source, &Order::Measure, &state.from)?;
    let mut relay = load.map(|load| Relay::open(subject, state, &source, load)).transpose()?;
    let mut show =
        subject.watcher(|Progress { done, total: all }| json!({"copiedBytes": done.min(all), "totalBytes": all}));
    let mut watcher =
        |progress| if phase(subject)? > Phase::Finishing { bail!("it has ended") } else { show(progress) };
    let mut pass = |is_last: bool| {
        let begin = Instant::now();
        relay.as_mut().map_or(Ok(()), |relay| relay.pass(is_last, &mut watcher)).map(|()| begin.elapsed())
    };
    let mut took = pass(false)?;
    for _ in 0..EARLY_PASSES_MAX {
        let before = took;
        if before > PASS_PAUSE {
            took = pass(false)?;
        }
        if took >= before / 2 {
            break;
        }
    }
    change(subject, Phase::Copying, Phase::Waiting, "")?;
    // The pauses grow, because an eviction may wait for hours.
    let begin = Instant::now();
    while wait_while(subject, Phase::Waiting, PASS_PAUSE.max(begin.elapsed() / 4))? == Phase::Waiting {
        pass(false)?;
    }
    ensure!(wait_while(subject, Phase::Stopping, Duration::MAX)? == Phase::Finishing, "it has ended");
    source.call::<()>(&Order::AwaitStop, &mut |_| {
        if phase(subject)? == Phase::Finishing { Ok(()) } else { bail!("it has ended") }
    })?;
    pass(true)?;
    change(subject, Phase::Finishing, Phase::Copied, "")
}

struct Relay<'a> {
    state: &'a Move,
    source: &'a Channel,
    target: Channel,
    sent: u64,
    total: u64,
}

impl<'a> Relay<'a> {
    fn open(subject: &Subject, state: &'a Move, source: &'a Channel, load: Load) -> Result<Relay<'a>> {
        let (target, total) = (session(subject, &state.to)?, load.bytes);
        call::<()>(&target, &Order::Expect(load), &state.to)?;
        subject.write_status(json!({"totalBytes": total, "copiedBytes": 0}))?;
        Ok(Relay { state, source, target, sent: 0, total })
    }

    fn pass(&mut self, is_last: bool, watcher: Watcher) -> Result<()> {
        let (at_source, at_target) = (|| format!("node {}", self.state.from), || format!("node {}", self.state.to));
        self.target.send(&Order::Receive { is_last }).with_context(at_target)?;
        self.source.send(&Order::Send { is_last }).with_context(at_source)?;
        loop {
            let data = match self
                .source
                .watch(&mut |_| watcher(Progress { done: self.sent, total: self.total }))
                .with_context(at_source)?
            {
                Frame::Data(data) => data,
                end => break end.outcome::<()>().with_context(at_source)?,
            };
            // Only an error comes before the last data.
            if let Some(early) = self.target.frame_within(Duration::ZERO).with_context(at_target)? {
                early.outcome::<()>().with_context(at_target)?;
                bail!("node {} has answered too early", self.state.to);
            }
            self.target.send_data(&data).with_context(at_target)?;
            self.sent += data.len() as u64;
        }
        self.target
            .watch(&mut |_| watcher(Progress { done: self.sent, total: self.total }))
            .and_then(Frame::outcome)
            .with_context(at_target)
    }
}
