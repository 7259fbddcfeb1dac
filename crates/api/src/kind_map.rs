//! `KindMap`: values by the name of a kind, in the order of the names.
//!
//! Each write looks up kinds dozens of times, and the processor mispredicts most steps of a search. So a table tells
//! where a name is, and only names that share a slot of it are searched. Adding or removing a kind takes linear time.
//! So does a copy, which each commit makes: with 500 kinds in use, a single write takes about 3 % longer than with a
//! tree.

use crate::KindName;
use crate::texts::compare;

const SLOT_BITS: u32 = 9;
/// No name has this slot.
const EMPTY: u16 = u16::MAX;
/// Later positions are found by a search.
const POSITION_MAX: u16 = EMPTY - 1;

#[derive(Clone)]
pub struct KindMap<V> {
    entries: Vec<(KindName, V)>,
    /// By slot, the position of one of its names. Allocated with the first entry.
    positions: Vec<u16>,
}

impl<V> Default for KindMap<V> {
    fn default() -> KindMap<V> {
        KindMap { entries: Vec::new(), positions: Vec::new() }
    }
}

impl<V> KindMap<V> {
    #[inline]
    pub fn get(&self, name: &str) -> Option<&V> {
        self.position(name).map(|at| &self.entries[at].1)
    }

    #[inline]
    pub fn get_mut(&mut self, name: &str) -> Option<&mut V> {
        self.position(name).map(|at| &mut self.entries[at].1)
    }

    #[inline]
    pub fn get_or_insert_with(&mut self, name: KindName, value: impl FnOnce() -> V) -> &mut V {
        let at = self.position(name).unwrap_or_else(|| self.add(name, value()));
        &mut self.entries[at].1
    }

    pub fn remove(&mut self, name: &str) -> Option<V> {
        let (_, value) = self.entries.remove(self.position(name)?);
        self.positions.fill(EMPTY);
        for (at, (name, _)) in self.entries.iter().enumerate() {
            self.positions[slot(name)] = narrow(at);
        }
        Some(value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (KindName, &V)> {
        self.entries.iter().map(|(name, value)| (*name, value))
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.values_from("")
    }

    /// The values of this name and of all later ones.
    pub fn values_from<'m>(&'m self, name: &str) -> impl Iterator<Item = &'m V> + use<'m, V> {
        self.entries[self.count_before(name)..].iter().map(|(_, value)| value)
    }

    #[inline]
    fn position(&self, name: &str) -> Option<usize> {
        let likely = usize::from(*self.positions.get(slot(name)).filter(|at| **at != EMPTY)?);
        let is_at = |at: &usize| self.entries.get(*at).is_some_and(|(own, _)| std::ptr::eq(*own, name) || *own == name);
        Some(likely).filter(is_at).or_else(|| Some(self.count_before(name)).filter(is_at))
    }

    #[inline(never)]
    fn count_before(&self, name: &str) -> usize {
        self.entries.partition_point(|(own, _)| compare(own, name).is_lt())
    }

    #[cold]
    fn add(&mut self, name: KindName, value: V) -> usize {
        let at = self.count_before(name);
        self.entries.insert(at, (name, value));
        self.positions.resize(1 << SLOT_BITS, EMPTY);
        let moved = narrow(at)..POSITION_MAX;
        self.positions.iter_mut().for_each(|position| *position += u16::from(moved.contains(position)));
        // Kinds that were added earlier, such as the built-in ones, keep their slots.
        if self.positions[slot(name)] == EMPTY {
            self.positions[slot(name)] = narrow(at);
        }
        at
    }
}

fn narrow(position: usize) -> u16 {
    position.min(POSITION_MAX.into()) as u16
}

/// The length and the first four bytes tell nearly all kinds apart.
#[inline]
fn slot(name: &str) -> usize {
    let start = name.as_bytes().first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    let word = u64::from(start) << 8 ^ name.len() as u64;
    (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_tree_also_when_names_share_slots(steps in prop::collection::vec(("(pod)?[ab]{0,3}", any::<bool>()), 0..80)) {
            let (mut map, mut tree) = (KindMap::default(), BTreeMap::new());
            for (number, (name, removes)) in steps.iter().enumerate() {
                let name = crate::intern(name);
                if *removes {
                    prop_assert_eq!(map.remove(name), tree.remove(name));
                } else {
                    prop_assert_eq!(map.get_or_insert_with(name, || number), tree.entry(name).or_insert(number));
                }
                prop_assert!(steps.iter().all(|(name, _)| map.get(name) == tree.get(name.as_str())));
                prop_assert!(map.values_from(name).eq(tree.range(name..).map(|(_, value)| value)));
            }
        }
    }
}
