//! `Snapshot`: all objects at one revision, immutable for its holders, cloned in constant time.
//!
//! Indexes: by owner uid and by term (`spec.nodeName=n1`, `label:app=web`), for the kinds that declare them.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use stead_api::object::{COMPUTED_TERM, LABEL_TERM, Sought};
use stead_api::{Key, KindMap, KindName, LabelSelector, Object, Revision};

use crate::read_count::ReadCount;

/// Keys by the uid of an owner.
type Owned = OrdMap<Arc<str>, OrdSet<Key>>;
/// Keys by the digest of a term. Numbers are compared and copied without following a pointer. Readers check the term
/// itself.
type Terms = OrdMap<u64, OrdSet<Key>>;

/// The objects of one kind. With a tree for each kind, a million Events do not slow down the search for a namespace.
#[derive(Clone, Default)]
struct OfKind {
    objects: OrdMap<Key, Arc<Object>>,
    terms: Terms,
}

#[derive(Clone, Default)]
pub struct Snapshot {
    revision: Revision,
    /// Only kinds that have objects.
    kinds: Arc<KindMap<Arc<OfKind>>>,
    owned: Owned,
    read_count: ReadCount,
}

impl Snapshot {
    /// Folds restored objects into the state at `revision`.
    pub fn restored(revision: Revision, objects: impl Iterator<Item = impl Into<Arc<Object>>>) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for object in objects {
            snapshot.insert(object.into());
        }
        snapshot.revision = snapshot.revision.max(revision);
        snapshot
    }

    /// Counts from now on how many objects the lists of this snapshot return. Clones do not count.
    pub(crate) fn count_looks(&mut self) {
        self.read_count = ReadCount::counting();
    }

    /// How many objects the lists have returned.
    pub fn looked_at(&self) -> u64 {
        self.read_count.count()
    }

    /// The revision of the last write. Zero before the first.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn get(&self, key: &Key) -> Option<&Arc<Object>> {
        self.kinds.get(key.kind)?.objects.get(key)
    }

    pub fn find(&self, kind: KindName, namespace: &str, name: &str) -> Option<&Arc<Object>> {
        self.kinds.get(kind)?.objects.get(&Sought::new(namespace, name))
    }

    /// The objects of a kind in key order; an empty namespace means all of them.
    pub fn list<'a>(&'a self, kind: KindName, namespace: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.list_after(kind, namespace, None)
    }

    /// The same, starting after a key: the next page of a list.
    pub fn list_after<'a>(
        &'a self,
        kind: KindName,
        namespace: &str,
        after: Option<&Key>,
    ) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        // Most kinds have no objects, and admission lists many of them for every write.
        let range = self.kinds.get(kind).and_then(|of| Some(of.objects.range(range_of(kind, namespace, after)?)));
        self.read_count.each(range.into_iter().flatten().map(|(_, object)| object))
    }

    /// How many objects of a kind there are.
    #[inline]
    pub fn count(&self, kind: KindName) -> usize {
        self.kinds.get(kind).map_or(0, |of| of.objects.len())
    }

    /// All objects, in key order.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.kinds.values().flat_map(|of| of.objects.values())
    }

    /// The same, starting after a key.
    pub fn all_after<'a>(&'a self, after: Option<&Key>) -> impl Iterator<Item = &'a Arc<Object>> {
        let kinds = self.kinds.values_from(after.map_or("", |key| key.kind));
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        kinds.flat_map(move |of| of.objects.range::<_, Key>((start, Bound::Unbounded))).map(|(_, object)| object)
    }

    /// The kinds that have objects.
    pub fn kinds(&self) -> impl Iterator<Item = KindName> + '_ {
        self.kinds.iter().map(|(kind, _)| kind)
    }

    /// The objects whose ownerReferences name this uid.
    pub fn owned<'a>(&'a self, uid: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.read_count.each(self.owned_keys(uid, None).filter_map(|key| self.get(key)))
    }

    /// How many they are.
    pub fn count_owned(&self, uid: &str) -> usize {
        self.owned.get(uid).map_or(0, OrdSet::len)
    }

    /// Their keys, starting after one of them. They need no look-ups.
    pub fn owned_keys<'a>(&'a self, uid: &str, after: Option<&Key>) -> impl Iterator<Item = &'a Key> + use<'a> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.owned.get(uid).map(|keys| keys.range::<_, Key>((start, Bound::Unbounded))).into_iter().flatten()
    }

    /// The objects of a kind with an index term: `indexed("pods", "spec.nodeName=n1")`,
    /// `indexed("pods", "label:app=web")`.
    pub fn indexed<'a>(&'a self, kind: KindName, term: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let (prefix, rest) = term.strip_prefix(LABEL_TERM).map_or(("", term), |rest| (LABEL_TERM, rest));
        let (name, text) = rest.split_once('=').unwrap_or_default();
        let digest = term_digest([prefix, name, "=", text]);
        let found = self.kinds.get(kind).and_then(|of| Some((of, of.terms.get(&digest)?, term.to_owned())));
        self.read_count.each(found.into_iter().flat_map(|(of, keys, term)| {
            keys.iter().filter_map(|key| of.objects.get(key)).filter(move |object| object.has_term(&term))
        }))
    }

    /// The objects of a kind with this text among their computed terms.
    pub fn with_computed<'a>(&'a self, kind: KindName, text: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        self.indexed(kind, &[COMPUTED_TERM, "=", text].concat())
    }

    /// The same for any of several texts, in key order.
    pub fn with_any_computed(&self, kind: KindName, texts: impl IntoIterator<Item = String>) -> Vec<&Arc<Object>> {
        let mut found = Vec::from_iter(texts.into_iter().flat_map(|text| self.with_computed(kind, &text)));
        found.sort_by_key(|object| &object.key);
        found.dedup_by(|a, b| Arc::ptr_eq(a, b));
        found
    }

    /// As `list_after`, but without most of the objects that do not match a selector. If the kind has a label index,
    /// only those with the selector's rarest label are read.
    pub fn candidates<'a>(
        &'a self,
        (kind, namespace): (KindName, &str),
        selector: &LabelSelector,
        after: Option<&Key>,
    ) -> Box<dyn Iterator<Item = &'a Arc<Object>> + 'a> {
        let is_indexed = |of: &&Arc<OfKind>| of.objects.get_min().is_some_and(|(_, first)| first.has_indexed_labels());
        let rarest = self.kinds.get(kind).filter(is_indexed).and_then(|of| {
            let keys_of = |(name, value)| of.terms.get(&term_digest([LABEL_TERM, name, "=", value]));
            Some((of, selector.required_labels().map(keys_of).min_by_key(|keys| keys.map_or(0, OrdSet::len))?))
        });
        let Some((of, keys)) = rarest else { return Box::new(self.list_after(kind, namespace, after)) };
        let keys = keys.and_then(|keys| Some(keys.range::<_, Key>(range_of(kind, namespace, after)?)));
        Box::new(self.read_count.each(keys.into_iter().flatten().filter_map(|key| of.objects.get(key))))
    }

    /// Adds an object to a reader's copy, unless one of its key is stored.
    pub fn overlay(&mut self, object: &Arc<Object>) {
        if self.get(&object.key).is_none() {
            self.insert(Arc::clone(object));
        }
    }

    pub(crate) fn insert(&mut self, object: Arc<Object>) -> Option<Arc<Object>> {
        self.revision = self.revision.max(object.revision());
        let of = Arc::make_mut(Arc::make_mut(&mut self.kinds).get_or_insert_with(object.key.kind, Arc::default));
        let old = of.objects.insert(object.key.clone(), Arc::clone(&object));
        reindex(&mut self.owned, &mut of.terms, old.as_deref(), Some(&object));
        old
    }

    pub(crate) fn remove(&mut self, key: &Key, revision: Revision) -> Option<Arc<Object>> {
        let kinds = Arc::make_mut(&mut self.kinds);
        let of = Arc::make_mut(kinds.get_mut(key.kind)?);
        let old = of.objects.remove(key)?;
        self.revision = revision;
        reindex(&mut self.owned, &mut of.terms, Some(&old), None);
        if of.objects.is_empty() {
            kinds.remove(key.kind);
        }
        Some(old)
    }
}

/// The range of keys of a kind, starting after a key. An empty namespace means all namespaces. `None` if the range is
/// empty.
pub(crate) fn range_of(kind: KindName, namespace: &str, after: Option<&Key>) -> Option<(Bound<Key>, Bound<Key>)> {
    // The first text after the namespace, and one after all namespaces. So the end of the range is found once instead
    // of comparing each object.
    let past = if namespace.is_empty() { "\u{10ffff}".to_owned() } else { format!("{namespace}\0") };
    let (first, end) = (Key::new(kind, namespace, ""), Key::new(kind, &past, ""));
    // `after` comes from the client and may lie outside the range.
    if after.is_some_and(|key| *key >= end) {
        return None;
    }
    let start = match after {
        Some(key) if *key >= first => Bound::Excluded(key.clone()),
        _ => Bound::Included(first),
    };
    Some((start, Bound::Excluded(end)))
}

fn reindex(owned: &mut Owned, terms: &mut Terms, old: Option<&Object>, new: Option<&Object>) {
    let Some(key) = new.or(old).map(|object| &object.key) else { return };
    let owners = [old, new].map(|object| object.map_or(&[][..], |object| &*object.meta.owner_references));
    if old.zip(new).is_none_or(|(old, new)| !old.meta.has_owners_of(&new.meta)) {
        move_key(owned, key, owners.map(|all| all.iter().map(|owner| owner.uid.as_str().into()).collect()));
    }
    if old.zip(new).is_none_or(|(old, new)| !old.has_terms_of(new)) {
        move_key(
            terms,
            key,
            [old, new].map(|object| object.into_iter().flat_map(Object::terms).map(term_digest).collect()),
        );
    }
}

/// Values that differ only in their last two bytes, as the ordinals of a set do, are neighbours. So their writes copy
/// the same part of the tree.
fn term_digest([prefix, name, _, text]: [&str; 4]) -> u64 {
    let (start, end) = text.as_bytes().split_at(text.len().saturating_sub(2));
    stead_api::digest((prefix.len(), name, start)) ^ end.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn move_key<T: Ord + Clone>(index: &mut OrdMap<T, OrdSet<Key>>, key: &Key, [mut before, mut after]: [Vec<T>; 2]) {
    // A role binding may have thousands of terms.
    before.sort_unstable();
    after.sort_unstable();
    for term in before.iter().filter(|term| after.binary_search(term).is_err()) {
        let Some(keys) = index.get_mut(term) else { continue };
        keys.remove(key);
        if keys.is_empty() {
            index.remove(term);
        }
    }
    for term in after.into_iter().filter(|term| before.binary_search(term).is_err()) {
        match index.get_mut(&term) {
            Some(keys) => drop(keys.insert(key.clone())),
            None => drop(index.insert(term, OrdSet::unit(key.clone()))),
        }
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "snapshot at {}", self.revision)
    }
}

impl PartialEq for Snapshot {
    /// Equal content: the same objects, byte for byte, at the same revision.
    fn eq(&self, other: &Snapshot) -> bool {
        self.revision == other.revision
            && self
                .all()
                .map(|one| (&one.key, one.json.bytes()))
                .eq(other.all().map(|one| (&one.key, one.json.bytes())))
            && self.owned == other.owned
            && self.kinds.values().map(|of| &of.terms).eq(other.kinds.values().map(|of| &of.terms))
    }
}
