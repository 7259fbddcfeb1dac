//! Label indexes: pods without a controller, and the objects whose selectors can match a pod.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::selector::Operator;
use stead_api::{Key, KindName, LabelSelector, Object, TextMap};

use crate::names::{
    DAEMON_SET, DEPLOYMENT, DISRUPTION_BUDGET, JOB, POD, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE, STATEFUL_SET,
};
use crate::{daemonset, deployment, disruption, endpointslice, job, replicaset, statefulset};

/// The labels whose value differs for each pod of a StatefulSet or an Indexed Job.
const INDIVIDUAL_LABELS: [&str; 3] =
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

/// The term of every object of a kind and namespace.
const EVERYTHING: &str = "";

/// Names by kind, namespace and a term such as `app=web`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LabelIndex(BTreeMap<(KindName, Arc<str>, String), BTreeSet<Arc<str>>>);

impl LabelIndex {
    fn insert(&mut self, key: &Key, term: String) {
        self.0.entry((key.kind, Arc::clone(&key.namespace), term)).or_default().insert(Arc::clone(&key.name));
    }

    fn remove(&mut self, key: &Key, term: String) {
        let entry = (key.kind, Arc::clone(&key.namespace), term);
        let Some(names) = self.0.get_mut(&entry) else { return };
        names.remove(&key.name);
        if names.is_empty() {
            self.0.remove(&entry);
        }
    }

    fn get(&self, kind: KindName, namespace: &Arc<str>, term: String) -> impl Iterator<Item = Key> + use<'_> {
        let names = self.0.get(&(kind, Arc::clone(namespace), term));
        let namespace = Arc::clone(namespace);
        let key = move |name: &Arc<str>| Key::of(kind, Arc::clone(&namespace), Arc::clone(name));
        names.into_iter().flatten().map(key)
    }
}

fn terms(labels: &TextMap) -> impl Iterator<Item = String> {
    labels.iter().map(|(name, value)| format!("{name}={value}")).chain([EVERYTHING.to_owned()])
}

/// A label that every match of a selector has.
fn term_of(selector: &LabelSelector) -> String {
    let one = selector.requirements().iter().find_map(|one| match (one.operator(), one.values()) {
        (Operator::Equals | Operator::DoubleEquals | Operator::In, [value]) => Some(format!("{}={value}", one.key())),
        _ => None,
    });
    one.unwrap_or_else(|| EVERYTHING.to_owned())
}

/// Pods without a controller that are not being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Orphans(LabelIndex);

impl Orphans {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let is_orphan = |pod: &&Object| pod.meta.controller().is_none() && !pod.meta.is_deleting();
        let (old, new) = (old.filter(is_orphan), new.filter(is_orphan));
        if old.map(|pod| &pod.meta.labels) == new.map(|pod| &pod.meta.labels) {
            return;
        }
        if let Some(pod) = old {
            terms(&pod.meta.labels).for_each(|term| self.0.remove(&pod.key, term));
        }
        if let Some(pod) = new {
            terms(&pod.meta.labels).for_each(|term| self.0.insert(&pod.key, term));
        }
    }

    /// The orphans in a namespace that can match a selector.
    pub fn of(&self, namespace: &Arc<str>, selector: &LabelSelector) -> impl Iterator<Item = Key> + use<'_> {
        self.0.get(POD, namespace, term_of(selector))
    }
}

/// Objects with a selector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selectors(LabelIndex);

impl Selectors {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let term = |object: &Object| selector(object).map(|selector| term_of(&selector));
        let (before, after) = (old.and_then(term), new.and_then(term));
        if before == after {
            return;
        }
        if let (Some(object), Some(term)) = (old, before) {
            self.0.remove(&object.key, term);
        }
        if let (Some(object), Some(term)) = (new, after) {
            self.0.insert(&object.key, term);
        }
    }

    /// The objects of a kind in a namespace whose selectors can match these labels.
    pub fn of<'s>(
        &'s self,
        kind: KindName,
        namespace: &'s Arc<str>,
        labels: &'s TextMap,
    ) -> impl Iterator<Item = Key> + use<'s> {
        // Most namespaces have no object of most kinds.
        let first = self.0.0.range((kind, Arc::clone(namespace), String::new())..).next();
        let has_any = first.is_some_and(|((of, within, _), _)| *of == kind && within == namespace);
        has_any.then(|| terms(labels)).into_iter().flatten().flat_map(move |term| self.0.get(kind, namespace, term))
    }
}

/// The selector of an object. `None` if it selects nothing or its kind has no selector.
fn selector(object: &Object) -> Option<LabelSelector> {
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
    Some(selector).filter(|selector| *selector != LabelSelector::Nothing)
}
