//! Reads the pods of an autoscaler's target, as many at once as fit into a slice.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use stead_api::{KindName, Object};

use super::pods::{self, Resource};
use super::target::Target;
use crate::memory::Survey;
use crate::names::{AUTOSCALER, DEPLOYMENT, POD, REPLICA_SET, STATEFUL_SET};
use crate::plan::View;

/// How many pods one plan reads at least.
const PODS_AT_ONCE: usize = 64;
/// The targets of `apps/v1` that can be found by the labels of their pods.
const INDEXED_TARGETS: [(&str, KindName); 3] =
    [("Deployment", DEPLOYMENT), ("ReplicaSet", REPLICA_SET), ("StatefulSet", STATEFUL_SET)];

/// Reads the next pods. Also returns whether they were the last ones.
pub fn advance(view: &View, object: &Object, target: &Target, begun: Option<&Survey>) -> (Survey, bool) {
    let scaler = object.view::<HorizontalPodAutoscaler>();
    let metrics = scaler.spec.metrics.as_deref().unwrap_or_default();
    let mut survey = begun.filter(|begun| begun.selector == target.selector).cloned().unwrap_or_else(|| Survey {
        selector: target.selector.clone(),
        last: None,
        scalers: BTreeSet::from([Arc::clone(&object.key.name)]),
        sums: vec![Default::default(); metrics.len()],
    });
    let Ok(selector) = target.pods() else { return (survey, true) };
    let mut rest = view.snapshot.candidates((POD, &object.key.namespace), &selector, survey.last.as_ref());
    let mut pods: Vec<_> = rest.by_ref().take(view.writes_max.max(PODS_AT_ONCE)).collect();
    survey.last = pods.last().map(|pod| pod.key.clone());
    pods.retain(|pod| selector.matches(&pod.meta.labels));
    for (resource, sums) in metrics.iter().map(Resource::of).zip(&mut survey.sums) {
        let Some(resource) = resource else { continue };
        pods.iter().for_each(|pod| pods::add(view, pod, resource, sums));
    }
    survey.scalers.extend(rivals(view, object, &pods));
    (survey, rest.next().is_none())
}

/// The names of the other autoscalers that select one of these pods.
fn rivals(view: &View, object: &Object, pods: &[&Arc<Object>]) -> Vec<Arc<str>> {
    let namespace = &object.key.namespace;
    let others: Vec<_> = view.list(AUTOSCALER, namespace).filter(|other| other.key != object.key).collect();
    if others.is_empty() {
        return Vec::new();
    }
    let names_of = |kind| -> BTreeSet<&str> {
        let keys = pods.iter().flat_map(|pod| view.derived.selectors.of(kind, namespace, &pod.meta.labels));
        keys.map(|key| &*key.name).collect()
    };
    let selecting = INDEXED_TARGETS.map(|(kind, storage)| (kind, names_of(storage)));
    let selects = |other: &&Arc<Object>| {
        let target = &other.view::<HorizontalPodAutoscaler>().spec.scale_target_ref;
        let may_select = target.api_version.as_deref() != Some("apps/v1")
            || selecting.iter().all(|(kind, names)| *kind != target.kind || names.contains(&*target.name));
        let selector = || Target::find(view, namespace, target).ok()?.pods().ok();
        may_select && selector().is_some_and(|selector| pods.iter().any(|pod| selector.matches(&pod.meta.labels)))
    };
    others.into_iter().filter(selects).map(|other| Arc::clone(&other.key.name)).collect()
}
