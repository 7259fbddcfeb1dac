//! Records the notes of controllers as Events (core/v1).
//!
//! Guarantees: a repeated note with the same object, source, reason and message increases the count of its Event. A controller may record
//! 25 notes about an object at once, and then one every five minutes, as in Kubernetes. Events expire in `garbage/expiry.rs`.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event as RecordedEvent;
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::Registry;

use crate::facts;
use crate::names::EVENT;
use crate::plan::{Note, View};

const BURST_MAX: i64 = 25;
const REFILL_SECONDS: i64 = 300;
/// The most budgets to keep. The fullest ones are dropped first.
const BUDGETS_MAX: usize = 4096;

#[derive(Default)]
pub struct Recorder {
    budgets: BTreeMap<(&'static str, String), Budget>,
}

struct Budget {
    left: i64,
    refilled: Timestamp,
}

/// The write that records a note.
pub enum Write {
    Create(Value),
    Update(Value),
}

impl Recorder {
    /// The write that records a note, or `None` if the controller has recorded too many. `id` makes the name of a new Event unique.
    pub fn write(&mut self, view: &View, source: &'static str, note: &Note, about: &Object, id: u64) -> Option<Write> {
        if !self.may_write(source, &about.meta.uid, view.now) {
            return None;
        }
        if let Some(event) = similar(view, source, note, about) {
            let mut value = event.value();
            value["count"] = json!(value["count"].as_i64().unwrap_or(1) + 1);
            value["lastTimestamp"] = facts::time(view.now);
            return Some(Write::Update(value));
        }
        Some(Write::Create(new_event(view.registry, source, note, about, view.now, id)))
    }

    fn may_write(&mut self, source: &'static str, uid: &str, now: Timestamp) -> bool {
        if self.budgets.len() >= BUDGETS_MAX {
            self.budgets.retain(|_, b| facts::after(b.refilled, REFILL_SECONDS) > now && b.left < BURST_MAX - 5);
        }
        if self.budgets.len() >= BUDGETS_MAX {
            self.budgets.clear();
        }
        let budget = self.budgets.entry((source, uid.to_owned())).or_insert(Budget { left: BURST_MAX, refilled: now });
        let refills = now.duration_since(budget.refilled).as_secs() / REFILL_SECONDS;
        if refills > 0 {
            budget.left = (budget.left + refills).min(BURST_MAX);
            budget.refilled = now;
        }
        if budget.left == 0 {
            return false;
        }
        budget.left -= 1;
        true
    }
}

/// The existing Event for the same note.
fn similar<'a>(view: &View<'a>, source: &str, note: &Note, about: &Object) -> Option<&'a Arc<Object>> {
    let events = facts::with_field(view, EVENT, "involvedObject.uid", &about.meta.uid);
    events.into_iter().find(|event| {
        event.field("source") == Some(source)
            && event.field("type") == Some(note.r#type.name())
            && event.field("reason") == Some(note.reason)
            && event.view::<RecordedEvent>().message.as_deref() == Some(note.message.as_str())
    })
}

fn new_event(registry: &Registry, source: &'static str, note: &Note, about: &Object, now: Timestamp, id: u64) -> Value {
    let kind = registry.stored(about.key.kind);
    let namespace = if about.key.namespace.is_empty() { "default" } else { &*about.key.namespace };
    let name: String = about.key.name.chars().take(236).collect();
    let mut involved = json!({
        "kind": kind.map(|k| k.kind).unwrap_or_default(),
        "name": &*about.key.name,
        "uid": about.meta.uid,
        "apiVersion": kind.map(|k| k.api_version()).unwrap_or_default(),
        "resourceVersion": about.revision().to_string(),
    });
    if !about.key.namespace.is_empty() {
        involved["namespace"] = json!(&*about.key.namespace);
    }
    json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": format!("{name}.{id:016x}"), "namespace": namespace},
        "involvedObject": involved,
        "reason": note.reason,
        "message": note.message,
        "source": {"component": source},
        "firstTimestamp": facts::time(now),
        "lastTimestamp": facts::time(now),
        "count": 1,
        "type": note.r#type.name(),
        "reportingComponent": source,
        "reportingInstance": "",
    })
}
