//! The Events of each namespace by the time of their last occurrence, so that one timer serves them all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Object, Revision};

use super::storage::change;

/// Seconds since 1970 and the key. The revision between them spares comparing keys.
type Entry = (i64, Revision, Key);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventAges(BTreeMap<Arc<str>, BTreeSet<Entry>>);

impl EventAges {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        for (event, is_more) in [(old, false), (new, true)] {
            // One that waits for a finalizer needs no second deletion.
            if let Some(event) = event.filter(|event| !event.meta.is_deleting()) {
                let entry = (last_occurrence(event).as_second(), event.revision(), event.key.clone());
                change(&mut self.0, &event.key.namespace, entry, is_more);
            }
        }
    }

    /// The number of Events in a namespace, and of namespaces that have any.
    pub fn counts(&self, namespace: &str) -> (usize, usize) {
        (self.0.get(namespace).map_or(0, BTreeSet::len), self.0.len())
    }

    /// The Events of a namespace with their last occurrence, the oldest first.
    pub fn oldest_in(&self, namespace: &str) -> impl Iterator<Item = (Timestamp, &Key)> {
        let entries = self.0.get(namespace).into_iter().flatten();
        entries.map(|(second, _, key)| (Timestamp::from_second(*second).unwrap_or_default(), key))
    }
}

/// Every pod has five Events, so they are not decoded. A label that is mistaken for a field could only keep its Event
/// longer.
fn last_occurrence(event: &Object) -> Timestamp {
    let json = event.json.bytes();
    let time_after = |start: &[u8]| crate::facts::status::last_time_in(&json, start);
    let last = time_after(br#""lastTimestamp":""#).or_else(|| time_after(br#""eventTime":""#));
    last.max(event.meta.creation_timestamp).unwrap_or_default()
}
