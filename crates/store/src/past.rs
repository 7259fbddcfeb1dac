//! Lists the objects of a kind at an older revision, in key order, so that all pages of a list show the same revision.
//!
//! Unchanged objects come from the current snapshot, and changed ones are found by key in the history
//! (`packed_log.rs`).

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use stead_api::{Key, KindName, Object, Revision};

use crate::Head;
use crate::history::Expired;
use crate::packed::Version;
use crate::packed_log::{Packed, PackedLog};
use crate::snapshot::range_of;

/// An object at an older revision.
pub enum PastObject<'a> {
    Kept(&'a Arc<Object>),
    Packed(&'a Packed, &'a Version),
}

impl PastObject<'_> {
    pub fn object(&self) -> Arc<Object> {
        match self {
            PastObject::Kept(object) => Arc::clone(object),
            PastObject::Packed(event, version) => version.object(&event.key, event.fields),
        }
    }
}

/// The changes of a kind since a revision.
pub(crate) struct Undone<'a> {
    pub to: Revision,
    /// The state of each changed object before its first recent event.
    pub recent: BTreeMap<&'a Key, Option<&'a Arc<Object>>>,
    pub packed: Option<&'a PackedLog>,
}

impl<'a> Undone<'a> {
    /// The older state of an object, given its first compressed change since then and its current state.
    fn then(&self, key: &Key, packed: Option<&'a Packed>, now: Option<&'a Arc<Object>>) -> Option<PastObject<'a>> {
        // Compressed events are older than the recent ones.
        if let Some(event) = packed {
            return event.old.as_ref().map(|old| PastObject::Packed(event, old));
        }
        if let Some(unchanged) = now.filter(|object| object.revision() <= self.to) {
            return Some(PastObject::Kept(unchanged));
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
        let packed = range.and_then(|range| Some(undone.packed?.first_changes(revision, range)));
        let mut packed = packed.into_iter().flatten().peekable();
        let mut now = self.snapshot.list_after(kind, namespace, after).peekable();
        let each = std::iter::from_fn(move || {
            let present = now.peek().map(|object| &object.key);
            let key =
                [present, recent.peek().copied(), packed.peek().map(|event| &event.key)].into_iter().flatten().min()?;
            recent.next_if(|next| *next == key);
            Some(undone.then(key, packed.next_if(|next| next.key == *key), now.next_if(|next| next.key == *key)))
        });
        Ok(each.flatten())
    }
}
