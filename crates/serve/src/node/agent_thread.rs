//! The threads of the node agents, which connect them with the control plane and the host.
//!
//! A thread passes inputs to its agent: published heads, replies, observations and timers. It then carries out the
//! agent's outputs: requests go to the control plane like those of other clients, actions run on a thread each and
//! return observations. Heads that were published while the agent was busy are merged.

use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use jiff::Timestamp;
use stead_api::{Request, Status, Verb};
use stead_apiserver::{Head, Reply};
use stead_node::action::{Action, Observation};
use stead_node::{Input, NodeAgent, Output, RequestId};
use tokio::runtime::Handle;

use crate::Server;
use crate::mailbox::{Changed, Mailbox};

/// The maximum time between two looks at the clock.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// What an agent's thread is told.
#[derive(Default)]
pub struct News {
    head: Option<Arc<Head>>,
    changed: Changed,
    /// As many as the agent can have requests and actions under way, which is a few for each of its pods: each input
    /// answers one, or tells that a container has ended, once for each run of it. So this needs no limit of its own,
    /// and none may be dropped.
    pub inputs: Vec<Input>,
    is_stopping: bool,
}

/// Has an agent take every pod down, then end: see [`Input::ShutDown`].
pub fn shut_down(within: Option<Duration>) -> Input {
    Input::ShutDown { within: within.and_then(|length| length.try_into().ok()) }
}

/// Performs actions; blocks.
pub type Machine = Arc<dyn Fn(Action) -> Observation + Send + Sync>;

/// One agent's thread, from outside.
pub struct AgentThread {
    news: Arc<Mailbox<News>>,
    thread: Option<JoinHandle<()>>,
}

impl AgentThread {
    /// Starts an agent over a machine. What comes unasked from the machine is told to `news`.
    pub fn start(
        agent: NodeAgent,
        machine: Machine,
        server: &Arc<Server>,
        runtime: &Handle,
        news: Arc<Mailbox<News>>,
    ) -> Result<AgentThread> {
        let teller = Arc::clone(&news);
        server.plane.listen(Box::new(move |head, keys| {
            teller.tell(|news| {
                news.head = Some(Arc::clone(head));
                news.changed.add(keys);
            });
        }));
        let head = server.plane.head();
        let mut shell = Shell {
            agent,
            machine,
            client: PlaneClient::new(Arc::downgrade(server)),
            runtime: runtime.clone(),
            news: Arc::clone(&news),
        };
        let thread = stead_io::vital_thread::spawn("node-agent", move || {
            shell.step(Input::Head { snapshot: head.store.snapshot.clone(), changed: None });
            drop(head);
            shell.run();
            shell.news.close();
        });
        Ok(AgentThread { news, thread: Some(thread.context("start a node agent's thread")?) })
    }

    /// Ends the thread. Running actions continue.
    pub fn stop(&mut self) {
        self.news.tell(|news| news.is_stopping = true);
        self.join();
    }

    /// Starts to stop all pods in order. `join` waits until that is done or has timed out.
    pub fn shut_down(&self, within: Option<Duration>) {
        self.news.tell(|news| news.inputs.push(shut_down(within)));
    }

    /// Waits until the thread has ended.
    pub fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Shell {
    agent: NodeAgent,
    machine: Machine,
    client: PlaneClient,
    runtime: Handle,
    news: Arc<Mailbox<News>>,
}

impl Shell {
    fn run(&mut self) {
        loop {
            let over_at = self.agent.shutdown_over_at();
            if self.agent.is_shut_down() || over_at.is_some_and(|at| at <= stead_io::clock::now()) {
                return;
            }
            let alarm = [self.agent.wake_at(), over_at].into_iter().flatten().min();
            let Some(news) = self.news.take(wait_for(alarm)) else {
                self.step(Input::Wake);
                continue;
            };
            news.inputs.into_iter().for_each(|input| self.step(input));
            if news.is_stopping {
                return;
            }
            if let Some(head) = news.head {
                self.step(Input::Head { snapshot: head.store.snapshot.clone(), changed: news.changed.into_keys() });
            }
        }
    }

    fn step(&mut self, input: Input) {
        for output in self.agent.step(stead_io::clock::now(), input) {
            match output {
                Output::Request(id, request) => self.ask(id, request),
                Output::Act(action) => self.act(action),
            }
        }
    }

    /// The runtime's pool is limited and also serves requests, so actions that hang must not fill it. The
    /// agent repeats no action that is under way, which bounds the threads.
    fn act(&self, action: Action) {
        let machine = Arc::clone(&self.machine);
        let news = Arc::clone(&self.news);
        let runtime = self.runtime.clone();
        let work = move || {
            let _context = runtime.enter();
            let observation = machine(action);
            news.tell(|news| news.inputs.push(Input::Observed(observation)));
        };
        if std::thread::Builder::new().name("node-action".into()).spawn(work.clone()).is_err() {
            // No action may be lost, and the pool queues it until one of its threads is free.
            self.runtime.spawn_blocking(work);
        }
    }

    fn ask(&self, id: RequestId, request: Box<Request>) {
        let news = Arc::clone(&self.news);
        self.client.ask(request, move |reply| {
            news.tell(|news| news.inputs.push(Input::Reply(id, reply)));
        });
    }
}

/// The time until an alarm.
pub fn wait_for(alarm: Option<Timestamp>) -> Duration {
    match alarm {
        Some(at) => at.duration_since(stead_io::clock::now()).try_into().unwrap_or(Duration::ZERO).min(SLEEP_MAX),
        None => SLEEP_MAX,
    }
}

/// How agents send requests to the control plane, as long as the server lives.
pub struct PlaneClient(Weak<Server>);

impl PlaneClient {
    pub fn new(server: Weak<Server>) -> PlaneClient {
        PlaneClient(server)
    }

    pub fn is_there(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Sends a request. The reply may come immediately or on another thread.
    pub fn ask(&self, request: Box<Request>, answer: impl FnOnce(Result<Bytes, Status>) + Send + 'static) {
        let Some(server) = self.0.upgrade() else { return };
        if let Some(renewals) = server.machines.renewals.get() {
            renewals.note(&request);
            // Such a machine stops when its Node is deleted, and must not register it again.
            if request.verb == Verb::Create
                && request.resource().is_some_and(|of| of.plural == "nodes")
                && renewals.is_own(&request)
            {
                return answer(Err(Status::expired("the cluster no longer has this node")));
            }
        }
        // Reads are requests for tokens, which only the leader grants.
        if !server.plane.is_following() && stead_apiserver::is_read(&request) {
            let head = server.plane.head();
            return match stead_apiserver::serve_read(&head, stead_io::clock::now(), &request) {
                Reply::Call(plan) => {
                    let signer = Arc::clone(&server);
                    server.plane.resume(plan, Box::new(move |reply| answer(flat(&signer, reply))));
                }
                reply => answer(flat(&server, reply)),
            };
        }
        let signer = Arc::clone(&server);
        server.plane.ask_leader(request, Box::new(move |reply| answer(flat(&signer, reply))));
    }
}

/// The body of a reply, or its error. Of an object, agents read only the resourceVersion, and of Leases and Events
/// nothing.
fn flat(server: &Server, reply: Reply) -> Result<Bytes, Status> {
    let reply = match reply {
        Reply::Sign(plan) => crate::auth::sign(server, *plan)?,
        Reply::Object { kind, .. } if matches!(kind.plural, "leases" | "events") => return Ok(Bytes::new()),
        Reply::Object { object, .. } => {
            return Ok(format!(r#"{{"metadata":{{"resourceVersion":"{}"}}}}"#, object.revision()).into());
        }
        other => other,
    };
    match reply.status() {
        Some(status) => Err(status.clone()),
        None => Ok(reply.flat().1.into()),
    }
}
