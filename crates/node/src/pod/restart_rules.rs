//! `restartPolicyRules`: which exit codes restart a container, and which restart all containers of the pod.
//!
//! Guarantees: RestartAllContainers first kills every running container, then starts the pod from the beginning, init
//! containers included, with the same sandbox and volumes. Which attempts date from before that restart follows from
//! their times alone.
//! Upstream: `FindMatchingContainerRestartRule`, `ShouldAllContainersRestart` and `getContainersToReset` of the
//! kubelet.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{self as core, ContainerRestartRule, PodSpec};

use crate::action::{Container, ContainerState, Exit};
use crate::pod::plan::Plan;
use crate::pod::state::PodState;
use crate::pod::termination;

const RESTART_ALL: &str = "RestartAllContainers";

/// The first rule that matches the exit code.
fn rule(container: &core::Container, code: i32) -> Option<&ContainerRestartRule> {
    container.restart_policy_rules.iter().flatten().find(|rule| {
        let codes = rule.exit_codes.as_ref();
        codes.is_some_and(|codes| match codes.operator.as_str() {
            "In" => codes.values.iter().flatten().any(|value| *value == code),
            "NotIn" => codes.values.iter().flatten().all(|value| *value != code),
            _ => false,
        })
    })
}

/// Whether a rule restarts the container, alone or with all others.
pub fn restarts(container: &core::Container, exit: &Exit) -> bool {
    rule(container, exit.code).is_some_and(|rule| matches!(rule.action.as_str(), "Restart" | RESTART_ALL))
}

fn all(spec: &PodSpec) -> impl Iterator<Item = &core::Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Whether a container of the pod has a rule with RestartAllContainers.
pub fn can_restart_all(spec: &PodSpec) -> bool {
    all(spec).any(|c| c.restart_policy_rules.iter().flatten().any(|rule| rule.action == RESTART_ALL))
}

/// When all containers were last told to restart; `None` if they never were.
fn restarted_at(pod: &PodState) -> Option<Timestamp> {
    let spec = pod.spec()?.spec.as_ref().filter(|spec| can_restart_all(spec))?;
    let ends = all(spec).flat_map(|container| {
        let attempts = pod.containers.get(&container.name).into_iter().flat_map(|attempts| attempts.values());
        attempts.filter_map(move |attempt| match &attempt.state {
            ContainerState::Exited(exit) => {
                rule(container, exit.code).is_some_and(|rule| rule.action == RESTART_ALL).then_some(exit.finished_at)
            }
            ContainerState::Running { .. } => None,
        })
    });
    ends.max()
}

/// Whether an attempt dates from before the last restart of all containers.
pub fn is_before_restart(pod: &PodState, container: &Container) -> bool {
    let Some(restarted_at) = restarted_at(pod) else { return false };
    match &container.state {
        ContainerState::Running { started_at } => *started_at < restarted_at,
        ContainerState::Exited(exit) => {
            exit.finished_at <= restarted_at || exit.started_at.is_some_and(|started_at| started_at < restarted_at)
        }
    }
}

/// Whether containers from before the restart still run.
pub fn is_restarting_all(pod: &PodState) -> bool {
    pod.containers
        .keys()
        .any(|name| pod.is_running(name) && pod.newest(name).is_some_and(|c| is_before_restart(pod, c)))
}

/// Kills the containers that still run from before the restart, without their preStop hooks.
pub fn kill_earlier_attempts(pod: &PodState, now: Timestamp, plan: &mut Plan) {
    for name in pod.containers.keys().filter(|name| pod.is_running(name)) {
        if pod.newest(name).is_some_and(|container| is_before_restart(pod, container)) {
            termination::kill_container(pod, name, "killing", now, plan);
        }
    }
}
