//! Runs the commands that controllers request in a pod (`stead_kinds::pod::hook`), one at a time and the oldest first.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use stead_kinds::pod::hook::{HookRequest, PREFIX};

use crate::action::{Action, Hook, HookAction, ProbeAction};
use crate::pod::state::PodState;

/// How much of a failed command's output the condition shows.
const OUTPUT_CHARS_MAX: usize = 1024;
const START_CHARS: usize = 100;

/// The request that is being worked on, until the API server has its answer.
#[derive(Clone, Debug)]
pub struct RequestedHook {
    name: String,
    request: HookRequest,
    answer: Option<PodCondition>,
}

impl RequestedHook {
    pub fn finish(&mut self, failure: Option<String>, now: Timestamp) {
        self.answer = Some(PodCondition {
            type_: self.name.clone(),
            status: if failure.is_none() { "True" } else { "False" }.into(),
            reason: Some(self.request.id()),
            message: failure.map(|text| shortened(text.trim())),
            last_transition_time: Some(Time(now)),
            ..PodCondition::default()
        });
    }
}

/// A program says at its end why it has failed, and the host says at the start that it has timed out.
fn shortened(text: &str) -> String {
    let Some(excess) = text.chars().count().checked_sub(OUTPUT_CHARS_MAX + 1) else { return text.into() };
    format!("{text:.START_CHARS$}…{}", String::from_iter(text.chars().skip(START_CHARS + excess + 2)))
}

/// Begins the next request, unless one is under way.
pub fn begin(pod: &mut PodState, now: Timestamp) -> Option<Action> {
    let object = pod.object.as_ref()?;
    let is_open = |name: &str, request: &HookRequest| request.answer(name, &object.view::<Pod>()).is_none();
    if pod.requested_hook.as_ref().is_some_and(|last| last.answer.is_none() || is_open(&last.name, &last.request)) {
        return None;
    }
    let all = object.meta.annotations.iter().filter(|(name, _)| name.starts_with(PREFIX));
    let open =
        all.filter_map(|(name, text)| Some((name, HookRequest::parse(text).filter(|request| is_open(name, request))?)));
    let (name, request) = open.min_by_key(|(_, request)| request.requested_at)?;
    let action =
        pod.newest(&request.container).filter(|_| pod.is_running(&request.container)).map(|running| Action::RunHook {
            container: running.container.clone(),
            hook: Hook::Requested,
            action: HookAction::Run(ProbeAction::Exec { command: request.command.clone() }),
            timeout: Duration::from_secs(request.timeout_seconds.into()),
        });
    let mut hook = RequestedHook { name: name.into(), request, answer: None };
    if action.is_none() {
        hook.finish(Some(hook.request.not_running()), now);
    }
    pod.requested_hook = Some(Box::new(hook));
    action
}

/// The conditions with the answer to the last request.
pub fn with_answer(pod: &PodState, mut conditions: Vec<PodCondition>) -> Vec<PodCondition> {
    if let Some(answer) = pod.requested_hook.as_ref().and_then(|hook| hook.answer.clone()) {
        conditions.retain(|other| other.type_ != answer.type_);
        conditions.push(answer);
    }
    conditions
}
