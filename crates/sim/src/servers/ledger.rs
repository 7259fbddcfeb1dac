//! The checks: whatever any server shows or acknowledges belongs to one history.

use std::collections::BTreeMap;

use bytes::Bytes;
use stead_api::{Key, Revision};
use stead_store::Head;

use super::Outcome;

#[derive(Default)]
pub struct Ledger {
    /// The event of each revision, as the first server has shown it. `None` for the object of a deletion.
    events: BTreeMap<Revision, (Key, Option<Bytes>)>,
    /// The newest revision that any client has seen.
    pub acknowledged: Revision,
    pub outcome: Outcome,
    /// The first one.
    pub violation: Option<String>,
}

impl Ledger {
    pub fn check(&mut self, holds: bool, invariant: &str, how: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(format!("{invariant}: {}", how()));
        }
    }

    /// A server that showed the revision `before` now shows this head to its readers and watchers.
    pub fn published(&mut self, before: Revision, head: &Head) {
        let revision = head.snapshot.revision();
        self.check(revision >= before, "Ordered", || format!("a server goes back from {before} to {revision}"));
        // A watcher whose position is gone is told so, and lists again.
        if let Ok(events) = head.history.since("pods", before) {
            let mut seen = before;
            for event in events {
                seen += 1;
                self.check(event.revision() == seen, "Reliable", || {
                    format!("a watch gets {} for {seen}", event.revision())
                });
                let shown = (event.key().clone(), (!event.deleted).then(|| event.object.json.bytes()));
                let is_same = *self.events.entry(seen).or_insert_with(|| shown.clone()) == shown;
                self.check(is_same, "Durable", || format!("revision {seen} was another write before"));
            }
            self.check(seen == revision, "Reliable", || {
                format!("a watch ends at {seen}, and the list is at {revision}")
            });
        } else {
            let mut folded = BTreeMap::new();
            folded.extend(self.events.range(..=revision).map(|(_, (key, json))| (key, json)));
            let expected = folded.into_iter().filter_map(|(key, json)| Some((key, json.clone()?)));
            let is_fold = head.snapshot.all().map(|object| (&object.key, object.json.bytes())).eq(expected);
            // A server that has missed events can be the first to show a revision, if its leader died before it could.
            let is_known = self.events.range(..=revision).count() as u64 == revision;
            self.check(is_fold || !is_known, "Fold", || {
                format!("the objects at {revision} are not those of its events")
            });
        }
        self.acknowledged = self.acknowledged.max(revision);
    }
}
