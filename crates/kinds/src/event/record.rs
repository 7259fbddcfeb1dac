//! What controllers, nodes and proxies need to record an Event: its body, and a limit on how often they do.
//!
//! Upstream: client-go tools/record and its defaults.

use jiff::{SignedDuration, Timestamp};
use stead_api::time::rfc3339;
use stead_json::{Value, json};

/// With a dot and sixteen digits, a name has at most 253 characters.
const STEM_CHARS_MAX: usize = 236;
const BURST: i64 = 25;
const REFILL: SignedDuration = SignedDuration::from_secs(300);

/// The first occurrence of an Event.
pub struct NewEvent<'a> {
    /// The `involvedObject`, as [`reference()`] makes it.
    pub about: Value,
    pub r#type: &'a str,
    pub reason: &'a str,
    pub message: &'a str,
    pub component: &'a str,
    /// Empty unless a node records it.
    pub host: &'a str,
}

impl NewEvent<'_> {
    /// `unique` tells it apart from other Events about the object.
    pub fn body(self, unique: u64, now: Timestamp) -> Value {
        let name = name(self.about["name"].as_str().unwrap_or_default(), unique);
        let metadata = json!({"name": name, "namespace": self.about["namespace"].as_str().unwrap_or("default")});
        let mut source = json!({"component": self.component});
        if !self.host.is_empty() {
            source["host"] = json!(self.host);
        }
        let now = rfc3339(now);
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": metadata,
            "involvedObject": self.about,
            "reason": self.reason,
            "message": self.message,
            "source": source,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
            "type": self.r#type,
            "reportingComponent": self.component,
            "reportingInstance": self.host,
        })
    }
}

/// The name of an Event about the object with this name.
pub fn name(object: &str, unique: u64) -> String {
    format!("{object:.STEM_CHARS_MAX$}.{unique:016x}")
}

/// An `involvedObject`. The namespace is empty for cluster-scoped objects.
pub fn reference((api_version, kind): (&str, &str), namespace: &str, name: &str, uid: &str) -> Value {
    let mut reference = json!({"kind": kind, "name": name, "uid": uid, "apiVersion": api_version});
    if !namespace.is_empty() {
        reference["namespace"] = json!(namespace);
    }
    reference
}

/// Lets one source record 25 Events about one object at once, and then one every five minutes.
#[derive(Clone, Debug)]
pub struct SpamFilter {
    left: i64,
    refilled: Timestamp,
}

impl SpamFilter {
    pub fn new(now: Timestamp) -> SpamFilter {
        SpamFilter { left: BURST, refilled: now }
    }

    /// Counts an Event, if it may be recorded.
    pub fn allows(&mut self, now: Timestamp) -> bool {
        let refills = now.duration_since(self.refilled).as_secs() / REFILL.as_secs();
        if refills > 0 {
            *self = SpamFilter { left: (self.left + refills).min(BURST), refilled: now };
        }
        let is_allowed = self.left > 0;
        self.left -= i64::from(is_allowed);
        is_allowed
    }

    /// Whether it has counted many Events lately, so that forgetting it would matter.
    pub fn is_busy(&self, now: Timestamp) -> bool {
        now.duration_since(self.refilled) < REFILL && self.left < BURST - 5
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_of_an_object_leaves_a_valid_name() {
        assert_eq!(name("web-0", 255), "web-0.00000000000000ff");
        assert_eq!(name(&"a".repeat(253), 1).len(), 253);
    }
}
