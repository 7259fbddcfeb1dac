//! What a selector finds, counting the pods that workloads will create later.

use std::sync::Arc;

use stead_api::{LabelSelector, Object};
use stead_control::facts::selector::selector_of;
use stead_control::names::*;
use stead_json::Value;

use crate::{Advice, Cluster, advice, labels};

/// Whether the selector matches pods that the workload creates, now or after it is scaled up.
pub fn would_select(selector: &LabelSelector, workload: &Object) -> bool {
    let value = workload.value();
    let owner = value["spec"].get("jobTemplate").unwrap_or(&value);
    let mut labels = owner["spec"]["template"]["metadata"]["labels"].clone();
    for (key, wanted) in selector.required_labels() {
        let ordinal = match key {
            "statefulset.kubernetes.io/pod-name" => wanted.strip_prefix(&format!("{}-", workload.key.name)),
            "apps.kubernetes.io/pod-index" => Some(wanted),
            _ => None,
        };
        if workload.key.kind == STATEFUL_SET && ordinal.is_some_and(|number| number.parse::<u32>().is_ok()) {
            labels[key] = wanted.into();
        }
    }
    selector.matches_value(Some(&labels))
}

pub fn workloads<'a>(cluster: &Cluster<'a>, namespace: &str, selector: &LabelSelector) -> Vec<&'a Arc<Object>> {
    let kinds = [STATEFUL_SET, DEPLOYMENT, DAEMON_SET, REPLICA_SET, REPLICATION_CONTROLLER, CRON_JOB, JOB];
    let all = kinds.into_iter().flat_map(|kind| cluster.snapshot.list(kind, namespace));
    all.filter(|one| cluster.controller_of(one).is_none() && would_select(selector, one)).collect()
}

pub fn finds_any(cluster: &Cluster, namespace: &str, selector: &LabelSelector) -> bool {
    cluster.snapshot.candidates((POD, namespace), selector, None).any(|pod| selector.matches(&pod.meta.labels))
        || !workloads(cluster, namespace, selector).is_empty()
}

pub fn selects_nothing(cluster: &Cluster, object: &Object, selector: &LabelSelector) -> Option<Advice> {
    let namespace = &*object.key.namespace;
    // An operator may keep an object for a role that no pod has now.
    if object.meta.controller().is_some() || selector.is_everything() || finds_any(cluster, namespace, selector) {
        return None;
    }
    let likeness = |pod: &&Arc<Object>| -> usize {
        selector
            .required_labels()
            .filter_map(|(key, value)| pod.meta.label(key).map(|own| 1 + usize::from(own == value)))
            .sum()
    };
    let next = match cluster.snapshot.list(POD, namespace).max_by_key(likeness) {
        Some(pod) => {
            format!("correct its selector (pod {} has {})", pod.key.name, labels(&pod.value()["metadata"]["labels"]))
        }
        None => "create it in the namespace of its pods; this one has none".into(),
    };
    advice!("selects nothing: no pod in namespace {namespace} has the labels {selector}", "{next}")
}

pub fn budget(cluster: &Cluster, budget: &Object, _: &Value) -> Option<Advice> {
    selects_nothing(cluster, budget, &selector_of(budget))
}

pub fn policy(cluster: &Cluster, policy: &Object, value: &Value) -> Option<Advice> {
    if stead_kinds::networkpolicy::separation::Separation::of(policy).is_some() {
        return None;
    }
    selects_nothing(cluster, policy, &crate::policies::selector(&value["spec"]["podSelector"]))
}
