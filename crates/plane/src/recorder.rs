//! Records the notes of controllers as Events (core/v1).
//!
//! Guarantees: a repeated note with the same object, source, reason and message increases the count of its Event. A
//! controller may record 25 notes of a type about an object at once, and then one every five minutes, as in Kubernetes.
//! Events expire in `garbage/expiry.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event as RecordedEvent;
use stead_api::Object;
use stead_control::facts;
use stead_control::plan::{Note, View, lookup};
use stead_json::{Value, json};
use stead_kinds::Registry;
use stead_kinds::event::record::{NewEvent, SpamFilter, reference};

/// The most budgets to keep. The fullest ones are dropped first.
const BUDGETS_MAX: usize = 4096;

#[derive(Default)]
pub struct Recorder {
    /// By the digest of the source, the object's uid and the type.
    budgets: BTreeMap<u64, SpamFilter>,
}

/// The write that records a note.
pub enum Write {
    Create(Value),
    Update(Value),
}

/// The write that records a note. `id` makes the name of a new Event unique.
pub fn write(view: &View, source: &'static str, note: &Note, about: &Object, id: u64) -> Write {
    let Some(event) = similar(view, source, note, about) else {
        return Write::Create(new_event(view.registry, source, note, about, view.now, id));
    };
    let mut value = event.value();
    value["count"] = json!(value["count"].as_i64().unwrap_or(1) + 1);
    value["lastTimestamp"] = facts::time(view.now);
    Write::Update(value)
}

impl Recorder {
    /// Counts a note, unless the controller has recorded too many about this object.
    pub fn allows(&mut self, source: &'static str, uid: &str, note: &Note, now: Timestamp) -> bool {
        if self.budgets.len() >= BUDGETS_MAX {
            self.budgets.retain(|_, budget| budget.is_busy(now));
        }
        if self.budgets.len() >= BUDGETS_MAX {
            self.budgets.clear();
        }
        self.budgets
            .entry(stead_api::digest((source, uid, note.r#type.name())))
            .or_insert(SpamFilter::new(now))
            .allows(now)
    }
}

/// The existing Event for the same note.
fn similar<'a>(view: &View<'a>, source: &str, note: &Note, about: &Object) -> Option<&'a Arc<Object>> {
    let events = lookup::events_about(view, about);
    events.into_iter().find(|event| {
        event.field("source") == Some(source)
            && event.field("type") == Some(note.r#type.name())
            && event.field("reason") == Some(note.reason)
            && event.view::<RecordedEvent>().message.as_deref() == Some(note.message.as_str())
    })
}

fn new_event(registry: &Registry, source: &'static str, note: &Note, about: &Object, now: Timestamp, id: u64) -> Value {
    let (api_version, kind) = registry.stored(about.key.kind).map(|of| (of.api_version(), of.kind)).unwrap_or_default();
    let mut involved = reference((&api_version, kind), &about.key.namespace, &about.key.name, &about.meta.uid);
    involved["resourceVersion"] = json!(about.revision().to_string());
    let (r#type, reason, message) = (note.r#type.name(), note.reason, &note.message);
    NewEvent { about: involved, r#type, reason, message, component: source, host: "" }.body(id, now)
}
