//! Finds the objects whose selectors can match a pod.
//!
//! The selectors of a namespace often share labels, such as `app.kubernetes.io/component`. So each is filed under all the labels that it
//! requires, in a tree with one label on each level.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::texts::SortKey;
use stead_api::{Key, KindName, LabelSelector, Object, TextMap};

use super::labels::INDIVIDUAL_LABELS;
use crate::names::{
    DAEMON_SET, DEPLOYMENT, DISRUPTION_BUDGET, JOB, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE, STATEFUL_SET,
};
use crate::{daemonset, deployment, disruption, endpointslice, job, replicaset, statefulset};

/// Further labels of a selector are left to the caller, who checks all of them anyway.
const LEVELS_MAX: usize = 8;

/// By kind and namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selectors(BTreeMap<(SortKey, Arc<str>), Branch>);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Branch {
    /// The objects that require no further label.
    keys: BTreeSet<Key>,
    /// By the digest of the next label.
    branches: BTreeMap<u64, Branch>,
}

impl Selectors {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let (before, after) = (old.and_then(path), new.and_then(path));
        let Some(Object { key, .. }) = new.or(old).filter(|_| before != after) else { return };
        let root = (SortKey(key.kind), Arc::clone(&key.namespace));
        if let Some(path) = before {
            remove(&mut self.0, &root, &path, key);
        }
        if let Some(path) = after {
            let root = self.0.entry(root).or_default();
            let end = path.into_iter().fold(root, |branch, label| branch.branches.entry(label).or_default());
            end.keys.insert(key.clone());
        }
    }

    /// The objects of a kind in a namespace whose selectors can match these labels.
    pub fn of(&self, kind: KindName, namespace: &Arc<str>, labels: &TextMap) -> Vec<&Key> {
        let Some(root) = self.0.get(&(SortKey(kind), Arc::clone(namespace))) else { return Vec::new() };
        let labels: Vec<u64> = labels.iter().map(stead_api::digest).collect();
        let (mut open, mut found) = (vec![root], Vec::new());
        while let Some(branch) = open.pop() {
            found.extend(&branch.keys);
            open.extend(labels.iter().filter_map(|label| branch.branches.get(label)));
        }
        found
    }
}

/// Removes a key, and the branches that become empty.
fn remove<K: Ord>(branches: &mut BTreeMap<K, Branch>, first: &K, rest: &[u64], key: &Key) {
    let Some(branch) = branches.get_mut(first) else { return };
    match rest.split_first() {
        Some((next, rest)) => remove(&mut branch.branches, next, rest, key),
        None => drop(branch.keys.remove(key)),
    }
    if *branch == Branch::default() {
        branches.remove(first);
    }
}

/// Where an object is filed. `None` if it selects nothing or its kind has no selector.
fn path(object: &Object) -> Option<Vec<u64>> {
    let selector = match object.key.kind {
        REPLICA_SET | REPLICATION_CONTROLLER => replicaset::selector(object),
        STATEFUL_SET => statefulset::selector_of(object),
        DAEMON_SET => daemonset::selector(object),
        DEPLOYMENT => deployment::selector(object),
        JOB => job::selector(object),
        SERVICE => endpointslice::selector(object),
        DISRUPTION_BUDGET => disruption::selector_of(object),
        _ => return None,
    };
    // Budgets are also found by the labels that all pods of a controller share.
    let counts = |(name, _): &(&str, &str)| object.key.kind != DISRUPTION_BUDGET || !INDIVIDUAL_LABELS.contains(name);
    let labels = selector.required_labels().filter(counts).take(LEVELS_MAX);
    (selector != LabelSelector::Nothing).then(|| labels.map(stead_api::digest).collect())
}
