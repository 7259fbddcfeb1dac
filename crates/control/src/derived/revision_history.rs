//! The revisions of each workload: the ControllerRevisions of a StatefulSet or DaemonSet, and the ReplicaSets of a Deployment.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet};
use stead_api::selector::{Operator, Requirement};
use stead_api::{Key, KindName, Object, digest};
use stead_json::Value;

use super::counts::{count_down, count_up};
use crate::names::{DEPLOYMENT_REVISION, REPLICA_SET, REVISION_LABEL};
use crate::template::fingerprint;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionHistories {
    /// By the kind of the revisions and the uid of their controller.
    by_owner: BTreeMap<(KindName, String), RevisionHistory>,
}

/// The order of revisions: by number, creation time and name (CR-04).
type Rank = (i64, Option<Timestamp>, Key);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionHistory {
    all: BTreeSet<Rank>,
    /// Those that are not being deleted.
    kept: BTreeSet<Rank>,
    /// How many of those have a label, by the digest of its name and by that of its name and value.
    labels: BTreeMap<u64, usize>,
    by_age: BTreeSet<(Option<Timestamp>, Key)>,
    by_template: BTreeMap<u64, BTreeSet<Rank>>,
    active: BTreeSet<Key>,
}

static NONE: RevisionHistory = RevisionHistory {
    all: BTreeSet::new(),
    kept: BTreeSet::new(),
    labels: BTreeMap::new(),
    by_age: BTreeSet::new(),
    by_template: BTreeMap::new(),
    active: BTreeSet::new(),
};

#[derive(PartialEq)]
struct Entry {
    owner: (KindName, String),
    rank: Rank,
    labels: Vec<u64>,
    /// Versions of an object usually share it, so comparing is cheaper than computing its fingerprint.
    template: Value,
    is_kept: bool,
    is_active: bool,
}

fn entry(object: &Object) -> Option<Entry> {
    let (meta, owner) = (&object.meta, (object.key.kind, object.meta.controller()?.uid.clone()));
    let (value, is_replica_set) = (object.value(), object.key.kind == REPLICA_SET);
    let (labels, spec) = match is_replica_set {
        true => (meta.labels.iter().flat_map(|label| [digest(label.0), digest(label)]).collect(), &value["spec"]),
        false => {
            (vec![digest((REVISION_LABEL, meta.label(REVISION_LABEL).unwrap_or_default()))], &value["data"]["spec"])
        }
    };
    Some(Entry {
        owner,
        rank: (revision_number(object), meta.creation_timestamp, object.key.clone()),
        labels,
        template: spec["template"].clone(),
        is_kept: !meta.is_deleting(),
        is_active: is_replica_set && is_active(&object.view()),
    })
}

pub fn revision_number(revision: &Object) -> i64 {
    match revision.key.kind {
        REPLICA_SET => revision.meta.annotation(DEPLOYMENT_REVISION).and_then(|text| text.parse().ok()).unwrap_or(0),
        _ => revision.view::<ControllerRevision>().revision,
    }
}

fn is_active(set: &ReplicaSet) -> bool {
    set.spec.as_ref().and_then(|spec| spec.replicas) != Some(0)
        || set.status.as_ref().is_some_and(|status| {
            status.replicas > 0
                || status.terminating_replicas > Some(0)
                || status.conditions.iter().flatten().next().is_some()
        })
}

impl RevisionHistories {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let (old, new) = (old.and_then(entry), new.and_then(entry));
        if old == new {
            return;
        }
        for (entry, is_added) in [(old, false), (new, true)] {
            let Some(entry) = entry else { continue };
            let history = self.by_owner.entry(entry.owner.clone()).or_default();
            history.change(&entry, is_added);
            if history.all.is_empty() {
                self.by_owner.remove(&entry.owner);
            }
        }
    }

    pub fn of(&self, kind: KindName, uid: &str) -> &RevisionHistory {
        self.by_owner.get(&(kind, uid.to_owned())).unwrap_or(&NONE)
    }
}

impl RevisionHistory {
    fn change(&mut self, entry: &Entry, is_added: bool) {
        fn put<T: Ord + Clone>(set: &mut BTreeSet<T>, item: &T, is_member: bool) {
            if is_member {
                set.insert(item.clone())
            } else {
                set.remove(item)
            };
        }
        let (_, created, key) = &entry.rank;
        put(&mut self.all, &entry.rank, is_added);
        put(&mut self.kept, &entry.rank, is_added && entry.is_kept);
        put(&mut self.by_age, &(*created, key.clone()), is_added);
        put(&mut self.active, key, is_added && entry.is_active);
        super::storage::change(&mut self.by_template, &fingerprint(&entry.template), entry.rank.clone(), is_added);
        for label in entry.labels.iter().filter(|_| entry.is_kept) {
            if is_added { count_up(&mut self.labels, label) } else { count_down(&mut self.labels, label) }
        }
    }

    pub fn newest_first(&self) -> impl Iterator<Item = &Key> {
        self.all.iter().rev().map(|(_, _, key)| key)
    }

    /// Those that are not being deleted, oldest first.
    pub fn kept(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.kept.iter().map(|(_, _, key)| key)
    }

    /// How many of those have a label. Of ControllerRevisions only the hash counts, and a missing one is empty.
    pub fn kept_with(&self, label: (&str, &str)) -> usize {
        self.labels.get(&digest(label)).copied().unwrap_or(0)
    }

    /// Whether the counts show that all ReplicaSets that are not being deleted meet a requirement.
    pub fn all_kept_meet(&self, requirement: &Requirement) -> bool {
        let name = requirement.key();
        let with_name = self.labels.get(&digest(name)).copied().unwrap_or(0);
        let with_value: usize = requirement.values().iter().map(|value| self.kept_with((name, value))).sum();
        match requirement.operator() {
            Operator::Equals | Operator::DoubleEquals | Operator::In => with_value == self.kept.len(),
            Operator::NotEquals | Operator::NotIn => with_value == 0,
            Operator::Exists => with_name == self.kept.len(),
            Operator::DoesNotExist => with_name == 0,
            Operator::GreaterThan | Operator::LessThan => false,
        }
    }

    pub fn last_created(&self) -> Option<&Key> {
        self.by_age.last().map(|(_, key)| key)
    }

    /// Those that may have this template, newest first.
    pub fn resembling(&self, template: &Value) -> impl Iterator<Item = &Key> + use<'_> {
        self.by_template.get(&fingerprint(template)).into_iter().flatten().rev().map(|(_, _, key)| key)
    }

    /// The ReplicaSets that want pods, or report pods or conditions.
    pub fn active(&self) -> impl Iterator<Item = &Key> {
        self.active.iter()
    }
}
