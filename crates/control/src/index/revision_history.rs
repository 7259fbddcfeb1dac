//! The revisions of each workload: the ControllerRevisions of a StatefulSet or DaemonSet, and the ReplicaSets of a
//! Deployment.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, ReplicaSet};
use stead_api::{Key, KindName, LabelSelector, Object, TextMap};
use stead_json::{Name, Value};

use super::counts::{count_down, count_up};
use super::label_groups::LabelGroups;
use super::replicas::ReplicasByOwner;
use crate::facts::names::{DEPLOYMENT_REVISION, REPLICA_SET, REVISION_LABEL};
use crate::facts::owner::OwnerId;
use crate::facts::template::fingerprint;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionHistories {
    by_owner: BTreeMap<Owner, RevisionHistory>,
    /// The controller and the key of each ReplicaSet.
    replica_sets: BTreeMap<OwnerId, (Owner, Key)>,
}

/// The kind of the revisions and their controller.
type Owner = (KindName, OwnerId);

/// The order of revisions: by number, creation time and name (CR-04).
type Rank = (i64, Option<Timestamp>, Key);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionHistory {
    all: BTreeSet<Rank>,
    /// Those that are not being deleted.
    kept: BTreeSet<Rank>,
    /// The ReplicaSets among those by their labels, and the number of ControllerRevisions by their hash.
    by_labels: LabelGroups<BTreeSet<Key>>,
    hashes: BTreeMap<Name, usize>,
    by_age: BTreeSet<(Option<Timestamp>, Key)>,
    by_template: BTreeMap<u64, BTreeSet<Rank>>,
    active: BTreeSet<Key>,
    running: BTreeSet<Key>,
}

static NONE: RevisionHistory = RevisionHistory {
    all: BTreeSet::new(),
    kept: BTreeSet::new(),
    by_labels: LabelGroups::NONE,
    hashes: BTreeMap::new(),
    by_age: BTreeSet::new(),
    by_template: BTreeMap::new(),
    active: BTreeSet::new(),
    running: BTreeSet::new(),
};

#[derive(PartialEq)]
struct Entry<'o> {
    owner: Owner,
    id: OwnerId,
    rank: Rank,
    labels: &'o TextMap,
    /// Versions of an object usually share it, so comparing is cheaper than computing its fingerprint.
    template: Value,
    is_kept: bool,
    is_active: bool,
}

fn entry(object: &Object) -> Option<Entry<'_>> {
    let (meta, owner) = (&object.meta, (object.key.kind, OwnerId::controlling(object)?));
    let (value, is_replica_set) = (object.value(), object.key.kind == REPLICA_SET);
    let spec = if is_replica_set { &value["spec"] } else { &value["data"]["spec"] };
    Some(Entry {
        owner,
        id: OwnerId::of(object),
        rank: (revision_number(object), meta.creation_timestamp, object.key.clone()),
        labels: &meta.labels,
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
    pub(super) fn follow(&mut self, pods: &ReplicasByOwner, old: Option<&Object>, new: Option<&Object>) {
        let (old, new) = (old.and_then(entry), new.and_then(entry));
        if old == new {
            return;
        }
        for (entry, is_added) in [(old, false), (new, true)] {
            let Some(entry) = entry else { continue };
            let history = self.by_owner.entry(entry.owner.clone()).or_default();
            history.change(&entry, is_added);
            if entry.owner.0 == REPLICA_SET {
                let key = &entry.rank.2;
                put(&mut history.running, key, is_added && pods.of(&entry.id).has_unfinished());
                match is_added {
                    true => self.replica_sets.insert(entry.id.clone(), (entry.owner.clone(), key.clone())),
                    false => self.replica_sets.remove(&entry.id),
                };
            }
            if history.all.is_empty() {
                self.by_owner.remove(&entry.owner);
            }
        }
    }

    /// `pods` has to contain the same write already.
    pub(super) fn follow_pod(&mut self, pods: &ReplicasByOwner, old: Option<&Object>, new: Option<&Object>) {
        for set in [old, new].into_iter().flatten().filter_map(OwnerId::controlling) {
            if let Some((owner, key)) = self.replica_sets.get(&set)
                && let Some(history) = self.by_owner.get_mut(owner)
            {
                put(&mut history.running, key, pods.of(&set).has_unfinished());
            }
        }
    }

    pub fn of(&self, kind: KindName, owner: &OwnerId) -> &RevisionHistory {
        self.by_owner.get(&(kind, owner.clone())).unwrap_or(&NONE)
    }
}

fn put<T: Ord + Clone>(set: &mut BTreeSet<T>, item: &T, is_member: bool) {
    if is_member {
        set.insert(item.clone())
    } else {
        set.remove(item)
    };
}

impl RevisionHistory {
    fn change(&mut self, entry: &Entry, is_added: bool) {
        let (_, created, key) = &entry.rank;
        put(&mut self.all, &entry.rank, is_added);
        put(&mut self.kept, &entry.rank, is_added && entry.is_kept);
        put(&mut self.by_age, &(*created, key.clone()), is_added);
        put(&mut self.active, key, is_added && entry.is_active);
        super::storage::change(&mut self.by_template, &fingerprint(&entry.template), entry.rank.clone(), is_added);
        if !entry.is_kept {
            return;
        }
        if key.kind == REPLICA_SET {
            return self.by_labels.change(entry.labels, |keys| put(keys, key, is_added));
        }
        let hash = Name::new(entry.labels.get(REVISION_LABEL).unwrap_or_default());
        if is_added { count_up(&mut self.hashes, &hash) } else { count_down(&mut self.hashes, &hash) }
    }

    pub fn newest_first(&self) -> impl Iterator<Item = &Key> {
        self.all.iter().rev().map(|(_, _, key)| key)
    }

    /// Those that are not being deleted, oldest first.
    pub fn kept(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.kept.iter().map(|(_, _, key)| key)
    }

    /// How many of those are ControllerRevisions with this hash. A missing one is empty.
    pub fn kept_with_hash(&self, hash: &str) -> usize {
        self.hashes.get(hash).copied().unwrap_or(0)
    }

    /// The ReplicaSets that are not being deleted and do not match a selector.
    pub fn unselected<'h>(&'h self, selector: &'h LabelSelector) -> impl Iterator<Item = &'h Key> {
        self.by_labels.unselected(selector).flatten()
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

    /// The ReplicaSets with a pod that has not finished, whatever their status says.
    pub fn running(&self) -> impl Iterator<Item = &Key> {
        self.running.iter()
    }
}
