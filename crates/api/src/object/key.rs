//! `Key`: where an object is stored, and the order of objects.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use equivalent::{Comparable, Equivalent};

use super::KindName;
use crate::texts::compare;

/// Where an object is stored. Orders by kind, then namespace, then name: a list is a range. A pointer, since every
/// index holds it.
#[derive(Clone, Eq)]
pub struct Key(Arc<KeyParts>);

#[derive(PartialEq, Eq, Hash)]
pub struct KeyParts {
    pub kind: KindName,
    /// Empty for cluster-scoped objects.
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    start: Start,
}

/// The first bytes of a name, big-endian. In a large tree, following the pointer to each name would miss the
/// processor's cache.
type Start = [u64; 4];

impl Key {
    pub fn new(kind: KindName, namespace: &str, name: &str) -> Key {
        Key::of(kind, namespace.into(), name.into())
    }

    pub fn of(kind: KindName, namespace: Arc<str>, name: Arc<str>) -> Key {
        Key(Arc::new(KeyParts { kind, namespace, start: start_of(&name), name }))
    }

    /// A number that differs for most names, and is the same in every run.
    #[inline]
    pub fn digest(&self) -> u64 {
        let rest = crate::fnv1a(self.name.as_bytes().get(size_of::<Start>()..).unwrap_or_default());
        self.start.iter().fold(rest, |digest, word| crate::mix(digest ^ word))
    }
}

fn start_of(name: &str) -> Start {
    let (mut bytes, length) = ([[0; 8]; 4], name.len().min(32));
    bytes.as_flattened_mut()[..length].copy_from_slice(&name.as_bytes()[..length]);
    bytes.map(u64::from_be_bytes)
}

/// A namespace and a name, to search among the keys of a kind without allocating one.
pub struct Sought<'a> {
    namespace: &'a str,
    name: &'a str,
    start: Start,
}

impl<'a> Sought<'a> {
    pub fn new(namespace: &'a str, name: &'a str) -> Sought<'a> {
        Sought { namespace, name, start: start_of(name) }
    }
}

impl Equivalent<Key> for Sought<'_> {
    fn equivalent(&self, key: &Key) -> bool {
        self.compare(key).is_eq()
    }
}

impl Comparable<Key> for Sought<'_> {
    #[inline]
    fn compare(&self, key: &Key) -> Ordering {
        compare(self.namespace, &key.namespace)
            .then_with(|| self.start.cmp(&key.start))
            .then_with(|| compare(self.name, &key.name))
    }
}

impl Deref for Key {
    type Target = KeyParts;

    fn deref(&self) -> &KeyParts {
        &self.0
    }
}

/// Kinds are interned and namespaces mostly shared, so that comparing two keys of one namespace reads only their names.
impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Key) -> Ordering {
        if Arc::ptr_eq(&self.0, &other.0) {
            return Ordering::Equal;
        }
        compare(self.kind, other.kind)
            .then_with(|| compare(&self.namespace, &other.namespace))
            .then_with(|| self.start.cmp(&other.start))
            .then_with(|| compare(&self.name, &other.name))
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(f, "{}/{}", self.kind, self.name),
            namespace => write!(f, "{}/{}/{}", self.kind, namespace, self.name),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_and_searches_order_as_their_texts(a in ("[ab]{0,2}", "(x{30})?[ab]{0,4}"), b in ("[ab]{0,2}", "(x{30})?[ab]{0,4}")) {
            let other = Key::new("pods", &b.0, &b.1);
            prop_assert_eq!(Key::new("pods", &a.0, &a.1).cmp(&other), a.cmp(&b));
            prop_assert_eq!(Sought::new(&a.0, &a.1).compare(&other), a.cmp(&b));
        }
    }
}
