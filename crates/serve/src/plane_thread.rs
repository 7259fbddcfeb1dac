//! The control plane's thread, and the handle with which other threads reach it. `driver.rs` runs the write loop of the
//! crate `plane`.

pub(crate) mod effects;
pub(crate) mod memory;

mod commit;
mod driver;
mod pace;
mod request_memory;
mod trim;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::thread::JoinHandle;

use arc_swap::{ArcSwap, ArcSwapOption};
use stead_api::webhook::{self, ReviewRequest};
use stead_api::{Key, KindName, Request, Revision, Status};
use stead_apiserver::fairness::{REFUSAL, RETRY_SECONDS};
use stead_apiserver::{Bootstrap, CallPlan, Cluster, Head, Reply};
use stead_control::{Effect, Measured};
use stead_plane::{CallId, QueueMetrics};
use stead_store::Room;
use tokio::sync::{Semaphore, watch};

pub use self::driver::{Inbox, Start};
pub use self::request_memory::{RequestMemory, Reservation};
pub(crate) use self::trim::follow_trims;
use crate::metrics::SliceTimes;

/// The maximum number of pending writes of clients. More get a 429.
pub const CLIENT_REQUESTS_MAX: usize = 4096;
/// Reserved for the server itself: agents, and requests that continue after webhooks.
const OWN_REQUESTS_MAX: usize = 4096;
/// The limit of the plane's queue.
const INBOX_MAX: usize = CLIENT_REQUESTS_MAX + OWN_REQUESTS_MAX;

/// Gets the reply.
pub type Answer = Box<dyn FnOnce(Reply) + Send>;
type Input = stead_plane::write_loop::Input<Answer>;

/// Called for every published batch before the next one is committed, so it must not block.
pub type Listener = Box<dyn Fn(&Arc<Head>, &[Key]) + Send + Sync>;

/// Work that the plane leaves to other threads.
pub enum Waiting {
    Request(Box<CallPlan>, Answer),
    /// A write of the control plane itself.
    Own(CallId, ReviewRequest),
    /// The content of a terminating namespace on extension API servers.
    Sweep(Box<Effect>),
    /// The job of this object.
    Transfer(Key),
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
    asks: SyncSender<Input>,
}

struct Shared {
    head: Arc<ArcSwap<Head>>,
    revision: watch::Sender<Revision>,
    /// Whether the plane runs on another machine at the moment.
    is_following: AtomicBool,
    forwarder: OnceLock<Forwarder>,
    kinds: RwLock<BTreeMap<KindName, watch::Sender<Revision>>>,
    listeners: RwLock<Vec<Listener>>,
    /// Why writes are impossible at the moment.
    outage: ArcSwapOption<String>,
    commits: Arc<commit::Times>,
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
            outage: ArcSwapOption::empty(),
            commits: Arc::default(),
            room: Mutex::new(None),
            disk_bytes: AtomicU64::new(disk_bytes),
            asking: Mutex::new(Asking::NotYet(Vec::new())),
            queue_metrics: Mutex::new(Vec::new()),
            slice_times: SliceTimes::default(),
            clients: Arc::new(Semaphore::new(CLIENT_REQUESTS_MAX)),
            request_memory: RequestMemory::of_machine(runs_pods),
        });
        let inbox = Inbox(receiver);
        (PlaneHandle { shared, asks }, inbox)
    }

    /// Publishes a head that the plane of another machine has made durable.
    pub(crate) fn mirror(&self, head: Head, keys: &[Key]) {
        driver::publish(&self.shared, head, keys);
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
    pub(crate) fn set_outage(&self, why: Option<String>) -> bool {
        self.shared.outage.swap(why.clone().map(Arc::new)).as_deref() != why.as_ref()
    }

    /// The error if writes are impossible at the moment.
    pub fn outage(&self) -> Option<Arc<String>> {
        let lapse = || self.commits().lapse(stead_io::clock::now());
        self.shared.outage.load_full().or_else(|| Some(Arc::new(format!("the store does not answer: {}", lapse()?))))
    }

    pub fn commits(&self) -> stead_control::duties::Duty {
        self.shared.commits.duty()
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

    pub(crate) fn slice_times(&self) -> &SliceTimes {
        &self.shared.slice_times
    }

    /// The published head.
    pub fn head(&self) -> Arc<Head> {
        self.shared.head.load_full()
    }

    /// As `ask`, but to the plane of whichever machine runs it. The request must have no options: only its target and
    /// its body are sent.
    pub fn ask_leader(&self, request: impl Into<Box<Request>>, answer: Answer) {
        match self.shared.forwarder.get().filter(|_| self.is_following()) {
            Some(forward) => forward(*request.into(), answer),
            None => self.ask(request, answer),
        }
    }

    /// Submits a request to the plane of this process. The reply comes after the commit, on the plane's thread.
    pub fn ask(&self, request: impl Into<Box<Request>>, answer: Answer) {
        if self.is_following() {
            return answer(Reply::failure(not_leading()));
        }
        let (refused, why) = match self.asks.try_send(Input::Request(request.into(), answer)) {
            Ok(()) => return,
            Err(TrySendError::Full(ask)) => (ask, too_many()),
            Err(TrySendError::Disconnected(ask)) => (ask, Status::unavailable("the server is shutting down")),
        };
        if let Input::Request(_, answer) = refused {
            answer(Reply::failure(why));
        }
    }

    /// The same for a client. Rejected if too many clients wait.
    pub async fn call(&self, request: Request) -> Reply {
        let Ok(place) = Arc::clone(&self.shared.clients).try_acquire_owned() else {
            return Reply::failure(too_many());
        };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.ask(
            request,
            Box::new(move |reply| {
                drop(place);
                let _ = sender.send(reply);
            }),
        );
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
    pub fn answer(&self, id: CallId, response: webhook::ReviewResponse) {
        let _ = self.asks.send(Input::WebhookResponse(id, Box::new(response)));
    }

    /// Passes the resource usage of pods to the plane. Blocks while its queue is full.
    pub fn measured(&self, measured: Measured) {
        let _ = self.asks.send(Input::Measured(Box::new(measured)));
    }

    /// Updates the objects that contain the cluster's CAs. Blocks while the plane's queue is full.
    pub fn renewed(&self, cluster: Cluster, facts: Bootstrap) {
        let _ = self.asks.send(Input::Renewed(Box::new((cluster, facts))));
    }

    /// Calls the webhooks for a request and then executes it.
    pub fn resume(&self, plan: Box<CallPlan>, answer: Answer) {
        wait(&self.shared, Waiting::Request(plan, answer));
    }

    /// Ends the plane's thread after its current batch.
    pub fn stop(&self) {
        let _ = self.asks.send(Input::Stop);
    }
}

fn too_many() -> Status {
    Status::too_many_requests(REFUSAL, RETRY_SECONDS)
}

/// The refusal of a request that was not executed, so that it can be sent again.
pub(crate) fn not_leading() -> Status {
    Status::unavailable("this server does not lead; this write was not made").retry_after(1)
}

/// Starts the thread of a single server, whose first batch is on disk already.
pub fn start(start: Start) -> std::io::Result<(PlaneHandle, JoinHandle<()>)> {
    let (handle, mut inbox) = PlaneHandle::new(start.plane.head(), start.journal.length(), start.runs_pods);
    let shared = Arc::clone(&handle.shared);
    let thread = stead_io::vital_thread::spawn("plane", move || drop(driver::run(start, true, &mut inbox, &shared)))?;
    Ok((handle, thread))
}

/// Commits the first batch and runs the plane on this thread, until it is stopped or another server leads.
pub(crate) fn lead(start: Start, inbox: &mut Inbox, handle: &PlaneHandle) {
    let unserved = driver::run(start, false, inbox, &handle.shared);
    handle.set_following(true);
    unserved.into_iter().for_each(|answer| answer(Reply::failure(not_leading())));
}

fn wait(shared: &Shared, waiting: Waiting) {
    match &mut *shared.asking.lock().unwrap_or_else(|e| e.into_inner()) {
        Asking::NotYet(early) => early.push(waiting),
        Asking::Through(asker) => asker(waiting),
    }
}
