//! The recommendations of an autoscaler's metrics, and the result: the highest of them.

use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use stead_api::{Object, Quantity};
use stead_json::{Value, json};

use super::pods::{self, Resource};
use super::replicas::{Goal, Tolerance, wanted};
use super::target::Target;
use super::{adapters, behavior};
use crate::plan::memory::Survey;
use crate::plan::usage::UsageSums;
use crate::plan::{Note, Plan, View};

pub struct Found {
    /// The recommended number of pods and the metric that causes it. `None` if there is no recommendation.
    pub recommended: Option<(i32, String)>,
    /// `status.currentMetrics`
    pub current: Vec<Value>,
    /// Status, reason and message of ScalingActive.
    pub condition: (&'static str, &'static str, String),
    pub failure: Option<String>,
}

pub struct Failure {
    pub reason: &'static str,
    pub message: String,
}

pub struct One {
    pub replicas: i32,
    pub name: String,
    pub status: Value,
}

pub fn of_all(
    view: &View,
    object: &Arc<Object>,
    scaler: &HorizontalPodAutoscaler,
    (target, survey): (&Target, &Survey),
    plan: &mut Plan,
) -> Found {
    let metrics = scaler.spec.metrics.as_deref().unwrap_or_default();
    let mut found =
        Found { recommended: None, current: Vec::new(), condition: ("True", "", String::new()), failure: None };
    let namespace = &*object.key.namespace;
    if let Err((reason, why)) = check_selector(namespace, target, survey) {
        let event =
            if target.selector.is_empty() { ("SelectorRequired", "selector is required") } else { (reason, &*why) };
        plan.note(Note::warning(&object.key, event.0, event.1));
        found.failure = Some(if target.selector.is_empty() { event.1.to_owned() } else { why.clone() });
        found.condition = ("False", reason, why);
        return found;
    }
    let tolerance = behavior::tolerance(scaler.spec.behavior.as_ref());
    let mut first: Option<Failure> = None;
    let mut failures = 0;
    for (metric, sums) in metrics.iter().zip(&survey.sums) {
        let outcome = match (Resource::of(metric), adapters::Metric::of(metric, namespace, target, view.registry)) {
            (Some(resource), _) => of_one(view, resource, target.replicas, sums, tolerance),
            (None, Some(metric)) => metric.recommend(view, target, sums, tolerance),
            (None, None) => Err(Failure {
                reason: "InvalidMetricSourceType",
                message: format!("unknown metric source type {:?}", metric.type_),
            }),
        };
        match outcome {
            Ok(one) => {
                if found.recommended.as_ref().is_none_or(|(most, _)| one.replicas > *most) {
                    found.recommended = Some((one.replicas, one.name));
                }
                found.current.push(one.status);
            }
            Err(failure) => {
                plan.note(Note::warning(&object.key, failure.reason, failure.message.clone()));
                found.current.push(json!({"type": ""}));
                failures += 1;
                first.get_or_insert(failure);
            }
        }
    }
    // The metric that failed may be the one that needs the pods.
    let shrinks = found.recommended.as_ref().is_none_or(|(most, _)| *most < target.replicas);
    if let Some(failure) = first.filter(|_| shrinks) {
        found.recommended = None;
        let (of, why) = (metrics.len(), failure.message);
        found.failure = Some(format!("invalid metrics ({failures} invalid out of {of}), first error is: {why}"));
        let message = format!("the HPA was unable to compute the replica count: {why}");
        found.condition = ("False", failure.reason, message);
    } else if let Some((_, name)) = &found.recommended {
        let message = format!("the HPA was able to successfully calculate a replica count from {name}");
        found.condition = ("True", "ValidMetricFound", message);
    }
    found
}

/// Checks that the target has a selector, and that no other autoscaler selects its pods.
fn check_selector(namespace: &str, target: &Target, survey: &Survey) -> Result<(), (&'static str, String)> {
    target.pods()?;
    if survey.scalers.len() < 2 {
        return Ok(());
    }
    let names: Vec<String> = survey.scalers.iter().map(|name| format!("{{{name} {namespace}}}")).collect();
    let why = format!("pods by selector {} are controlled by multiple HPAs: [{}]", target.selector, names.join(" "));
    Err(("AmbiguousSelector", why))
}

fn of_one(
    view: &View,
    resource: Resource,
    current: i32,
    sums: &UsageSums,
    tolerance: Tolerance,
) -> Result<One, Failure> {
    let reason =
        if resource.container.is_some() { "FailedGetContainerResourceMetric" } else { "FailedGetResourceMetric" };
    let (replicas, name, current) =
        of_resource(view, resource, current, sums, tolerance).map_err(|message| Failure { reason, message })?;
    let status = match resource.container {
        None => json!({"type": "Resource", "resource": {"name": resource.name, "current": current}}),
        Some(container) => json!({"type": "ContainerResource",
            "containerResource": {"name": resource.name, "container": container, "current": current}}),
    };
    Ok(One { replicas, name, status })
}

/// Evaluates a resource metric: the number of pods, the name of the metric and the usage.
fn of_resource(
    view: &View,
    resource: Resource,
    current: i32,
    sums: &UsageSums,
    tolerance: Tolerance,
) -> Result<(i32, String, Value), String> {
    const NO_GOAL: &str = "invalid resource metric source: neither an average utilization target nor an average value (usage) target was set";
    let what = if matches!(resource.goal, Some(Goal::Average(_))) { "usage" } else { "utilization" };
    let find = || {
        pods::check(view, resource, sums)?;
        wanted(current, sums, resource.goal.ok_or(NO_GOAL)?, tolerance)
    };
    let found = find().map_err(|why: String| format!("failed to get {} {what}: {why}", resource.name))?;
    let mut status = json!({"averageValue": Quantity::from_milli(found.average).to_string()});
    let mut name = format!("{} resource", resource.name);
    if let Some(percent) = found.utilization {
        status["averageUtilization"] = json!(percent);
        let of = if resource.container.is_some() { "container resource" } else { "resource" };
        name = format!("{} {of} utilization (percentage of request)", resource.name);
    }
    Ok((found.replicas, name, status))
}
