//! Records Events about pods and the node, and aggregates them like the kubelet's recorder.
//!
//! Guarantees: a repeated Event increases the `count` of the existing object. Each pod can cause a burst of 25 Events
//! and then one per five minutes (Bounded). The recorder remembers a limited number of Events.
//! Upstream: client-go tools/record (EventCorrelator) and its defaults.

use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;
use stead_api::digest;
use stead_api::request::{PatchType, Resource, Verb};
use stead_api::time::rfc3339;
use stead_json::{Value, json};
use stead_kinds::event::record::{self, NewEvent, SpamFilter};

/// How many Events are remembered for counting.
const REMEMBERED_MAX: usize = 4096;
/// A repetition after this time becomes a new object.
const REPEAT_WITHIN_SECONDS: u32 = 3600;

/// An Event to record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub r#type: &'static str,
    pub reason: String,
    pub message: String,
    pub container: Option<String>,
}

impl Event {
    pub fn normal(reason: &str, message: impl Into<String>) -> Event {
        Event { r#type: "Normal", reason: reason.into(), message: message.into(), container: None }
    }

    pub fn warning(reason: &str, message: impl Into<String>) -> Event {
        Event { r#type: "Warning", reason: reason.into(), message: message.into(), container: None }
    }

    /// The key Event about one container.
    pub fn of(mut self, container: &str) -> Event {
        self.container = Some(container.to_owned());
        self
    }
}

/// The `involvedObject` of an Event.
#[derive(Clone, Debug, Default, Hash)]
pub struct InvolvedObject {
    pub kind: &'static str,
    /// Empty for cluster-scoped objects.
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub field_path: Option<String>,
}

/// What repetitions of an Event have in common.
#[derive(Hash)]
struct EventKey {
    object_ref: InvolvedObject,
    r#type: &'static str,
    reason: String,
    message: String,
}

/// The object of a recorded Event.
#[derive(Clone, Debug)]
struct Recorded {
    /// The end of its name.
    unique: u64,
    count: i32,
    /// In seconds since 1970, which halves the entry.
    last: u32,
}

/// Counts Events and builds the requests that record them.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    node: String,
    /// By the digest of the `EventKey`.
    recorded: BTreeMap<u64, Recorded>,
    /// Those digests, oldest first, each with that of its object's uid.
    order: VecDeque<(u64, u64)>,
    /// The rate limits of each object for Normal Events and for Warnings, by the digest of its uid.
    budgets: BTreeMap<u64, [SpamFilter; 2]>,
    sequence: u64,
}

impl Recorder {
    pub fn new(node: &str) -> Recorder {
        Recorder { node: node.to_owned(), ..Recorder::default() }
    }

    /// The request that records an Event, or `None` if its object has reached the rate limit.
    pub fn record(
        &mut self,
        object_ref: InvolvedObject,
        event: &Event,
        now: Timestamp,
    ) -> Option<(Verb, Resource, Value)> {
        let budgets = self.budgets.entry(digest(&object_ref.uid)).or_insert_with(|| [now; 2].map(SpamFilter::new));
        if !budgets[usize::from(event.r#type == "Warning")].allows(now) {
            return None;
        }
        let namespace = if object_ref.namespace.is_empty() { "default" } else { &object_ref.namespace }.to_owned();
        let key =
            EventKey { object_ref, r#type: event.r#type, reason: event.reason.clone(), message: event.message.clone() };
        let mut resource = Resource {
            version: "v1".into(),
            plural: "events".into(),
            namespace: namespace.into(),
            ..Resource::default()
        };
        let second = u32::try_from(now.as_second()).unwrap_or(0);
        if let Some(known) =
            self.recorded.get_mut(&digest(&key)).filter(|t| second.saturating_sub(t.last) < REPEAT_WITHIN_SECONDS)
        {
            known.count += 1;
            known.last = second;
            resource.name = record::name(&key.object_ref.name, known.unique).into();
            let body = json!({"count": known.count, "lastTimestamp": rfc3339(now)});
            return Some((Verb::Patch(PatchType::Merge), resource, body));
        }
        self.sequence += 1;
        let unique = now.as_nanosecond().unsigned_abs() as u64 ^ (self.sequence << 52);
        let body = body(&self.node, &key, unique, now);
        self.remember(&key, Recorded { unique, count: 1, last: second });
        Some((Verb::Create, resource, body))
    }

    /// Forgets an Event that the server no longer has, so that the next repetition creates a new object.
    pub fn forget(&mut self, name: &str) {
        let unique = name.rsplit('.').next().and_then(|end| u64::from_str_radix(end, 16).ok());
        self.recorded.retain(|_, recorded| Some(recorded.unique) != unique);
    }

    /// Forgets the Events of an object that is gone.
    pub fn forget_object(&mut self, uid: &str) {
        let gone = digest(uid);
        self.budgets.remove(&gone);
        for (event, _) in self.order.iter().filter(|(_, object)| *object == gone) {
            self.recorded.remove(event);
        }
        self.order.retain(|(_, object)| *object != gone);
    }

    fn remember(&mut self, key: &EventKey, recorded: Recorded) {
        if self.recorded.insert(digest(key), recorded).is_none() {
            self.order.push_back((digest(key), digest(&key.object_ref.uid)));
        }
        while self.order.len() > REMEMBERED_MAX {
            if let Some((oldest, uid)) = self.order.pop_front() {
                self.recorded.remove(&oldest);
                self.budgets.remove(&uid);
            }
        }
    }
}

fn body(node: &str, key: &EventKey, unique: u64, now: Timestamp) -> Value {
    let InvolvedObject { kind, namespace, name, uid, field_path } = &key.object_ref;
    let api_version = if *kind == "VolumeSnapshot" { "snapshot.storage.k8s.io/v1" } else { "v1" };
    let mut about = record::reference((api_version, kind), namespace, name, uid);
    if let Some(path) = field_path {
        about["fieldPath"] = json!(path);
    }
    let EventKey { r#type, reason, message, .. } = key;
    NewEvent { about, r#type, reason, message, component: "kubelet", host: node }.body(unique, now)
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn repeated_events_are_counted_and_their_rate_is_limited() {
        let mut recorder = Recorder::new("n1");
        let object_ref = InvolvedObject {
            kind: "Pod",
            namespace: "a".into(),
            name: "web-0".into(),
            uid: "u".into(),
            field_path: None,
        };
        let event = Event::warning("BackOff", "again");
        let now = Timestamp::UNIX_EPOCH;
        let (verb, resource, body) = recorder.record(object_ref.clone(), &event, now).unwrap();
        assert_eq!((verb, resource.name.as_str(), &body["count"]), (Verb::Create, "", &json!(1)));
        let name = body["metadata"]["name"].as_str().unwrap().to_owned();
        let (verb, resource, body) = recorder.record(object_ref.clone(), &event, now).unwrap();
        assert_eq!((verb, resource.name, &body["count"]), (Verb::Patch(PatchType::Merge), name.into(), &json!(2)));
        let sent = (0..100).filter(|_| recorder.record(object_ref.clone(), &event, now).is_some()).count();
        assert_eq!(sent, 23);
        assert!(recorder.record(object_ref, &event, now + SignedDuration::from_secs(301)).is_some());
    }

    #[test]
    fn nothing_is_remembered_of_an_object_that_is_gone() {
        let (mut recorder, event) = (Recorder::new("n1"), Event::normal("Started", "Started container"));
        let record = |recorder: &mut Recorder, uid: &str| {
            let pod = InvolvedObject { kind: "Pod", uid: uid.into(), ..InvolvedObject::default() };
            recorder.record(pod, &event, Timestamp::UNIX_EPOCH).unwrap().0
        };
        assert_eq!(["a", "b"].map(|uid| record(&mut recorder, uid)), [Verb::Create; 2]);
        recorder.forget_object("a");
        assert_eq!((recorder.recorded.len(), recorder.order.len(), recorder.budgets.len()), (1, 1, 1));
        assert_eq!(record(&mut recorder, "b"), Verb::Patch(PatchType::Merge));
    }
}
