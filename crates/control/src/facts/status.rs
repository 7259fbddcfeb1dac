//! Helpers for statuses: conditions, lists and times.

use jiff::Timestamp;
use stead_json::{Value, json};

/// A time as `metav1.Time` prints it: whole seconds.
pub fn time(at: Timestamp) -> Value {
    json!(stead_api::time::rfc3339(at))
}

pub fn whole_seconds(at: Timestamp) -> Timestamp {
    Timestamp::from_second(at.as_second()).unwrap_or(at)
}

/// Sets a condition, and keeps `lastTransitionTime` if its status is unchanged. Returns whether anything has changed.
pub fn set_condition(conditions: &mut Vec<Value>, mut new: Value) -> bool {
    // Kubernetes' types omit a zero.
    if new["observedGeneration"] == 0
        && let Some(fields) = new.as_object_mut()
    {
        fields.remove("observedGeneration");
    }
    let old = conditions.iter().find(|old| old["type"] == new["type"]);
    let is_changed =
        old.is_none_or(|old| ["status", "reason", "message"].iter().any(|field| old[*field] != new[*field]));
    if is_changed {
        stead_apiserver::put_condition(conditions, new);
    }
    is_changed
}

/// A value as a list, empty if it is absent.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The time after the last occurrence of `"name":"` in stored JSON, which is not parsed for it. Quotes within strings
/// are escaped there, so only a field, a label or an annotation of that name can match.
pub fn last_time_in(json: &[u8], start: &[u8]) -> Option<Timestamp> {
    let rest = &json[memchr::memmem::find_iter(json, start).last()? + start.len()..];
    std::str::from_utf8(&rest[..memchr::memchr(b'"', rest)?]).ok()?.parse().ok()
}
