//! Counts and times the actions of a node's agent, under the kubelet's names.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use stead_io::prometheus::{Labels, Page, Samples, labels};
use stead_node::action::{Action, Container, ContainerState, Observation, ProbeKind, ProbeResult};
use stead_store::Snapshot;

use super::background::Separate;
use super::volume_stats::Volumes;
use crate::metrics::Histogram;

const MOUNT: &str = "volume_mount";

#[derive(Default)]
pub struct Activity {
    counts: Mutex<Counts>,
    pub(super) volumes: Separate<Volumes>,
    pub(super) disks: Separate<super::disks::Disk>,
    pub(super) summary: super::summary::Memory,
}

/// Container, type and result.
type Probe = (String, &'static str, &'static str);

#[derive(Default)]
struct Counts {
    operations: BTreeMap<&'static str, Operation>,
    /// By the labels of their series.
    terminations: BTreeMap<Labels, u64>,
    /// By the pod's uid.
    probes: BTreeMap<String, BTreeMap<Probe, u64>>,
}

#[derive(Default)]
struct Operation {
    times: Histogram,
    count: u64,
    errors: u64,
}

impl Activity {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, action: Action, perform: impl FnOnce(Action) -> Observation) -> Observation {
        let (name, begun) = (operation_of(&action), Instant::now());
        let outcome = perform(action);
        let mut counts = self.counts();
        if let Some(operation) = name.map(|name| counts.operations.entry(name).or_default()) {
            operation.times.add(begun.elapsed());
            operation.count += 1;
            operation.errors += u64::from(matches!(outcome, Observation::Failed { .. }));
        }
        match &outcome {
            Observation::PodRemoved { pod } => drop(counts.probes.remove(pod)),
            Observation::Probed { container, kind, result, .. } if !matches!(result, ProbeResult::Unknown(_)) => {
                let kind = match kind {
                    ProbeKind::Startup => "Startup",
                    ProbeKind::Readiness => "Readiness",
                    ProbeKind::Liveness => "Liveness",
                };
                let result = match result {
                    ProbeResult::Success | ProbeResult::Warning(_) => "successful",
                    ProbeResult::Failure(_) => "failed",
                    _ => "unknown",
                };
                *counts
                    .probes
                    .entry(container.pod.clone())
                    .or_default()
                    .entry((container.name.clone(), kind, result))
                    .or_default() += 1;
            }
            _ => {}
        }
        outcome
    }

    pub fn count_exit(&self, snapshot: &Snapshot, node: &str, container: &Container) {
        let ContainerState::Exited(exit) = &container.state else { return };
        let key = &container.container;
        let pod = snapshot.indexed("pods", &format!("spec.nodeName={node}")).find(|pod| pod.meta.uid == key.pod);
        let Some(pod) = pod.map(|pod| pod.value()) else { return };
        let is_in = |list: &str| pod["spec"][list].as_array().into_iter().flatten().any(|one| one["name"] == *key.name);
        let kind = if is_in("containers") {
            "container"
        } else if is_in("initContainers") {
            "init_container"
        } else {
            "ephemeral_container"
        };
        let reason = match exit.code {
            _ if exit.is_lost => "ContainerStatusUnknown",
            _ if exit.oom_killed => "OOMKilled",
            0 => "Completed",
            _ => "Error",
        };
        let series = labels(&[("container_type", kind), ("exit_code", &exit.code.to_string()), ("reason", reason)]);
        *self.counts().terminations.entry(series).or_default() += 1;
    }

    pub(super) fn operations(&self) -> String {
        let (counts, mut samples, mut out) = (self.counts(), Samples::default(), Page::default());
        let name = "kubelet_runtime_operations_duration_seconds";
        out.histogram(name, "How long operations on images, sandboxes and containers take.");
        for (kind, operation) in counts.operations.iter().filter(|(kind, _)| **kind != MOUNT) {
            let labels = labels(&[("operation_type", kind)]);
            operation.times.write(&mut out, &labels);
            samples.add("kubelet_runtime_operations_total", &labels, operation.count);
            samples.add("kubelet_runtime_operations_errors_total", &labels, operation.errors);
        }
        for (labels, count) in &counts.terminations {
            samples.add("kubelet_terminated_containers_total", labels, count);
        }
        if let Some(mounts) = counts.operations.get(MOUNT) {
            let (name, labels) = ("storage_operation_duration_seconds", labels(&[("operation_name", MOUNT)]));
            out.histogram(name, "How long it takes to set up all volumes of a pod.");
            mounts.times.write(&mut out, &labels);
            samples.add("storage_operation_errors_total", &labels, mounts.errors);
        }
        out.into_text() + &samples.into_text()
    }

    pub(super) fn probes(&self, snapshot: &Snapshot, node: &str) -> String {
        let (counts, mut samples) = (self.counts(), Samples::default());
        for pod in snapshot.indexed("pods", &format!("spec.nodeName={node}")) {
            let of_pod =
                labels(&[("namespace", &pod.key.namespace), ("pod", &pod.key.name), ("pod_uid", &pod.meta.uid)]);
            for ((container, kind, result), count) in counts.probes.get(&pod.meta.uid).into_iter().flatten() {
                samples.add(
                    "prober_probe_total",
                    &labels(&[("container", container)]).and(&of_pod).with(&[("probe_type", kind), ("result", result)]),
                    count,
                );
            }
        }
        samples.into_text()
    }
}

fn operation_of(action: &Action) -> Option<&'static str> {
    Some(match action {
        Action::FindImage { .. } => "image_status",
        Action::PullImage { .. } => "pull_image",
        Action::RemoveImage { .. } => "remove_image",
        Action::EnsureSandbox(_) => "run_podsandbox",
        Action::StopSandbox { .. } => "stop_podsandbox",
        Action::RemovePod { .. } => "remove_podsandbox",
        Action::EnsureContainer(_) => "start_container",
        Action::StopContainer { .. } => "stop_container",
        Action::ResizeContainer { .. } => "update_container",
        Action::RemoveContainer { .. } => "remove_container",
        Action::EnsureVolumes { .. } => MOUNT,
        _ => return None,
    })
}
