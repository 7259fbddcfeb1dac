//! Metrics of the types Pods, Object and External, which adapters such as KEDA and prometheus-adapter serve.
//!
//! Guarantee (Apart): a query stays within the namespace of its autoscaler.

use std::collections::BTreeSet;

use k8s_openapi::api::autoscaling::v2::{
    CrossVersionObjectReference, HorizontalPodAutoscaler, MetricIdentifier, MetricSpec, MetricTarget,
};
use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::Registry;
use stead_store::Snapshot;

use super::metric::{Failure, One};
use super::replicas::{Goal, Tolerance, times, wanted};
use super::target::Target;
use crate::facts::names::AUTOSCALER;
use crate::facts::state;
use crate::plan::View;
use crate::plan::usage::{MetricQuery, MetricValues, PodSum, UsageSums};

#[derive(Clone, Copy)]
enum Source<'a> {
    Pods,
    Object(&'a CrossVersionObjectReference),
    External,
}

pub(super) struct Metric<'a> {
    source: Source<'a>,
    id: &'a MetricIdentifier,
    namespace: &'a str,
    /// In thousandths.
    goal: i64,
    is_average: bool,
    query: Result<MetricQuery, String>,
}

struct Reading {
    replicas: i32,
    /// In thousandths.
    value: i64,
}

/// What the server has to ask the adapters for a measurement.
pub fn queries(objects: &Snapshot, registry: &Registry) -> BTreeSet<MetricQuery> {
    objects.list(AUTOSCALER, "").flat_map(|scaler| queries_of(objects, registry, scaler)).collect()
}

fn queries_of(objects: &Snapshot, registry: &Registry, scaler: &Object) -> Vec<MetricQuery> {
    let spec = &scaler.view::<HorizontalPodAutoscaler>().spec;
    let namespace = &scaler.key.namespace;
    let Ok(target) = Target::among(objects, registry, namespace, &spec.scale_target_ref) else { return Vec::new() };
    spec.metrics.iter().flatten().filter_map(|one| Metric::of(one, namespace, &target, registry)?.query.ok()).collect()
}

/// The measurement may be older than the autoscaler's spec.
pub(super) fn have_answered(view: &View, scaler: &Object) -> bool {
    let is_answered = |query: &MetricQuery| view.measured.is_some_and(|measured| measured.adapters.contains_key(query));
    queries_of(view.snapshot, view.registry, scaler).iter().all(is_answered)
}

impl Source<'_> {
    fn query(
        self,
        id: &MetricIdentifier,
        namespace: &str,
        target: &Target,
        registry: &Registry,
    ) -> Result<MetricQuery, String> {
        let mut query = MetricQuery {
            is_external: matches!(self, Source::External),
            path: vec!["namespaces".into(), namespace.into()],
            label_selector: String::new(),
            metric_selector: String::new(),
        };
        if id.selector.is_some() {
            query.metric_selector =
                LabelSelector::from_typed(id.selector.as_ref()).map_err(|error| error.0)?.to_string();
        }
        match self {
            Source::External => query.label_selector = std::mem::take(&mut query.metric_selector),
            Source::Pods => {
                query.path.extend(["pods".into(), "*".into()]);
                query.label_selector.clone_from(&target.selector);
            }
            Source::Object(object) => {
                match registry.of_kind(object.api_version.as_deref().unwrap_or("v1"), &object.kind) {
                    None => return Err(format!("no matches for kind \"{}\"", object.kind)),
                    Some(kind) if kind.storage == "namespaces" => query.path.push("metrics".into()),
                    Some(kind) => query.path.extend([kind.storage.into(), object.name.clone()]),
                }
            }
        }
        query.path.push(id.name.clone());
        match query.path.iter().find(|segment| segment.contains('/') || ["", ".", ".."].contains(&segment.as_str())) {
            Some(segment) => Err(format!("{segment:?} cannot be a part of a path")),
            None => Ok(query),
        }
    }
}

impl<'a> Metric<'a> {
    pub fn of(spec: &'a MetricSpec, namespace: &'a str, target: &Target, registry: &Registry) -> Option<Metric<'a>> {
        let new = |source: Source<'a>, id: &'a MetricIdentifier, goal: &MetricTarget| {
            let is_average = goal.value.is_none() || goal.average_value.is_some() && goal.type_ != "Value";
            let amount = if is_average { &goal.average_value } else { &goal.value };
            let goal = amount.as_ref()?.0.parse::<Quantity>().ok()?.milli_value().max(1);
            Some(Metric {
                source,
                id,
                namespace,
                goal,
                is_average,
                query: source.query(id, namespace, target, registry),
            })
        };
        match (&spec.pods, &spec.object, &spec.external) {
            (Some(pods), _, _) => new(Source::Pods, &pods.metric, &pods.target),
            (_, Some(object), _) => new(Source::Object(&object.described_object), &object.metric, &object.target),
            (_, _, Some(external)) => new(Source::External, &external.metric, &external.target),
            _ => None,
        }
    }

    fn values<'v>(&self, view: &View<'v>) -> Result<&'v MetricValues, String> {
        let api = if matches!(self.source, Source::External) { "external" } else { "custom" };
        let query = self.query.as_ref()?;
        match view.measured.and_then(|measured| measured.adapters.get(query)) {
            Some(Ok(values)) if !values.is_empty() => Ok(values),
            Some(Err(why)) => Err(format!("unable to fetch metrics from {api} metrics API: {why}")),
            _ => Err(format!("no metrics returned from {api} metrics API")),
        }
    }

    /// Adds a pod to the sums. For a metric that is not about pods, only its readiness counts.
    pub fn add(&self, view: &View, object: &Object, sums: &mut UsageSums) {
        let pod = object.view::<Pod>();
        let using = |used: i64| PodSum { pods: 1, used: used.into(), requested: 0 };
        let is_of_pods = matches!(self.source, Source::Pods);
        match state::phase(&pod) {
            "Running" if !is_of_pods && state::is_ready(&pod) => sums.counted.add(using(0)),
            _ if !is_of_pods => sums.unready.add(using(0)),
            phase if phase == "Failed" || object.meta.is_deleting() => {}
            "Pending" => sums.unready.add(using(0)),
            _ => match self.values(view).ok().and_then(|values| values.get(&*object.key.name)) {
                Some(value) => sums.counted.add(using(*value)),
                None => sums.missing.add(using(self.goal)),
            },
        }
    }

    fn read(&self, view: &View, target: &Target, sums: &UsageSums, tolerance: Tolerance) -> Result<Reading, String> {
        let Metric { namespace, id: MetricIdentifier { name, .. }, .. } = self;
        let values = self.values(view).map_err(|why| match self.source {
            Source::Pods => format!("unable to get metric {name}: {why}"),
            Source::Object(of) => format!("unable to get metric {name}: {} on {namespace} {}/{why}", of.kind, of.name),
            Source::External => format!("unable to get external metric {namespace}/{name}: {why}"),
        })?;
        if let Source::Pods = self.source {
            let found = wanted(target.replicas, sums, Goal::Average(self.goal), tolerance)?;
            return Ok(Reading { replicas: found.replicas, value: found.average });
        }
        let value = values.values().copied().fold(0, i64::saturating_add);
        let ratio = value as f64 / self.goal as f64;
        if self.is_average {
            let pods = target.status_replicas();
            let replicas = if tolerance.covers(ratio / pods as f64) { times(1.0, pods) } else { times(ratio, 1) };
            return Ok(Reading { replicas, value: (value as f64 / pods.max(1) as f64).ceil() as i64 });
        }
        let replicas = if target.replicas == 0 {
            times(ratio, 1)
        } else if tolerance.covers(ratio) {
            target.replicas
        } else if sums.counted.pods + sums.unready.pods == 0 {
            return Err(
                "unable to calculate ready pods: no pods returned by selector while calculating replica count".into()
            );
        } else {
            times(ratio, sums.counted.pods)
        };
        Ok(Reading { replicas, value })
    }

    pub fn recommend(
        &self,
        view: &View,
        target: &Target,
        sums: &UsageSums,
        tolerance: Tolerance,
    ) -> Result<One, Failure> {
        let (kind, reason) = match self.source {
            Source::Pods => ("Pods", "FailedGetPodsMetric"),
            Source::Object(_) => ("Object", "FailedGetObjectMetric"),
            Source::External => ("External", "FailedGetExternalMetric"),
        };
        let reading = self.read(view, target, sums, tolerance).map_err(|message| Failure { reason, message })?;
        let field = kind.to_lowercase();
        let mut status: Value = json!({"type": kind});
        let shown = &mut status[field.as_str()];
        shown["metric"] = json!(self.id);
        shown["current"][if self.is_average { "averageValue" } else { "value" }] =
            json!(Quantity::from_milli(reading.value).to_string());
        let mut name = format!("{field} metric {}", self.id.name);
        if let Source::Object(object) = self.source {
            shown["describedObject"] = json!(object);
            name = format!("{} metric {}", object.kind, self.id.name);
        }
        Ok(One { replicas: reading.replicas, name, status })
    }
}
