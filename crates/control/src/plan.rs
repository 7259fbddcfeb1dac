//! [`View`], [`Plan`] and [`Action`]: the input and the output of controllers.

pub mod effect;
pub mod group;
pub mod heartbeat_times;
pub mod hook;
pub mod lookup;
pub mod memory;
pub mod usage;
pub mod write_times;

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::object::Object;
use stead_api::request::Propagation;
use stead_api::{Key, KindName};
use stead_apiserver::Cluster;
use stead_json::Value;
use stead_kinds::Registry;
use stead_kinds::stead::Status;
use stead_store::{Event, Snapshot};

use crate::facts::cost::ACTION_COST;
use crate::index::links::Link;
use crate::index::{Index, read_count};
use crate::plan::effect::Work;
use crate::plan::group::Group;
use crate::plan::heartbeat_times::HeartbeatTimes;
use crate::plan::memory::Memory;
use crate::plan::usage::Measured;

/// In `Watch::kind`: objects of every kind. The watch's `keys` has to be cheap, because it runs for every write.
pub const ANY: KindName = "*";

/// Everything that a decision may depend on.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub snapshot: &'a Snapshot,
    /// Sums over the snapshot's objects.
    pub index: &'a Index,
    pub registry: &'a Registry,
    pub cluster: &'a Cluster,
    pub now: Timestamp,
    /// When this control plane started. Nothing could be observed before.
    pub started: Timestamp,
    /// What the controller remembers of the key.
    pub memory: Option<&'a Memory>,
    /// When this server wrote the heartbeats of nodes.
    pub heartbeat_times: Option<&'a HeartbeatTimes>,
    /// The last measurement of the pods' resource usage.
    pub measured: Option<&'a Measured>,
    /// During a [`Delegation`]: the node that the scheduler has selected, and that no object names yet.
    pub selected_node: Option<&'a str>,
    /// How many actions fit into the rest of the slice, or into half a slice if that is more. At least one.
    /// [`Plan::add_for_each`] keeps to it.
    pub writes_max: usize,
    /// How many Events the server has memory for.
    pub events_max: usize,
}

/// Controllers read the snapshot through these, so that tests can count what they look at.
impl<'a> View<'a> {
    /// The room of `writes_max`, as a cost.
    pub fn budget(&self) -> u64 {
        (self.writes_max as u64).saturating_mul(ACTION_COST)
    }

    pub fn get(&self, kind: KindName, namespace: &str, name: &str) -> Option<&'a Arc<Object>> {
        self.snapshot.find(kind, namespace, name).inspect(|_| read_count::add(1))
    }

    pub fn at(&self, key: &Key) -> Option<&'a Arc<Object>> {
        self.snapshot.get(key).inspect(|_| read_count::add(1))
    }

    /// The objects of a kind in key order; an empty namespace means all of them.
    pub fn list(&self, kind: KindName, namespace: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.snapshot.list(kind, namespace).inspect(|_| read_count::add(1))
    }

    /// The objects whose ownerReferences name this uid.
    pub fn owned(&self, uid: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.snapshot.owned(uid).inspect(|_| read_count::add(1))
    }

    /// The objects with a link, in key order.
    pub fn linked(&self, link: &Link) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let view = *self;
        self.index.links.with(link).filter_map(move |key| view.at(key))
    }

    /// The objects of a kind with an index term.
    pub fn indexed(&self, kind: KindName, term: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.snapshot.indexed(kind, term).inspect(|_| read_count::add(1))
    }
}

/// The keys to reconcile when an object changes.
#[derive(Clone, Copy)]
pub struct Watch<Woken = Key> {
    pub kind: KindName,
    /// From an event on an object of that kind to the keys to reconcile.
    pub keys: fn(&View, &Event) -> Vec<Woken>,
}

/// After which plans a key is settled, so that the controller's own writes do not cause another reconciliation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settles {
    /// Its writes always cause another reconciliation, because a plan may be one of several steps.
    Never,
    /// After a plan that only writes status.
    AfterStatus,
    /// After every plan, because it does everything that follows from the snapshot.
    Always,
}

#[derive(Clone)]
pub struct Controller {
    /// Field manager and event source: `statefulset-controller`.
    pub name: &'static str,
    pub settles: Settles,
    pub watches: &'static [Watch],
    /// For changes that may concern any number of keys.
    pub group_watches: &'static [Watch<Group>],
    pub reconcile: fn(&View, &Key) -> Plan,
}

/// The unit of a controller's work: actions for one key that belong together.
///
/// The control plane never cuts a plan. It applies the actions in order, with no request, other plan or commit between
/// them, so a crash keeps all or none. Two things end a plan early: a refused write causes an Event and a back-off, and
/// a write that has to ask a webhook is planned again with the answer. Work that grows with the cluster goes through
/// [`Plan::add_for_each`].
#[must_use]
#[derive(Debug, Default)]
pub struct Plan {
    pub actions: Vec<Action>,
    /// Each with the number of actions before it.
    pub events: Vec<(usize, Note)>,
    /// When to reconcile again even if nothing changes.
    pub wake_at: Option<Timestamp>,
    /// A condition to set if an action fails, in addition to the Event.
    pub on_refusal: Option<RefusalCondition>,
    /// Reconcile again after a back-off, as after a failure. An Event has the reason.
    pub retry: bool,
    /// What to remember of the key once the plan is applied.
    pub remember: Option<Memory>,
    /// Measure the pods' resource usage, then reconcile again.
    pub measure: bool,
    pub delegation: Option<Delegation>,
    /// Its creates and updates also write the status. Only for delegated plans, whose writes no webhook or policy sees.
    pub with_status: bool,
    /// Other keys of the same controller to reconcile.
    pub wake_group: Option<Group>,
    /// The cost of reading that the snapshot does not count, such as a pass over the scheduler's nodes. It counts
    /// towards the slice.
    pub reading_cost: u64,
}

/// Keys of another controller. They are reconciled at once until they rest, and then the key that delegates. No other
/// key and no commit comes between.
///
/// The scheduler delegates a pod's new directories to the volume controller. No other pod can take the node meanwhile,
/// so the pod needs no nomination, and claim and volume get their status with their other changes: a pod with a claim
/// takes 13 writes in place of 17. With webhooks or policies nothing is delegated. The simulator runs both ways, and a
/// test of the plane compares their results.
#[derive(Debug)]
pub struct Delegation {
    pub controller: &'static str,
    pub keys: Vec<Key>,
    /// All these plans get it as [`View::selected_node`].
    pub node: Arc<str>,
}

#[derive(Debug)]
pub enum Action {
    /// The value carries apiVersion, kind, metadata.name (or generateName) and namespace.
    Create {
        kind: KindName,
        value: Value,
        on_success: Option<Note>,
        on_failure: Option<Note>,
    },
    /// The whole object, with uid and resourceVersion.
    Update {
        kind: KindName,
        value: Value,
        on_success: Option<Note>,
        on_failure: Option<Note>,
    },
    /// The same, for the status subresource.
    UpdateStatus {
        kind: KindName,
        value: Value,
    },
    /// The same, for another subresource (`finalize`).
    UpdateSubresource {
        kind: KindName,
        subresource: &'static str,
        value: Value,
        on_success: Option<Note>,
        on_failure: Option<Note>,
    },
    /// An update that needs the result of an effect. The server sends it when it has the result (`effect.rs`).
    Make {
        kind: KindName,
        subresource: &'static str,
        value: Value,
        work: Work,
    },
    Delete {
        key: Key,
        uid: String,
        propagation: Propagation,
        grace_seconds: Option<i64>,
        on_success: Option<Note>,
        on_failure: Option<Note>,
    },
    /// Deletes a pod if its disruption budget allows that.
    Evict {
        pod: Key,
        uid: String,
    },
    Bind {
        pod: Key,
        uid: String,
        node: String,
        on_success: Option<Note>,
    },
}

impl Plan {
    pub fn none() -> Plan {
        Plan::default()
    }

    /// A plan that has used up its slice by reading. The next one goes on from this memory, before other keys of its
    /// controller and namespace.
    pub fn unfinished(memory: Memory, reading_cost: u64) -> Plan {
        Plan { remember: Some(memory), reading_cost, ..Plan::none() }
    }

    pub fn is_empty(&self) -> bool {
        self.actions.is_empty() && self.events.is_empty()
    }

    /// Reconciles again at `at`, or earlier if that was requested before.
    pub fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Adds all actions of as many items as the slice has room for. If items are left, the key is reconciled again at
    /// once.
    pub fn add_for_each<T>(
        &mut self,
        view: &View,
        items: impl IntoIterator<Item = T>,
        mut add: impl FnMut(&mut Plan, T),
    ) {
        let end = self.actions.len().saturating_add(view.writes_max);
        for item in items {
            if self.actions.len() >= end {
                return self.wake(view.now);
            }
            add(self, item);
        }
    }

    /// Records an Event after the actions so far.
    pub fn note(&mut self, note: Note) {
        self.events.push((self.actions.len(), note));
    }

    pub fn create(&mut self, kind: KindName, value: Value) {
        self.actions.push(Action::Create { kind, value, on_success: None, on_failure: None });
    }

    pub fn update(&mut self, kind: KindName, value: Value) {
        self.actions.push(Action::Update { kind, value, on_success: None, on_failure: None });
    }

    pub fn update_subresource(&mut self, kind: KindName, subresource: &'static str, value: Value) {
        self.actions.push(Action::UpdateSubresource { kind, subresource, value, on_success: None, on_failure: None });
    }

    pub fn update_status(&mut self, kind: KindName, value: Value) {
        self.actions.push(Action::UpdateStatus { kind, value });
    }

    /// Writes the status of an object of Stead's own kinds, if it has changed. Returns whether it has.
    pub fn set_status(&mut self, object: &Object, status: &impl Status) -> bool {
        let old = object.value();
        let mut new = old.clone();
        status.write_to(&mut new);
        let is_changed = new != old;
        if is_changed {
            self.update_status(object.key.kind, new);
        }
        is_changed
    }

    /// Asks for [`Work::Transfer`]. The server ignores that while one is under way, and may have to put it off.
    pub fn transfer(&mut self, object: &Object) {
        self.run_job(object.key.kind, object);
    }

    /// An object can have jobs of several kinds at once.
    pub fn run_job(&mut self, kind: KindName, object: &Object) {
        let work = Work::Transfer(Key::new(kind, &object.key.namespace, &object.key.name));
        self.actions.push(Action::Make { kind: object.key.kind, subresource: "status", value: object.value(), work });
    }

    /// Deletes the object with this uid in the background, with its default grace period.
    pub fn delete(&mut self, object: &Object) {
        self.delete_noted(object, None, None);
    }

    pub fn delete_noted(&mut self, object: &Object, on_success: Option<Note>, on_failure: Option<Note>) {
        self.actions.push(Action::Delete {
            key: object.key.clone(),
            uid: object.meta.uid.clone(),
            propagation: Propagation::Background,
            grace_seconds: None,
            on_success,
            on_failure,
        });
    }
}

/// A condition that a failed action sets on an object, with the error message.
#[derive(Debug)]
pub struct RefusalCondition {
    pub about: Key,
    pub condition: &'static str,
    pub status: &'static str,
    pub reason: &'static str,
    /// The text before the message.
    pub prefix: &'static str,
    /// Whether it replaces an existing condition of the same type.
    pub replaces: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    Normal,
    Warning,
}

impl EventType {
    pub fn name(self) -> &'static str {
        match self {
            EventType::Normal => "Normal",
            EventType::Warning => "Warning",
        }
    }
}

/// An Event to record about an object. In a note about a failure `{error}` is replaced by the error message, in one
/// about a success `{name}` by the name of the created object.
#[derive(Clone, Debug)]
pub struct Note {
    pub about: Key,
    pub r#type: EventType,
    pub reason: &'static str,
    pub message: String,
}

impl Note {
    pub fn normal(about: &Key, reason: &'static str, message: impl Into<String>) -> Note {
        Note { about: about.clone(), r#type: EventType::Normal, reason, message: message.into() }
    }

    pub fn warning(about: &Key, reason: &'static str, message: impl Into<String>) -> Note {
        Note { about: about.clone(), r#type: EventType::Warning, reason, message: message.into() }
    }
}
