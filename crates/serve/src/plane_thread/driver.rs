//! Drives the write loop with the real clock, journal and clients. It decides nothing about the order of writes.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use stead_api::{Key, Status};
use stead_apiserver::{Head, Reply};
use stead_control::{Effect, Work};
use stead_io::clock;
use stead_io::logging::warn;
use stead_plane::write_loop::{Attempt, Output};
use stead_plane::{Batch, Plane, WriteLoop};

use super::commit::Committer;
use super::effects::{self, Keys};
use super::memory::{self, Memory};
use super::pace::Pace;
use super::trim::Trimmer;
use super::{Answer, INBOX_MAX, Input, Shared, Waiting, wait};
use crate::store::journal::Journal;

/// The maximum time between two looks at the clock.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// The receiving side of the plane's channel.
pub struct Inbox(pub(super) Receiver<Input>);

impl Inbox {
    /// Refuses all requests and drops the other inputs, which were meant for a plane that has ended.
    pub fn refuse_all(&mut self, status: &Status) {
        for input in self.0.try_iter() {
            if let Input::Request(_, answer) = input {
                answer(Reply::failure(status.clone()));
            }
        }
    }
}

/// A plane that is about to run.
pub struct Start {
    pub plane: Plane,
    pub first: Batch,
    pub journal: Box<dyn Journal>,
    pub keys: Keys,
    pub runs_pods: bool,
}

struct Driver<'a> {
    write_loop: WriteLoop<Answer>,
    committer: Committer,
    shared: &'a Shared,
    keys: Keys,
    memory: Memory,
    is_short_of_memory: bool,
    pace: Pace,
    trimmer: Trimmer,
    has_stopped: bool,
}

/// Runs the plane on this thread, until it is stopped or deposed. Returns the clients whose requests were not applied.
pub(super) fn run(start: Start, is_first_durable: bool, inbox: &mut Inbox, shared: &Shared) -> Vec<Answer> {
    std::thread::scope(|scope| {
        let mut driver = Driver {
            write_loop: WriteLoop::committing_first_batch(start.plane),
            committer: Committer::start(scope, start.journal, std::sync::Arc::clone(&shared.commits)),
            shared,
            keys: start.keys,
            memory: Memory::new(start.runs_pods),
            is_short_of_memory: false,
            pace: Pace::default(),
            trimmer: Trimmer::default(),
            has_stopped: false,
        };
        stead_api::limit_cached_bytes(driver.memory.forms_bytes());
        if is_first_durable {
            driver.step(Input::Committed(Box::new(start.first)));
        } else {
            driver.commit(Box::new(start.first), Attempt::First);
        }
        while !driver.has_stopped {
            driver.turn(inbox);
        }
        driver.write_loop.into_unserved().collect()
    })
}

impl Driver<'_> {
    fn turn(&mut self, inbox: &Inbox) {
        self.receive(inbox);
        let pause = self.until_tick();
        if let Some(outcome) = self.committer.outcome(!pause.is_zero()) {
            return self.step(outcome);
        }
        if pause.is_zero() {
            return self.tick(inbox);
        }
        match inbox.0.recv_timeout(pause.min(self.trimmer.due_in())) {
            Ok(input) => self.step(input),
            Err(RecvTimeoutError::Timeout) => {
                self.trimmer.work_if_due(self.write_loop.plane_mut());
                self.tick(inbox);
            }
            Err(RecvTimeoutError::Disconnected) => self.step(Input::Stop),
        }
    }

    fn until_tick(&self) -> Duration {
        let now = clock::now();
        let pause = self.write_loop.wake_at(now).map(|at| at.duration_since(now).try_into().unwrap_or(Duration::ZERO));
        pause.unwrap_or(SLEEP_MAX).min(SLEEP_MAX)
    }

    fn tick(&mut self, inbox: &Inbox) {
        self.limit_memory();
        let (began, spent) = (Instant::now(), self.write_loop.plane().spent());
        let outputs = self.write_loop.step(clock::now(), Input::Tick { budget: self.pace.budget });
        let plane = self.write_loop.plane();
        self.pace.learn(plane.spent() - spent, began.elapsed());
        self.shared.slice_times.add(began.elapsed());
        *self.shared.queue_metrics.lock().unwrap_or_else(PoisonError::into_inner) = plane.queue_metrics().collect();
        // Requests that came during the slice can be applied while its batch is being committed.
        self.receive(inbox);
        self.carry_out(outputs);
    }

    fn receive(&mut self, inbox: &Inbox) {
        // Further requests stay in the channel, whose limit makes senders wait or fail.
        inbox.0.try_iter().take(INBOX_MAX.saturating_sub(self.write_loop.queued())).for_each(|input| self.step(input));
    }

    fn limit_memory(&mut self) {
        let (room, plane) = (self.memory.room(), self.write_loop.plane_mut());
        plane.set_room(room);
        plane.keep_history_bytes(self.memory.history_bytes(&room));
        *self.shared.room.lock().unwrap_or_else(PoisonError::into_inner) = Some(room);
        memory::tell(&room, &mut self.is_short_of_memory);
    }

    fn step(&mut self, input: Input) {
        let outputs = self.write_loop.step(clock::now(), input);
        self.carry_out(outputs);
    }

    fn carry_out(&mut self, outputs: Vec<Output<Answer>>) {
        let (shared, mut replaced_head) = (self.shared, None);
        for output in outputs {
            match output {
                Output::Commit(batch, attempt) => self.commit(batch, attempt),
                // Its history may have shrunk.
                Output::Publish(head, keys) if keys.is_empty() => shared.head.store(head.into()),
                Output::Publish(head, keys) => {
                    replaced_head = Some(shared.head.load_full());
                    self.trimmer.wrote(keys.iter());
                    publish(shared, *head, &keys);
                }
                Output::Reply(answer, reply) => answer(reply),
                Output::CallForRequest(plan, answer) => {
                    wait(shared, Waiting::Request(plan, answer.unwrap_or_else(|| Box::new(drop))))
                }
                Output::CallForController(id, review) => wait(shared, Waiting::Own(id, *review)),
                Output::Effect(effect) => self.perform(effect),
                Output::Measure => wait(shared, Waiting::Usage),
                Output::Outage(why) => {
                    match &why {
                        Some(why) => warn(format_args!("{why}; writes wait, reads go on")),
                        None => tracing::info!("the store takes writes again"),
                    }
                    shared.outage.store(why.map(Arc::new));
                }
                Output::Stopped => self.has_stopped = true,
            }
        }
        // Freeing the replaced head and starting a new log take a while, so both come after the replies.
        if replaced_head.is_some() {
            self.shorten_log();
        }
    }

    /// Handing a batch to the second thread costs time, and pays only if this one has something else to do.
    fn commit(&mut self, batch: Box<Batch>, attempt: Attempt) {
        if let Some(outcome) = self.committer.commit(batch, attempt, self.until_tick().is_zero()) {
            self.step(outcome);
        }
    }

    fn perform(&mut self, effect: Box<Effect>) {
        match &effect.work {
            Work::Sweep(_) => wait(self.shared, Waiting::Sweep(effect)),
            Work::Transfer(key) => wait(self.shared, Waiting::Transfer(key.clone())),
            Work::Certificate(_) | Work::Token(_) => {
                if let Some(request) = effects::perform(&self.keys, *effect) {
                    self.step(Input::EffectResult(Box::new(request)));
                }
            }
        }
    }

    fn shorten_log(&mut self) {
        let Some(journal) = self.committer.journal() else { return };
        if let Err(error) = journal.shorten(&self.shared.head.load().store.snapshot) {
            warn(format_args!("shorten the store's log: {error:#}; it grows until that works"));
        }
        self.shared.disk_bytes.store(journal.length(), Ordering::Relaxed);
    }
}

pub(super) fn publish(shared: &Shared, head: Head, keys: &[Key]) {
    let head = Arc::new(head);
    let revision = head.store.snapshot.revision();
    stead_api::fit_views_to(head.store.snapshot.count("pods") + head.store.snapshot.count("nodes"));
    shared.head.store(Arc::clone(&head));
    shared.revision.send_replace(revision);
    {
        let kinds = shared.kinds.read().unwrap_or_else(|e| e.into_inner());
        let mut last = "";
        for key in keys.iter().filter(|key| std::mem::replace(&mut last, key.kind) != key.kind) {
            if let Some(sender) = kinds.get(key.kind) {
                sender.send_replace(revision);
            }
        }
    }
    for listener in shared.listeners.read().unwrap_or_else(|e| e.into_inner()).iter() {
        listener(&head, keys);
    }
}
