//! The pods of one controller that nodes have rejected, and the back-off that follows from them.
//!
//! The pods that were created in one second are one attempt, so the back-off does not depend on the number of replicas.
//! One pod of each of the last attempts is kept. These pods are all the state, so a restart of the server loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;

/// The pause is 1 s after the first attempt and doubles with each further one, up to 64 s.
const ATTEMPTS_KEPT: usize = 7;
/// An attempt that lies this long before the last one belongs to an earlier trouble.
const FORGOTTEN_AFTER_SECONDS: i64 = 600;

/// The names of the pods by the second of their creation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejections(BTreeMap<i64, BTreeSet<Arc<str>>>);

impl Rejections {
    pub(super) const NONE: Rejections = Rejections(BTreeMap::new());

    pub(super) fn add(&mut self, created: Timestamp, name: &Arc<str>) {
        self.0.entry(created.as_second()).or_default().insert(Arc::clone(name));
    }

    pub(super) fn remove(&mut self, created: Timestamp, name: &str) {
        let Some(names) = self.0.get_mut(&created.as_second()) else { return };
        names.remove(name);
        if names.is_empty() {
            self.0.remove(&created.as_second());
        }
    }

    /// The attempts from the last to the first. If the clock was set back, those of the future do not count.
    fn attempts(&self, now: Timestamp) -> impl Iterator<Item = (&i64, &BTreeSet<Arc<str>>)> {
        self.0.range(..=now.as_second()).rev()
    }

    /// When pods may be created again, unless they may be now.
    pub fn backoff_end(&self, now: Timestamp) -> Option<Timestamp> {
        let mut seconds = self.attempts(now).take(ATTEMPTS_KEPT).map(|(second, _)| *second);
        let last = seconds.next()?;
        let earlier = seconds.filter(|second| last - second < FORGOTTEN_AFTER_SECONDS).count();
        Timestamp::from_second(last + (1 << earlier)).ok().filter(|end| *end > now)
    }

    /// The names of the pods that the back-off does not need.
    pub fn surplus(&self, now: Timestamp) -> impl Iterator<Item = &Arc<str>> {
        let kept = |position: usize| usize::from(position < ATTEMPTS_KEPT);
        self.attempts(now).enumerate().flat_map(move |(position, (_, names))| names.iter().skip(kept(position)))
    }
}
