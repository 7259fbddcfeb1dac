//! Why a node takes no pods, and why an object that was deleted is still there.

use std::sync::Arc;

use stead_api::Object;
use stead_control::facts::backup::MANAGED_BY;
use stead_control::names::{CLAIM, NODE, POD, SNAPSHOT, SNAPSHOT_CONTENT, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::moves;
use stead_kinds::statefulset::EMPTIED;

use crate::storage::RETAIN;
use crate::{Advice, Cluster, PATIENCE_SECONDS, advice, condition, joined, message, pods, text};

pub fn node(cluster: &Cluster, node: &Object, value: &Value) -> Option<Advice> {
    let name = &*node.key.name;
    if condition(value, "Ready", "Unknown").is_some() {
        return advice!(
            "has stopped reporting",
            "run `stead status` on that machine; if it is gone for good: kubectl delete node {name}, or `stead recover`, which also restores its volumes"
        );
    }
    if let Some(why) = message(value, "Ready", "False").filter(|_| !cluster.is_new(value)) {
        return advice!("is not ready: {why}", "run `stead doctor` and `stead logs` on that machine");
    }
    if condition(value, "MemoryPressure", "True").is_some() {
        return advice!(
            "takes no pods, because it is short of memory",
            "see `kubectl top pods -A`, and give pods requests and limits that fit the machine"
        );
    }
    let why = message(value, "DiskPressure", "True")?;
    advice!(
        "takes no pods, because its disk is nearly full: {why}",
        "free disk space, or lower `stead up --eviction-hard`"
    )
}

pub fn volume_disks(_: &Cluster, _: &Object, value: &Value) -> Option<Advice> {
    let why = message(value, "VolumeDiskPressure", "True")?;
    advice!(
        "is running out of space for volumes: {why}",
        "delete data or snapshots, or enlarge the claim or the disk; on a device, then run xfs_growfs or resize2fs"
    )
}

pub fn deletion(cluster: &Cluster, object: &Object, value: &Value) -> Option<Advice> {
    let is_user = |pod: &&Arc<Object>| pods::claim_names(pod).iter().any(|name| **name == *object.key.name);
    let user =
        (object.key.kind == CLAIM).then(|| cluster.snapshot.list(POD, &object.key.namespace).find(is_user)).flatten();
    // Nothing will end that pod but an accident, which then takes the data.
    let is_held = user.is_some_and(|pod| !pod.meta.is_deleting());
    // What it owns or contains has a grace period of its own, by default 30 s.
    let patience = if object.key.kind == POD { PATIENCE_SECONDS } else { 6 * PATIENCE_SECONDS };
    if let Some(why) = cluster.warning(object, &["FailedKillPod"]) {
        return advice!("cannot stop: {why}", "check its node and the driver of its volumes");
    }
    object.meta.deletion_timestamp().filter(|due| is_held || cluster.now.as_second() - due.as_second() >= patience)?;
    let (finalizers, node) = (joined(object.meta.finalizers.iter().cloned()), text(&value["spec"]["nodeName"]));
    match (user.map(|pod| &*pod.key.name), message(value, "NamespaceContentRemaining", "True")) {
        (Some(pod), _) => {
            let volume = text(&value["spec"]["volumeName"]);
            let found = cluster.snapshot.find(VOLUME, "", volume);
            if found.is_some_and(|found| found.value()["spec"]["persistentVolumeReclaimPolicy"] == "Retain") {
                if found.is_some_and(|found| found.meta.annotation(EMPTIED).is_some()) {
                    return advice!(
                        "is being deleted, but pod {pod} still uses it",
                        "its volume is retained, but had started empty; the earlier data is in another volume or in a backup"
                    );
                }
                return advice!(
                    "is being deleted, but pod {pod} still uses it",
                    "its volume is retained; once the claim has gone with that pod, run: stead volume adopt {volume}"
                );
            }
            advice!(
                "is being deleted, but pod {pod} still uses it",
                "the claim goes with that pod; to keep its data for `stead volume adopt`: kubectl patch pv {volume} -p '{RETAIN}'"
            )
        }
        (_, Some(why)) => advice!("is being deleted: {why}", "look at the finalizers of those objects"),
        _ if object.key.kind == POD && object.meta.finalizers.iter().any(|name| name == moves::FINALIZER) => {
            advice!(
                "was evicted, and waits until its volumes have left node {node}",
                "see `kubectl get volumemoves`; to run it there again: kubectl uncordon {node}"
            )
        }
        // Each backup that fails meanwhile leaves one, and the node has a finding of its own.
        _ if object.key.kind == SNAPSHOT && awaits_absent_node(cluster, value) => None,
        _ if !object.meta.finalizers.is_empty() => {
            advice!(
                "is being deleted, and waits for the finalizers {finalizers}",
                "start the controllers that they belong to"
            )
        }
        _ if !node.is_empty() => {
            advice!("is being deleted, and node {node} has not confirmed its end", "run `stead why node/{node}`")
        }
        _ => None,
    }
}

fn awaits_absent_node(cluster: &Cluster, snapshot: &Value) -> bool {
    let content =
        cluster.snapshot.find(SNAPSHOT_CONTENT, "", text(&snapshot["status"]["boundVolumeSnapshotContentName"]));
    let node = content.and_then(|content| cluster.snapshot.find(NODE, "", content.meta.label(MANAGED_BY)?));
    node.is_some_and(|node| !crate::is_ready(&node.value()))
}
