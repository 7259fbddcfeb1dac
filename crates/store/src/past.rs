//! Lists the objects of a kind at an older revision, in key order, so that all pages of a list show the same revision.
//!
//! The cost depends on the length of the page and not on how much was written since: unchanged objects come from the
//! current snapshot, changed ones are found by key in the history.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use imbl::OrdMap;
use stead_api::{Key, KindName, Object, Revision};

use crate::Head;
use crate::history::{Chain, Expired, before};
use crate::packed::Version;
use crate::snapshot::range_of;

/// An object at an older revision.
pub enum PastObject<'a> {
    Kept(&'a Arc<Object>),
    Packed(&'a Key, &'a Arc<Version>),
}

impl PastObject<'_> {
    pub fn object(&self) -> Arc<Object> {
        match self {
            PastObject::Kept(object) => Arc::clone(object),
            PastObject::Packed(key, version) => version.object(key),
        }
    }
}

/// The changes of a kind since a revision.
pub(crate) struct Undone<'a> {
    pub to: Revision,
    /// The state of each changed object before its first recent event.
    pub recent: BTreeMap<&'a Key, Option<&'a Arc<Object>>>,
    pub chains: Option<&'a OrdMap<Key, Chain>>,
}

impl<'a> Undone<'a> {
    /// The older state of an object, given its current one.
    fn then(&self, key: &'a Key, now: Option<&'a Arc<Object>>) -> Option<PastObject<'a>> {
        if let Some(unchanged) = now.filter(|object| object.revision() <= self.to) {
            return Some(PastObject::Kept(unchanged));
        }
        // Compressed versions are older than the recent events. If the first known version is too new, the object did not exist yet.
        if let Some(version) = self.chains.and_then(|chains| before(chains.get(key)?, self.to)) {
            return version
                .filter(|version| version.revision <= self.to)
                .map(|version| PastObject::Packed(key, version));
        }
        self.recent.get(key).copied().unwrap_or(now).filter(|object| object.revision() <= self.to).map(PastObject::Kept)
    }
}

impl Head {
    /// The objects of a kind at a revision, starting after a key. An empty namespace means all namespaces.
    ///
    /// # Errors
    /// `Expired` when the history does not reach back that far.
    pub fn list_at<'a>(
        &'a self,
        kind: KindName,
        namespace: &str,
        after: Option<&Key>,
        revision: Revision,
    ) -> Result<impl Iterator<Item = PastObject<'a>> + use<'a>, Expired> {
        let undone = self.history.undo(kind, revision)?;
        let range = range_of(kind, namespace, after);
        let is_meant = |key: &&Key| range.as_ref().is_some_and(|range| range.contains(*key));
        // Deleted objects are only in the history.
        let recent: Vec<&Key> = undone.recent.keys().copied().filter(is_meant).collect();
        let mut recent = recent.into_iter().peekable();
        let packed = range.and_then(|range| Some(undone.chains?.range(range)));
        let mut packed = packed.into_iter().flatten().map(|(key, _)| key).peekable();
        let mut now = self.snapshot.list_after(kind, namespace, after).peekable();
        let each = std::iter::from_fn(move || {
            let present = now.peek().map(|object| &object.key);
            let key = [present, recent.peek().copied(), packed.peek().copied()].into_iter().flatten().min()?;
            recent.next_if(|next| *next == key);
            packed.next_if(|next| *next == key);
            Some(undone.then(key, now.next_if(|next| next.key == *key)))
        });
        Ok(each.flatten())
    }
}
