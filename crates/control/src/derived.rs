//! `Derived`: counts and indexes over many objects, updated with each event, so that plans do not have to read all objects.
//!
//! Guarantee (Summed): after every event it equals the result of [`Derived::of`] for the whole snapshot. A plan that reads it is therefore
//! still a function of the snapshot. The cost of an event does not depend on the number of objects.

mod budget_pods;
mod by_owner;
mod counts;
mod daemonset_nodes;
mod dependents;
mod event_ages;
mod hashed;
mod job_pods;
mod labels;
pub mod nodes;
mod number_set;
mod object_version;
pub mod pending_pods;
pub mod read_count;
mod replicas;
pub mod scheduling;
mod service_endpoints;
mod statefulset_claims;
mod statefulset_pods;
pub mod storage;
pub mod term;
pub mod term_counts;
mod waiting;

pub use budget_pods::{BudgetPods, ControllerRef, PodCounts};
pub use daemonset_nodes::{DaemonSetNodes, NodesByDaemonSet};
pub use dependents::{Dependents, DependentsByKind, FinishedPods, NamespaceContents, TerminatingPods};
pub use job_pods::{FinishedPod, JobPods, PodsByJob};
pub use labels::{Orphans, Selectors, selects_single_pods};
pub use number_set::NumberSet;
pub use replicas::{Replicas, ReplicasByOwner};
pub use scheduling::Scheduling;
pub use service_endpoints::{EndpointsByService, ServiceEndpoints, SliceProperties};
pub use statefulset_claims::{ClaimOwners, StatefulSetClaims, TemplateClaims};
pub use statefulset_pods::{Phase, PodState, PodsByStatefulSet, StatefulSetPods};

use std::sync::Arc;

use stead_api::Object;
use stead_store::{Event, Snapshot};

use crate::names::{ATTACHMENT, CLAIM, EVENT, POD, SERVICE};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Derived {
    /// For the scheduler: nodes, affinity terms, pending pods, claims and volumes.
    pub scheduling: Scheduling,
    /// The pods of ReplicaSets, ReplicationControllers and DaemonSets.
    pub replicas: ReplicasByOwner,
    /// The pods of StatefulSets.
    pub statefulset_pods: PodsByStatefulSet,
    /// The claims of StatefulSets.
    pub statefulset_claims: StatefulSetClaims,
    /// The pods of Jobs.
    pub job_pods: PodsByJob,
    /// The nodes of DaemonSets.
    pub daemonset_nodes: NodesByDaemonSet,
    /// The number of healthy pods, for PodDisruptionBudgets.
    pub budget_pods: BudgetPods,
    pub orphans: Orphans,
    pub waiting: waiting::Waiting,
    pub selectors: Selectors,
    /// The EndpointSlices of Services, and the pods whose endpoints are outdated.
    pub service_endpoints: EndpointsByService,
    pub dependents: Dependents,
    pub dependents_by_kind: DependentsByKind,
    pub namespace_contents: NamespaceContents,
    pub event_ages: event_ages::EventAges,
    pub finished_pods: FinishedPods,
    pub terminating_pods: TerminatingPods,
}

impl Derived {
    /// Builds it from a whole snapshot.
    pub fn of(snapshot: &Snapshot) -> Derived {
        let mut derived = Derived::of_services(snapshot);
        snapshot.all().filter(|object| object.key.kind != SERVICE).for_each(|object| derived.add(object));
        derived
    }

    /// Begins with the Services, so that no pod has to be looked up when one of them is added.
    pub(crate) fn of_services(snapshot: &Snapshot) -> Derived {
        let mut derived = Derived::default();
        snapshot.list(SERVICE, "").for_each(|object| derived.add(object));
        derived
    }

    pub(crate) fn add(&mut self, object: &Arc<Object>) {
        self.follow(None, Some(object));
    }

    /// Applies one write.
    pub fn apply(&mut self, event: &Event) {
        self.follow(event.old.as_ref(), Some(&event.object).filter(|_| !event.deleted));
    }

    fn follow(&mut self, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>) {
        let Some(kind) = new.or(old).map(|object| object.key.kind) else { return };
        let (before, after) = (old.map(Arc::as_ref), new.map(Arc::as_ref));
        self.scheduling.apply(old, new);
        self.dependents.follow(before, after);
        self.dependents_by_kind.follow(before, after);
        self.waiting.follow(before, after);
        self.namespace_contents.follow(before, after);
        self.selectors.follow(before, after);
        self.service_endpoints.follow(&self.selectors, old, new);
        self.daemonset_nodes.follow(old, new);
        match kind {
            POD => {
                self.replicas.follow(before, after);
                self.statefulset_pods.follow(before, after);
                self.job_pods.follow(before, after);
                self.budget_pods.follow(before, after);
                self.orphans.follow(before, after);
                self.finished_pods.follow(before, after);
                self.terminating_pods.follow(before, after);
            }
            ATTACHMENT => self.scheduling.storage.attachment(before, after),
            EVENT => self.event_ages.follow(before, after),
            CLAIM => self.statefulset_claims.follow(before, after),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
