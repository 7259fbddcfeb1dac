//! Carries out the calls of one job: writes at once and in their order, all others on a thread each.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use stead_io::channel::{Frame, Progress, Watcher};
use stead_transfer::FailureKind;
use stead_transfer::job::{Call, CallId, Input, Output, SessionId};
use stead_transfer::protocol::{Answer, Order};

use super::WATCH_INTERVAL;
use crate::session::{Session, failure_of};
use crate::{Server, repository};

pub struct Calls {
    server: Arc<dyn Server>,
    inbox: SyncSender<Input>,
    writes_as_leader: bool,
    peers: BTreeMap<SessionId, Arc<Peer>>,
    /// The flag that cancels each call whose thread still runs.
    cancellations: BTreeMap<CallId, Weak<AtomicBool>>,
    /// The answers that needed no thread.
    pub answered: VecDeque<Input>,
}

struct Peer {
    node: String,
    session: Mutex<Option<Session>>,
}

impl Peer {
    /// Names the node in an error.
    fn with<T>(&self, work: impl FnOnce(&mut Session) -> Result<T>) -> Result<T> {
        let mut session = self.session.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = work(session.as_mut().context("the session is not open")?);
        if self.node.is_empty() { outcome } else { outcome.with_context(|| format!("node {}", self.node)) }
    }

    fn connect(&self, server: Arc<dyn Server>) -> Result<Answer> {
        let node = self.node.clone();
        let session = Session::open(Box::new(move |route| {
            let lost = |error| FailureKind::Unreachable.because(format!("connect to node {node}: {error:#}"));
            Ok(server.connect(&node, route).map_err(lost)?)
        }))?;
        *self.session.lock().unwrap_or_else(PoisonError::into_inner) = Some(session);
        Ok(Answer::Done)
    }
}

impl Calls {
    pub fn new(server: Arc<dyn Server>, inbox: SyncSender<Input>, writes_as_leader: bool) -> Calls {
        Calls {
            server,
            inbox,
            writes_as_leader,
            peers: BTreeMap::new(),
            cancellations: BTreeMap::new(),
            answered: VecDeque::new(),
        }
    }

    pub fn carry_out(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Call(id, call) => self.begin(id, *call),
                Output::Cancel(id) => {
                    if let Some(is_cancelled) = self.cancellations.get(&id).and_then(Weak::upgrade) {
                        is_cancelled.store(true, Ordering::Relaxed);
                    }
                }
                Output::Close(session) => {
                    self.peers.remove(&session);
                }
            }
        }
    }

    fn begin(&mut self, id: CallId, call: Call) {
        let server = Arc::clone(&self.server);
        match call {
            Call::Write(request) => {
                let written =
                    if self.writes_as_leader { server.write_as_leader(request) } else { server.write(request) };
                let written = written.map_err(|error| FailureKind::Transient.because(format!("{error:#}")));
                self.answered.push_back(Input::Answer(id, written.map(|()| Answer::Done)));
            }
            Call::Connect(session, node) => {
                let peer = Arc::new(Peer { node, session: Mutex::default() });
                self.peers.insert(session, Arc::clone(&peer));
                self.spawn(id, move |_| peer.connect(server));
            }
            Call::Order(session, order) => {
                let peer = Arc::clone(&self.peers[&session]);
                self.spawn(id, move |watcher| peer.with(|session| session.call(order, watcher)));
            }
            Call::Relay { from, send, to, receive } => {
                let from = Arc::clone(&self.peers[&from]);
                let to = Arc::clone(&self.peers[&to]);
                self.spawn(id, move |watcher| relay(&from, *send, &to, *receive, watcher));
            }
            Call::Repository(access, task) => {
                self.spawn(id, move |watcher| repository::perform(&*server, &access, task, watcher));
            }
        }
    }

    fn spawn(&mut self, id: CallId, work: impl FnOnce(Watcher) -> Result<Answer> + Send + 'static) {
        let is_cancelled = Arc::new(AtomicBool::new(false));
        self.cancellations.retain(|_, flag| flag.strong_count() > 0);
        self.cancellations.insert(id, Arc::downgrade(&is_cancelled));
        let inbox = self.inbox.clone();
        let thread = move || {
            let mut last = Instant::now();
            let mut watcher = |progress| {
                ensure!(!is_cancelled.load(Ordering::Relaxed), "it was cancelled");
                if last.elapsed() >= WATCH_INTERVAL {
                    last = Instant::now();
                    let _ = inbox.try_send(Input::Progress(id, progress));
                }
                Ok(())
            };
            // Without an answer the job would wait for ever.
            let outcome = catch_unwind(AssertUnwindSafe(|| work(&mut watcher)));
            let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("an internal error; see `stead logs`")));
            let _ = inbox.send(Input::Answer(id, outcome.map_err(|error| failure_of(&error))));
        };
        if let Err(error) = std::thread::Builder::new().name("transfer-call".into()).spawn(thread) {
            self.answered.push_back(Input::Answer(id, Err(FailureKind::Transient.because(error.to_string()))));
        }
    }
}

fn relay(from: &Peer, send: Order, to: &Peer, receive: Order, watcher: Watcher) -> Result<Answer> {
    to.with(|session| session.send(receive))?;
    from.with(|session| session.send(send))?;
    let mut progress = Progress::default();
    loop {
        let frame = from.with(|session| session.channel()?.watch(&mut |_| watcher(progress)))?;
        let Frame::Data(data) = frame else {
            from.with(|session| session.answer_in(frame))?;
            to.with(|session| session.receive(&mut |_| watcher(progress)))?;
            return Ok(Answer::Count(progress.done));
        };
        to.with(|session| {
            // Only a failure comes before the last data.
            if let Some(early) = session.channel()?.frame_within(Duration::ZERO)? {
                session.answer_in(early)?;
                bail!("it has answered too early");
            }
            Ok(session.channel()?.send_data(&data)?)
        })?;
        progress.done += data.len() as u64;
    }
}
