//! `Index`: counts and indexes over many objects, updated with each event, so that plans do not have to read all
//! objects.
//!
//! Guarantee (Summed): after every event it equals the result of [`Index::of`] for the whole snapshot. A plan that
//! reads it is therefore still a function of the snapshot. The cost of an event does not depend on the number of
//! objects.
//!
//! A new or changed Service, ResourceQuota or affinity term needs a pass over its pods, and a DaemonSet or spread
//! constraint one over the nodes. [`Index::recount`] makes that in parts. Until it ends, the sums are incomplete, and
//! the controllers that need them wait.

mod addresses;
mod backups;
mod budget_pods;
pub mod by_owner;
mod counts;
mod cronjob_jobs;
pub mod daemonset_nodes;
mod dependents;
pub mod endpoint;
mod event_ages;
mod job_pods;
mod label_groups;
mod labels;
pub mod links;
pub mod nodes;
mod number_set;
mod object_version;
mod orphans;
pub mod pending_pods;
pub mod pod_class;
mod progress;
pub mod quota_usage;
pub mod read_count;
mod replica_sources;
mod replicas;
pub mod reservations;
mod revision_history;
pub mod scheduling;
mod selector_tree;
mod selectors;
mod service_endpoints;
pub mod serving_pod;
mod statefulset_claims;
mod statefulset_pods;
pub mod storage;
pub mod term;
pub mod term_counts;
pub mod topology;

use std::collections::VecDeque;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_store::{Event, Snapshot};

use crate::facts::names::{
    ATTACHMENT, CLAIM, CONTROLLER_REVISION, DISRUPTION_BUDGET, EVENT, JOB, POD, QUOTA, REPLICA_SET, SERVICE,
    SET_BACKUP, VOLUME,
};
pub use addresses::Addresses;
pub use backups::{BackupState, Backups};
pub use budget_pods::{BudgetPods, BudgetSums, ControllerRef};
pub use cronjob_jobs::{JobState, JobsByCronJob};
pub use daemonset_nodes::{DaemonSetNodes, NodeGroup, NodeState, NodesByDaemonSet, NodesByTime};
pub use dependents::{Dependents, FinishedPods, NamespaceContents};
pub use job_pods::{JobPods, PodsByJob};
pub use labels::selects_single_pods;
pub use number_set::NumberSet;
pub use object_version::ObjectVersion;
pub use orphans::{Adoptable, Orphans};
pub use replicas::{Ranking, Replicas, ReplicasByOwner};
pub use revision_history::{RevisionHistories, RevisionHistory, revision_number};
pub use scheduling::Scheduling;
pub use selectors::Selectors;
pub use service_endpoints::{EndpointsByService, ServiceEndpoints, SliceProperties};
pub use statefulset_claims::{ClaimOwners, StatefulSetClaims, TemplateClaims};
pub use statefulset_pods::{Phase, PodState, PodsByStatefulSet, StatefulSetPods};

/// How many objects a recount reads before the next one has its turn.
const RECOUNTED_AT_ONCE: usize = 8;
/// The labels of this many pods are compared in the time that decoding one takes.
const READS_PER_DECODE: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Index {
    /// For the scheduler: nodes, affinity terms, pending pods, claims and volumes.
    pub scheduling: Scheduling,
    /// The pods of ReplicaSets, ReplicationControllers and DaemonSets.
    pub replicas: ReplicasByOwner,
    /// The pods of StatefulSets.
    pub statefulset_pods: PodsByStatefulSet,
    /// The claims of StatefulSets.
    pub statefulset_claims: StatefulSetClaims,
    pub replica_sources: replica_sources::ReplicaSources,
    pub backups: Backups,
    pub revisions: RevisionHistories,
    /// The pods of Jobs.
    pub job_pods: PodsByJob,
    pub cronjob_jobs: JobsByCronJob,
    /// The nodes of DaemonSets.
    pub daemonset_nodes: NodesByDaemonSet,
    /// The pods of PodDisruptionBudgets.
    pub budget_pods: BudgetPods,
    pub links: links::Links,
    pub addresses: Addresses,
    pub orphans: Orphans,
    pub selectors: Selectors,
    /// The EndpointSlices of Services, and the pods whose endpoints are outdated.
    pub service_endpoints: EndpointsByService,
    pub dependents: Dependents,
    pub namespace_contents: NamespaceContents,
    pub event_ages: event_ages::EventAges,
    pub finished_pods: FinishedPods,
    pub quota_usage: quota_usage::UsageByQuota,
    /// The Services, ResourceQuotas and PodDisruptionBudgets whose objects are being read, the next one first.
    recounts: VecDeque<Key>,
}

impl Index {
    /// Builds it from a whole snapshot.
    pub fn of(snapshot: &Snapshot) -> Index {
        let mut index = Index::of_services(snapshot);
        snapshot.all().filter(|object| object.key.kind != SERVICE).for_each(|object| index.add(object, snapshot));
        index.recount(snapshot, usize::MAX);
        index
    }

    /// Begins with the Services, so that no pod has to be looked up when one of them is added.
    pub fn of_services(snapshot: &Snapshot) -> Index {
        let mut index = Index::default();
        snapshot.list(SERVICE, "").for_each(|object| index.add(object, snapshot));
        index
    }

    /// Adds the next object in the order of their keys.
    pub fn add(&mut self, object: &Arc<Object>, snapshot: &Snapshot) {
        if object.key.kind == DISRUPTION_BUDGET {
            self.budget_pods.add_before_any_pod(object);
        }
        self.follow(None, Some(object), snapshot);
        // A start wakes every pod anyway.
        self.scheduling.pending_pods.take_turns();
    }

    /// Applies the writes that have led to a snapshot. Returns the pending pods whose turn has come.
    pub fn apply<'e>(&mut self, events: impl IntoIterator<Item = &'e Arc<Event>>, snapshot: &Snapshot) -> Vec<Key> {
        for event in events {
            self.follow(event.old.as_ref(), (!event.deleted).then_some(&event.object), snapshot);
        }
        self.service_endpoints.follow_zones(&self.selectors, snapshot);
        self.scheduling.pending_pods.take_turns()
    }

    pub fn is_recounting(&self) -> bool {
        !self.recounts.is_empty() || self.scheduling.term_counts.is_recounting() || self.daemonset_nodes.is_recounting()
    }

    /// Continues the recounts for about this many objects, and returns how many it has decoded. All writes have to be
    /// applied before.
    pub fn recount(&mut self, snapshot: &Snapshot, objects: usize) -> usize {
        let undecoded = objects.max(1).saturating_mul(READS_PER_DECODE);
        self.scheduling.recount(snapshot, undecoded);
        self.daemonset_nodes.recount(&self.scheduling.nodes, undecoded / 2);
        let mut read = 0;
        while read <= objects
            && let Some(key) = self.recounts.pop_front()
        {
            read += match key.kind {
                DISRUPTION_BUDGET => self.budget_pods.recount(&key, snapshot, RECOUNTED_AT_ONCE),
                QUOTA => self.quota_usage.recount(&key, snapshot, RECOUNTED_AT_ONCE),
                _ => self.service_endpoints.recount(&key, snapshot, RECOUNTED_AT_ONCE),
            };
            if self.needs_recount(&key) {
                self.recounts.push_back(key);
            }
        }
        read_count::add(read);
        read
    }

    /// Whether the sums of an object are incomplete.
    pub fn needs_recount(&self, key: &Key) -> bool {
        match key.kind {
            DISRUPTION_BUDGET => self.budget_pods.needs_recount(key),
            QUOTA => self.quota_usage.needs_recount(key),
            SERVICE => self.service_endpoints.of(key).needs_recount(),
            _ => false,
        }
    }

    fn follow(&mut self, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>, snapshot: &Snapshot) {
        let Some(key) = new.or(old).map(|object| &object.key) else { return };
        let was_recounting = self.needs_recount(key);
        let (before, after) = (old.map(Arc::as_ref), new.map(Arc::as_ref));
        self.scheduling.apply(old, new, snapshot);
        self.dependents.follow(before, after);
        self.links.follow(before, after);
        self.addresses.follow(before, after);
        self.namespace_contents.follow(before, after);
        self.selectors.follow(before, after);
        self.service_endpoints.follow(&self.selectors, old, new);
        self.daemonset_nodes.follow(&self.scheduling.nodes, old, new);
        self.quota_usage.follow(before, after);
        self.budget_pods.follow(&self.selectors, before, after);
        if !was_recounting && self.needs_recount(key) {
            self.recounts.push_front(key.clone());
        }
        match key.kind {
            POD => {
                self.replicas.follow(before, after);
                self.revisions.follow_pod(&self.replicas, before, after);
                self.statefulset_pods.follow(before, after);
                self.job_pods.follow(before, after);
                self.orphans.follow(before, after);
                self.finished_pods.follow(before, after);
            }
            ATTACHMENT => self.scheduling.storage.attachment(before, after),
            JOB => self.cronjob_jobs.follow(before, after),
            EVENT => self.event_ages.follow(before, after),
            SET_BACKUP => {
                self.backups.follow(before, after);
                self.replica_sources.follow(before, after);
            }
            VOLUME => self.replica_sources.follow(before, after),
            CONTROLLER_REVISION | REPLICA_SET => {
                self.revisions.follow(&self.replicas, before, after);
                self.orphans.follow(before, after);
            }
            CLAIM => self.statefulset_claims.follow(before, after),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
