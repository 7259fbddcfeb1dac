//! Plans the next actions for one pod: compares its spec with what is on the machine.
//!
//! Guarantees: level-triggered. The plan depends only on the pod's state, the snapshot and now, so it is the same after
//! a restart of the agent. Init containers run one by one, and a sidecar blocks the following ones until it has started
//! (SC-01, SC-02). Main containers start in order, and a postStart hook blocks the later ones. Nothing starts while an
//! earlier pod of the same name is on this machine. A container that cannot start yet has the reason in
//! `state.waiting`.
//! Upstream: `computePodActions` of the kubelet. How pods end is in `pod/termination.rs`.

mod backoff;
pub mod image_update;
pub mod plan;
pub mod requested_hook;
pub mod resize;
pub mod restart_rules;
pub mod size;
pub mod spec;
pub mod state;
pub mod status;
pub mod termination;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use stead_kinds::machine::{has_fence, roll_call};
use stead_kinds::pod::containers::is_sidecar;

use self::plan::{Plan, PlanContext};
use self::spec::post_start;
use self::state::{EVICTED, HookState, InFlight, Outcome, PodState, Run, VolumesDigest, Waiting};
use crate::action::{Action, Container, ContainerState, Exit, Hook, SandboxState, VolumeSource};
use crate::event::Event;
use crate::volume::csi::REPUBLISH_SECONDS;
use crate::{cgroup, container, image, probe_action, sandbox, volume};

/// Ended attempts that are kept per container beside the newest one, for `kubectl logs --previous`.
const ENDED_KEPT: usize = 1;

/// Plans the next actions for a pod.
pub fn plan_pod(pod: &PodState, context: &PlanContext, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    if pod.in_flight.contains(&InFlight::RemovePod) {
        return plan;
    }
    match (&pod.object, pod.spec()) {
        (Some(_), _) if pod.is_fenced || pod.shutdown_at.is_some() => termination::terminate(pod, now, &mut plan),
        (Some(object), Some(typed)) if !object.meta.is_deleting() => match (outcome(pod, typed, now), &typed.spec) {
            (None, Some(spec))
                if has_fence(object) && !pod.is_any_running() && roll_call(context.snapshot).is_some() =>
            {
                let message = Some(
                    "a server has started, so pods with a fence wait until each machine has answered or is fenced"
                        .into(),
                );
                let waiting = Waiting { reason: "RollCall".into(), message };
                plan.waiting.extend(spec.containers.iter().map(|one| (one.name.clone(), waiting.clone())));
            }
            (None, Some(spec)) => Running { pod, typed, spec, context, now }.plan(&mut plan),
            (Some(_), _) | (_, None) => termination::terminate(pod, now, &mut plan),
        },
        (Some(_), _) => termination::terminate(pod, now, &mut plan),
        (None, _) => termination::remove(pod, now, &mut plan),
    }
    plan
}

/// How the pod ended, or `None` while it goes on.
pub fn outcome(pod: &PodState, typed: &Pod, now: Timestamp) -> Option<Outcome> {
    let spec = typed.spec.as_ref()?;
    let status = typed.status.as_ref();
    let settled = |phase| {
        let (reason, message) = status.map(|s| (s.reason.clone(), s.message.clone())).unwrap_or_default();
        Some(Outcome { phase, reason, message })
    };
    match status.and_then(|s| s.phase.as_deref()) {
        Some("Succeeded") => return settled("Succeeded"),
        Some("Failed") => return settled("Failed"),
        _ => {}
    }
    if let Some(why) = &pod.rejected {
        let message = format!("Pod was rejected: {}", why.message);
        return Some(Outcome { phase: "Failed", reason: Some(why.reason.clone()), message: Some(message) });
    }
    if let Some(message) = pod.evicted.as_ref().map(|eviction| &eviction.message) {
        return Some(Outcome { phase: "Failed", reason: Some(EVICTED.into()), message: Some(message.clone()) });
    }
    if deadline(pod, typed).is_some_and(|at| now >= at) {
        let message = "Pod was active on the node longer than the specified deadline";
        return Some(Outcome {
            phase: "Failed",
            reason: Some("DeadlineExceeded".into()),
            message: Some(message.into()),
        });
    }
    let failed_init = spec.init_containers.iter().flatten().filter(|c| !is_sidecar(c)).any(|c| {
        let is_failed = exit_of(pod, &c.name).is_some_and(|exit| exit.code != 0 && !restarts_init(spec, c, exit));
        is_failed && !is_initialized(pod, spec)
    });
    if failed_init {
        return Some(Outcome { phase: "Failed", reason: None, message: None });
    }
    let ends: Option<Vec<&Exit>> = spec
        .containers
        .iter()
        .map(|c| exit_of(pod, &c.name).filter(|exit| !restarts(spec, c, exit) && !pod.in_flight.contains(&start_of(c))))
        .collect();
    let phase = if ends?.iter().all(|exit| exit.code == 0) { "Succeeded" } else { "Failed" };
    Some(Outcome { phase, reason: None, message: None })
}

/// When `activeDeadlineSeconds` ends the pod.
fn deadline(pod: &PodState, typed: &Pod) -> Option<Timestamp> {
    let seconds = typed.spec.as_ref()?.active_deadline_seconds?;
    let start = typed.status.as_ref().and_then(|s| s.start_time.as_ref()).map_or(pod.seen_at, |t| t.0);
    Some(start + SignedDuration::from_secs(seconds))
}

fn start_of(container: &core::Container) -> InFlight {
    InFlight::Start(container.name.clone())
}

/// How the newest attempt ended, in whatever sandbox it ran. `None` if all containers were restarted since.
fn exit_of<'a>(pod: &'a PodState, name: &str) -> Option<&'a Exit> {
    match &pod.newest(name).filter(|newest| !restart_rules::is_before_restart(pod, newest))?.state {
        ContainerState::Exited(exit) => Some(exit),
        ContainerState::Running { .. } => None,
    }
}

/// Whether main containers have started in this sandbox. Then init containers are not run again.
pub fn is_initialized(pod: &PodState, spec: &PodSpec) -> bool {
    spec.containers.iter().any(|c| pod.current(&c.name).is_some() || pod.in_flight.contains(&start_of(c)))
}

/// Whether a main container is restarted after this exit (SC-07 included).
fn restarts(spec: &PodSpec, container: &core::Container, exit: &Exit) -> bool {
    let policy = container.restart_policy.as_deref().or(spec.restart_policy.as_deref()).unwrap_or("Always");
    restart_rules::restarts(container, exit)
        || match policy {
            "Never" => false,
            "OnFailure" => exit.code != 0,
            _ => true,
        }
}

/// Whether a container has ended and will be restarted.
pub fn will_restart(pod: &PodState, typed: &Pod, name: &str) -> bool {
    let (Some(spec), Some(exit)) = (&typed.spec, exit_of(pod, name)) else { return false };
    let init = spec.init_containers.iter().flatten().find(|c| c.name == name);
    match (init, spec.containers.iter().find(|c| c.name == name)) {
        (Some(sidecar), _) if is_sidecar(sidecar) => true,
        (Some(init), _) => exit.code != 0 && restarts_init(spec, init, exit),
        (None, Some(main)) => restarts(spec, main, exit),
        (None, None) => false,
    }
}

/// Whether an init container is restarted after this failure: always, except with restart policy Never.
fn restarts_init(spec: &PodSpec, container: &core::Container, exit: &Exit) -> bool {
    let own = container.restart_policy.as_deref().or(spec.restart_policy.as_deref());
    own != Some("Never") || restarts(spec, container, exit)
}

/// A pod that has to run, and what its plan depends on.
struct Running<'a> {
    pod: &'a PodState,
    typed: &'a Pod,
    spec: &'a PodSpec,
    context: &'a PlanContext<'a>,
    now: Timestamp,
}

impl<'a> Running<'a> {
    fn plan(&self, plan: &mut Plan) {
        if let Some(at) = deadline(self.pod, self.typed) {
            plan.wake(at);
        }
        if self.context.is_name_taken {
            return;
        }
        if restart_rules::is_restarting_all(self.pod) {
            return restart_rules::kill_earlier_attempts(self.pod, self.now, plan);
        }
        let mut next = self.next_starts();
        // Ephemeral containers are for debugging, so they start whatever state the pod is in.
        next.extend(self.pod.ephemeral.iter().filter(|c| !self.pod.was_started(&c.name)));
        for container in &next {
            self.want_image(container, plan);
        }
        let is_mounted = self.sandbox_and_volumes(plan);
        if is_mounted {
            self.resize_pod(plan);
        }
        for container in next {
            self.start(container, is_mounted && self.has_room(), plan);
        }
        if is_mounted {
            self.maintain(plan);
        }
        self.collect_garbage(plan);
    }

    /// Creates the sandbox, then the volumes. Returns whether containers can start.
    fn sandbox_and_volumes(&self, plan: &mut Plan) -> bool {
        let pod = self.pod;
        let wanted = match volume::resolve(self.typed, self.context, self.now, &mut plan.tokens) {
            Ok(volumes) => Some(volumes),
            Err(volume::VolumeError::Pending) => None,
            Err(
                volume::VolumeError::Mount(problem)
                | volume::VolumeError::NodeAffinity(problem)
                | volume::VolumeError::NoDevice(problem),
            ) => {
                plan.mount_problem = Some(problem);
                None
            }
        };
        if let Some(at) = volume::refresh_at(self.typed, self.context, self.now) {
            plan.wake(at);
        }
        if !pod.is_sandbox_ready() {
            // The namespaces are gone, so containers that still run have to be killed first.
            if pod.is_any_running() {
                if !pod.in_flight.contains(&InFlight::StopSandbox) && !self.waits(pod.cleanup_retry.as_deref(), plan) {
                    plan.actions.push(Action::StopSandbox { pod: pod.pod.uid.clone() });
                }
                return false;
            }
            if wanted.is_some()
                && !sandbox::waits_for_address(pod, self.context)
                && !self.waits(pod.sandbox_retry.as_deref(), plan)
                && !pod.in_flight.contains(&InFlight::Sandbox)
            {
                self.ensure_sandbox(plan);
            }
            return false;
        }
        if let Some(volumes) = wanted {
            if volumes.iter().any(|one| matches!(&one.source, VolumeSource::Csi(csi) if csi.round.is_some())) {
                plan.wake(
                    self.now + SignedDuration::from_secs(REPUBLISH_SECONDS - self.now.as_second() % REPUBLISH_SECONDS),
                );
            }
            let is_new = pod.volumes_asked != Some(VolumesDigest::of(&volumes)) || pod.volumes_retry.is_some();
            if is_new && !self.waits(pod.volumes_retry.as_deref(), plan) && !pod.in_flight.contains(&InFlight::Volumes)
            {
                plan.actions.push(Action::EnsureVolumes { pod: pod.pod.uid.clone(), volumes });
            }
        }
        pod.volumes.as_ref().is_some_and(|mounted| mounted.awaiting_claims.is_empty())
    }

    fn waits(&self, retry: Option<&self::state::Retry>, plan: &mut Plan) -> bool {
        match retry {
            Some(retry) if self.now < retry.at => {
                plan.wake(retry.at);
                true
            }
            Some(_) | None => false,
        }
    }

    fn ensure_sandbox(&self, plan: &mut Plan) {
        let attempt = match &self.pod.sandbox {
            None => 0,
            Some(sandbox) => {
                if sandbox.state == SandboxState::NotReady && !self.pod.containers.is_empty() {
                    let message = "Pod sandbox changed, it will be killed and re-created.";
                    plan.events.push(Event::normal("SandboxChanged", message));
                }
                sandbox.attempt + 1
            }
        };
        let spec = sandbox::spec(self.pod, self.typed, self.spec, self.context, attempt);
        plan.actions.push(Action::EnsureSandbox(Box::new(spec)));
    }

    /// The containers to start next, in order.
    fn next_starts(&self) -> Vec<&'a core::Container> {
        let (pod, spec) = (self.pod, self.spec);
        let is_initialized = is_initialized(pod, spec);
        let mut next = Vec::new();
        for container in spec.init_containers.iter().flatten() {
            let is_passed = match pod.current(&container.name).map(|c| &c.state) {
                None if is_initialized && !is_sidecar(container) => true,
                None => {
                    next.push(container);
                    false
                }
                Some(ContainerState::Running { .. }) => is_sidecar(container) && self.has_started(container),
                Some(ContainerState::Exited(exit)) if !is_sidecar(container) && (exit.code == 0 || is_initialized) => {
                    true
                }
                Some(ContainerState::Exited(_)) => {
                    next.push(container);
                    false
                }
            };
            if !is_passed && !is_initialized {
                return next;
            }
        }
        for container in &spec.containers {
            let exit = exit_of(pod, &container.name);
            if !pod.is_running(&container.name) && exit.is_none_or(|exit| restarts(spec, container, exit)) {
                next.push(container);
            }
            if post_start(container).is_some() && !self.is_post_start_done(container) {
                break;
            }
        }
        next
    }

    fn is_post_start_done(&self, container: &core::Container) -> bool {
        let is_begun = self.pod.current(&container.name).is_some();
        let is_done = self.pod.runs.get(&container.name).is_some_and(|run| run.post_start == HookState::Done);
        is_begun && is_done || exit_of(self.pod, &container.name).is_some()
    }

    /// Whether a sidecar no longer blocks the next container: its postStart hook is done and its startup probe has
    /// succeeded.
    fn has_started(&self, container: &core::Container) -> bool {
        let hook_done = post_start(container).is_none() || self.is_post_start_done(container);
        hook_done && self.pod.runs.get(&container.name).is_some_and(|run| run.probes.has_started(container))
    }

    /// Looks up or pulls the images that a container needs to start (`imagePullPolicy`).
    fn want_image(&self, container: &core::Container, plan: &mut Plan) {
        let run = self.pod.runs.get(&container.name);
        if self.pod.in_flight.contains(&start_of(container))
            || run.and_then(|r| r.restart_at).is_some_and(|at| at > self.now)
        {
            return;
        }
        image::require(self.pod, container, self.context, self.now, plan);
    }

    /// Starts a container, or records why it is waiting.
    fn start(&self, container: &core::Container, is_mounted: bool, plan: &mut Plan) {
        let pod = self.pod;
        let Some(run) = pod.runs.get(&container.name) else { return };
        if pod.in_flight.contains(&start_of(container)) {
            return;
        }
        if let Some(at) = run.restart_at.filter(|at| self.now < *at) {
            plan.waiting.insert(container.name.clone(), crash_loop(pod, container, run.restarts));
            plan.wake(at);
            return;
        }
        let Some(image) = run.image_found().filter(|_| is_mounted) else { return };
        if let Some(retry) = run.start_retry.as_deref().filter(|retry| self.now < retry.at) {
            let failure = &retry.failure;
            let waiting = Waiting { reason: failure.reason.as_str().into(), message: Some(failure.message.clone()) };
            plan.waiting.insert(container.name.clone(), waiting);
            plan.wake(retry.at);
            return;
        }
        match container::spec(pod, self.typed, container, image, self.context) {
            Ok(spec) => plan.actions.push(Action::EnsureContainer(Box::new(spec))),
            Err(message) => {
                let waiting = Waiting { reason: "CreateContainerConfigError".into(), message: Some(message) };
                plan.waiting.insert(container.name.clone(), waiting);
            }
        }
    }

    /// Runs the hooks and probes of running containers, and resizes or restarts those that need it.
    fn maintain(&self, plan: &mut Plan) {
        for container in self.spec.init_containers.iter().flatten().chain(&self.spec.containers) {
            let Some(current) = self.pod.current(&container.name) else { continue };
            let ContainerState::Running { started_at } = &current.state else { continue };
            let Some(run) = self.pod.runs.get(&container.name) else { continue };
            if image_update::is_outdated(run, container) {
                self.want_image(container, plan);
            }
            if let Some(why) = self.restart_reason(container) {
                termination::restart(self.pod, self.spec, container, &why, self.now, plan);
                continue;
            }
            self.resize(container, current, run, plan);
            if let (Some(handler), HookState::NotRun) = (post_start(container), run.post_start) {
                let action = probe_action::hook_action(self.pod, container, handler);
                let (hook, timeout) = (Hook::PostStart, probe_action::HOOK_TIMEOUT);
                plan.actions.push(Action::RunHook { container: current.container.clone(), hook, action, timeout });
            }
            probe_action::plan_due_probes(self.pod, container, current, *started_at, self.now, plan);
        }
    }

    fn resize_pod(&self, plan: &mut Plan) {
        if let Some(size) = size::next(self.pod, self.spec)
            && !self.pod.in_flight.contains(&InFlight::ResizePod)
            && !self.waits(self.pod.size.retry.as_deref(), plan)
        {
            let resources = cgroup::pod_resources(&PodSpec { resources: Some(size), ..self.spec.clone() });
            plan.actions.push(Action::ResizePod { pod: self.pod.pod.uid.clone(), resources });
        }
    }

    /// Whether the pod's cgroup is large enough for the allocated resources of its containers.
    fn has_room(&self) -> bool {
        !self.pod.in_flight.contains(&InFlight::ResizePod) && size::raised(self.pod, self.spec).is_none()
    }

    /// Applies resources that were allocated since the container started.
    fn resize(&self, container: &core::Container, current: &Container, run: &Run, plan: &mut Plan) {
        let is_due = resize::is_due(self.pod, self.spec, container) && self.has_room();
        let is_busy = self.pod.in_flight.contains(&InFlight::Resize(container.name.clone()));
        if is_due && !is_busy && !self.waits(run.resize_retry.as_deref(), plan) {
            plan.actions.push(Action::ResizeContainer {
                container: current.container.clone(),
                resources: cgroup::resources(container.resources.as_ref(), self.spec),
            });
        }
    }

    /// Why a running container must be restarted: the message of the Killing Event.
    fn restart_reason(&self, container: &core::Container) -> Option<String> {
        let run = self.pod.runs.get(&container.name)?;
        let name = &container.name;
        if let Some(why) = &run.must_restart {
            return Some(why.clone());
        }
        if let Some(kind) = run.probes.failed(container) {
            return Some(format!("Container {name} failed {kind} probe, will be restarted"));
        }
        if resize::needs_restart(run, self.spec, container) && self.has_room() {
            return Some(format!("Container {name} resize requires restart"));
        }
        let is_due = image_update::is_outdated(run, container) && image_update::is_image_settled(run);
        is_due.then(|| format!("Container {name} definition changed, will be restarted"))
    }

    /// Removes ended attempts that are no longer kept.
    fn collect_garbage(&self, plan: &mut Plan) {
        let kept = if self.pod.reclaims_storage { 0 } else { ENDED_KEPT };
        for all in self.pod.containers.values() {
            for old in all.values().rev().skip(1 + kept) {
                let is_ended = matches!(old.state, ContainerState::Exited(_));
                if is_ended && !self.pod.in_flight.contains(&InFlight::Remove(old.container.clone())) {
                    plan.actions.push(Action::RemoveContainer { container: old.container.clone() });
                }
            }
        }
    }
}

fn crash_loop(pod: &PodState, container: &core::Container, restarts: u32) -> Waiting {
    let wait = go_duration(backoff::backoff(restarts, pod.backoff_max).as_secs());
    let message = format!("back-off {wait} restarting failed container={} pod={}", container.name, pod.full_name());
    Waiting { reason: "CrashLoopBackOff".into(), message: Some(message) }
}

/// Seconds as Go prints a duration: `10s`, `2m40s`, `5m0s`.
pub fn go_duration(seconds: i64) -> String {
    if seconds < 60 { format!("{seconds}s") } else { format!("{}m{}s", seconds / 60, seconds % 60) }
}
