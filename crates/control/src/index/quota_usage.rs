//! What the pods, claims and Services of a namespace use of each ResourceQuota. Objects of other kinds only count,
//! which `NamespaceContents` does.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use stead_api::quantity::Format;
use stead_api::{Key, Object, Quantity};
use stead_apiserver::admission::quota;
use stead_json::Value;
use stead_kinds::Kind;
use stead_kinds::pod::resource_list::ResourceList;
use stead_store::Snapshot;

use super::counts::{count_down, count_up};
use super::progress::Progress;
use crate::facts::names::{POD, QUOTA};

/// The kinds whose usage depends on their content, in the order of their keys.
pub static MEASURED: [Kind; 4] = [
    stead_kinds::persistentvolumeclaim::PERSISTENTVOLUMECLAIM,
    stead_kinds::pod::POD,
    stead_kinds::dra::RESOURCECLAIM,
    stead_kinds::service::SERVICE,
];

/// By namespace and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageByQuota(BTreeMap<Arc<str>, BTreeMap<Arc<str>, QuotaUsage>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    /// The quota's spec with null for each limit, so that a new limit needs no recount.
    spec: Value,
    progress: Progress,
    /// How many objects have each share. Unlike a sum, that cannot overflow, and its notation does not depend on the
    /// order of the writes.
    shares: BTreeMap<Share, u32>,
}

/// What an object uses of one resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    /// The end of a pod's grace period, or `Timestamp::MAX`.
    until: Timestamp,
    resource: String,
    amount: Quantity,
    notation: Format,
}

impl UsageByQuota {
    /// `None` until all objects are counted.
    pub fn of(&self, quota: &Key) -> Option<&QuotaUsage> {
        self.get(quota).filter(|usage| usage.progress == Progress::All)
    }

    pub(super) fn needs_recount(&self, quota: &Key) -> bool {
        self.get(quota).is_some_and(|usage| usage.progress != Progress::All)
    }

    fn get(&self, quota: &Key) -> Option<&QuotaUsage> {
        self.0.get(&quota.namespace)?.get(&quota.name)
    }

    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(Object { key, .. }) = new.or(old) else { return };
        if key.kind == QUOTA {
            return self.follow_quota(key, new);
        }
        let Some(quotas) = self.0.get_mut(&key.namespace) else { return };
        let Some(kind) = MEASURED.iter().find(|kind| kind.storage == key.kind) else { return };
        for usage in
            quotas.values_mut().filter(|usage| usage.progress.has_counted(key) && quota::concerns(kind, &usage.spec))
        {
            old.into_iter().for_each(|old| usage.change(kind, old, count_down));
            new.into_iter().for_each(|new| usage.change(kind, new, count_up));
        }
    }

    fn follow_quota(&mut self, key: &Key, new: Option<&Object>) {
        let quotas = self.0.entry(Arc::clone(&key.namespace)).or_default();
        let Some(mut spec) = new.map(|quota| quota.value()["spec"].clone()) else {
            quotas.remove(&key.name);
            if quotas.is_empty() {
                self.0.remove(&key.namespace);
            }
            return;
        };
        if let Some(Value::Object(limits)) = spec.get_mut("hard") {
            limits.values_mut().for_each(|limit| *limit = Value::Null);
        }
        if quotas.get(&key.name).is_none_or(|known| known.spec != spec) {
            let usage = QuotaUsage { spec, progress: Progress::UpTo(None), shares: BTreeMap::new() };
            quotas.insert(Arc::clone(&key.name), usage);
        }
    }

    /// Continues the recount of a quota for up to this many objects. Returns their number.
    pub(super) fn recount(&mut self, key: &Key, snapshot: &Snapshot, most: usize) -> usize {
        let Some(usage) = self.0.get_mut(&key.namespace).and_then(|quotas| quotas.get_mut(&key.name)) else { return 0 };
        let Progress::UpTo(last) = &usage.progress else { return 0 };
        let rest_of = |kind: &'static Kind| {
            snapshot.list_after(kind.storage, &key.namespace, last.as_ref()).map(move |object| (kind, object))
        };
        let kinds = MEASURED.iter().filter(|kind| quota::concerns(kind, &usage.spec));
        let next: Vec<_> = kinds.flat_map(rest_of).take(most).collect();
        next.iter().for_each(|(kind, object)| usage.change(kind, object, count_up));
        usage.progress = next.get(most - 1).map_or(Progress::All, |(_, last)| Progress::UpTo(Some(last.key.clone())));
        next.len()
    }
}

impl QuotaUsage {
    fn change(&mut self, kind: &Kind, object: &Object, count: fn(&mut BTreeMap<Share, u32>, &Share)) {
        let value = object.value();
        if !quota::matches(&self.spec, kind, &value) {
            return;
        }
        let used = quota::of_object(kind, &value, Timestamp::MIN).into_iter();
        for (resource, amount) in used.filter(|(resource, _)| self.spec["hard"].get(resource.as_str()).is_some()) {
            // After its grace period a pod counts only as an object, even if its node has not confirmed the deletion.
            let until = object.meta.deletion_timestamp().filter(|_| kind.storage == POD && resource != "count/pods");
            let until = until.unwrap_or(Timestamp::MAX);
            count(&mut self.shares, &Share { until, resource, amount, notation: amount.format() });
        }
    }

    /// The usage at a time, and the next end of a grace period.
    pub fn at(&self, now: Timestamp) -> (ResourceList, Option<Timestamp>) {
        let (mut used, mut next_end) = (ResourceList::new(), None);
        for (share, count) in self.shares.iter().rev().take_while(|(share, _)| share.until >= now) {
            let sum = used.entry(share.resource.clone()).or_insert(Quantity::ZERO);
            *sum = *sum + share.amount.times(*count);
            next_end = Some(share.until).filter(|until| *until != Timestamp::MAX);
        }
        (used, next_end)
    }
}
