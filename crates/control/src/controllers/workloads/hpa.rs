//! The HorizontalPodAutoscaler controller: scales a target by the resource usage of its pods.
//!
//! Each autoscaler is evaluated every 15 seconds and when its spec changes. Usage is requested only when it is needed
//! (`usage.rs`), so nothing is measured in a cluster without autoscalers. Recent recommendations and changes are only
//! in memory. After a restart the current size counts as a recommendation, so that a forgotten load does not cause a
//! scale-down. The same measurement has the metrics of adapters (`adapters.rs`).
//! Upstream: pkg/controller/podautoscaler.

pub mod adapters;
mod behavior;
mod metric;
mod pods;
mod replicas;
mod size;
mod survey;
mod target;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use target::Target;

use crate::facts;
use crate::facts::names::AUTOSCALER;
use crate::plan::memory::{Memory, Scaling, Survey};
use crate::plan::{Action, Controller, Note, Plan, RefusalCondition, Settles, View, Watch};

/// How often an autoscaler is evaluated, and how long a measurement is valid.
const PERIOD_SECONDS: i64 = 15;

pub const CONTROLLER: Controller = Controller {
    name: "horizontal-pod-autoscaler",
    settles: Settles::Always,
    watches: &[Watch { kind: AUTOSCALER, keys: |_, event| vec![event.key().clone()] }],
    group_watches: &[],
    reconcile,
};

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    let scaler = object.view::<HorizontalPodAutoscaler>();
    let before = match view.memory {
        Some(Memory::Scaling(scaling)) => Some(scaling),
        _ => None,
    };
    let same = before.filter(|before| before.generation == object.meta.generation);
    let due = same.map(|same| facts::after(same.looked_at, PERIOD_SECONDS)).filter(|due| *due > view.now);
    let begun = due.and(same).and_then(|same| same.survey.as_deref());
    if let Some(due) = due.filter(|_| begun.is_none()) {
        plan.wake(due);
        return plan;
    }
    plan.wake(facts::after(view.now, PERIOD_SECONDS));
    if begun.is_none() && !(is_fresh(view, same.map(|same| same.looked_at)) && adapters::have_answered(view, object)) {
        plan.measure = true;
        return plan;
    }
    let mut memory = before.cloned().unwrap_or_else(|| forgotten(view, &scaler));
    memory.survey = None;
    memory.looked_at = view.now;
    memory.generation = object.meta.generation;
    let mut new_status = NewStatus::of(view, object);
    match Target::find(view, &key.namespace, &scaler.spec.scale_target_ref) {
        Ok(target) => {
            let (survey, is_complete) = survey::advance(view, object, &target, begun);
            if !is_complete {
                plan.remember = Some(Memory::Scaling(Scaling { survey: Some(Box::new(survey)), ..memory }));
                plan.wake(view.now);
                return plan;
            }
            scale(view, (object, &scaler), (&target, &survey), &mut memory, &mut new_status, &mut plan);
        }
        Err(why) => {
            plan.note(Note::warning(key, "FailedGetScale", why.clone()));
            let message = format!("the HPA controller was unable to get the target's current scale: {why}");
            new_status.condition("AbleToScale", "False", "FailedGetScale", message);
        }
    }
    plan.remember = Some(Memory::Scaling(memory));
    if let Some(value) = new_status.news(object) {
        plan.update_status(AUTOSCALER, value);
    }
    plan
}

/// Whether the measurement is newer than the last evaluation and still valid.
fn is_fresh(view: &View, looked_at: Option<Timestamp>) -> bool {
    view.measured.is_some_and(|measured| {
        facts::after(measured.at, PERIOD_SECONDS) > view.now
            && looked_at.is_none_or(|looked_at| measured.at > looked_at)
    })
}

/// The memory at the first evaluation after a start of the server.
fn forgotten(view: &View, scaler: &HorizontalPodAutoscaler) -> Scaling {
    let last = scaler.status.as_ref().and_then(|status| status.last_scale_time.as_ref());
    Scaling {
        looked_at: view.now,
        generation: 0,
        recommendations: Vec::new(),
        changes: Vec::new(),
        forgotten: last.map(|last| last.0.min(view.now)),
        survey: None,
    }
}

fn scale(
    view: &View,
    (object, scaler): (&Arc<Object>, &HorizontalPodAutoscaler),
    (target, survey): (&Target, &Survey),
    memory: &mut Scaling,
    new_status: &mut NewStatus,
    plan: &mut Plan,
) {
    let message = "the HPA controller was able to get the target's current scale";
    new_status.condition("AbleToScale", "True", "SucceededGetScale", message);
    let current = target.replicas;
    if memory.recommendations.is_empty() {
        memory.recommendations.push((view.now, current));
    }
    let low = scaler.spec.min_replicas.unwrap_or(1);
    let (mut wanted, mut reason) = (current, String::new());
    new_status.status["currentReplicas"] = json!(current);
    new_status.status["currentMetrics"] = Value::Null;
    if current == 0 && low != 0 {
        let message = "scaling is disabled since the replica count of the target is zero";
        new_status.condition("ScalingActive", "False", "ScalingDisabled", message);
    } else if current > scaler.spec.max_replicas {
        wanted = scaler.spec.max_replicas;
        reason = "Current number of replicas above Spec.MaxReplicas".into();
    } else if current < low {
        wanted = low;
        reason = "Current number of replicas below Spec.MinReplicas".into();
    } else {
        let found = metric::of_all(view, object, scaler, (target, survey), plan);
        new_status.status["currentMetrics"] = json!(found.current);
        let (status, why, message) = found.condition;
        new_status.condition("ScalingActive", status, why, message);
        let Some((recommended, metric)) = found.recommended else {
            let failure = found.failure.unwrap_or_default();
            return plan.note(Note::warning(&object.key, "FailedComputeMetricsReplicas", failure));
        };
        if recommended > current {
            reason = format!("{metric} above target");
        } else if recommended < current {
            reason = "All metrics below target".into();
        }
        let sizes = size::Sizes { current, recommended, low, high: scaler.spec.max_replicas };
        let size = size::settle(scaler.spec.behavior.as_ref(), sizes, memory, view.now);
        let (why, message) = size.able;
        new_status.condition("AbleToScale", "True", why, message);
        let (status, why, message) = size.limited;
        new_status.condition("ScalingLimited", status, why, message);
        wanted = size.wanted;
    }
    new_status.status["desiredReplicas"] = json!(wanted);
    if wanted != current {
        new_status.status["lastScaleTime"] = facts::time(view.now);
        let message = format!("the HPA controller was able to update the target scale to {wanted}");
        new_status.condition("AbleToScale", "True", "SucceededRescale", message);
        if scaler.spec.behavior.is_some() {
            memory.changes.push((view.now, wanted - current));
        }
        resize(&object.key, target, wanted, &reason, plan);
    }
}

fn resize(key: &Key, target: &Target, wanted: i32, reason: &str, plan: &mut Plan) {
    let message = format!("New size: {wanted}; reason: {reason}");
    plan.on_refusal = Some(RefusalCondition {
        about: key.clone(),
        condition: "AbleToScale",
        status: "False",
        reason: "FailedUpdateScale",
        prefix: "the HPA controller was unable to update the target scale: ",
        replaces: true,
    });
    plan.actions.push(Action::UpdateSubresource {
        kind: target.kind,
        subresource: "scale",
        value: target.resized(wanted),
        on_failure: Some(Note::warning(key, "FailedRescale", format!("{message}; error: {{error}}"))),
        on_success: Some(Note::normal(key, "SuccessfulRescale", message)),
    });
}

/// The new status of an autoscaler.
struct NewStatus {
    status: Value,
    conditions: Vec<Value>,
    now: Value,
}

impl NewStatus {
    fn of(view: &View, object: &Object) -> NewStatus {
        let mut status = object.value()["status"].take();
        if !status.is_object() {
            status = json!({"currentMetrics": null, "desiredReplicas": 0});
        }
        status["observedGeneration"] = json!(object.meta.generation);
        let conditions = facts::list(&status["conditions"]).to_vec();
        NewStatus { status, conditions, now: facts::time(view.now) }
    }

    fn condition(&mut self, kind: &str, status: &str, reason: &str, message: impl Into<String>) {
        let condition = json!({"type": kind, "status": status, "lastTransitionTime": self.now, "reason": reason,
            "message": message.into()});
        facts::set_condition(&mut self.conditions, condition);
    }

    /// The object with its new status, if that has changed.
    fn news(mut self, object: &Object) -> Option<Value> {
        self.status["conditions"] = json!(self.conditions);
        let mut value = object.value();
        if value["status"] == self.status {
            return None;
        }
        value["status"] = self.status;
        Some(value)
    }
}
