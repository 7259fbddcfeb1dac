//! Applies the machine's observations to the pods' states and records the Events that follow from them.
//!
//! Guarantees: an observation concerns one attempt of a container, so a late one about an earlier attempt does not
//! touch the newest. A failed action is retried, never dropped, unless its pod or container is gone.

use std::sync::Arc;

use jiff::Timestamp;

use crate::action::{
    Action, Container, ContainerRef, ContainerState, Failure, Hook, Image, Observation, ProbeKind, ProbeResult, Reason,
    Resources, Sandbox, SandboxState,
};
use crate::agent::{NodeAgent, image_id};
use crate::cgroup;
use crate::event::Event;
use crate::image;
use crate::pod::image_update;
use crate::pod::state::{BACKOFF_FIRST, BACKOFF_MAX, HookState, ImageWait, InFlight, PodState, Retry, Run};

impl NodeAgent {
    pub(crate) fn observed(&mut self, now: Timestamp, observation: Observation) {
        match observation {
            Observation::Image { image, found } => self.image_answered(now, &image, found.map(Arc::new)),
            Observation::PullProgress { .. } | Observation::ImageRemoved { .. } => {}
            Observation::Sandbox(sandbox) => self.sandbox_made(now, sandbox),
            Observation::Volumes { pod, empty } => {
                self.report_first_mounts(&pod, &empty);
                self.report_expansion(now, &pod, None);
                self.with_pod(&pod, mounted);
            }
            Observation::Csi(state) => self.csi_changed(now, state),
            Observation::Devices(counts) => self.devices_changed(counts),
            Observation::SandboxStopped { pod } => self.with_pod(&pod, stopped),
            Observation::PodRemoved { pod } => self.pod_removed(&pod),
            Observation::Container(container) => self.container_answered(now, container),
            Observation::Exited(container) => self.container_ended(now, container),
            Observation::FilesSeen(claims) => self.first_files_seen(&claims),
            Observation::FilesGone { container, claims } => self.files_are_gone(now, &container, &claims),
            Observation::Warning { container, reason, message } => {
                self.record_pod_event(&container.pod, &Event::warning(reason, message).of(&container.name), now);
            }
            Observation::Formatted { pod, message } => {
                self.record_pod_event(&pod, &Event::normal("Formatted", message), now);
            }
            Observation::PodResized { pod } => self.with_pod(&pod, |state| {
                state.in_flight.remove(&InFlight::ResizePod);
                if let Some(asked) = state.size.asked.take() {
                    (state.size.actuated, state.size.retry) = (*asked, None);
                }
            }),
            Observation::Resized { container, resources } => self.resized(&container, &resources),
            Observation::ContainerRemoved { container } => self.container_removed(&container),
            Observation::Probed { container, kind, result, at } => self.probed(now, &container, kind, &result, at),
            Observation::HookDone { container, hook, result, .. } => self.hook_done(now, &container, hook, result),
            Observation::Disk(room) => {
                self.disk_seen(now, &room);
                self.volume_disks.are_real |= room.directories.is_some();
                self.directories_listed(now, room.directories);
            }
            Observation::Copies(outcome) => self.copy_task_done(now, outcome),
            Observation::Memory(stats) => self.memory_seen(now, stats),
            Observation::VolumeDisks { disks, named } => {
                self.volume_disks_seen(now, &disks);
                self.named_disks_seen(now, &named);
            }
            Observation::DirectoryFound { path } => self.directory_sought(now, &path, Ok(())),
            Observation::PodsOnDisk(found) => self.evict_for_disk(now, &found),
            Observation::PodEmptied { pod } => self.with_pod(&pod, |state| {
                state.in_flight.remove(&InFlight::EmptyPod);
                state.is_emptied = true;
            }),
            Observation::NfsDirectoryChanged { volume, change } => {
                self.nfs_directory_changed(now, &volume, change, Ok(()))
            }
            Observation::DirectoryDeleted { path } => self.directory_deleted(&path),
            Observation::DirectoryCopied { path, copied } => self.directory_copied(now, &path, &copied),
            Observation::Stalled { action, message } => self.stalled(now, &action, message),
            Observation::Failed { action, failure, at: _ } => self.failed(now, *action, failure),
        }
    }

    /// Records the Event of the action's failure. The action stays under way, so no other overtakes it.
    fn stalled(&mut self, now: Timestamp, action: &Action, message: String) {
        let (pod, reason) = match action {
            Action::EnsureSandbox(spec) => (&spec.pod.uid, "FailedCreatePodSandBox"),
            Action::EnsureVolumes { pod, .. } => (pod, "FailedMount"),
            Action::EnsureContainer(spec) => (&spec.container.pod, "Failed"),
            Action::StopSandbox { pod } | Action::RemovePod { pod } => (pod, "FailedKillPod"),
            Action::CopyDirectory { to: path, .. } => {
                let Some(key) = self.volume_at(path) else { return };
                return self.record_copy(now, &key, &Event::warning("ProvisioningFailed", message));
            }
            Action::DeleteDirectory { path, .. } => {
                let Some(key) = self.volume_at(path) else { return };
                return self.record_failed_deletion(now, &key, message);
            }
            _ => return,
        };
        self.record_pod_event(pod, &Event::warning(reason, message), now);
    }

    fn with_pod(&mut self, uid: &str, change: impl FnOnce(&mut PodState)) {
        if let Some(state) = self.pods.get_mut(uid) {
            change(state);
            self.dirty.insert(uid.to_owned());
        }
    }

    fn sandbox_made(&mut self, now: Timestamp, sandbox: Sandbox) {
        let uid = sandbox.pod.uid.clone();
        for cut in &sandbox.resolver_cut {
            self.record_pod_event(&uid, &Event::warning("DNSConfigForming", cut.clone()), now);
        }
        self.with_pod(&uid, |state| {
            state.in_flight.remove(&InFlight::Sandbox);
            state.sandbox = Some(sandbox);
            state.sandbox_retry = None;
            state.volumes = None;
            state.volumes_asked = None;
            state.is_torn_down = false;
            // The containers ended with the earlier sandbox, not by themselves: a reboot causes no back-off.
            for (_, run) in state.runs.iter_mut() {
                run.restarts = 0;
                run.restart_at = None;
            }
        });
    }

    fn pod_removed(&mut self, uid: &str) {
        let Some(state) = self.pods.get_mut(uid) else { return };
        state.in_flight.remove(&InFlight::RemovePod);
        state.sandbox = None;
        state.containers.clear();
        if state.object.is_none() {
            self.forget(uid);
        } else {
            self.dirty.insert(uid.to_owned());
        }
    }

    /// Handles the answer to an action about a container.
    fn container_answered(&mut self, now: Timestamp, container: Container) {
        let reference = container.container.clone();
        let Some(state) = self.state_by_container(&reference) else { return };
        // An attempt's exit may arrive before the answer to its stop, and the next attempt is starting by then.
        let was_start = state.run(&reference.name).requested_attempt == reference.attempt
            && state.in_flight.remove(&InFlight::Start(reference.name.clone()));
        if was_start {
            let run = state.run(&reference.name);
            (run.failed_start, run.is_replaced) = (None, false);
        } else if matches!(container.state, ContainerState::Running { .. }) {
            // The container survived its stop, so it is stopped again.
            state.run(&reference.name).stop = None;
        }
        let is_ended = matches!(container.state, ContainerState::Exited(_));
        let unstarted = match &container.state {
            ContainerState::Exited(exit) if exit.started_at.is_none() && !exit.is_lost => Some(exit.message.clone()),
            _ => None,
        };
        state.put(container, now);
        if was_start {
            self.record_pod_event(
                &reference.pod,
                &Event::normal("Created", "Container created").of(&reference.name),
                now,
            );
            let event = match unstarted {
                Some(why) => Event::warning("Failed", format!("Error: {why}")),
                None => Event::normal("Started", "Container started"),
            };
            self.record_pod_event(&reference.pod, &event.of(&reference.name), now);
        }
        if is_ended {
            self.record_backoff(now, &reference);
        }
    }

    fn container_ended(&mut self, now: Timestamp, container: Container) {
        let reference = container.container.clone();
        let Some(state) = self.state_by_container(&reference) else { return };
        state.put(container, now);
        self.record_backoff(now, &reference);
        // A short job ends before the next regular look.
        self.look_for_first_files(Some(&reference.pod));
    }

    /// Records the BackOff Event of a container that ended and has to wait before it restarts.
    fn record_backoff(&mut self, now: Timestamp, container: &ContainerRef) {
        let Some(state) = self.pods.get(&container.pod) else { return };
        let (Some(typed), name) = (state.spec(), &container.name) else { return };
        let waits = state.runs.get(name).and_then(|r| r.restart_at).is_some_and(|at| at > now);
        let is_newest = state.newest(name).is_some_and(|n| n.container.attempt == container.attempt);
        let is_wanted = crate::pod::will_restart(state, typed, name);
        let goes_on = state.object.as_ref().is_some_and(|o| !o.meta.is_deleting());
        if !(waits && is_newest && goes_on && is_wanted) || crate::pod::outcome(state, typed, now).is_some() {
            return;
        }
        let text = format!("Back-off restarting failed container {name} in pod {}", state.full_name());
        self.record_pod_event(&container.pod, &Event::warning("BackOff", text).of(name), now);
    }

    fn container_removed(&mut self, container: &ContainerRef) {
        let Some(state) = self.state_by_container(container) else { return };
        state.in_flight.remove(&InFlight::Remove(container.clone()));
        if let Some(all) = state.containers.get_mut(&container.name) {
            all.remove(&container.attempt);
        }
    }

    /// Handles a resize that took effect. Another one may have been allocated since.
    fn resized(&mut self, container: &ContainerRef, resources: &Resources) {
        let Some(state) = self.state_by_container(container) else { return };
        state.in_flight.remove(&InFlight::Resize(container.name.clone()));
        let allocated = state.container_spec(&container.name).and_then(|c| c.resources.clone());
        let Some(spec) = state.spec().and_then(|pod| pod.spec.as_ref()) else { return };
        let is_up_to_date = cgroup::resources(allocated.as_ref(), spec) == *resources;
        let actuated = crate::pod::resize::Actuated::of(allocated.as_ref(), Some(spec));
        let Some(run) = self.newest_run(container) else { return };
        run.resize_retry = None;
        if is_up_to_date {
            run.actuated = Some(actuated);
        }
    }

    /// The run of a container, if the attempt is still its newest.
    fn newest_run(&mut self, container: &ContainerRef) -> Option<&mut Run> {
        let state = self.state_by_container(container)?;
        let is_newest = state.newest(&container.name).is_some_and(|n| n.container.attempt == container.attempt);
        if is_newest { Some(state.run(&container.name)) } else { None }
    }

    fn probed(
        &mut self,
        now: Timestamp,
        container: &ContainerRef,
        kind: ProbeKind,
        result: &ProbeResult,
        at: Timestamp,
    ) {
        let Some(spec) = self.pods.get(&container.pod).and_then(|s| s.container_spec(&container.name)).cloned() else {
            return;
        };
        let Some(run) = self.newest_run(container) else { return };
        if let Some(event) = run.probes.answered(&spec, kind, result, at.min(now)) {
            self.record_pod_event(&container.pod, &event, now);
        }
    }

    fn hook_done(
        &mut self,
        now: Timestamp,
        container: &ContainerRef,
        hook: Hook,
        result: Result<Option<String>, String>,
    ) {
        let failed = match (hook, self.newest_run(container)) {
            (Hook::Requested, _) => {
                if let Some(hook) = self.state_by_container(container).and_then(|state| state.requested_hook.as_mut()) {
                    hook.finish(result.err(), now);
                }
                return;
            }
            (_, None) => return,
            (Hook::PostStart, Some(run)) => {
                run.post_start = HookState::Done;
                if result.is_err() {
                    run.must_restart = Some("FailedPostStartHook".into());
                }
                Event::warning("FailedPostStartHook", "PostStartHook failed")
            }
            (Hook::PreStop, Some(run)) => {
                run.pre_stop = HookState::Done;
                Event::warning("FailedPreStopHook", "PreStopHook failed")
            }
        };
        match result {
            Ok(None) => {}
            Ok(Some(fallback)) => {
                self.record_pod_event(&container.pod, &Event::warning("LifecycleHTTPFallback", fallback), now)
            }
            Err(_) => self.record_pod_event(&container.pod, &failed.of(&container.name), now),
        }
    }

    /// Handles the result of a look-up or a pull.
    fn image_answered(&mut self, now: Timestamp, name: &str, found: Option<Arc<Image>>) {
        let Some(op) = self.images.remove(name) else { return };
        self.dirty.extend(op.others);
        if let Some(image) = &found {
            self.image_ids.insert(image.id.clone(), image_id(image));
        }
        for (uid, container) in op.waiters {
            let Some(state) = self.pods.get_mut(&uid) else { continue };
            self.dirty.insert(uid.clone());
            let policy = image::policy_for(state, &container);
            if image_update::is_for_another_image(state, &container, name) {
                // The pod's spec names another image by now.
                continue;
            }
            let is_open = |image: &Arc<Image>| {
                let (pod, snapshot) = (state.spec(), self.snapshot.as_ref());
                op.is_pull
                    || pod.zip(snapshot).is_some_and(|(pod, snapshot)| image::may_use(pod, name, image, snapshot))
            };
            // A pod without access to the image has to pull it, as if it were not here.
            let usable = found.as_ref().filter(|image| is_open(image));
            let run = state.run(&container);
            let event = match usable {
                Some(image) => {
                    run.image = ImageWait::Found(Arc::clone(image));
                    run.image_retry = None;
                    state.image_ids.insert(image.id.clone(), image_id(image));
                    Some(Event::normal("Pulled", pulled(name, image, op.is_pull.then_some(op.since), now)))
                }
                None if policy == "Never" => {
                    let text = format!("Container image \"{name}\" is not present with pull policy of Never");
                    let failure = Failure { reason: Reason::ErrImageNeverPull, message: text.clone() };
                    fail_image(run, failure, now);
                    Some(Event::warning("ErrImageNeverPull", text))
                }
                None => {
                    run.image = ImageWait::Missing;
                    None
                }
            };
            if let Some(event) = event {
                self.record_pod_event(&uid, &event.of(&container), now);
            }
        }
    }

    fn image_failed(&mut self, now: Timestamp, name: &str, failure: &Failure) {
        let Some(op) = self.images.remove(name) else { return };
        self.dirty.extend(op.others);
        for (uid, container) in op.waiters {
            let Some(state) = self.pods.get_mut(&uid) else { continue };
            self.dirty.insert(uid.clone());
            if image_update::is_for_another_image(state, &container, name) {
                continue;
            }
            let is_first = state.run(&container).image_retry.is_none();
            fail_image(state.run(&container), failure.clone(), now);
            let reason = failure.reason.as_str();
            let failed = format!("Failed to pull image \"{name}\": {}", failure.message);
            for event in [Event::warning("Failed", failed), Event::warning("Failed", format!("Error: {reason}"))] {
                self.record_pod_event(&uid, &event.of(&container), now);
            }
            if is_first || op.is_pull {
                let text = format!("Back-off pulling image \"{name}\"");
                self.record_pod_event(&uid, &Event::normal("BackOff", text).of(&container), now);
                self.record_pod_event(&uid, &Event::warning("Failed", "Error: ImagePullBackOff").of(&container), now);
            }
        }
    }

    /// Handles an action that failed.
    fn failed(&mut self, now: Timestamp, action: Action, failure: Failure) {
        match action {
            Action::FindImage { image } | Action::PullImage { image, .. } => self.image_failed(now, &image, &failure),
            Action::RemoveImage { .. } => self.image_not_removed(now, &failure),
            Action::LookAtDisk => self.disk.lost(now),
            Action::LookAtVolumeDisks { .. } => self.volume_disks.poll.answered(now),
            Action::LookAtMemory { .. } => self.memory.poll.answered(now),
            // They are measured again with the next look at the disk.
            Action::MeasurePods { .. } | Action::LookForFiles { .. } => {}
            Action::EmptyPod { pod } => self.with_pod(&pod, |state| {
                state.in_flight.remove(&InFlight::EmptyPod);
                state.cleanup_retry = Some(Retry::of_machine(state.cleanup_retry.as_deref(), failure, now));
            }),
            Action::EnsureSandbox(spec) => {
                let text = failure.message.clone();
                self.with_pod(&spec.pod.uid, |state| {
                    state.in_flight.remove(&InFlight::Sandbox);
                    state.sandbox_retry = Some(Retry::of_machine(state.sandbox_retry.as_deref(), failure, now));
                });
                self.record_pod_event(&spec.pod.uid, &Event::warning("FailedCreatePodSandBox", text), now);
            }
            // The pod runs with the old size, as with the kubelet.
            Action::EnsureVolumes { pod, .. } if failure.reason == Reason::VolumeResizeInUse => {
                self.record_pod_event(&pod, &Event::warning(failure.reason.as_str(), failure.message), now);
                self.report_first_mounts(&pod, &[]);
                self.with_pod(&pod, mounted);
            }
            Action::EnsureVolumes { pod, volumes } => {
                self.identities.mount_failed(&volumes);
                self.report_expansion(now, &pod, Some(&failure));
                let text = failure.message.clone();
                self.with_pod(&pod, |state| {
                    state.in_flight.remove(&InFlight::Volumes);
                    lose_sandbox(state, &failure);
                    state.volumes_retry = Some(Retry::of_machine(state.volumes_retry.as_deref(), failure, now));
                });
                self.record_pod_event(&pod, &Event::warning("FailedMount", text), now);
            }
            Action::StopSandbox { pod } if failure.reason == Reason::NotFound => self.with_pod(&pod, stopped),
            Action::RemovePod { pod } if failure.reason == Reason::NotFound => self.pod_removed(&pod),
            Action::StopSandbox { pod } | Action::RemovePod { pod } => {
                let text = failure.message.clone();
                self.with_pod(&pod, |state| {
                    state.in_flight.remove(&InFlight::StopSandbox);
                    state.in_flight.remove(&InFlight::RemovePod);
                    state.cleanup_retry = Some(Retry::of_machine(state.cleanup_retry.as_deref(), failure, now));
                });
                self.record_pod_event(&pod, &Event::warning("FailedKillPod", text), now);
            }
            Action::EnsureContainer(spec) => self.start_failed(now, &spec.container, failure),
            Action::StopContainer { container, .. } => self.stop_failed(now, &container, failure),
            Action::RemoveContainer { container } => self.container_removed(&container),
            Action::ResizePod { pod, .. } => self.with_pod(&pod, |state| {
                state.in_flight.remove(&InFlight::ResizePod);
                state.size.retry = Some(Retry::of_machine(state.size.retry.as_deref(), failure, now));
            }),
            Action::ResizeContainer { container, .. } => {
                if let Some(state) = self.state_by_container(&container) {
                    state.in_flight.remove(&InFlight::Resize(container.name.clone()));
                    let run = state.run(&container.name);
                    run.resize_retry = Some(Retry::of_machine(run.resize_retry.as_deref(), failure, now));
                }
            }
            Action::Probe { container, kind, .. } => {
                let spec = self.pods.get(&container.pod).and_then(|s| s.container_spec(&container.name)).cloned();
                if let (Some(spec), Some(run)) = (spec, self.newest_run(&container)) {
                    run.probes.lost(&spec, kind, now);
                }
            }
            Action::RunHook { container, hook, .. } => self.hook_done(now, &container, hook, Err(failure.message)),
            Action::ChangeNfsDirectory { volume, change, .. } => {
                self.nfs_directory_changed(now, &volume, change, Err(failure))
            }
            Action::DeleteDirectory { path, .. } => self.directory_not_deleted(now, &path, failure),
            Action::Copies(task) => self.copy_task_failed(now, *task, failure),
            Action::FindDirectory { path } => self.directory_sought(now, &path, Err(failure.message)),
            Action::CopyDirectory { to, .. } => self.directory_not_copied(now, &to, failure),
        }
    }

    fn start_failed(&mut self, now: Timestamp, container: &ContainerRef, failure: Failure) {
        let text = format!("Error: {}", failure.message);
        let Some(state) = self.state_by_container(container) else { return };
        lose_sandbox(state, &failure);
        self.put_off_start(container, |earlier| Retry::after(earlier, failure, now, BACKOFF_FIRST, BACKOFF_MAX));
        self.record_pod_event(&container.pod, &Event::warning("Failed", text).of(&container.name), now);
    }

    /// `retry` gets the last failure of this container's start.
    pub(crate) fn put_off_start(&mut self, container: &ContainerRef, retry: impl FnOnce(Option<&Retry>) -> Box<Retry>) {
        let Some(state) = self.state_by_container(container) else { return };
        state.in_flight.remove(&InFlight::Start(container.name.clone()));
        image::volume::forget(state, &container.name);
        let run = state.run(&container.name);
        (run.image, run.is_replaced) = (ImageWait::Unasked, false);
        run.failed_start = Some(retry(run.failed_start.as_deref()));
        run.start_retry = run.failed_start.clone();
    }

    fn stop_failed(&mut self, now: Timestamp, container: &ContainerRef, failure: Failure) {
        let is_gone = failure.reason == Reason::NotFound;
        let Some(state) = self.state_by_container(container) else { return };
        if is_gone {
            if let Some(all) = state.containers.get_mut(&container.name) {
                all.remove(&container.attempt);
            }
            return;
        }
        let retry = Retry::of_machine(None, failure, now);
        if let Some(stop) = &mut state.run(&container.name).stop {
            stop.retry_at = Some(retry.at);
        }
    }
}

/// The sandbox is stopped: its namespaces and mounts are gone.
fn mounted(state: &mut PodState) {
    state.in_flight.remove(&InFlight::Volumes);
    state.volumes = state.volumes_asked.clone();
    state.volumes_retry = None;
}

fn stopped(state: &mut PodState) {
    state.in_flight.remove(&InFlight::StopSandbox);
    state.cleanup_retry = None;
    state.sandbox_retry = None;
    state.is_torn_down = true;
    state.volumes = None;
    state.volumes_asked = None;
    if let Some(sandbox) = &mut state.sandbox {
        sandbox.state = SandboxState::NotReady;
    }
}

/// Marks the sandbox for re-creation if the machine does not have the pod.
fn lose_sandbox(state: &mut PodState, failure: &Failure) {
    if let (Reason::NotFound, Some(sandbox)) = (failure.reason, &mut state.sandbox) {
        sandbox.state = SandboxState::NotReady;
        state.volumes = None;
        state.volumes_asked = None;
    }
}

fn fail_image(run: &mut Run, failure: Failure, now: Timestamp) {
    (run.image, run.is_replaced) = (ImageWait::Unasked, false);
    run.image_retry = Some(Retry::after(run.image_retry.as_deref(), failure, now, BACKOFF_FIRST, BACKOFF_MAX));
}

fn pulled(name: &str, image: &Image, since: Option<Timestamp>, now: Timestamp) -> String {
    match since {
        Some(since) => {
            let took = format!("{:.3}s", now.duration_since(since).as_secs_f64());
            let size = image.size_bytes;
            format!(
                "Successfully pulled image \"{name}\" in {took} ({took} including waiting). Image size: {size} bytes."
            )
        }
        None => format!("Container image \"{name}\" already present on machine and can be accessed by the pod"),
    }
}
