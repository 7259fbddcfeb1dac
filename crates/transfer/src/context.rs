//! All that the procedure of a job can know, do and wait for.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use jiff::Timestamp;
use stead_api::Request;
use stead_store::Snapshot;

use crate::job::{Call, CallId, Input, Origin, Output, SessionId, Task};
use crate::limits::{BUSY_TIMEOUT, CHANGES_MAX, RECONNECTS_MAX, RETRY_DELAY_MAX, RETRY_DELAY_MIN};
use crate::protocol::{Answer, Order};
use crate::repository::Access;
use crate::{FailureKind, Progress, Result};

#[derive(Clone)]
pub struct Context {
    pub origin: Rc<Origin>,
    state: Rc<RefCell<State>>,
}

#[derive(Default)]
struct State {
    now: Timestamp,
    objects: Snapshot,
    last_id: u64,
    running: BTreeMap<CallId, Progress>,
    answers: BTreeMap<CallId, Result<Answer>>,
    outputs: Vec<Output>,
    alarm: Option<Timestamp>,
}

impl Context {
    pub(crate) fn new(origin: Origin) -> Context {
        Context { origin: Rc::new(origin), state: Rc::default() }
    }

    pub(crate) fn begin_step(&self, now: Timestamp, objects: Snapshot, input: Input) {
        let mut state = self.state.borrow_mut();
        state.now = now;
        state.objects = objects;
        state.alarm = None;
        match input {
            Input::Progress(id, progress) if state.running.contains_key(&id) => {
                state.running.insert(id, progress);
            }
            Input::Answer(id, answer) if state.running.contains_key(&id) => {
                state.running.remove(&id);
                state.answers.insert(id, answer);
            }
            _ => {}
        }
    }

    pub(crate) fn end_step(&self) -> Vec<Output> {
        std::mem::take(&mut self.state.borrow_mut().outputs)
    }

    pub(crate) fn alarm(&self) -> Option<Timestamp> {
        self.state.borrow().alarm
    }

    pub fn now(&self) -> Timestamp {
        self.state.borrow().now
    }

    pub fn since(&self, begin: Timestamp) -> Duration {
        self.now().duration_since(begin).unsigned_abs()
    }

    pub fn objects(&self) -> Snapshot {
        self.state.borrow().objects.clone()
    }

    /// The sum of all calls that are under way.
    pub fn progress(&self) -> Progress {
        let mut sum = Progress::default();
        for progress in self.state.borrow().running.values() {
            sum.done = sum.done.saturating_add(progress.done);
            sum.total = sum.total.saturating_add(progress.total);
        }
        sum
    }

    fn new_id(&self) -> u64 {
        let mut state = self.state.borrow_mut();
        state.last_id += 1;
        state.last_id
    }

    /// A number that differs with each job and each call.
    pub fn unique(&self) -> u64 {
        self.origin.random.wrapping_add(self.new_id())
    }

    /// The call begins at once, not when it is awaited.
    fn call(&self, call: Call) -> Pending {
        let id = CallId(self.new_id());
        let mut state = self.state.borrow_mut();
        state.running.insert(id, Progress::default());
        state.outputs.push(Output::Call(id, Box::new(call)));
        Pending { context: self.clone(), id }
    }

    pub async fn write(&self, request: Request) -> Result<()> {
        self.call(Call::Write(request)).await?;
        Ok(())
    }

    /// Makes a write whose failure does no harm.
    pub fn write_and_forget(&self, request: Request) {
        self.call(Call::Write(request));
    }

    pub fn in_repository(&self, access: &Access, task: Task) -> Pending {
        self.call(Call::Repository(access.clone(), task))
    }

    /// The name of the session with the server's own machine, which may have several nodes or none.
    pub fn own_machine(&self) -> &str {
        self.origin.nodes.first().map_or("", String::as_str)
    }

    pub async fn connect(&self, node: &str) -> Result<Session> {
        let session = Session { context: self.clone(), id: SessionId(self.new_id()), node: node.into() };
        self.call(Call::Connect(session.id, node.into())).await?;
        Ok(session)
    }

    /// Tests the condition at each step.
    pub async fn wait_until(&self, mut condition: impl FnMut() -> bool) {
        poll_fn(|_| if condition() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Returns whether the condition holds before the timeout.
    pub async fn wait_for(&self, timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
        let begin = self.now();
        poll_fn(|_| {
            if condition() {
                return Poll::Ready(true);
            }
            // A clock that is set back ends the wait, too.
            if self.since(begin) >= timeout {
                return Poll::Ready(false);
            }
            let mut state = self.state.borrow_mut();
            state.alarm = Some(state.alarm.unwrap_or(Timestamp::MAX).min(begin + timeout));
            Poll::Pending
        })
        .await
    }

    pub async fn sleep(&self, time: Duration) {
        self.wait_for(time, || false).await;
    }

    /// Repeats an attempt after failures of these kinds, within the limit of each kind.
    pub async fn retry<T>(&self, kinds: &[FailureKind], mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        let mut backoff = Backoff::default();
        let mut busy_since = None;
        let mut changes = 0;
        let mut reconnects = 0;
        loop {
            let failure = match attempt().await {
                Err(failure) if kinds.contains(&failure.kind) => failure,
                outcome => return outcome,
            };
            match failure.kind {
                FailureKind::Transient if changes < CHANGES_MAX => changes += 1,
                FailureKind::Busy if self.since(*busy_since.get_or_insert(self.now())) < BUSY_TIMEOUT => {
                    self.sleep(backoff.next_delay()).await;
                }
                FailureKind::Unreachable if reconnects < RECONNECTS_MAX => {
                    reconnects += 1;
                    self.sleep(backoff.next_delay()).await;
                }
                _ => return Err(failure),
            }
        }
    }
}

#[derive(Default)]
pub struct Backoff(Duration);

impl Backoff {
    pub fn next_delay(&mut self) -> Duration {
        self.0 = (self.0 * 2).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
        self.0
    }
}

/// A call that is under way. Dropping this cancels it.
pub struct Pending {
    context: Context,
    id: CallId,
}

impl Pending {
    pub fn has_ended(&self) -> bool {
        !self.context.state.borrow().running.contains_key(&self.id)
    }
}

impl Future for Pending {
    type Output = Result<Answer>;

    fn poll(self: Pin<&mut Self>, _: &mut std::task::Context<'_>) -> Poll<Result<Answer>> {
        self.context.state.borrow_mut().answers.remove(&self.id).map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.context.state.borrow_mut();
        state.answers.remove(&self.id);
        if state.running.remove(&self.id).is_some() {
            state.outputs.push(Output::Cancel(self.id));
        }
    }
}

/// A session with a machine, which takes one order at a time. Dropping this closes it.
pub struct Session {
    context: Context,
    id: SessionId,
    pub node: String,
}

impl Session {
    pub fn order(&self, order: Order) -> Pending {
        self.context.call(Call::Order(self.id, order))
    }

    pub fn relay(&self, send: Order, to: &Session, receive: Order) -> Pending {
        self.context.call(Call::Relay { from: self.id, send: send.into(), to: to.id, receive: receive.into() })
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.context.state.borrow_mut().outputs.push(Output::Close(self.id));
    }
}

/// Has all machines work at the same time.
pub async fn order_all(machines: &[Session], order: impl Fn(&str) -> Order) -> Result<Vec<Answer>> {
    join(machines.iter().map(|machine| machine.order(order(&machine.node))).collect()).await
}

/// The answers of all calls, or the first failure.
pub async fn join(calls: Vec<Pending>) -> Result<Vec<Answer>> {
    outcomes_of(calls).await.into_iter().collect()
}

/// Waits for all calls even if one fails, so that their sessions can take further orders.
pub async fn outcomes_of(calls: Vec<Pending>) -> Vec<Result<Answer>> {
    let mut outcomes = Vec::new();
    for call in calls {
        outcomes.push(call.await);
    }
    outcomes
}
