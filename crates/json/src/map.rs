//! `Map`: the members of a JSON object in the order of their insertion, shared between copies until one of them
//! changes.

use std::fmt;
use std::hash::{Hash, Hasher};

use crate::Value;
use crate::members::{Member, Members, is_same};

/// The name of a member. Copying it never allocates.
pub type Name = smol_str::SmolStr;

/// A JSON object. Equality and hashes ignore the order of the members.
#[derive(Clone, Default)]
pub struct Map(pub(crate) Members);

impl Map {
    pub const fn new() -> Map {
        Map(Members::None)
    }

    pub fn with_capacity(capacity: usize) -> Map {
        Map(Members::with_capacity(capacity))
    }

    /// Of members with the same name, the last one gives the value and the first one the position.
    pub fn of_members(mut list: Vec<(Name, Value)>) -> Map {
        Map(Members::of(&mut list))
    }

    /// An equal map that is kept as its text until a member is read. For one that is printed more often than it is read
    /// or changed.
    #[must_use]
    pub fn printed(self) -> Map {
        if self.is_empty() || self.text().is_some() {
            return self;
        }
        let mut text = Vec::with_capacity(1024);
        Value::Object(self).write_to(&mut text);
        Map(Members::printed(std::str::from_utf8(&text).expect("JSON is text")))
    }

    /// The JSON of a map that is kept as text.
    #[inline]
    pub fn text(&self) -> Option<&str> {
        if let Members::Printed(printed) = &self.0 { Some(&printed.text) } else { None }
    }

    #[inline]
    pub(crate) fn members(&self) -> &[Member] {
        self.0.list()
    }

    /// Whether one map is an unchanged copy of the other. Maps for which this is false may still be equal.
    pub fn is_copy_of(&self, other: &Map) -> bool {
        match (self.text(), other.text()) {
            (None, None) => !self.is_empty() && std::ptr::eq(self.members(), other.members()),
            (ours, theirs) => ours.map(str::as_ptr) == theirs.map(str::as_ptr),
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.members().len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.text().is_none() && self.members().is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.position(name).map(|at| &self.members()[at].1)
    }

    pub fn get_key_value(&self, name: &str) -> Option<(&Name, &Value)> {
        self.0.position(name).map(|at| &self.members()[at]).map(|(name, value)| (name, value))
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.0.position(name).map(|at| &mut self.0.list_mut()[at].1)
    }

    /// A member to assign to, which is null if it was missing.
    pub fn get_or_add(&mut self, name: &str) -> &mut Value {
        let at = self.0.position(name).unwrap_or_else(|| {
            self.0.push((name.into(), Value::Null));
            self.len() - 1
        });
        &mut self.0.list_mut()[at].1
    }

    pub fn contains_key(&self, name: &str) -> bool {
        self.0.position(name).is_some()
    }

    /// Returns the value that it replaces. An existing member keeps its position.
    pub fn insert(&mut self, name: Name, value: Value) -> Option<Value> {
        self.0.insert(name, value)
    }

    /// Removes a member. The others keep their order.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        self.0.position(name).map(|at| self.0.remove(at))
    }

    pub fn entry(&mut self, name: impl Into<Name>) -> Entry<'_> {
        Entry { map: self, name: name.into() }
    }

    pub fn clear(&mut self) {
        self.0 = Members::None;
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&Name, &mut Value) -> bool) {
        self.0.retain(&mut keep);
    }

    pub fn sort_keys(&mut self) {
        if !self.keys().is_sorted() {
            self.0.sort();
        }
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter(self.members().iter())
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        IterMut(self.0.list_mut().iter_mut())
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &Name> + ExactSizeIterator + Clone {
        self.members().iter().map(|(name, _)| name)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Value> + ExactSizeIterator + Clone {
        self.members().iter().map(|(_, value)| value)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Value> {
        self.iter_mut().map(|(_, value)| value)
    }
}

/// A member that may be missing.
pub struct Entry<'a> {
    map: &'a mut Map,
    name: Name,
}

impl<'a> Entry<'a> {
    pub fn or_insert(self, value: Value) -> &'a mut Value {
        self.or_insert_with(|| value)
    }

    pub fn or_insert_with(self, value: impl FnOnce() -> Value) -> &'a mut Value {
        let members = &mut self.map.0;
        let at = members.position(&self.name).unwrap_or_else(|| {
            members.push((self.name, value()));
            members.list().len() - 1
        });
        &mut members.list_mut()[at].1
    }
}

#[derive(Clone)]
pub struct Iter<'a>(std::slice::Iter<'a, Member>);

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a Name, &'a Value);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(name, value)| (name, value))
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

pub struct IterMut<'a>(std::slice::IterMut<'a, Member>);

impl<'a> Iterator for IterMut<'a> {
    type Item = (&'a Name, &'a mut Value);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|(name, value)| (&*name, value))
    }
}

impl<'a> IntoIterator for &'a Map {
    type Item = (&'a Name, &'a Value);
    type IntoIter = Iter<'a>;

    #[inline]
    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl<'a> IntoIterator for &'a mut Map {
    type Item = (&'a Name, &'a mut Value);
    type IntoIter = IterMut<'a>;

    fn into_iter(self) -> IterMut<'a> {
        self.iter_mut()
    }
}

impl IntoIterator for Map {
    type Item = (Name, Value);
    type IntoIter = std::vec::IntoIter<(Name, Value)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_list().into_iter()
    }
}

impl<N: Into<Name>> FromIterator<(N, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (N, Value)>>(members: I) -> Map {
        Map::of_members(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
    }
}

impl<N: Into<Name>> Extend<(N, Value)> for Map {
    fn extend<I: IntoIterator<Item = (N, Value)>>(&mut self, members: I) {
        members.into_iter().for_each(|(name, value)| drop(self.insert(name.into(), value)));
    }
}

impl<N: AsRef<str> + ?Sized> std::ops::Index<&N> for Map {
    type Output = Value;

    /// # Panics
    /// When there is no such member.
    fn index(&self, name: &N) -> &Value {
        self.get(name.as_ref()).unwrap_or_else(|| panic!("the object has no member {:?}", name.as_ref()))
    }
}

impl PartialEq for Map {
    fn eq(&self, other: &Map) -> bool {
        // Two versions of an object nearly always have their members in the same order.
        let is_in_other = |((name, value), (beside, theirs)): (&Member, &Member)| match is_same(name, beside) {
            true => value == theirs,
            false => other.get(name) == Some(value),
        };
        self.is_copy_of(other)
            || self.len() == other.len() && self.members().iter().zip(other.members()).all(is_in_other)
    }
}

impl Eq for Map {}

impl Hash for Map {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let mut sorted: Vec<&Member> = self.members().iter().collect();
        sorted.sort_unstable_by_key(|(name, _)| name);
        sorted.hash(state);
    }
}

impl fmt::Debug for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}
