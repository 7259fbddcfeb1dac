//! `Plane`: the control plane as a single-threaded state machine.
//!
//! `work(now, requests)` applies the requests in order and then runs controllers until no key is queued or the slice is
//! used up; `wake_at` is now in that case. `take_batch` returns the writes of one or several slices as a `Batch`, which
//! is committed atomically. Replies and the new head leave a batch only through `synced`, with which the caller
//! confirms that the writes are on disk (Durable). `step` does both.
//!
//! - **One path**: plans are applied through `serve_write` like requests of users, under the controller's own name. If
//!   a write needs webhooks, its key waits for them (`pending_webhooks.rs`).
//! - **Level**: a plan depends on its `View` and its key, never on what woke it. After a restart every key is
//!   reconciled.
//! - **AtMostOne** (B-39): a pod is stored under its name, so a second one can be created only when the first object is
//!   gone. Only the pod garbage collector may delete a pod without the confirmation of its node, which `apply` asserts.
//! - **Bounded**: a slice has a budget of counted work (`plane/slice.rs`), which all keys share (`queue.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use stead_api::request::Propagation;
use stead_api::webhook::ReviewResponse;
use stead_api::{Key, KindName, Request, Resource, Revision, Status, User, Verb};
use stead_apiserver::{Bootstrap, CallPlan, Cluster, Context, Head, Ids, Reply, bootstrap, registry_of, serve_write};
use stead_control::facts;
use stead_control::index::Index;
use stead_control::names::{CUSTOM_RESOURCE, EVENT, POD};
use stead_control::plan::effect::Effect;
use stead_control::plan::group::Group;
use stead_control::plan::heartbeat_times::HeartbeatTimes;
use stead_control::plan::memory::Memory;
use stead_control::plan::usage::Measured;
use stead_control::plan::{Action, Controller, Note, Plan, RefusalCondition, View};
use stead_json::{Value, json};
use stead_kinds::Registry;
use stead_store::{Corrupt, Event, Record, Snapshot, Store};

use crate::pending_webhooks::{CallId, PendingWebhooks};
use crate::plane::memories::Memories;
use crate::plane::meter::Meter;
use crate::queue::{Item, Queue, QueueMetrics};
use crate::recorder::{self, Recorder, Write};

mod batch;
mod groups;
mod memories;
mod meter;
mod renewal;
mod room;
mod slice;
mod startup;
mod watchers;

pub use self::batch::{Batch, Released};
use self::groups::GroupPasses;
use self::slice::Budget;
pub use self::slice::SLICE_COST;
use self::startup::Startup;
use self::watchers::Watchers;
pub use stead_control::facts::cost::WRITE_COST;

/// Identifies a request, for its reply.
pub type RequestId = u64;

/// How many pods are compared with new affinity terms after each plan.
const RECOUNTED_AFTER_WRITES: usize = 32;

pub struct Plane {
    store: Store,
    index: Index,
    registry: Arc<Registry>,
    ids: Ids,
    cluster: Cluster,
    controllers: &'static [Controller],
    users: Vec<Arc<User>>,
    watchers: Watchers<Key>,
    group_watchers: Watchers<Group>,
    queue: Queue,
    group_passes: GroupPasses,
    pending_webhooks: PendingWebhooks,
    recorder: Recorder,
    memories: Memories,
    heartbeat_times: HeartbeatTimes,
    meter: Meter,
    /// The effects and the replies since the last batch.
    effects: Vec<Effect>,
    replies: Vec<(RequestId, Reply)>,
    /// The events since the last batch, if batches are to have them.
    events: Option<Vec<Arc<Event>>>,
    budget: Budget,
    now: Timestamp,
    startup: Startup,
    /// The time of the first step.
    started: Option<Timestamp>,
}

impl Plane {
    /// Starts from the stored records. `seed` has to differ at every start of a cluster, because uids are generated
    /// from it.
    ///
    /// # Errors
    /// The first corrupt record.
    pub fn restore(
        seed: u64,
        cluster: Cluster,
        revision: Revision,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Plane, Corrupt> {
        Plane::restore_with(stead_control::controllers::ALL, seed, cluster, revision, records)
    }

    /// The same with a given list of controllers.
    pub fn restore_with(
        controllers: &'static [Controller],
        seed: u64,
        cluster: Cluster,
        revision: Revision,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Plane, Corrupt> {
        let records: Vec<Record> = records.into_iter().collect();
        let registry = Plane::kinds_of(revision, &records)?;
        let snapshot = stead_store::durable::restore(revision, records.into_iter(), |kind| registry.fields(kind))?;
        Ok(Plane::of_snapshot(controllers, seed, cluster, registry, snapshot))
    }

    /// The kinds of a stored cluster. They are needed first, because CustomResourceDefinitions define the indexes of
    /// custom resources.
    ///
    /// # Errors
    /// The first corrupt definition.
    pub fn kinds_of(revision: Revision, records: &[Record]) -> Result<Arc<Registry>, Corrupt> {
        let definitions = records.iter().filter(|r| r.key.kind == CUSTOM_RESOURCE).cloned();
        let built_in = Registry::with([]);
        Ok(registry_of(&stead_store::durable::restore(revision, definitions, |kind| built_in.fields(kind))?))
    }

    /// Starts from objects that the caller has decoded with the kinds of [`Plane::kinds_of`].
    pub fn of_snapshot(
        controllers: &'static [Controller],
        seed: u64,
        cluster: Cluster,
        registry: Arc<Registry>,
        snapshot: Snapshot,
    ) -> Plane {
        Plane::of_store(controllers, seed, cluster, registry, Store::restored(snapshot))
    }

    /// Starts from the head of a server that has followed another one so far. Its batches have their events, for those
    /// who follow it.
    pub fn taking_over(seed: u64, cluster: Cluster, head: Head) -> Plane {
        let plane = Plane::of_store(
            stead_control::controllers::ALL,
            seed,
            cluster,
            head.registry,
            Store::continued(head.store),
        );
        Plane { events: Some(Vec::new()), ..plane }
    }

    fn of_store(
        controllers: &'static [Controller],
        seed: u64,
        cluster: Cluster,
        registry: Arc<Registry>,
        store: Store,
    ) -> Plane {
        let revision = store.snapshot().revision();
        Plane {
            recorder: Recorder::default(),
            memories: Memories::default(),
            heartbeat_times: HeartbeatTimes::default(),
            meter: Meter::default(),
            effects: Vec::new(),
            index: Index::of_services(store.snapshot()),
            replies: Vec::new(),
            budget: Budget::default(),
            store,
            events: None,
            registry,
            ids: Ids::seeded(seed ^ revision.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            cluster,
            controllers,
            users: controllers.iter().map(|c| Arc::new(User::controller(c.name))).collect(),
            watchers: Watchers::of(controllers.iter().map(|controller| controller.watches)),
            group_watchers: Watchers::of(controllers.iter().map(|controller| controller.group_watches)),
            queue: Queue::default(),
            group_passes: GroupPasses::default(),
            pending_webhooks: PendingWebhooks::default(),
            now: Timestamp::UNIX_EPOCH,
            startup: Startup::Counting(None),
            started: None,
        }
    }

    /// Creates the objects that every cluster has.
    pub fn bootstrap(&mut self, now: Timestamp, facts: &Bootstrap) -> Batch {
        self.now = self.now.max(now);
        bootstrap(&mut self.context(), facts);
        self.settle();
        self.take_batch()
    }

    /// Applies requests and runs controllers for one slice. Returns its batch.
    pub fn step(&mut self, now: Timestamp, requests: Vec<(RequestId, Request)>) -> Batch {
        self.work(now, requests.into_iter().map(|(id, request)| (id, Box::new(request))));
        self.take_batch()
    }

    /// Takes the response to a webhook call of an earlier batch. The next step continues with it.
    pub fn answer(&mut self, id: CallId, answer: ReviewResponse) {
        if let Some(item) = self.pending_webhooks.answer(id, answer) {
            self.queue.wake(item);
        }
    }

    /// Takes the measured resource usage of pods. The next step continues with it.
    pub fn measured(&mut self, measured: Measured) {
        self.meter.set_result(measured).into_iter().for_each(|item| self.queue.wake(item));
    }

    /// The queue metrics by controller name.
    pub fn queue_metrics(&self) -> impl Iterator<Item = (&'static str, QueueMetrics)> {
        self.controllers.iter().map(|controller| controller.name).zip(self.queue.metrics().iter().copied())
    }

    /// The time of the next step if no request arrives before. It is not in the future while keys are queued.
    pub fn wake_at(&self) -> Option<Timestamp> {
        let is_counting = !matches!(self.startup, Startup::Done) || self.index.is_recounting();
        let has_keys = !self.queue.is_idle() || !self.group_passes.is_empty();
        if is_counting || has_keys || self.pending_webhooks.has_due_notes() {
            Some(self.now)
        } else {
            self.queue.wake_at()
        }
    }

    /// The head in memory, which may be newer than the disk. For the first publication after a restore, and for tests.
    pub fn head(&self) -> Head {
        Head { store: self.store.head().clone(), registry: Arc::clone(&self.registry), issuer: self.cluster.issuer() }
    }

    /// The plans of all controllers for all keys that would still write something. Empty once the cluster is stable
    /// (Stable). Keys that wait for a retry or for webhooks are left out, and so are the pods whose turn comes after
    /// such a key. For the simulator and for tests, because it reads everything.
    pub fn plans_left(&self) -> Vec<(&'static str, Key, Plan)> {
        let counted = self.startup.is_counting().then(|| Index::of(self.store.snapshot()));
        let view = View { index: counted.as_ref().unwrap_or(&self.index), ..self.view() };
        let (mut items, mut groups) = (BTreeSet::new(), BTreeSet::new());
        for object in self.store.snapshot().all() {
            let event = Event::new(None, Arc::clone(object), false);
            items.extend(self.watchers.woken(&view, &event));
            groups.extend(self.group_watchers.woken(&view, &event));
        }
        for (controller, group) in groups {
            items.extend(group.keys(&view).into_iter().map(|key| (controller, key)));
        }
        let plan = |(controller, key): Item| {
            let view = View { memory: self.memory(&(controller, key.clone())), ..view };
            let controller = &self.controllers[controller];
            let plan = (controller.reconcile)(&view, &key);
            (controller.name, key, plan)
        };
        let waits = |item: &Item| self.queue.is_failing(item) || self.pending_webhooks.waits_until(item).is_some();
        let waits_for_turn = |(controller, key): &Item| {
            let first = view.index.scheduling.pending_pods.first_before(key);
            first.is_some_and(|first| waits(&(*controller, first.clone())))
        };
        let items = items.into_iter().filter(|item| !waits(item) && !waits_for_turn(item));
        items.map(plan).filter(|(_, _, plan)| !plan.actions.is_empty() || plan.delegation.is_some()).collect()
    }

    /// The sums that plans read. For the simulator and for tests.
    pub fn index(&self) -> &Index {
        &self.index
    }

    fn context(&mut self) -> Context<'_> {
        Context {
            now: self.now,
            store: &mut self.store,
            registry: &mut self.registry,
            ids: &mut self.ids,
            cluster: &self.cluster,
        }
    }

    fn view(&self) -> View<'_> {
        View {
            snapshot: self.store.snapshot(),
            index: &self.index,
            registry: &self.registry,
            cluster: &self.cluster,
            now: self.now,
            started: self.started.unwrap_or(self.now),
            memory: None,
            heartbeat_times: Some(&self.heartbeat_times),
            measured: self.meter.last(),
            selected_node: None,
            writes_max: usize::MAX,
            events_max: stead_control::controllers::cluster::garbage::expiry::events_max(self.store.room()),
        }
    }

    fn memory(&self, item: &Item) -> Option<&Memory> {
        self.memories.of(item, || self.store.snapshot().get(&item.1).map(Arc::as_ref))
    }

    /// The result of all work since the last batch.
    pub fn take_batch(&mut self) -> Batch {
        self.dispatch(None);
        Batch {
            events: self.events.as_mut().map(std::mem::take).unwrap_or_default(),
            writes: self.store.take_writes(),
            revision: self.store.snapshot().revision(),
            replies: std::mem::take(&mut self.replies),
            effects: std::mem::take(&mut self.effects),
            calls: self.pending_webhooks.take_calls(),
            measures: self.meter.take_ask(),
            head: self.head(),
        }
    }

    /// Wakes the watchers of all writes since the last call, except the key that is settled after these writes.
    fn dispatch(&mut self, settled: Option<&Item>) {
        let events = self.store.take_events();
        events.iter().for_each(|event| self.heartbeat_times.follow(event, self.store.snapshot()));
        let counted = events.iter().filter(|event| self.startup.has_counted(event.key()));
        let pods_in_turn = self.index.apply(counted, self.store.snapshot());
        if !self.startup.is_counting() {
            // Most new affinity terms match a few pods, and their pod can then be scheduled in this slice.
            self.index.scheduling.recount(self.store.snapshot(), RECOUNTED_AFTER_WRITES);
            events.iter().for_each(|event| self.wake_watchers(event, settled));
            self.wake_scheduler(pods_in_turn);
        }
        events.iter().filter_map(|event| event.old.as_ref()).for_each(|old| old.forget_decoded());
        events.iter().filter(|event| event.deleted).for_each(|event| event.object.forget_decoded());
        if let Some(of_batch) = &mut self.events {
            of_batch.extend(events);
        }
    }

    fn wake_watchers(&mut self, event: &Event, settled: Option<&Item>) {
        let view = self.view();
        let mut items = self.watchers.woken(&view, event);
        items.retain(|item| settled != Some(item));
        let groups = self.group_watchers.woken(&view, event);
        self.queue.wake_all(items);
        groups.into_iter().for_each(|group| self.wake_group(group));
    }

    fn index_of(&self, controller: &str) -> Option<usize> {
        self.controllers.iter().position(|one| one.name == controller)
    }

    fn wake_scheduler(&mut self, pods: Vec<Key>) {
        if !pods.is_empty()
            && let Some(scheduler) = self.index_of(stead_control::facts::state::SCHEDULER)
        {
            self.queue.wake_all(pods.into_iter().map(|pod| (scheduler, pod)).collect());
        }
    }

    /// Records an Event. `{name}` stands for the name of the object that was written last, which may be generated.
    fn record_success(&mut self, controller: usize, mut note: Note) {
        if note.message.contains("{name}")
            && let Some(event) = self.store.last_event()
        {
            note.message = note.message.replace("{name}", &event.key().name);
        }
        self.record(controller, &note);
    }

    fn record_refusal(&mut self, item: &Item, on_failure: Option<Note>, status: &Status) {
        // After a conflict the next plan is made for the newer version.
        if status.reason == "Conflict" {
            return;
        }
        let mut note = on_failure.unwrap_or_else(|| Note::warning(&item.1, "FailedSync", "{error}"));
        note.message = note.message.replace("{error}", &status.message);
        self.record(item.0, &note);
    }

    /// Sets a condition with the error, as best effort. This write does not wake the key itself.
    fn show_refusal(&mut self, item: &Item, on_refusal: &RefusalCondition, refusal: &Status) {
        self.dispatch(None);
        let Some(object) = self.store.snapshot().get(&on_refusal.about).filter(|_| refusal.reason != "Conflict") else {
            return;
        };
        let mut value = object.value();
        let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
        if !on_refusal.replaces && conditions.iter().any(|one| one["type"] == on_refusal.condition) {
            return;
        }
        let message = format!("{}{}", on_refusal.prefix, refusal.message);
        facts::set_condition(
            &mut conditions,
            json!({"type": on_refusal.condition, "status": on_refusal.status,
            "lastTransitionTime": facts::time(self.now), "reason": on_refusal.reason, "message": message}),
        );
        value["status"]["conditions"] = json!(conditions);
        let _ = self.apply(item, Action::UpdateStatus { kind: on_refusal.about.kind, value }, false);
        self.dispatch(Some(item));
    }

    fn apply(&mut self, item: &Item, action: Action, with_status: bool) -> Result<Applied, Status> {
        let controller = item.0;
        if let Action::Make { kind, subresource, value, work } = action {
            let request = self.request(controller, Verb::Update, kind, subresource, value, None)?;
            self.effects.push(Effect { work, request });
            return Ok(Applied::Written);
        }
        let (verb, kind, subresource, body, deleted) = match action {
            Action::Create { kind, value, .. } => (Verb::Create, kind, "", value, None),
            Action::Update { kind, value, .. } => (Verb::Update, kind, "", value, None),
            Action::UpdateStatus { kind, value } => (Verb::Update, kind, "status", value, None),
            Action::UpdateSubresource { kind, subresource, value, .. } => {
                (Verb::Update, kind, subresource, value, None)
            }
            Action::Evict { pod, uid } => (Verb::Create, POD, "eviction", eviction(&pod, &uid), Some(pod)),
            Action::Bind { pod, uid, node, .. } => {
                (Verb::Create, POD, "binding", binding(&pod, &uid, &node), Some(pod))
            }
            Action::Make { .. } => return Ok(Applied::Written),
            Action::Delete { key, uid, propagation, grace_seconds, .. } => {
                let removes_at_once = key.kind == POD && grace_seconds == Some(0);
                let name = self.controllers[controller].name;
                let has_fence =
                    || self.store.snapshot().get(&key).is_none_or(|pod| stead_kinds::machine::has_fence(pod));
                assert!(
                    !removes_at_once
                        || name == stead_control::controllers::cluster::garbage::POD_COLLECTOR
                        || (name == stead_control::controllers::cluster::node::fence::CONTROLLER.name && has_fence()),
                    "AtMostOne: {key} would be removed without its node's consent"
                );
                (Verb::Delete, key.kind, "", delete_options(&uid, propagation, grace_seconds), Some(key))
            }
        };
        let is_delete = verb == Verb::Delete;
        let mut request = self.request(controller, verb, kind, subresource, body, deleted)?;
        request.options.with_status = with_status && subresource.is_empty();
        request.replay = self.pending_webhooks.replay(item, verb, &request.target);
        let reply = serve_write(&mut self.context(), &request);
        if let Reply::Call(call) = reply {
            return Ok(Applied::NeedsWebhooks(call));
        }
        if request.replay.is_some() {
            // The next write makes its own calls.
            self.pending_webhooks.forget(item);
        }
        match reply {
            Reply::Failure { status, .. } if is_delete && status.code == 404 => Ok(Applied::Written),
            Reply::Failure { status, .. } => Err(*status),
            _ => Ok(Applied::Written),
        }
    }

    fn request(
        &self,
        controller: usize,
        verb: Verb,
        kind: KindName,
        subresource: &str,
        body: Value,
        key: Option<Key>,
    ) -> Result<Request, Status> {
        let Some(kind) = self.registry.stored(kind) else {
            return Err(Status::no_such_path());
        };
        let of_body = |field: &str| body["metadata"][field].as_str().unwrap_or_default();
        let (namespace, name) = match &key {
            Some(key) => (&*key.namespace, &*key.name),
            None if verb == Verb::Create => (of_body("namespace"), ""),
            None => (of_body("namespace"), of_body("name")),
        };
        let resource = Resource {
            group: kind.group.into(),
            version: kind.version.into(),
            plural: kind.plural.into(),
            namespace: namespace.into(),
            name: name.into(),
            subresource: subresource.into(),
            subpath: String::new(),
        };
        let mut request = Request::of(Arc::clone(&self.users[controller]), verb, resource, body);
        request.options.field_manager = self.controllers[controller].name.into();
        Ok(request)
    }

    /// Records a note as an Event. Errors are ignored, because Events are best effort as in Kubernetes.
    fn record(&mut self, controller: usize, note: &Note) {
        let Some(about) = self.store.snapshot().get(&note.about).cloned() else { return };
        let id = self.ids.next_u64();
        let source = self.controllers[controller].name;
        if !self.recorder.allows(source, &about.meta.uid, note, self.now) {
            return;
        }
        let (verb, value) = match recorder::write(&self.view(), source, note, &about, id) {
            Write::Create(value) => (Verb::Create, value),
            Write::Update(value) => (Verb::Update, value),
        };
        if let Ok(request) = self.request(controller, verb, EVENT, "", value, None) {
            self.write_note(&request);
        }
    }

    fn write_note(&mut self, request: &Request) {
        if let Reply::Call(call) = serve_write(&mut self.context(), request) {
            self.pending_webhooks.defer_note(call, self.now);
        }
    }
}

/// The result of an action that did not fail.
enum Applied {
    Written,
    NeedsWebhooks(Box<CallPlan>),
}

fn take_notes(action: &mut Action) -> (Option<Note>, Option<Note>) {
    match action {
        Action::Create { on_success, on_failure, .. }
        | Action::Update { on_success, on_failure, .. }
        | Action::UpdateSubresource { on_success, on_failure, .. }
        | Action::Delete { on_success, on_failure, .. } => (on_success.take(), on_failure.take()),
        Action::Bind { on_success, .. } => (on_success.take(), None),
        Action::UpdateStatus { .. } | Action::Make { .. } | Action::Evict { .. } => (None, None),
    }
}

fn is_namespace_terminating(status: &Status) -> bool {
    status.details.as_ref().is_some_and(|d| d.causes.iter().any(|c| c.reason == "NamespaceTerminating"))
}

fn binding(pod: &Key, uid: &str, node: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Binding",
        "metadata": {"name": &*pod.name, "namespace": &*pod.namespace, "uid": uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node}})
}

fn eviction(pod: &Key, uid: &str) -> Value {
    json!({"apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": &*pod.name, "namespace": &*pod.namespace},
        "deleteOptions": {"preconditions": {"uid": uid}}})
}

fn delete_options(uid: &str, propagation: Propagation, grace_seconds: Option<i64>) -> Value {
    let policy = match propagation {
        Propagation::Orphan => "Orphan",
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
    };
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy,
        "preconditions": {"uid": uid}});
    if let Some(seconds) = grace_seconds {
        options["gracePeriodSeconds"] = json!(seconds);
    }
    options
}

#[cfg(test)]
mod tests;
