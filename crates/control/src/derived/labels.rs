//! Indexes by the labels of pods.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Key, LabelSelector, Object, TextMap};

use super::storage::change;

/// The labels whose value differs for each pod of a StatefulSet or an Indexed Job.
pub const INDIVIDUAL_LABELS: [&str; 3] =
    ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index"];

/// The labels that a pod shares with other pods of its controller.
pub fn shared(labels: &TextMap) -> TextMap {
    let shared = labels.iter().filter(|(name, _)| !INDIVIDUAL_LABELS.contains(name));
    shared.collect()
}

/// Whether a selector contains a label whose value differs for each pod of a controller.
pub fn selects_single_pods(selector: &LabelSelector) -> bool {
    selector.requirements().iter().any(|one| INDIVIDUAL_LABELS.contains(&one.key()))
}

/// Entries by their namespace and the digest of each of their labels. `None` stands for all entries of the namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LabelIndex<T>(BTreeMap<(Option<u64>, Arc<str>), BTreeSet<T>>);

impl<T> Default for LabelIndex<T> {
    fn default() -> LabelIndex<T> {
        LabelIndex(BTreeMap::new())
    }
}

impl<T: Ord + Clone> LabelIndex<T> {
    fn change(&mut self, namespace: &Arc<str>, labels: &TextMap, entry: &T, is_added: bool) {
        for label in labels.iter().map(|label| Some(stead_api::digest(label))).chain([None]) {
            change(&mut self.0, &(label, Arc::clone(namespace)), entry.clone(), is_added);
        }
    }

    /// The entries that can match a selector: those with its rarest label.
    fn candidates(&self, namespace: &Arc<str>, selector: &LabelSelector) -> impl Iterator<Item = &T> + use<'_, T> {
        let with = |label| self.0.get(&(label, Arc::clone(namespace)));
        let rarest = with(None).and_then(|all| {
            let sets = selector.required_labels().map(|label| with(Some(stead_api::digest(label))));
            sets.min_by_key(|entries| entries.map_or(0, BTreeSet::len)).unwrap_or(Some(all))
        });
        rarest.into_iter().flatten()
    }
}

/// Pods without a controller that are not being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orphans(LabelIndex<Key>);

impl Orphans {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let is_orphan = |pod: &&Object| pod.meta.controller().is_none() && !pod.meta.is_deleting();
        let (old, new) = (old.filter(is_orphan), new.filter(is_orphan));
        if old.map(|pod| &pod.meta.labels) == new.map(|pod| &pod.meta.labels) {
            return;
        }
        for (pod, is_added) in [(old, false), (new, true)] {
            let Some(pod) = pod else { continue };
            self.0.change(&pod.key.namespace, &pod.meta.labels, &pod.key, is_added);
        }
    }

    /// The orphans in a namespace that can match a selector.
    pub fn of(&self, namespace: &Arc<str>, selector: &LabelSelector) -> impl Iterator<Item = &Key> + use<'_> {
        self.0.candidates(namespace, selector)
    }
}
