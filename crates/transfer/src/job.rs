//! A job as its runner sees it: `step(now, objects, input)` returns outputs.
//!
//! The compiler makes the state machine of an `async fn`, so a job reads from top to bottom. No runtime and no waker is
//! involved: each step polls the function once, and it can await only what its [`Context`] offers.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::task::{Poll, Waker};

use jiff::Timestamp;
use stead_api::Request;
use stead_kinds::stead::drill::DrillResult;
use stead_store::Snapshot;

use crate::context::Context;
use crate::manifest::Manifest;
use crate::protocol::{Answer, Order, SetRecord};
use crate::repository::{Access, Backup};
use crate::{Progress, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub(crate) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionId(pub(crate) u64);

/// What a job knows of the server that runs it.
#[derive(Clone, Default)]
pub struct Origin {
    pub nodes: BTreeSet<String>,
    pub host_name: String,
    /// The job makes the ids of its backups of this.
    pub random: u64,
}

pub enum Input {
    /// Time has passed, or the objects have changed.
    Wake,
    Progress(CallId, Progress),
    Answer(CallId, Result<Answer>),
}

pub enum Output {
    /// Each call gets one answer, unless it is cancelled.
    Call(CallId, Box<Call>),
    /// Nobody waits for the answer. A write still takes place; a session is of no more use.
    Cancel(CallId),
    Close(SessionId),
}

pub enum Call {
    /// The writes of a job take place in their order.
    Write(Request),
    /// Opens a session with the machine of a node. An empty name stands for the server's own.
    Connect(SessionId, String),
    Order(SessionId, Order),
    /// Passes the data that one machine sends on to another, and answers with its bytes.
    Relay {
        from: SessionId,
        send: Box<Order>,
        to: SessionId,
        receive: Box<Order>,
    },
    Repository(Access, Task),
}

/// The work that the server itself does in a repository.
pub enum Task {
    Open {
        may_create: bool,
    },
    /// Answers like a check, but reads no data back.
    Examine,
    AwaitPruning,
    /// Fails if locks cannot be removed.
    TryLock,
    /// Makes a backup exist, if the repository has these members. Answers with the number of objects in the record.
    Commit {
        backup: Box<Backup>,
        members: Vec<String>,
        record: Box<Record>,
    },
    ReadSetRecord {
        backup: String,
    },
    NoteDrill {
        backup: String,
        result: DrillResult,
        was_checked: bool,
    },
    NoteRestores(stead_planner::history::Notes),
    ReadRestores,
    NoteMachines(stead_planner::machines::Machines),
    /// Removes these backups and unused data.
    Prune {
        forgotten: Vec<String>,
    },
    /// Reads back one of so many parts of the data.
    Check {
        part: u32,
        parts: u32,
    },
}

pub enum Record {
    Cluster { objects: Snapshot, manifest: Manifest },
    Set(SetRecord),
}

pub struct Job<T> {
    context: Context,
    /// `None` once the job has ended.
    procedure: Option<Pin<Box<dyn Future<Output = Result<T>>>>>,
    outcome: Option<Result<T>>,
}

impl<T> Job<T> {
    /// The procedure begins with the first step.
    pub fn new(origin: Origin, procedure: impl AsyncFnOnce(&Context) -> Result<T> + 'static) -> Job<T> {
        let context = Context::new(origin);
        let own = context.clone();
        Job { context, procedure: Some(Box::pin(async move { procedure(&own).await })), outcome: None }
    }

    pub fn step(&mut self, now: Timestamp, objects: Snapshot, input: Input) -> Vec<Output> {
        self.context.begin_step(now, objects, input);
        if let Some(procedure) = &mut self.procedure
            && let Poll::Ready(outcome) = procedure.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop()))
        {
            self.outcome = Some(outcome);
            self.procedure = None;
        }
        self.context.end_step()
    }

    /// Gives the job up. The outputs close its sessions and end its hooks.
    pub fn abort(&mut self) -> Vec<Output> {
        self.procedure = None;
        self.context.end_step()
    }

    pub fn take_outcome(&mut self) -> Option<Result<T>> {
        self.outcome.take()
    }

    /// When the job needs a step even if nothing happens.
    pub fn alarm(&self) -> Option<Timestamp> {
        self.context.alarm()
    }

    pub fn progress(&self) -> Progress {
        self.context.progress()
    }
}
