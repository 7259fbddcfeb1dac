//! [`World`]: the whole simulated cluster, and the queue of messages between its components.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, Request};
use stead_node::Input;
use stead_node::action::{Action, ContainerRef};
use stead_store::Snapshot;

use crate::Sabotage;
use crate::ledger::Ledger;
use crate::pager::Pager;
use crate::parts::{Monkey, Node, Sender, Server, Waiting};
use crate::rng::Rng;
use crate::trace::Trace;
use crate::watcher::Watcher;

pub enum Message {
    /// A request arrives at the server.
    Request(Sender, Box<Request>),
    /// The server's timer fires.
    ServerWake(Timestamp),
    /// A webhook answers. The number is that of the server's run.
    Answered(u64, Box<Waiting>),
    /// The disk has written the batch in flight.
    Synced(u64),
    ServerStart(u64),
    /// The result of an effect or a measurement. The number is that of the server's run.
    Done(u64, crate::server::LoopInput),
    /// A head arrives at a node over its watch.
    Head {
        node: usize,
        link: u64,
        snapshot: Snapshot,
        changed: Option<Vec<Key>>,
    },
    /// Any other input for an agent. The second number is that of the agent's run.
    Input(usize, u64, Box<Input>),
    AgentWake(usize, Timestamp),
    AgentStart(usize, u64),
    /// An action takes effect.
    Act(usize, u64, Box<(u64, Action)>),
    /// A container ends by itself.
    Ends(usize, u64, ContainerRef, i32),
    /// A node is connected to the server again.
    Reconnect(usize, u64),
    User,
    Fault,
    Watch(usize),
    Page,
}

pub struct World {
    /// True time.
    pub now: Timestamp,
    /// How far the machines' clock is ahead of true time.
    pub clock_is_ahead: SignedDuration,
    /// The true time of the clock's last jump forward.
    pub clock_jumped_at: Option<Timestamp>,
    pub seq: u64,
    pub queue: BTreeMap<(Timestamp, u64), Message>,
    pub rng: Rng,
    pub trace: Trace,
    pub server: Server,
    pub nodes: Vec<Node>,
    pub monkey: Monkey,
    pub watchers: Vec<Watcher>,
    pub pager: Pager,
    /// How many events of each kind the server keeps.
    pub events_kept: usize,
    pub ledger: Ledger,
    /// Whether faults are injected.
    pub faults: bool,
    /// Whether users act.
    pub users: bool,
    pub sabotage: Sabotage,
    pub crashes: u64,
    /// Whether there are admission webhooks.
    pub has_webhooks: bool,
    /// Whether Summed and Level are also checked between slices.
    pub checks_plane: bool,
    /// How often each component woke itself up in the current second.
    pub wakes: BTreeMap<&'static str, (i64, u32)>,
}

pub fn after(now: Timestamp, span: SignedDuration) -> Timestamp {
    now.checked_add(span).unwrap_or(Timestamp::MAX)
}

impl World {
    /// Queues a message.
    pub fn send(&mut self, at: Timestamp, message: Message) {
        self.seq += 1;
        self.queue.insert((at.max(self.now), self.seq), message);
    }

    pub fn send_in(&mut self, span: SignedDuration, message: Message) {
        self.send(after(self.now, span), message);
    }

    pub fn say(&mut self, text: &str) {
        self.trace.say(self.now, text);
    }
}
