//! Has commands run in pods, and reads their outcome (`stead_kinds::pod::hook`).

use jiff::Timestamp;
use stead_api::Object;
use stead_json::json;
use stead_kinds::pod::hook::{HookRequest, PREFIX};
use stead_kinds::statefulset::options::Hook;

use crate::facts;
use crate::facts::names::POD;
use crate::plan::{Plan, View};

/// How much longer than the command's timeout a node may take to answer.
const ANSWER_SECONDS: i64 = 30;

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    NotRequested,
    Running,
    Succeeded,
    Failed { why: String, requested_at: Timestamp, lacked_container: bool },
}

/// The outcome of a hook for one occasion.
pub fn outcome(view: &View, pod: &Object, hook: &Hook, occasion: &str, plan: &mut Plan) -> Outcome {
    let name = format!("{PREFIX}{}", hook.name);
    let request =
        pod.meta.annotation(&name).and_then(HookRequest::parse).filter(|request| request.occasion == occasion);
    let Some(request) = request else { return Outcome::NotRequested };
    let failed = |why: &str| Outcome::Failed {
        why: format!("{} failed in pod {}: {why}", hook.name, pod.key.name),
        requested_at: request.requested_at,
        lacked_container: why == request.not_running(),
    };
    let deadline = facts::after(request.requested_at, i64::from(request.timeout_seconds) + ANSWER_SECONDS);
    match request.answer(&name, &pod.view()) {
        Some(answer) if answer.status == "True" => Outcome::Succeeded,
        Some(answer) => failed(answer.message.as_deref().unwrap_or_default()),
        None if view.now >= deadline => failed("its node did not answer"),
        None => {
            plan.wake(deadline);
            Outcome::Running
        }
    }
}

pub fn request(view: &View, pod: &Object, hook: &Hook, occasion: &str, plan: &mut Plan) {
    let mut value = pod.value();
    let container =
        hook.container.as_deref().or(value["spec"]["containers"][0]["name"].as_str()).unwrap_or_default().to_owned();
    let request = HookRequest {
        occasion: occasion.into(),
        requested_at: view.now,
        container,
        command: hook.command.clone(),
        timeout_seconds: hook.timeout_seconds,
    };
    value["metadata"]["annotations"][format!("{PREFIX}{}", hook.name).as_str()] = json!(json!(request).to_string());
    plan.update(POD, value);
}
