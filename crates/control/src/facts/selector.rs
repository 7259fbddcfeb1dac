//! The selectors with which workloads, Services and disruption budgets find their pods.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ReplicationController, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as TypedSelector;
use stead_api::{LabelSelector, Object};
use stead_kinds::replicationcontroller;

use crate::facts::names::{
    DAEMON_SET, DEPLOYMENT, DISRUPTION_BUDGET, JOB, REPLICA_SET, REPLICATION_CONTROLLER, SERVICE, STATEFUL_SET,
};

/// An object without a selector selects nothing. An empty selector selects everything, except in a Job or a
/// Service.
pub fn selector_of(object: &Object) -> LabelSelector {
    find(object).unwrap_or(LabelSelector::Nothing)
}

fn find(object: &Object) -> Option<LabelSelector> {
    let parse = |selector: &TypedSelector| LabelSelector::from_typed(Some(selector)).ok();
    match object.key.kind {
        STATEFUL_SET => parse(&object.view::<StatefulSet>().spec.as_ref()?.selector),
        DAEMON_SET => parse(&object.view::<DaemonSet>().spec.as_ref()?.selector),
        DEPLOYMENT => parse(&object.view::<Deployment>().spec.as_ref()?.selector),
        REPLICA_SET => parse(&object.view::<ReplicaSet>().spec.as_ref()?.selector),
        REPLICATION_CONTROLLER => {
            parse(&replicationcontroller::selector(object.view::<ReplicationController>().spec.as_ref()?))
        }
        DISRUPTION_BUDGET => parse(object.view::<PodDisruptionBudget>().spec.as_ref()?.selector.as_ref()?),
        JOB => parse(object.view::<Job>().spec.as_ref()?.selector.as_ref()?).filter(|one| !one.is_everything()),
        SERVICE => object
            .view::<Service>()
            .spec
            .as_ref()?
            .selector
            .as_ref()
            .filter(|labels| !labels.is_empty())
            .map(LabelSelector::from_labels),
        _ => None,
    }
}
