//! Runs jobs: gives each its steps on a thread of its own, and carries out its calls.

mod calls;

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use stead_api::Key;
use stead_io::channel::Watcher;
use stead_io::clock;
use stead_transfer::context::Context;
use stead_transfer::job::{Input, Origin};
use stead_transfer::{Job, jobs};

use self::calls::Calls;
use crate::Server;

/// A job notices this soon that its server no longer leads, or that its command has ended.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
const INPUTS_QUEUED_MAX: usize = 16;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    /// The controller of this object. Its job runs only while this server leads.
    Controller(Key),
    Command(u64),
}

/// The jobs that run in this process.
#[derive(Default)]
pub struct Running(Mutex<BTreeMap<Client, SyncSender<Input>>>);

impl Running {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Client, SyncSender<Input>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the jobs that objects have changed. It never waits: a job with a full queue gets a step anyway.
    pub fn wake(&self) {
        for inbox in self.all().values() {
            let _ = inbox.try_send(Input::Wake);
        }
    }
}

/// Carries out `Work::Transfer`, unless the object's job runs already or too many others do.
pub fn begin(server: Arc<dyn Server>, key: Key) {
    let Some(runner) = Runner::admit(&server, Client::Controller(key.clone())) else { return };
    let work = move || {
        let mut require_leadership = |_| {
            ensure!(server.leads(), "another server leads");
            Ok(())
        };
        let job = origin(&*server).map(|origin| jobs::of(origin, key.clone()));
        if let Err(error) = job.and_then(|job| runner.run(job, &mut require_leadership)) {
            tracing::warn!("{key}: {error:#}");
        }
    };
    if let Err(error) = std::thread::Builder::new().name("transfer".into()).spawn(work) {
        tracing::error!("a transfer could not be started: {error}");
    }
}

/// Runs a job on this thread, on any server.
pub fn run_for_command<T>(
    server: &Arc<dyn Server>,
    procedure: impl AsyncFnOnce(&Context) -> stead_transfer::Result<T> + 'static,
    watcher: Watcher,
) -> Result<T> {
    let origin = origin(&**server)?;
    let runner = anyhow::Context::context(Runner::admit(server, Client::Command(origin.random)), "too many jobs run")?;
    runner.run(Job::new(origin, procedure), watcher)
}

fn origin(server: &dyn Server) -> Result<Origin> {
    Ok(Origin {
        nodes: server.hosts().keys().cloned().collect(),
        host_name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        random: stead_io::random::number()?,
    })
}

struct Runner {
    server: Arc<dyn Server>,
    client: Client,
    inbox: Receiver<Input>,
    calls: Calls,
}

impl Runner {
    fn admit(server: &Arc<dyn Server>, client: Client) -> Option<Runner> {
        let mut running = server.transfers().jobs.all();
        let keys =
            running.keys().filter_map(|other| if let Client::Controller(key) = other { Some(key) } else { None });
        if let Client::Controller(key) = &client
            && !jobs::may_begin(&server.snapshot(), key, keys)
        {
            return None;
        }
        let (sender, inbox) = sync_channel(INPUTS_QUEUED_MAX);
        running.insert(client.clone(), sender.clone());
        let calls = Calls::new(Arc::clone(server), sender, matches!(client, Client::Controller(_)));
        Some(Runner { server: Arc::clone(server), client, inbox, calls })
    }

    fn run<T>(mut self, mut job: Job<T>, watcher: Watcher) -> Result<T> {
        let mut input = Input::Wake;
        loop {
            if let Err(error) = watcher(job.progress()) {
                self.calls.carry_out(job.abort());
                return Err(error);
            }
            self.calls.carry_out(job.step(clock::now(), self.server.snapshot(), input));
            if let Some(outcome) = job.take_outcome() {
                return Ok(outcome?);
            }
            let until_alarm =
                job.alarm().map(|at| at.duration_since(clock::now()).try_into().unwrap_or(Duration::ZERO));
            let timeout = until_alarm.unwrap_or(WATCH_INTERVAL).min(WATCH_INTERVAL);
            input = match self.calls.answered.pop_front() {
                Some(answer) => answer,
                None => self.inbox.recv_timeout(timeout).unwrap_or(Input::Wake),
            };
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.server.transfers().jobs.all().remove(&self.client);
    }
}
