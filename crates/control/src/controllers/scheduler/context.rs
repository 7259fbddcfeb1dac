//! The pod to schedule, and a node as this pod sees it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use stead_api::{Key, Object};
use stead_kinds::pod::placement::PodHostPort;

use super::claims::Claims;
use crate::facts;
use crate::facts::names::POD;
use crate::facts::resources::Sums;
use crate::facts::state::{assumed, claim_names, placed};
use crate::index::nodes::{NodeInfo, NodeProperties, NodeUsage, PodUsage};
use crate::index::reservations::Reservation;
use crate::plan::{View, lookup};

/// The pod to schedule, with the values that all filters need.
#[derive(Clone)]
pub(crate) struct IncomingPod<'a> {
    pub view: View<'a>,
    pub object: &'a Arc<Object>,
    pub pod: Arc<Pod>,
    pub requests: Sums,
    pub ports: BTreeSet<PodHostPort>,
    pub claims: Claims<'a>,
    /// The pods that a preemption would delete, and this pod itself if it is counted on a node already.
    pub removed: BTreeMap<Key, RemovedPod<'a>>,
    /// The places that moves keep for other pods.
    pub reserved: Vec<&'a Reservation>,
}

/// Like a nomination, a reservation does not hold against a pod of higher priority.
pub(crate) fn reserved_for_others<'a>(view: &View<'a>, object: &Object, pod: &Pod) -> Vec<&'a Reservation> {
    let is_own = |place: &Reservation| {
        place.pod.0.key.namespace == object.key.namespace
            && claim_names(&object.key.name, pod).iter().any(|name| place.claims.contains(name))
    };
    view.index.scheduling.reservations.all().filter(|place| place.priority >= priority(pod) && !is_own(place)).collect()
}

/// A pod that a preemption would delete, with the resources that this would free.
#[derive(Clone)]
pub(crate) struct RemovedPod<'a> {
    pub object: &'a Arc<Object>,
    pub usage: Arc<PodUsage>,
}

impl RemovedPod<'_> {
    pub fn is_from(&self, info: &NodeInfo) -> bool {
        placed(&self.object.view::<Pod>()) == Some(&*info.name)
    }
}

impl IncomingPod<'_> {
    pub fn priority(&self) -> i32 {
        priority(&self.pod)
    }

    /// Whether another scheduled pod uses a ReadWriteOncePod claim of this pod (V-15).
    pub fn has_claim_conflict(&self) -> bool {
        self.claims.rivals.iter().any(|pod| !self.removed.contains_key(pod))
    }

    pub fn spec(&self) -> &PodSpec {
        self.pod.spec.as_ref().expect("checked at the start of reconcile")
    }
}

pub(crate) fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|s| s.priority).unwrap_or(0)
}

/// A node with the resources in use, including those of pods that have nominated it.
pub(crate) struct CandidateNode<'a> {
    pub info: &'a NodeInfo,
    pub properties: &'a NodeProperties,
    pub usage: Cow<'a, NodeUsage>,
}

impl<'a> CandidateNode<'a> {
    /// Counts pods that have nominated the node if their priority is at least that of the pod to schedule.
    pub fn of(incoming: &IncomingPod<'a>, (info, properties): (&'a NodeInfo, &'a NodeProperties)) -> CandidateNode<'a> {
        let mut usage = Cow::Borrowed(&info.usage);
        for removed_pod in incoming.removed.values().filter(|removed_pod| removed_pod.is_from(info)) {
            usage.to_mut().subtract(&removed_pod.usage);
        }
        for (object, pod) in nominating_pods(incoming, info) {
            usage.to_mut().add(&PodUsage::of(object, &pod));
        }
        for place in incoming.reserved.iter().filter(|place| *place.node == *info.name) {
            usage.to_mut().add(&place.usage);
        }
        CandidateNode { info, properties, usage }
    }

    pub fn object(&self) -> &'a Arc<Object> {
        &self.properties.object.0
    }

    pub fn label(&self, key: &str) -> Option<&'a str> {
        self.properties.label(key)
    }
}

/// The pods that have nominated a node and whose priority is at least that of the pod to schedule.
fn nominating_pods<'a>(incoming: &IncomingPod<'a>, info: &NodeInfo) -> Vec<(&'a Arc<Object>, Arc<Pod>)> {
    if info.nominations == 0 {
        return Vec::new();
    }
    let all = lookup::with_field(&incoming.view, POD, "status.nominatedNodeName", &info.name).into_iter();
    all.map(|object| (object, object.view::<Pod>()))
        .filter(|(other, pod)| is_nominated_before(incoming, other, pod))
        .collect()
}

fn is_nominated_before(incoming: &IncomingPod, other: &Object, pod: &Pod) -> bool {
    let is_scheduled = pod.spec.as_ref().is_some_and(|s| s.node_name.as_deref().is_some_and(|n| !n.is_empty()));
    other.key != incoming.object.key
        && !is_scheduled
        && assumed(pod).is_none()
        && !facts::is_finished(pod)
        && !other.meta.is_deleting()
        && priority(pod) >= incoming.priority()
        && !incoming.removed.contains_key(&other.key)
}

/// The pods that use resources of a node, and those that have nominated it.
pub(crate) fn pods_on<'a>(incoming: &IncomingPod<'a>, info: &NodeInfo) -> Vec<(&'a Arc<Object>, Arc<Pod>)> {
    let with = |field| lookup::with_field(&incoming.view, POD, field, &info.name);
    let waiting = with("status.nominatedNodeName").into_iter().filter(|object| assumed(&object.view()).is_some());
    let scheduled = with("spec.nodeName").into_iter().chain(waiting);
    let scheduled = scheduled
        .map(|object| (object, object.view::<Pod>()))
        .filter(|(object, pod)| placed(pod).is_some() && !incoming.removed.contains_key(&object.key));
    scheduled.chain(nominating_pods(incoming, info)).collect()
}
