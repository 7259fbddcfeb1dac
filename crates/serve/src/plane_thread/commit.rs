//! Writes batches to the journal, on the caller's thread or on a second one. Whoever commits owns the journal.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::Scope;

use jiff::Timestamp;
use stead_control::duties::Duty;
use stead_plane::Batch;
use stead_plane::write_loop::Attempt;

use super::Input;
use super::trim::QUIET;
use crate::store::journal::Journal;

const OVERDUE_AFTER_SECONDS: i64 = 30;

/// Unix seconds, or 0.
#[derive(Default)]
pub(super) struct Times {
    running_since: AtomicI64,
    last_success: AtomicI64,
}

impl Times {
    pub fn duty(&self) -> Duty {
        let read = |time: &AtomicI64, later: i64| {
            let second = Some(time.load(Ordering::Relaxed)).filter(|second| *second != 0)?;
            Timestamp::from_second(second + later).ok()
        };
        let overdue_at = read(&self.running_since, OVERDUE_AFTER_SECONDS).unwrap_or(Timestamp::MAX);
        Duty { name: "commit", last_success: read(&self.last_success, 0), overdue_at }
    }
}

struct Writer {
    times: Arc<Times>,
    journal: Box<dyn Journal>,
    last_error: Option<anyhow::Error>,
}

impl Writer {
    fn commit(&mut self, batch: Box<Batch>, attempt: Attempt) -> Input {
        let journal = &mut *self.journal;
        let begun = stead_io::clock::now().as_second();
        self.times.running_since.store(begun, Ordering::Relaxed);
        let outcome = match (attempt, self.last_error.take()) {
            _ if !journal.is_needed_for(&batch) => Ok(()),
            // A store that was opened on a read-only disk says first only that it is closed.
            (Attempt::First, _) => journal.commit(&batch).map_err(|error| journal.reopen().err().unwrap_or(error)),
            (Attempt::WithReserve, Some(error)) => commit_with_reserve(journal, &batch, error),
            _ => journal.reopen().and_then(|()| journal.commit(&batch)),
        };
        self.times.running_since.store(0, Ordering::Relaxed);
        if outcome.is_ok() && batch.has_writes() {
            self.times.last_success.store(begun, Ordering::Relaxed);
        }
        match outcome {
            Ok(()) => Input::Committed(batch),
            Err(error) => {
                journal.refusal(self.last_error.insert(error)).map_or(Input::Deposed, |why| Input::Failed(batch, why))
            }
        }
    }
}

fn commit_with_reserve(journal: &mut dyn Journal, batch: &Batch, error: anyhow::Error) -> anyhow::Result<()> {
    while journal.reopen().is_ok() && journal.make_room(batch, &error) {
        if journal.commit(batch).is_ok() {
            return Ok(());
        }
    }
    Err(error)
}

pub(super) struct Committer {
    /// `None` while the second thread has it.
    writer: Option<Writer>,
    to_thread: SyncSender<(Writer, Box<Batch>, Attempt)>,
    from_thread: Receiver<(Writer, Input)>,
}

impl Committer {
    pub fn start<'a>(scope: &'a Scope<'a, '_>, journal: Box<dyn Journal>, times: Arc<Times>) -> Committer {
        let (to_thread, commits) = sync_channel::<(Writer, Box<Batch>, Attempt)>(1);
        let (outcomes, from_thread) = sync_channel(1);
        let work = move || {
            let after_pause = |_| {
                stead_allocator::follow_trim();
                commits.recv()
            };
            while let Ok((mut writer, batch, attempt)) = commits.recv_timeout(QUIET * 3 / 2).or_else(after_pause) {
                let outcome = writer.commit(batch, attempt);
                let _ = outcomes.send((writer, outcome));
            }
        };
        std::thread::Builder::new()
            .name("commit".into())
            .spawn_scoped(scope, work)
            .expect("the server has just started other threads");
        Committer { writer: Some(Writer { times, journal, last_error: None }), to_thread, from_thread }
    }

    /// Returns the outcome, unless the commit goes on in the background.
    pub fn commit(&mut self, batch: Box<Batch>, attempt: Attempt, in_background: bool) -> Option<Input> {
        let writer = self.writer.take().expect("the loop commits one batch at a time");
        if in_background && batch.has_writes() {
            self.to_thread.send((writer, batch, attempt)).expect("the thread ends only with a panic");
            return None;
        }
        Some(self.writer.insert(writer).commit(batch, attempt))
    }

    /// The outcome of the commit in the background, if there is one.
    pub fn outcome(&mut self, waits: bool) -> Option<Input> {
        let (writer, outcome) = match self.writer {
            None if waits => self.from_thread.recv().expect("the thread ends only with a panic"),
            _ => self.from_thread.try_recv().ok()?,
        };
        self.writer = Some(writer);
        Some(outcome)
    }

    /// `None` during a commit.
    pub fn journal(&mut self) -> Option<&mut dyn Journal> {
        Some(&mut *self.writer.as_mut()?.journal)
    }
}
