//! Simulated nodes (`--fake-nodes N`) for tests of scale: real agents on in-memory machines, all on one thread.
//!
//! Agents borrow the newest snapshot for each step, because a snapshot that is held keeps all versions of its time in
//! memory.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use jiff::Timestamp;
use stead_api::{Key, Object, Request, Status, fnv1a};
use stead_apiserver::Head;
use stead_node::action::{Action, Machine as Facts, Observation};
use stead_node::machine::FakeMachine;
use stead_node::{Input, NodeAgent, NodeConfig, Output, RequestId, node_user};
use stead_store::Snapshot;

use crate::Server;
use crate::config::Config;
use crate::mailbox::Mailbox;
use crate::node::agent_thread::{PlaneClient, wait_for};

/// What a pretended node says it has: enough for the pods of any test.
const CPUS: u32 = 64;
const MEMORY_BYTES: u64 = 256 << 30;
const DISK_BYTES: u64 = 1 << 40;
const PODS_MAX: u32 = 10_000;
/// While so many requests of pretended nodes have no answer, they are told of no changes: they would ask for more than
/// the plane can do.
const REQUESTS_MAX: usize = 1024;
/// Of how many changed objects they are told before it is seen what they ask for.
const CHANGES_AT_ONCE: usize = 4;
/// With this many open requests no node is woken, unless it is this late.
const REQUESTS_FOR_ALARMS_MAX: usize = 128;
/// Renewals of Leases are cheap, so they are counted apart and many share a commit.
const RENEWALS_MAX: usize = 1024;
const LATE_MAX: Duration = Duration::from_secs(3);
/// The kinds whose changes can concern a node.
const FOLLOWED: [&str; 7] = ["pods", "nodes", "configmaps", "secrets", "persistentvolumeclaims", VOLUMES, SNAPSHOTS];
const VOLUMES: &str = "persistentvolumes";
const SNAPSHOTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
/// The reply to every TokenRequest: no process runs that could use a real token.
const TOKEN: &str = r#"{"status":{"token":"fake","expirationTimestamp":"2999-01-01T00:00:00Z"}}"#;
/// How much later than it asked for a node may be woken, so that many renew their leases in one commit.
const TOGETHER: Duration = Duration::from_millis(500);
/// How often the thread looks whether it should return memory.
const TRIM_POLL: Duration = Duration::from_secs(1);

/// What the nodes' thread is told.
#[derive(Default)]
struct News {
    head: Option<Arc<Head>>,
    changed: Vec<Key>,
    /// No more than the nodes have requests without a reply.
    replies: Vec<(Asker, RequestId, Result<Bytes, Box<Status>>)>,
}

/// Who has sent a request, and what for.
#[derive(Clone, Copy)]
struct Asker {
    node: usize,
    is_background: bool,
    is_renewal: bool,
}

/// The objects that their nodes have not been told of yet.
#[derive(Default)]
struct Backlog {
    /// In the order of their first change.
    changed: VecDeque<Key>,
    queued: HashSet<Key>,
    /// Those that existed at the start. They wait for a quiet moment, so that they delay no change.
    restored: Vec<Key>,
}

impl Backlog {
    fn add(&mut self, keys: Vec<Key>) {
        self.changed.extend(keys.into_iter().filter(|key| self.queued.insert(key.clone())));
    }

    /// Whether there are keys to take while this many requests have no reply.
    fn has_any(&self, requests: usize) -> bool {
        !self.queued.is_empty() && requests < REQUESTS_MAX || !self.restored.is_empty() && requests < REQUESTS_MAX / 8
    }

    fn take(&mut self, requests: usize) -> Vec<Key> {
        if !self.has_any(requests) {
            return Vec::new();
        }
        if self.queued.is_empty() {
            return self.restored.split_off(self.restored.len().saturating_sub(CHANGES_AT_ONCE));
        }
        self.changed.drain(..self.changed.len().min(CHANGES_AT_ONCE)).filter_map(|key| self.queued.take(&key)).collect()
    }
}

struct FakeNode {
    name: String,
    agent: NodeAgent,
    machine: FakeMachine,
}

struct Fakes {
    nodes: Vec<FakeNode>,
    /// The newest, lent to the agents for their steps.
    snapshot: Snapshot,
    index: HashMap<String, usize>,
    /// Which node has a pod, a volume or a snapshot. The digest of the name spares comparing keys.
    owner: BTreeMap<(u64, Key), usize>,
    /// The ConfigMaps, Secrets and claims that pods refer to, with the pods' nodes and the number of such pods there: a
    /// pod may wait for one of them.
    readers: BTreeMap<(Key, usize), u32>,
    client: PlaneClient,
    /// How many renewals of Leases and how many other requests have no reply yet.
    renewals: usize,
    requests: usize,
    /// The renewals of the nodes that are being woken. Sent one by one, each would wake the plane.
    unsent: Vec<(Asker, RequestId, Box<Request>)>,
    news: Arc<Mailbox<News>>,
    /// When each node wants to be woken.
    alarms: BTreeSet<(Timestamp, usize)>,
    alarm_of: Vec<Option<Timestamp>>,
}

/// Starts the pretended nodes, if there shall be any.
pub fn start(server: &Arc<Server>, config: &Config) -> Result<()> {
    if config.fake_nodes == 0 {
        return Ok(());
    }
    let news = Arc::new(Mailbox::<News>::default());
    let teller = Arc::clone(&news);
    server.plane.listen(Box::new(move |head, keys| {
        teller.tell(|news| {
            news.head = Some(Arc::clone(head));
            news.changed.extend(keys.iter().filter(|key| FOLLOWED.contains(&key.kind)).cloned());
        });
    }));
    let nodes: Vec<FakeNode> = (0..config.fake_nodes).map(|n| fake_node(n, config)).collect();
    let index = nodes.iter().enumerate().map(|(i, node)| (node.name.clone(), i)).collect();
    // All are due at once, and register as fast as the plane answers.
    let alarm_of = vec![Some(Timestamp::UNIX_EPOCH); nodes.len()];
    let alarms = (0..nodes.len()).map(|node| (Timestamp::UNIX_EPOCH, node)).collect();
    let client = PlaneClient::new(Arc::downgrade(server));
    let snapshot = server.plane.head().store.snapshot.clone();
    let (owner, readers) = (BTreeMap::new(), BTreeMap::new());
    let mut fakes = Fakes {
        nodes,
        snapshot,
        index,
        owner,
        readers,
        client,
        renewals: 0,
        requests: 0,
        unsent: Vec::new(),
        news,
        alarms,
        alarm_of,
    };
    let thread = stead_io::vital_thread::spawn("fake-nodes", move || {
        fakes.run();
        fakes.news.close();
    });
    thread.map(drop).context("start the pretended nodes' thread")
}

impl FakeNode {
    /// What the machine answers. Nothing runs on it, so what is there to do its work and end has ended as it starts.
    fn perform(&mut self, action: Action, now: Timestamp) -> impl Iterator<Item = Observation> {
        let started = match &action {
            Action::EnsureContainer(spec) => Some(spec.container.clone()),
            _ => None,
        };
        let answer = self.machine.perform(action, now);
        let ended = started.filter(|container| self.agent.runs_to_completion(container));
        let ended = ended.and_then(|container| self.machine.end(&container, 0, now));
        std::iter::once(answer).chain(ended)
    }
}

fn fake_node(n: u32, config: &Config) -> FakeNode {
    let name = format!("fake-{n}");
    let range = config.node_cidr(config.nodes + n);
    let agent = NodeConfig {
        node_ip: IpAddr::V4(config.node_ip(config.nodes + n)),
        pod_cidr: range.to_string(),
        dual_stack: config.dual_stack(),
        dns_ip: IpAddr::V4(config.dns_ip),
        domain: config.domain.clone(),
        volumes_dir: "/nowhere".into(),
        machine: facts(),
        max_pods: PODS_MAX,
        reserved: Default::default(),
        taints: Vec::new(),
        instance: None,
        labels: BTreeMap::from([("type".into(), "fake".into())]),
        port: config.api_port,
        version: format!("{}.0+stead", crate::KUBERNETES_VERSION),
        user: node_user(&name),
        fence_after: None,
        eviction_hard: stead_node::EvictionHard::default(),
        policy: Default::default(),
        transfers_volumes: false,
        retired: None,
        name: name.clone(),
    };
    let (mut agent, machine) = (NodeAgent::new(agent, u64::from(std::process::id())), FakeMachine::new(range.first()));
    agent.step(stead_io::clock::now(), Input::World(machine.observe()));
    FakeNode { name, agent, machine }
}

fn facts() -> Facts {
    Facts {
        machine_id: "fake".into(),
        boot_id: "fake".into(),
        kernel_version: "none".into(),
        os_image: "none".into(),
        architecture: "amd64".into(),
        runtime_version: "fake://1".into(),
        cpus: CPUS,
        memory_bytes: MEMORY_BYTES,
        huge_pages: Default::default(),
        disk_bytes: DISK_BYTES,
        disk_free_bytes: DISK_BYTES,
        has_app_armor: true,
        has_user_namespaces: true,
    }
}

impl Fakes {
    fn run(&mut self) {
        let restored = ["pods", VOLUMES, SNAPSHOTS].into_iter().flat_map(|kind| self.snapshot.list(kind, ""));
        let mut backlog =
            Backlog { restored: restored.map(|object| object.key.clone()).collect(), ..Backlog::default() };
        while self.client.is_there() {
            let has_work = self.next_due(stead_io::clock::now()).is_some() || backlog.has_any(self.requests);
            let until_alarm = wait_for(self.alarms.first().map(|(at, _)| *at)) + TOGETHER;
            let news =
                self.news.take(if has_work { Duration::ZERO } else { until_alarm.min(TRIM_POLL) }).unwrap_or_default();
            if let Some(head) = news.head {
                self.snapshot = head.store.snapshot.clone();
            }
            backlog.add(news.changed);
            let now = stead_io::clock::now();
            for (asker, id, reply) in news.replies {
                self.replied(asker, Input::Reply(id, reply.map_err(|status| *status)), now);
            }
            self.ring(now);
            self.published(backlog.take(self.requests));
            for (asker, id, request) in std::mem::take(&mut self.unsent) {
                self.send(asker, id, request);
            }
            stead_allocator::follow_trim();
        }
    }

    fn ask(&mut self, node: usize, id: RequestId, request: Box<Request>) {
        let is_renewal = request.resource().is_some_and(|of| of.plural == "leases");
        // Nothing follows from the reply to a renewal or an Event.
        let is_background = is_renewal || request.resource().is_some_and(|of| of.plural == "events");
        let asker = Asker { node, is_background, is_renewal };
        if is_renewal {
            self.renewals += 1;
            self.unsent.push((asker, id, request));
        } else {
            self.requests += 1;
            self.send(asker, id, request);
        }
    }

    fn send(&self, asker: Asker, id: RequestId, request: Box<Request>) {
        let news = Arc::clone(&self.news);
        self.client
            .ask(request, move |reply| news.tell(|news| news.replies.push((asker, id, reply.map_err(Box::new)))));
    }

    fn replied(&mut self, Asker { node, is_background, is_renewal }: Asker, reply: Input, now: Timestamp) {
        *(if is_renewal { &mut self.renewals } else { &mut self.requests }) -= 1;
        if !is_background {
            return self.step(node, reply);
        }
        self.nodes[node].agent.take(now, reply);
        self.set_alarm(node);
    }

    /// The node of the first alarm, if it is to be woken now. Thousands are due at the same time, and would delay all
    /// pods if they did not take turns.
    fn next_due(&self, now: Timestamp) -> Option<usize> {
        let (at, node) = *self.alarms.first().filter(|_| self.renewals < RENEWALS_MAX)?;
        let late = Duration::try_from(now.duration_since(at)).ok()?;
        (self.requests < if late > LATE_MAX { 2 * REQUESTS_MAX } else { REQUESTS_FOR_ALARMS_MAX }).then_some(node)
    }

    /// Wakes the nodes whose time has come.
    fn ring(&mut self, now: Timestamp) {
        while let Some(node) = self.next_due(now) {
            self.alarms.pop_first();
            self.alarm_of[node] = None;
            self.step(node, Input::Wake);
        }
    }

    /// Tells every node of the changes that are its own; a node that has none is not stepped.
    fn published(&mut self, changed: Vec<Key>) {
        let mut shares: BTreeMap<usize, Vec<Key>> = BTreeMap::new();
        let mut pods = Vec::new();
        for key in changed {
            if key.kind == "pods" {
                let (before, now) = self.own(&key);
                let moved_to = now.filter(|node| Some(*node) != before);
                for node in before.into_iter().chain(moved_to) {
                    shares.entry(node).or_default().push(key.clone());
                }
                // What a pod refers to may be another after the step: the next pod of a StatefulSet has the same name.
                before.into_iter().for_each(|node| self.forget(&key, node));
                pods.extend(now.map(|node| (key, node)));
            } else if key.kind == "nodes"
                && let Some(node) = self.index.get(&*key.name)
            {
                shares.entry(*node).or_default().push(key);
            } else if [VOLUMES, SNAPSHOTS].contains(&key.kind) {
                let (before, now) = self.own(&key);
                now.or(before).into_iter().for_each(|node| shares.entry(node).or_default().push(key.clone()));
            } else {
                for ((_, node), _) in self.readers.range((key.clone(), 0)..=(key.clone(), usize::MAX)) {
                    shares.entry(*node).or_default().push(key.clone());
                }
            }
        }
        for (node, keys) in shares {
            self.step(node, Input::Head { snapshot: self.snapshot.clone(), changed: Some(keys) });
        }
        pods.iter().for_each(|(pod, node)| self.read(pod, *node));
    }

    /// Notes which node has a pod, a volume or a snapshot. Returns the node before and now.
    fn own(&mut self, key: &Key) -> (Option<usize>, Option<usize>) {
        let node_of = |object: &Arc<Object>| match key.kind {
            "pods" => self.index.get(object.field("spec.nodeName")?),
            _ => self.index.get(&stead_node::node_of_directory(object)?),
        };
        let node = self.snapshot.get(key).and_then(node_of).copied();
        let entry = (fnv1a(key.name.as_bytes()), key.clone());
        let before = match node {
            Some(node) => self.owner.insert(entry, node),
            None => self.owner.remove(&entry),
        };
        (before, node)
    }

    /// Notes what a pod refers to, as its agent has found it.
    fn read(&mut self, pod: &Key, node: usize) {
        for reference in self.nodes[node].agent.references(pod) {
            *self.readers.entry((reference.clone(), node)).or_default() += 1;
        }
    }

    /// Takes back what `read` has noted.
    fn forget(&mut self, pod: &Key, node: usize) {
        for reference in self.nodes[node].agent.references(pod) {
            if let Entry::Occupied(mut readers) = self.readers.entry((reference.clone(), node)) {
                *readers.get_mut() -= 1;
                if *readers.get() == 0 {
                    readers.remove();
                }
            }
        }
    }

    /// Steps a node; what its machine answers at once is the next input.
    fn step(&mut self, node: usize, input: Input) {
        if !matches!(input, Input::Reply(..)) {
            self.nodes[node].agent.defer_statuses();
        }
        let mut inputs = VecDeque::from([input]);
        self.nodes[node].agent.read_from(self.snapshot.clone());
        while let Some(input) =
            inputs.pop_front().or_else(|| self.nodes[node].agent.resume_statuses().then_some(Input::Wake))
        {
            let now = stead_io::clock::now();
            if !inputs.is_empty() {
                self.nodes[node].agent.take(now, input);
                continue;
            }
            for output in self.nodes[node].agent.step(now, input) {
                match output {
                    Output::Act(action) => inputs.extend(self.nodes[node].perform(action, now).map(Input::Observed)),
                    Output::Request(id, request) if request.resource().is_some_and(|of| of.subresource == "token") => {
                        inputs.push_back(Input::Reply(id, Ok(TOKEN.into())));
                    }
                    Output::Request(id, request) => self.ask(node, id, request),
                }
            }
        }
        self.nodes[node].agent.read_from(Snapshot::default());
        self.set_alarm(node);
    }

    fn set_alarm(&mut self, node: usize) {
        let wake = self.nodes[node].agent.wake_at();
        if wake == self.alarm_of[node] {
            return;
        }
        if let Some(old) = std::mem::replace(&mut self.alarm_of[node], wake) {
            self.alarms.remove(&(old, node));
        }
        if let Some(at) = wake {
            self.alarms.insert((at, node));
        }
    }
}
