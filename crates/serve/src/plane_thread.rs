//! The control plane's thread: collects requests, executes them, commits, publishes the new head and sends the replies.
//!
//! Guarantees (Durable): replies are sent and a head is published only after their batch is on disk. Requests that
//! arrive during a commit form the next batch, so they share the cost of a sync. `commit.rs` commits and
//! publishes.

pub mod ask;
pub(crate) mod effects;
pub(crate) mod memory;
pub(crate) mod remote_effects;

mod commit;
mod inbox;
mod pace;
mod read_ahead;
mod request_memory;
mod trim;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use stead_api::webhook::{self, ReviewRequest};
use stead_api::{Key, KindName, Request, Revision, Status};
use stead_apiserver::fairness::{REFUSAL, RETRY_SECONDS};
use stead_apiserver::{Bootstrap, CallPlan, Cluster, Head, Reply};
use stead_control::{Batch, CallId, Effect, Measured, Plane, QueueMetrics, WRITE_COST, Work};
use stead_store::Room;
use tokio::sync::{Semaphore, watch};

use self::commit::{Commit, Committer};
pub use self::inbox::{Inbox, is_background, is_of_large_set};
use self::memory::Memory;
use self::pace::Pace;
use self::read_ahead::ReadAhead;
pub use self::request_memory::{RequestMemory, Reservation};
use self::trim::Trimmer;
pub(crate) use self::trim::follow_trims;

use crate::metrics::SliceTimes;
use crate::plane_thread::ask::{Answer, Ask};
use crate::store::disk::Disk;
use crate::store::journal::Journal;
use crate::store::persist::Trouble;

/// The maximum number of pending writes of clients. More get a 429.
pub const CLIENT_REQUESTS_MAX: usize = 4096;
/// Reserved for the server itself: agents, and requests that continue after webhooks.
const OWN_REQUESTS_MAX: usize = 4096;
/// The limit of the plane's queue.
const INBOX_MAX: usize = CLIENT_REQUESTS_MAX + OWN_REQUESTS_MAX;

/// The id of requests that the shell itself makes.
const UNANSWERED: u64 = u64::MAX;
/// The maximum time between two looks at the clock.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// Called for every published batch before the next one is committed, so it must not block.
pub type Listener = Box<dyn Fn(&Arc<Head>, &[Key]) + Send + Sync>;

/// What continues after webhook calls.
pub enum Waiting {
    Request(Box<CallPlan>, Answer),
    /// A write of the control plane itself.
    Own(CallId, ReviewRequest),
    /// The content of a terminating namespace on extension API servers.
    Sweep(Box<Effect>),
    /// The resource usage of pods.
    Usage,
}

/// Calls webhooks on other threads. It must not block.
pub type Asker = Box<dyn Fn(Waiting) + Send>;

/// Sends a request to the plane of another machine. It must not block.
pub type Forwarder = Box<dyn Fn(Request, Answer) + Send + Sync>;

/// While the server starts, calls are queued.
enum Asking {
    NotYet(Vec<Waiting>),
    Through(Asker),
}

/// The handle of other threads to the plane. Cheap to clone.
#[derive(Clone)]
pub struct PlaneHandle {
    shared: Arc<Shared>,
    asks: SyncSender<Ask>,
}

struct Shared {
    head: Arc<ArcSwap<Head>>,
    revision: watch::Sender<Revision>,
    /// Whether the plane runs on another machine at the moment.
    is_following: AtomicBool,
    forwarder: OnceLock<Forwarder>,
    kinds: RwLock<BTreeMap<KindName, watch::Sender<Revision>>>,
    listeners: RwLock<Vec<Listener>>,
    trouble: Trouble,
    /// The memory that was left for objects at the last step.
    room: Mutex<Option<Room>>,
    /// What the store takes on disk.
    disk_bytes: AtomicU64,
    asking: Mutex<Asking>,
    /// The work counters of the controllers at the last step.
    queue_metrics: Mutex<Vec<(&'static str, QueueMetrics)>>,
    slice_times: SliceTimes,
    /// Limits the number of clients' writes.
    clients: Arc<Semaphore>,
    request_memory: RequestMemory,
    /// Whether a user's request has arrived since the plane last looked at its queue.
    has_new_client: Arc<AtomicBool>,
    is_standing_aside: AtomicBool,
}

impl PlaneHandle {
    /// A handle, and the queue of what is asked through it.
    pub(crate) fn new(head: Head, disk_bytes: u64, runs_pods: bool) -> (PlaneHandle, Inbox) {
        let (asks, receiver) = sync_channel(INBOX_MAX);
        let shared = Arc::new(Shared {
            revision: watch::Sender::new(head.store.snapshot.revision()),
            head: Arc::new(ArcSwap::from_pointee(head)),
            is_following: AtomicBool::new(false),
            forwarder: OnceLock::new(),
            kinds: RwLock::new(BTreeMap::new()),
            listeners: RwLock::new(Vec::new()),
            trouble: Trouble::empty(),
            room: Mutex::new(None),
            disk_bytes: AtomicU64::new(disk_bytes),
            asking: Mutex::new(Asking::NotYet(Vec::new())),
            queue_metrics: Mutex::new(Vec::new()),
            slice_times: SliceTimes::default(),
            clients: Arc::new(Semaphore::new(CLIENT_REQUESTS_MAX)),
            request_memory: RequestMemory::of_machine(runs_pods),
            has_new_client: Arc::default(),
            is_standing_aside: AtomicBool::new(false),
        });
        let inbox = Inbox::new(receiver, Arc::clone(&shared.head));
        (PlaneHandle { shared, asks }, inbox)
    }

    /// Publishes a head that the plane of another machine has made durable.
    pub(crate) fn mirror(&self, head: Head, keys: &[Key]) {
        commit::publish(&self.shared, head, keys);
    }

    /// Whether the plane runs on another machine at the moment.
    pub fn is_following(&self) -> bool {
        self.shared.is_following.load(Ordering::Acquire)
    }

    pub(crate) fn set_following(&self, is_following: bool) {
        self.shared.is_following.store(is_following, Ordering::Release);
    }

    /// Sets how `ask_leader` reaches that plane.
    pub(crate) fn forward_through(&self, forwarder: Forwarder) {
        let _ = self.shared.forwarder.set(forwarder);
    }

    /// Waits until a revision is published.
    pub async fn reached(&self, revision: Revision) {
        let _ = self.shared.revision.subscribe().wait_for(|published| *published >= revision).await;
    }

    /// Notes why that plane cannot be reached. Returns whether this is news.
    pub(crate) fn set_trouble(&self, why: Option<String>) -> bool {
        self.shared.trouble.swap(why.clone().map(Arc::new)).as_deref() != why.as_ref()
    }

    /// The error if writes are impossible at the moment.
    pub fn trouble(&self) -> Option<Arc<String>> {
        self.shared.trouble.load_full()
    }

    /// The error if objects are rejected because of the memory limit.
    pub fn shortage(&self) -> Option<String> {
        memory::shortage(&self.room()?)
    }

    /// The memory that was left for objects at the last step.
    pub fn room(&self) -> Option<Room> {
        *self.shared.room.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// The memory limits of requests and responses.
    pub fn request_memory(&self) -> &RequestMemory {
        &self.shared.request_memory
    }

    /// What the store takes on disk.
    pub fn disk_bytes(&self) -> u64 {
        self.shared.disk_bytes.load(Ordering::Relaxed)
    }

    /// The work counters of the controllers, by name.
    pub fn queue_metrics(&self) -> Vec<(&'static str, QueueMetrics)> {
        self.shared.queue_metrics.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }

    /// Whether work on large sets is paused for the next step of a small workload. That lasts some milliseconds, and nothing reports its end.
    pub fn is_standing_aside(&self) -> bool {
        self.shared.is_standing_aside.load(Ordering::Relaxed)
    }

    pub(crate) fn slice_times(&self) -> &SliceTimes {
        &self.shared.slice_times
    }

    /// The published head.
    pub fn head(&self) -> Arc<Head> {
        self.shared.head.load_full()
    }

    /// As `ask`, but to the plane of whichever machine runs it. The request must have no options: only its target and its body are sent.
    pub fn ask_leader(&self, request: impl Into<Box<Request>>, answer: Answer) {
        match self.shared.forwarder.get().filter(|_| self.is_following()) {
            Some(forward) => forward(*request.into(), answer),
            None => self.ask(request, answer),
        }
    }

    /// Submits a request to the plane of this process. The reply comes after the commit, on the thread that made it.
    pub fn ask(&self, request: impl Into<Box<Request>>, answer: Answer) {
        if self.is_following() {
            return answer(Reply::failure(not_leading()));
        }
        let (refused, why) = match self.asks.try_send(Ask::Request(request.into(), answer)) {
            Ok(()) => return,
            Err(TrySendError::Full(ask)) => (ask, too_many()),
            Err(TrySendError::Disconnected(ask)) => (ask, Status::unavailable("the server is shutting down")),
        };
        if let Ask::Request(_, answer) = refused {
            answer(Reply::failure(why));
        }
    }

    /// The same for a client. Rejected if too many clients wait.
    pub async fn call(&self, request: Request) -> Reply {
        let Ok(place) = Arc::clone(&self.shared.clients).try_acquire_owned() else {
            return Reply::failure(too_many());
        };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let is_of_user = inbox::is_of_user(&request);
        self.ask(
            request,
            Box::new(move |reply| {
                drop(place);
                let _ = sender.send(reply);
            }),
        );
        self.shared.has_new_client.fetch_or(is_of_user, Ordering::Release);
        receiver.await.unwrap_or_else(|_| Reply::failure(Status::unavailable("the server is shutting down")))
    }

    /// Notifies about changes of this kind.
    pub fn changes(&self, kind: KindName) -> watch::Receiver<Revision> {
        if let Some(sender) = self.shared.kinds.read().unwrap_or_else(|e| e.into_inner()).get(kind) {
            return sender.subscribe();
        }
        let mut kinds = self.shared.kinds.write().unwrap_or_else(|e| e.into_inner());
        kinds.entry(kind).or_insert_with(|| watch::channel(0).0).subscribe()
    }

    /// Adds a listener for published batches.
    pub fn listen(&self, listener: Listener) {
        self.shared.listeners.write().unwrap_or_else(|e| e.into_inner()).push(listener);
    }

    /// Sets who calls webhooks, and passes on the queued calls.
    pub fn ask_through(&self, asker: Asker) {
        let mut asking = self.shared.asking.lock().unwrap_or_else(|e| e.into_inner());
        if let Asking::NotYet(waiting) = &mut *asking {
            waiting.drain(..).for_each(&asker);
        }
        *asking = Asking::Through(asker);
    }

    /// Passes the response of a webhook to the plane. Blocks while its queue is full.
    pub fn answer(&self, id: CallId, said: webhook::ReviewResponse) {
        let _ = self.asks.send(Ask::Said(id, Box::new(said)));
    }

    /// Passes the resource usage of pods to the plane. Blocks while its queue is full.
    pub fn measured(&self, measured: Measured) {
        let _ = self.asks.send(Ask::Measured(Box::new(measured)));
    }

    /// Updates the objects that contain the cluster's CAs. Blocks while the plane's queue is full.
    pub fn renewed(&self, cluster: Cluster, facts: Bootstrap) {
        let _ = self.asks.send(Ask::Renewed(Box::new((cluster, facts))));
    }

    /// Calls the webhooks for a request and then executes it.
    pub fn resume(&self, plan: Box<CallPlan>, answer: Answer) {
        wait(&self.shared, Waiting::Request(plan, answer));
    }

    /// Ends the plane's thread after its current batch.
    pub fn stop(&self) {
        let _ = self.asks.send(Ask::Stop);
    }
}

fn too_many() -> Status {
    Status::too_many_requests(REFUSAL, RETRY_SECONDS)
}

/// The refusal of a request that was not executed, so that it can be sent again.
pub(crate) fn not_leading() -> Status {
    Status::unavailable("this server does not lead; this write was not made").retry_after(1)
}

/// Carries out an effect of a batch. Returns the request with its result, unless it failed.
pub type Perform<'a> = &'a dyn Fn(Effect) -> Option<Request>;

/// Starts the thread of a single server. `first` is what the first batch asked for.
pub fn start(
    plane: Plane,
    disk: Disk,
    keys: effects::Keys,
    first: Vec<Effect>,
    runs_pods: bool,
) -> std::io::Result<(PlaneHandle, JoinHandle<()>)> {
    let (handle, mut inbox) = PlaneHandle::new(plane.head(), disk.length(), runs_pods);
    let shared = Arc::clone(&handle.shared);
    let thread = crate::vital_thread::spawn("plane", move || {
        let perform = |effect| effects::perform(&keys, effect);
        std::thread::scope(|scope| {
            let committer = Committer::start(scope, Box::new(disk), &shared);
            run(plane, committer, &mut inbox, Memory::new(runs_pods), &shared, &perform, first);
        });
    })?;
    Ok((handle, thread))
}

/// Commits the first batch and runs the plane on this thread, until it is stopped or the journal takes no more batches.
pub(crate) fn lead(
    (plane, batch): (Plane, Batch),
    journal: Box<dyn Journal>,
    inbox: &mut Inbox,
    handle: &PlaneHandle,
    perform: Perform,
    runs_pods: bool,
) {
    std::thread::scope(|scope| {
        let mut committer = Committer::start(scope, journal, &handle.shared);
        if let Some(first) = committer.commit(Commit { batch, answers: Vec::new() }, false, inbox) {
            run(plane, committer, inbox, Memory::new(runs_pods), &handle.shared, perform, first);
        }
    });
}

fn run(
    mut plane: Plane,
    mut committer: Committer,
    inbox: &mut Inbox,
    mut memory: Memory,
    shared: &Shared,
    perform: Perform,
    first: Vec<Effect>,
) {
    let _cache = stead_allocator::BlockCache::for_this_thread();
    let mut products = perform_all(first, shared, perform);
    let (mut is_short, mut pace) = (false, Pace::default());
    stead_api::limit_cached_bytes(memory.forms_bytes());
    let mut read_ahead = ReadAhead::start(&plane);
    let (mut trimmer, mut has_more) = (Trimmer::default(), false);
    loop {
        let wake_at = if products.is_empty() && !has_more { plane.wake_at() } else { Some(Timestamp::MIN) };
        if !wait_for_work(inbox, wake_at, &mut trimmer, &mut plane) {
            return;
        }
        let room = memory.room();
        plane.set_room(room);
        plane.keep_history_bytes(memory.history_bytes(&room));
        *shared.room.lock().unwrap_or_else(|e| e.into_inner()) = Some(room);
        memory::tell(&room, &mut is_short);
        let mut answers = Vec::new();
        let goes_on = work(&mut plane, inbox, &mut pace, &mut read_ahead, &mut committer, &mut answers, &mut products);
        let batch = plane.take_batch();
        note(shared, plane.queue_metrics());
        trimmer.wrote(batch.keys());
        inbox.look();
        let had_more = std::mem::replace(&mut has_more, goes_on && !is_done(&plane, inbox));
        if has_more != had_more {
            stead_host::set_bulk_work(has_more);
        }
        let Some(effects) = committer.commit(Commit { batch, answers }, has_more, inbox) else { return };
        products = perform_all(effects, shared, perform);
        if !goes_on {
            return;
        }
        pace.stand_aside(|length| inbox.wait_for_user(if has_more { length } else { Duration::ZERO }));
        shared.is_standing_aside.fetch_and(inbox.has_users(), Ordering::Relaxed);
    }
}

/// The requests with the results of effects that were carried out immediately. Others send theirs later.
fn perform_all(effects: Vec<Effect>, shared: &Shared, perform: Perform) -> Vec<Request> {
    let mut products = Vec::new();
    for effect in effects {
        match effect.work {
            Work::Sweep(_) => wait(shared, Waiting::Sweep(Box::new(effect))),
            Work::Certificate(_) | Work::Token(_) => products.extend(perform(effect)),
        }
    }
    products
}

fn note(shared: &Shared, queue_metrics: impl Iterator<Item = (&'static str, QueueMetrics)>) {
    let mut noted = shared.queue_metrics.lock().unwrap_or_else(|e| e.into_inner());
    noted.clear();
    noted.extend(queue_metrics);
}

fn wait(shared: &Shared, waiting: Waiting) {
    match &mut *shared.asking.lock().unwrap_or_else(|e| e.into_inner()) {
        Asking::NotYet(early) => early.push(waiting),
        Asking::Through(asker) => asker(waiting),
    }
}

/// Waits for requests or the plane's next timer. Returns false if all handles were dropped.
fn wait_for_work(inbox: &mut Inbox, wake_at: Option<Timestamp>, trimmer: &mut Trimmer, plane: &mut Plane) -> bool {
    let wait = match wake_at {
        Some(at) => at.duration_since(crate::clock::now()).try_into().unwrap_or(Duration::ZERO).min(SLEEP_MAX),
        None => SLEEP_MAX,
    };
    match inbox.wait(wait.min(trimmer.due_in())) {
        Ok(()) => true,
        Err(RecvTimeoutError::Timeout) => {
            trimmer.work_if_due(plane);
            true
        }
        Err(RecvTimeoutError::Disconnected) => false,
    }
}

/// Runs the plane slice by slice until the next commit. Checks for new requests between slices. Returns false to stop.
fn work(
    plane: &mut Plane,
    inbox: &mut Inbox,
    pace: &mut Pace,
    read_ahead: &mut ReadAhead,
    committer: &mut Committer,
    answers: &mut Vec<Option<Answer>>,
    products: &mut Vec<Request>,
) -> bool {
    pace.begin();
    let (shared, mut is_all_background) = (committer.shared, true);
    loop {
        shared.has_new_client.swap(false, Ordering::Acquire);
        inbox.look();
        while let Some(other) = inbox.other() {
            match other {
                Ask::Stop => return false,
                Ask::Said(id, said) => plane.answer(id, *said),
                Ask::Measured(measured) => plane.measured(*measured),
                Ask::Renewed(facts) => plane.renew(crate::clock::now(), facts.0, &facts.1),
                Ask::Request(..) => unreachable!("requests are sorted apart"),
            }
        }
        let is_waited_for = inbox.has_users();
        let slice = pace.next_slice(is_waited_for, inbox.node_requests(), plane.is_starting());
        shared.is_standing_aside.store(slice.follows_through, Ordering::Relaxed);
        let taken = answers.len();
        let is_late = pace.deadline();
        let node_requests = if slice.work > 0 && plane.is_large_write_next() { 0 } else { slice.node_requests };
        let queued = inbox.requests(pace.requests(), node_requests, is_late).map(|(request, answer)| {
            is_all_background &= is_background(&request);
            answers.push(Some(answer));
            (answers.len() as u64 - 1, request)
        });
        plane.set_slice(slice.work);
        plane.set_deadline(Some(Box::new(is_late)));
        // A slice with clients is not interrupted, or a stream of them would stop all other work. Nor is one with products, which have no queue.
        let may_end_early = pace.is_busy && !is_waited_for && products.is_empty();
        plane.set_interrupt(may_end_early.then(|| Arc::clone(&shared.has_new_client)));
        // Nobody waits for these replies: if a request is rejected, its controller repeats it.
        let requests = queued.chain(products.drain(..).map(|request| (UNANSWERED, Box::new(request))));
        let now = crate::clock::now();
        let cost = if slice.follows_through { plane.follow_through(now, requests) } else { plane.work(now, requests) };
        read_ahead.follow(plane);
        let requests = answers.len() - taken;
        if slice.follows_through && cost >= (requests as u64 + 1) * WRITE_COST {
            pace.expect_next_step();
        }
        shared.slice_times.add(pace.went(cost, requests, is_waited_for));
        if !is_waited_for {
            // A client that has interrupted the slice should not wait for a commit before its own.
            inbox.look();
        }
        pace.is_busy = !is_done(plane, inbox);
        // Nobody waits for a node's Events and Leases, and the status that follows them should not wait for their sync.
        let lingers = is_all_background && !answers.is_empty() && is_idle(plane);
        if lingers && pace.linger(|left| inbox.wait(left).is_ok()) {
            continue;
        }
        if !pace.is_busy || pace.is_over(inbox.has_users(), committer.is_idle()) {
            return true;
        }
    }
}

fn is_done(plane: &Plane, inbox: &Inbox) -> bool {
    inbox.is_empty() && is_idle(plane)
}

fn is_idle(plane: &Plane) -> bool {
    plane.wake_at().is_none_or(|at| at > crate::clock::now())
}
