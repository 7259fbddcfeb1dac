//! Finds the selectors that can match a set of labels.
//!
//! The selectors of a namespace often share labels, such as `app.kubernetes.io/component`. So each is filed under all
//! the labels that it requires, in a tree with one label on each level.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::TextMap;

/// Further labels of a selector are left to the caller, who checks all of them anyway.
const LEVELS_MAX: usize = 8;

/// Values that have a selector, in one tree for each root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectorTree<R, T>(BTreeMap<R, Branch<T>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Branch<T> {
    /// The values that require no further label.
    values: BTreeSet<T>,
    /// By the digest of the next label.
    branches: SelectorTree<u64, T>,
}

/// Where a selector that requires these labels is filed.
pub fn path<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> Vec<u64> {
    labels.take(LEVELS_MAX).map(stead_api::digest).collect()
}

impl<R, T> Default for SelectorTree<R, T> {
    fn default() -> Self {
        SelectorTree(BTreeMap::new())
    }
}

impl<R: Ord, T: Ord> SelectorTree<R, T> {
    pub fn insert(&mut self, root: R, path: &[u64], value: T) {
        let branch =
            self.0.entry(root).or_insert(Branch { values: BTreeSet::new(), branches: SelectorTree::default() });
        match path.split_first() {
            Some((next, rest)) => branch.branches.insert(*next, rest, value),
            None => drop(branch.values.insert(value)),
        }
    }

    /// Removes a value, and the branches that become empty.
    pub fn remove(&mut self, root: &R, path: &[u64], value: &T) {
        let Some(branch) = self.0.get_mut(root) else { return };
        match path.split_first() {
            Some((next, rest)) => branch.branches.remove(next, rest, value),
            None => drop(branch.values.remove(value)),
        }
        if branch.values.is_empty() && branch.branches.0.is_empty() {
            self.0.remove(root);
        }
    }

    /// The values whose selectors can match these labels.
    pub fn find(&self, root: &R, labels: &TextMap) -> Vec<&T> {
        let Some(root) = self.0.get(root) else { return Vec::new() };
        let labels: BTreeSet<u64> = labels.iter().map(stead_api::digest).collect();
        let (mut open, mut found) = (vec![root], Vec::new());
        while let Some(branch) = open.pop() {
            found.extend(&branch.values);
            open.extend(labels.iter().filter_map(|label| branch.branches.0.get(label)));
        }
        found
    }
}
