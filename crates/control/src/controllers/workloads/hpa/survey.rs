//! Reads the pods of an autoscaler's target, as many at once as fit into a slice.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use stead_api::{Key, Object};

use super::adapters::Metric;
use super::pods::{self, Resource};
use super::target::Target;
use crate::facts::names::POD;
use crate::index::links::{INDEXED_TARGETS, Link};
use crate::plan::View;
use crate::plan::memory::Survey;

/// How many pods one plan reads at least.
const PODS_AT_ONCE: usize = 64;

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
    for (metric, sums) in metrics.iter().zip(&mut survey.sums) {
        if let Some(resource) = Resource::of(metric) {
            pods.iter().for_each(|pod| pods::add(view, pod, resource, sums));
        } else if let Some(metric) = Metric::of(metric, &object.key.namespace, target, view.registry) {
            pods.iter().for_each(|pod| metric.add(view, pod, sums));
        }
    }
    survey.scalers.extend(rivals(view, object, &pods));
    (survey, rest.next().is_none())
}

/// The names of the other autoscalers that select one of these pods.
fn rivals(view: &View, object: &Object, pods: &[&Arc<Object>]) -> Vec<Arc<str>> {
    let namespace = &object.key.namespace;
    let selecting =
        |(_, kind)| pods.iter().flat_map(move |pod| view.index.selectors.of(kind, namespace, &pod.meta.labels));
    let targets: BTreeSet<&Key> = INDEXED_TARGETS.into_iter().flat_map(selecting).collect();
    let links = targets.into_iter().cloned().map(Link::To).chain([Link::OtherTargetIn(Arc::clone(namespace))]);
    let others = links.flat_map(|link| view.linked(&link)).filter(|other| other.key != object.key);
    let selects = |other: &&Arc<Object>| {
        let target = &other.view::<HorizontalPodAutoscaler>().spec.scale_target_ref;
        let selector = Target::find(view, namespace, target).ok().and_then(|target| target.pods().ok());
        selector.is_some_and(|selector| pods.iter().any(|pod| selector.matches(&pod.meta.labels)))
    };
    others.filter(selects).map(|other| Arc::clone(&other.key.name)).collect()
}
