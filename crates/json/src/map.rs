//! `Map`: the members of a JSON object in the order of their insertion, shared between copies until one of them changes.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::Value;

/// The name of a member. Copying it never allocates.
pub type Name = smol_str::SmolStr;

/// Up to this many members are searched one by one, which is faster than an index.
const UNINDEXED_MAX: usize = 48;

type Member = (Name, Value);

/// A JSON object. Equality and hashes ignore the order of the members.
#[derive(Clone, Default)]
pub struct Map(Option<Arc<Members>>);

#[derive(Default)]
struct Members {
    list: Vec<Member>,
    /// The position of each name in `list`. Empty while the list is short.
    index: BTreeMap<Name, usize>,
}

impl Clone for Members {
    /// Members are copied for a change, which often adds one or two.
    fn clone(&self) -> Members {
        let mut list = Vec::with_capacity(self.list.len() + 2);
        list.extend_from_slice(&self.list);
        Members { list, index: self.index.clone() }
    }
}

impl Members {
    fn position(&self, name: &str) -> Option<usize> {
        match self.index.is_empty() {
            true => self.list.iter().position(|(other, _)| other.as_str() == name),
            false => self.index.get(name).copied(),
        }
    }

    /// Appends a member whose name is new.
    fn push(&mut self, name: Name, value: Value) {
        if !self.index.is_empty() {
            self.index.insert(name.clone(), self.list.len());
        }
        self.list.push((name, value));
        if self.index.is_empty() && self.list.len() > UNINDEXED_MAX {
            self.reindex();
        }
    }

    fn insert(&mut self, name: Name, value: Value) -> Option<Value> {
        let Some(at) = self.position(&name) else {
            self.push(name, value);
            return None;
        };
        Some(std::mem::replace(&mut self.list[at].1, value))
    }

    fn reindex(&mut self) {
        if self.list.len() > UNINDEXED_MAX {
            self.index = self.list.iter().enumerate().map(|(at, (name, _))| (name.clone(), at)).collect();
        } else if !self.index.is_empty() {
            self.index.clear();
        }
    }
}

impl Map {
    pub const fn new() -> Map {
        Map(None)
    }

    pub fn with_capacity(capacity: usize) -> Map {
        Map((capacity > 0).then(|| Arc::new(Members { list: Vec::with_capacity(capacity), index: BTreeMap::new() })))
    }

    /// Of members with the same name, the last one gives the value and the first one the position.
    pub fn of_members(list: Vec<(Name, Value)>) -> Map {
        if list.is_empty() {
            return Map::new();
        }
        let is_new = |at: usize| list[..at].iter().all(|(name, _)| name.as_str() != list[at].0.as_str());
        let mut members = Members::default();
        if list.len() <= UNINDEXED_MAX && (1..list.len()).all(is_new) {
            members.list = list;
        } else {
            list.into_iter().for_each(|(name, value)| drop(members.insert(name, value)));
        }
        Map(Some(Arc::new(members)))
    }

    #[inline]
    pub(crate) fn members(&self) -> &[Member] {
        self.0.as_ref().map_or(&[], |members| &members.list)
    }

    /// The members for a change, copied first if another map shares them.
    fn unshared(&mut self) -> &mut Members {
        Arc::make_mut(self.0.get_or_insert_default())
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.0.as_ref()?.position(name)
    }

    /// Whether one map is an unchanged copy of the other. Maps for which this is false may still be equal.
    pub fn is_copy_of(&self, other: &Map) -> bool {
        matches!((&self.0, &other.0), (Some(a), Some(b)) if Arc::ptr_eq(a, b))
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.members().len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.members().is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.position(name).map(|at| &self.members()[at].1)
    }

    pub fn get_key_value(&self, name: &str) -> Option<(&Name, &Value)> {
        self.position(name).map(|at| &self.members()[at]).map(|(name, value)| (name, value))
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.position(name).map(|at| &mut self.unshared().list[at].1)
    }

    pub fn contains_key(&self, name: &str) -> bool {
        self.position(name).is_some()
    }

    /// Returns the value that it replaces. An existing member keeps its position.
    pub fn insert(&mut self, name: Name, value: Value) -> Option<Value> {
        self.unshared().insert(name, value)
    }

    /// Removes a member. The others keep their order.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        let at = self.position(name)?;
        let members = self.unshared();
        if members.index.remove(name).is_some() {
            members.index.values_mut().filter(|later| **later > at).for_each(|later| *later -= 1);
        }
        Some(members.list.remove(at).1)
    }

    pub fn entry(&mut self, name: impl Into<Name>) -> Entry<'_> {
        Entry { map: self, name: name.into() }
    }

    pub fn clear(&mut self) {
        self.0 = None;
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&Name, &mut Value) -> bool) {
        let before = self.len();
        if before > 0 {
            let members = self.unshared();
            members.list.retain_mut(|(name, value)| keep(name, value));
            if members.list.len() < before {
                members.reindex();
            }
        }
    }

    pub fn sort_keys(&mut self) {
        if !self.keys().is_sorted() {
            let members = self.unshared();
            members.list.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
            members.reindex();
        }
    }

    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter(self.members().iter())
    }

    pub fn iter_mut(&mut self) -> IterMut<'_> {
        IterMut(if self.is_empty() { [].iter_mut() } else { self.unshared().list.iter_mut() })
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
        let members = self.map.unshared();
        let at = members.position(&self.name).unwrap_or_else(|| {
            members.push(self.name, value());
            members.list.len() - 1
        });
        &mut members.list[at].1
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
        self.0.map(|members| Arc::unwrap_or_clone(members).list).unwrap_or_default().into_iter()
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
        let is_in_other = |((name, value), (beside, theirs)): (&Member, &Member)| match name == beside {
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
