//! Stops the workloads of the source, proves that they stayed stopped, and starts them again.

use anyhow::{Result, bail, ensure};
use stead_api::LabelSelector;
use stead_control::names::STATEFUL_SET;
use stead_planner::selection;
use stead_planner::selection::Objects;

use super::helper::READER;
use super::kubectl::{Kubectl, wait};
use super::plan::Plan;
use super::workloads::{Switch, is_workload};
use super::{HELPER, managers, shown, workloads};
use crate::tell;
use crate::terminal::progress;

const RESTARTED: &str = "was started or changed during the copy; pause its operator or autoscaler, and retry";

pub fn workloads_of(cluster: &Kubectl) -> Result<Objects> {
    cluster.list(|resource| is_workload(resource.name))
}

/// Returns the workloads as they are when no pod is left. StatefulSets stop last, after their clients and after an
/// operator in the same namespace.
pub fn stop(source: &Kubectl, plan: &Plan, timeout: u32) -> Result<Objects> {
    let mut now = workloads_of(source)?;
    for with_sets in [false, true] {
        let is_due = |kind: &str| with_sets || kind != STATEFUL_SET;
        for (key, workload) in now.iter().filter(|(key, _)| is_due(key.kind) && plan.objects.contains_key(*key)) {
            if let Some(switch) = Switch::of(key.kind).filter(|switch| !switch.is_off(workload)) {
                let policy = &workload["spec"]["persistentVolumeClaimRetentionPolicy"];
                ensure!(policy["whenScaled"] != "Delete", "stopping {} would delete its claims", shown(key));
                source.patch(key, &switch.stop(workload))?;
                tell!("{} stopped at the source", shown(key));
            }
        }
        progress::during("waiting for pods to end", |_| {
            wait(timeout, || {
                now = workloads_of(source)?;
                require_off(plan, &now, is_due)?;
                let running = workloads::live_pods(&now).find(|(_, pod)| {
                    let is_ending =
                        plan.ends(&now, pod) && workloads::controllers(&now, pod).iter().all(|key| is_due(key.kind));
                    is_ending || with_sets && plan.has_claim_of(pod)
                });
                Ok(running.map(|(key, _)| format!("{} still runs at the source", shown(key))))
            })
        })?;
    }
    Ok(now)
}

fn require_off(plan: &Plan, now: &Objects, is_due: impl Fn(&str) -> bool) -> Result<()> {
    for (key, workload) in now.iter().filter(|(key, _)| is_due(key.kind) && plan.objects.contains_key(*key)) {
        ensure!(Switch::of(key.kind).is_none_or(|switch| switch.is_off(workload)), "{} {RESTARTED}", shown(key));
    }
    Ok(())
}

/// The generation also shows a workload that was started and stopped again.
pub fn require_still_stopped(plan: &Plan, stopped: &Objects, now: &Objects) -> Result<()> {
    require_off(plan, now, |_| true)?;
    for key in plan.objects.keys().filter(|key| Switch::of(key.kind).is_some()) {
        let generation = |all: &Objects| all.get(key).map(|workload| workload["metadata"]["generation"].clone());
        ensure!(generation(stopped) == generation(now), "{} {RESTARTED}", shown(key));
    }
    if let Some((key, _)) = workloads::live_pods(now).find(|(_, pod)| plan.has_claim_of(pod)) {
        bail!("{} {RESTARTED}", shown(key));
    }
    Ok(())
}

pub fn start(source: &Kubectl, labels: &LabelSelector, timeout: u32) -> Result<()> {
    let all = source.list(|resource| resource.is_namespaced)?;
    let mut count = 0;
    for (key, workload) in selection::select(&all, &source.namespace, labels).chosen {
        if let Some(patch) = Switch::of(key.kind).and_then(|switch| switch.start(&workload)) {
            source.patch(&key, &patch)?;
            source.patch(&key, &managers::hand_over(&workload))?;
            tell!("{} started", shown(&key));
            count += 1;
        }
    }
    if count == 0 {
        tell!("no workload in namespace {} was stopped by a copy", source.namespace);
    } else {
        tell!("if the copy was finished, these workloads run at the target too: stop them there");
    }
    // The helper of a killed command would keep a claim from its pod.
    source.run(&["delete", "pods", &format!("-l={HELPER}={READER}"), &format!("--timeout={timeout}s")]).map(drop)
}
