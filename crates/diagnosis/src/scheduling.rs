//! Why a pod has no node, in plain words.

use stead_api::Object;
use stead_control::facts::state::SCHEDULER;
use stead_control::names::{CLAIM, NODE};
use stead_json::Value;

use crate::{Advice, Cluster, advice, condition, containers, labels, pods, storage, text};

/// Words of the scheduler, their meaning, and the next step. A reason of the pod's own comes before one that keeps all
/// pods off a node.
const REASONS: [(&str, &str, &str); 13] = [
    (
        "ReadWriteOncePod",
        "waits for its volume: another pod uses the claim, whose access mode is ReadWriteOncePod",
        "stop that pod, or give each pod a claim of its own",
    ),
    (
        "volume node affinity",
        "waits for its volume, whose node takes no pod",
        "uncordon or start that node, or use `stead volume move` if the pod may run elsewhere or has volumes on several nodes",
    ),
    (
        "available persistent volumes",
        "waits for its volume: no free PersistentVolume fits its claim",
        "create one with that class, size and access mode",
    ),
    (
        "free storage",
        "waits for its volume: no node has room for it",
        "lower the claim's size, delete other claims, or add a disk",
    ),
    (
        "disk of the storage class",
        "waits for its volume: no node that fits has the disk that its class names",
        "run `stead disk add` on a machine, or correct the class's parameter disk",
    ),
    ("free ports", "fits on no node: another pod has its hostPort", "use a Service instead of hostPort"),
    (
        "anti-affinity",
        "fits on no node: its anti-affinity needs more nodes",
        "add one with `stead node add`, or make the rule preferred",
    ),
    ("pod affinity", "fits on no node: none has the pods that its affinity names", "start those, or correct the rule"),
    (
        "topology spread",
        "fits on no node: its spread constraint cannot be met",
        "label or add nodes, or use ScheduleAnyway",
    ),
    ("Too many pods", "fits on no node: they all have as many pods as they may", "add one with `stead node add`"),
    ("were unschedulable", "fits on no node: the nodes that could take it are cordoned", "run `kubectl uncordon NODE`"),
    (
        "disk-pressure",
        "fits on no node: their disks are nearly full",
        "free disk space, or lower `stead up --eviction-hard`",
    ),
    ("memory-pressure", "fits on no node: they are short of memory", "free memory, or add a machine"),
];

pub fn unscheduled(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    let (spec, namespace) = (&value["spec"], &*pod.key.namespace);
    let Some(refusal) = condition(value, "PodScheduled", "False") else {
        let scheduler =
            Some(text(&spec["schedulerName"])).filter(|name| *name != SCHEDULER && !cluster.is_new(value))?;
        return advice!("waits for the scheduler {scheduler}", "start that, or remove schedulerName");
    };
    let why =
        text(&refusal["message"]).split(" preemption:").next().filter(|_| refusal["reason"] != "SchedulingGated")?;
    for name in pods::claim_names(pod) {
        match cluster.beside(pod, CLAIM, &name).map(|claim| storage::unbound(cluster, claim, &claim.value())) {
            Some(Some(Advice { what, next, .. })) => {
                return advice!("waits for its volume: claim {name} {what}", "{next}");
            }
            None if !cluster.is_new(value) => {
                if let Some(volume) = storage::last_retained_volume(cluster, namespace, &name) {
                    return advice!(
                        "waits for its volume: claim {name} does not exist",
                        "`stead volume adopt {volume}` creates it with its retained volume; any other claim starts empty"
                    );
                }
                return advice!(
                    "waits for its volume: claim {name} does not exist",
                    "create it in namespace {namespace}, or correct claimName"
                );
            }
            _ => {}
        }
    }
    if let Some(resource) = why.split("Insufficient ").nth(1).and_then(|rest| rest.split([',', ' ']).next()) {
        let resource = resource.trim_end_matches('.');
        let offers = |node: &Object| !matches!(text(&node.value()["status"]["allocatable"][resource]), "" | "0");
        if !cluster.snapshot.list(NODE, "").any(|node| offers(node)) {
            let next = if resource.contains('/') {
                "start the device plugin that provides it and check that its devices are healthy, or correct the name"
            } else {
                "set it up on a machine, or remove the request"
            };
            return advice!("fits on no node: none offers the resource {resource}", "{next}");
        }
        let amounts = containers::specs(value)
            .filter_map(|one| one["resources"]["requests"][resource].as_str())
            .collect::<Vec<_>>()
            .join(" + ");
        let next = match amounts.parse::<u32>() {
            Ok(cores @ 100..) if resource == "cpu" => format!("that means whole cores; write {cores}m for thousandths"),
            _ => "lower its requests, or add a node".into(),
        };
        return advice!("fits on no node: it requests {amounts} of {resource}, and none has that much left", "{next}");
    }
    if let Some((_, what, next)) = REASONS.iter().find(|(words, ..)| why.contains(words)) {
        return advice!("{what}", "{next}");
    }
    match (
        why.split_once("untolerated taint {").and_then(|(_, rest)| rest.split_once(':')),
        spec.get("nodeSelector").map(labels),
    ) {
        _ if cluster.is_new(value) => None,
        _ if cluster.snapshot.count(NODE) == 0 => {
            advice!("fits on no node: the cluster has none", "start it with --nodes 1, or --fake-nodes 1")
        }
        (Some((taint, _)), _) => {
            advice!("fits on no node: it does not tolerate the taint {taint}", "add a toleration, or remove the taint")
        }
        (_, Some(wanted)) if why.contains("affinity/selector") => {
            advice!(
                "fits on no node: none has the labels {wanted}",
                "add them with `kubectl label node`, or correct nodeSelector"
            )
        }
        _ if why.contains("affinity/selector") => {
            advice!("fits on no node: none matches its node affinity", "label a node, or correct the rule")
        }
        _ if why.to_lowercase().contains("volume") => {
            advice!("waits for its volume: {why}", "read the Events of its claim")
        }
        _ => advice!("fits on no node: {why}", "change the pod's demands, or add a node"),
    }
}
