//! Termination of containers and pods.
//!
//! Guarantees: main containers stop first, then sidecars in reverse order (SC-03). Each gets its preStop hook, then the
//! stop signal, then SIGKILL at the end of the grace period. The sandbox and the mounts are removed only when no
//! container runs or is being started. A shorter grace period that is set later applies to a termination in progress.
//! Upstream: `killPodWithSyncResult` and `killContainer` of the kubelet.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, Pod, PodSpec};
use stead_kinds::pod::containers::is_sidecar;

use crate::action::{Action, ContainerState, Hook};
use crate::event::Event;
use crate::pod::plan::Plan;
use crate::pod::spec::pre_stop;
use crate::pod::state::{EVICTED, HookState, InFlight, PodState, Stop};
use crate::probe_action;

/// The least time between the stop signal and SIGKILL, even if the preStop hook has used up the grace period.
const GRACE_MIN: SignedDuration = SignedDuration::from_secs(2);
/// The grace period if the spec has none.
const GRACE_DEFAULT_SECONDS: i64 = 30;

/// Terminates a pod. Its logs and records stay.
pub fn terminate(pod: &PodState, now: Timestamp, plan: &mut Plan) {
    plan.is_ending = true;
    let kill_at = kill_at(pod, now);
    probe_readiness(pod, now, plan);
    let mut is_waiting = false;
    for group in stop_order(pod) {
        let live: Vec<&str> = group.iter().map(String::as_str).filter(|name| is_live(pod, name)).collect();
        for name in &live {
            stop_container(pod, name, kill_at, grace(pod), &format!("Stopping container {name}"), now, plan);
        }
        if !live.is_empty() {
            is_waiting = true;
            if now < kill_at {
                plan.wake(kill_at);
                break;
            }
        }
    }
    if is_waiting || !pod.is_at_rest() || pod.in_flight.contains(&InFlight::StopSandbox) {
        return;
    }
    let uid = || pod.pod.uid.clone();
    let next = match needs_teardown(pod) {
        true => Action::StopSandbox { pod: uid() },
        // An evicted pod frees its storage at once.
        false if must_free_storage(pod) => Action::EmptyPod { pod: uid() },
        false => return,
    };
    match &pod.cleanup_retry {
        Some(retry) if now < retry.at => plan.wake(retry.at),
        Some(_) | None => plan.actions.push(next),
    }
}

/// Whether a pod still has to free its storage: every evicted pod does, and under disk pressure every ended one.
pub fn must_free_storage(pod: &PodState) -> bool {
    let told = pod.spec().and_then(|typed| typed.status.as_ref()).and_then(|status| status.reason.as_deref());
    let phase = pod.spec().and_then(|typed| typed.status.as_ref()).and_then(|status| status.phase.as_deref());
    let is_spare = pod.reclaims_storage && matches!(phase, Some("Succeeded" | "Failed"));
    let is_evicted = pod.evicted.is_some() || told == Some(EVICTED);
    (is_evicted || is_spare) && has_remains(pod) && !pod.is_emptied && !pod.in_flight.contains(&InFlight::EmptyPod)
}

/// Readiness probes go on during termination, so that a server can report that it drains connections. Startup and
/// liveness probes stop.
fn probe_readiness(pod: &PodState, now: Timestamp, plan: &mut Plan) {
    let Some(spec) = pod.spec().and_then(|p| p.spec.as_ref()).filter(|_| pod.object.is_some()) else { return };
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        let only_readiness = core::Container { liveness_probe: None, startup_probe: None, ..container.clone() };
        let has_started = pod.runs.get(&container.name).is_some_and(|r| r.probes.has_started(container));
        let Some(current) = pod.newest(&container.name).filter(|_| has_started) else { continue };
        if let ContainerState::Running { started_at } = current.state {
            probe_action::plan_due_probes(pod, &only_readiness, current, started_at, now, plan);
        }
    }
}

/// Terminates a pod that is gone from the API server, then removes all that the machine has of it.
pub fn remove(pod: &PodState, now: Timestamp, plan: &mut Plan) {
    terminate(pod, now, plan);
    if !plan.actions.is_empty() || !is_terminated(pod) || !has_remains(pod) {
        return;
    }
    match &pod.cleanup_retry {
        Some(retry) if now < retry.at => plan.wake(retry.at),
        Some(_) | None => plan.actions.push(Action::RemovePod { pod: pod.pod.uid.clone() }),
    }
}

/// Stops a container of a running pod, so that it restarts.
pub fn restart(
    pod: &PodState,
    spec: &PodSpec,
    container: &core::Container,
    why: &str,
    now: Timestamp,
    plan: &mut Plan,
) {
    let run = pod.runs.get(&container.name);
    let own = run.and_then(|r| r.probes.failed_grace(container));
    let seconds = own.or(spec.termination_grace_period_seconds).unwrap_or(GRACE_DEFAULT_SECONDS);
    let since = run.and_then(|r| r.stopping_since).unwrap_or(now);
    let grace = SignedDuration::from_secs(seconds.max(1));
    stop_container(pod, &container.name, since + grace, grace, why, now, plan);
}

/// Whether the containers, the sandbox and the mounts are gone, so that the deletion may be confirmed.
pub fn is_terminated(pod: &PodState) -> bool {
    pod.is_at_rest() && !needs_teardown(pod) && !pod.in_flight.contains(&InFlight::StopSandbox)
}

/// Whether the machine may still have something of the pod, logs included.
pub fn has_remains(pod: &PodState) -> bool {
    pod.is_torn_down || pod.sandbox.is_some() || !pod.containers.is_empty()
}

fn needs_teardown(pod: &PodState) -> bool {
    let was_touched = pod.sandbox.is_some()
        || pod.sandbox_retry.is_some()
        || pod.volumes_asked.is_some()
        || !pod.containers.is_empty();
    was_touched && !pod.is_torn_down
}

fn is_live(pod: &PodState, name: &str) -> bool {
    pod.is_running(name) || pod.in_flight.contains(&InFlight::Start(name.to_owned()))
}

fn grace(pod: &PodState) -> SignedDuration {
    // The object was removed before the pod had terminated, so somebody forced the deletion.
    if pod.object.is_none() {
        return GRACE_MIN;
    }
    let deletion = pod.object.as_ref().filter(|o| o.meta.is_deleting());
    let deletion = deletion.and_then(|o| o.meta.deletion_grace_period_seconds());
    let spec = || pod.spec()?.spec.as_ref()?.termination_grace_period_seconds;
    let most = pod.evicted.as_ref().map_or(i64::MAX, |eviction| eviction.grace_seconds.into());
    SignedDuration::from_secs(deletion.or_else(spec).unwrap_or(GRACE_DEFAULT_SECONDS).min(most).max(1))
}

/// When all containers of the pod are killed: the grace period after its termination began, but not later than
/// `deletionTimestamp`.
fn kill_at(pod: &PodState, now: Timestamp) -> Timestamp {
    let counted = pod.ending_since.unwrap_or(now) + grace(pod);
    let counted = pod.shutdown_at.map_or(counted, |at| counted.min(at));
    match pod.object.as_ref().and_then(|o| o.meta.deletion_timestamp()) {
        Some(at) => counted.min(at + SignedDuration::from_secs(1)),
        None => counted,
    }
}

/// When a terminating pod is killed at the latest.
pub fn last_kill_at(pod: &PodState) -> Option<Timestamp> {
    pod.ending_since.map(|since| kill_at(pod, since))
}

/// The containers in the order of SC-03. Those that are not in the spec come first.
fn stop_order(pod: &PodState) -> Vec<Vec<String>> {
    let spec = pod.spec().and_then(|p: &std::sync::Arc<Pod>| p.spec.as_ref());
    let sidecars: Vec<String> = spec
        .into_iter()
        .flat_map(|s| s.init_containers.iter().flatten())
        .filter(|c| is_sidecar(c))
        .map(|c| c.name.clone())
        .collect();
    let mut names: Vec<String> = pod.containers.keys().cloned().collect();
    for in_flight in &pod.in_flight {
        if let InFlight::Start(name) = in_flight {
            names.push(name.clone());
        }
    }
    names.sort();
    names.dedup();
    let first = names.into_iter().filter(|name| !sidecars.contains(name)).collect();
    std::iter::once(first).chain(sidecars.into_iter().rev().map(|name| vec![name])).collect()
}

/// Kills a container without its preStop hook, after the shortest grace period.
pub fn kill_container(pod: &PodState, name: &str, why: &str, now: Timestamp, plan: &mut Plan) {
    stop_container(pod, name, now, GRACE_MIN, why, now, plan);
}

/// Takes the next step to stop a container: preStop hook, stop signal or SIGKILL.
fn stop_container(
    pod: &PodState,
    name: &str,
    kill_at: Timestamp,
    grace: SignedDuration,
    why: &str,
    now: Timestamp,
    plan: &mut Plan,
) {
    let Some(container) = pod.newest(name).filter(|_| pod.is_running(name)) else { return };
    let run = pod.runs.get(name);
    let left = kill_at.duration_since(now).max(SignedDuration::ZERO);
    match run.and_then(|r| r.stop.as_ref()) {
        Some(Stop { retry_at: Some(at), .. }) if now < *at => return plan.wake(*at),
        Some(Stop { retry_at: None, kill_at: told }) if *told <= kill_at.max(now) + GRACE_MIN => return,
        Some(_) => return plan.actions.push(signal(container, pod, name, left)),
        None => {}
    }
    if run.is_none_or(|r| r.stopping_since.is_none()) {
        plan.events.push(Event::normal("Killing", why).of(name));
    }
    let hook = run.map(|r| r.pre_stop).unwrap_or_default();
    let spec = pod.container_spec(name).filter(|_| hook == HookState::NotRun && !left.is_zero());
    if let Some((spec, handler)) = spec.and_then(|spec| Some((spec, pre_stop(spec)?))) {
        let action = probe_action::hook_action(pod, spec, handler);
        let (container, timeout) = (container.container.clone(), unsigned(left));
        plan.actions.push(Action::RunHook { container, hook: Hook::PreStop, action, timeout });
        return plan.wake(kill_at);
    }
    if hook == HookState::Running && !left.is_zero() {
        return plan.wake(kill_at);
    }
    plan.actions.push(signal(container, pod, name, left.max(GRACE_MIN.min(grace))));
}

fn signal(container: &crate::action::Container, pod: &PodState, name: &str, left: SignedDuration) -> Action {
    let lifecycle = pod.container_spec(name).and_then(|c| c.lifecycle.as_ref());
    let signal = lifecycle.and_then(|l| l.stop_signal.clone());
    Action::StopContainer { container: container.container.clone(), signal, grace: unsigned(left) }
}

fn unsigned(duration: SignedDuration) -> Duration {
    Duration::try_from(duration).unwrap_or_default()
}
