//! What marks the nodes of machines that have joined, and the pods that are replaced when such a machine is lost
//!
//!
//! Fencing rests on three times since a node sent the last renewal of its Lease that took effect. Each side counts on
//! its own clock.

use k8s_openapi::api::core::v1::Node;
use stead_api::Object;
use stead_store::Snapshot;

/// The label of nodes that are machines of their own: all but those in the process of a single server.
pub const JOINED: &str = "stead.local/joined";
/// Annotations of those nodes: `IP:PORT` of the machine, the CA of its certificate in PEM, and whether it asks for
/// VXLAN.
pub const ENDPOINT: &str = "stead.local/endpoint";
pub const AUTHORITY: &str = "stead.local/authority";
pub const TUNNEL: &str = "stead.local/tunnel";

/// The annotation of the namespace `kube-system` for the addon `wireguard`: `prepare` asks machines for their keys,
/// `true` has them encrypt.
pub const WIREGUARD: &str = "stead.local/wireguard";
/// Annotations of nodes meanwhile: the public key of the machine in base64, or why it has none.
pub const WIREGUARD_KEY: &str = "stead.local/wireguard-key";
pub const WIREGUARD_ERROR: &str = "stead.local/wireguard-error";

/// The annotation of the Node of a server that is one of several: the id of its data directory. Its endpoint is then
/// its API.
pub const SERVER: &str = "stead.local/server";
/// The label of each server's first node.
pub const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// The annotation of a single server's first node, which has no endpoint: the address of its machine.
pub const ADDRESS: &str = "stead.local/machine-address";
/// The annotation of a Node with the `notBefore`, in Unix seconds, of the certificate with which its machine joined.
/// Older certificates belong to earlier machines of that name.
pub const CERTIFIED_SINCE: &str = "stead.local/certified-since";
/// The group that a server adds to the certificate of a machine that has joined. It only takes rights away.
pub const JOINED_GROUP: &str = "system:stead:joined-nodes";
/// The annotation of pods that may run only while their node holds its Lease.
pub const FENCE: &str = "stead.local/fence";
/// The taint of a node on which those pods are known to have ended.
pub const FENCED: &str = "stead.local/fenced";

/// The agent begins to stop the pods.
pub const STOP_AFTER_SECONDS: i64 = 30;
/// The shims kill their containers, even if the agent is dead.
pub const KILL_AFTER_SECONDS: i64 = 45;
/// The server deletes the pods. The margin is for clocks of different speed and for processes that are slow to die.
pub const REPLACE_AFTER_SECONDS: i64 = 75;

pub fn has_joined(node: &Object) -> bool {
    node.meta.label(JOINED).is_some()
}

/// Whether the node runs in the process of a server. A machine that has joined cannot change either mark.
pub fn is_server(node: &Object) -> bool {
    !has_joined(node) || node.meta.annotation(SERVER).is_some()
}

/// Whether a machine that has joined has the label for that. Servers need none.
pub fn serves_ingresses(node: &Object) -> bool {
    node.meta.label(SERVES_INGRESSES) == Some("true")
}

pub fn has_fence(pod: &Object) -> bool {
    pod.meta.annotation(FENCE) == Some("true")
}

/// The namespace of the nodes' Leases.
pub const NODE_LEASES: &str = "kube-node-lease";
/// The annotation of a node's Lease that names the hardware which holds it. A copy of the disk has the same keys on
/// other hardware.
pub const INSTANCE: &str = "stead.local/instance";
/// The annotation of [`NODE_LEASES`] with the id of a roll call in progress, and of each Lease with the last one that
/// its node has answered.
pub const ROLL_CALL: &str = "stead.local/roll-call";
/// The annotation of [`NODE_LEASES`] with the id of the last roll call that has ended.
pub const LAST_ROLL_CALL: &str = "stead.local/last-roll-call";
/// The id begins with this if the objects are known to be older than they were, so that machines may be missing from
/// them.
pub const AFTER_RESTORE: &str = "restored-";

/// Labels that give a machine more than its own pods need. It gets them when it joins, and cannot set them itself.
pub const SERVES_INGRESSES: &str = "node-restriction.kubernetes.io/serves-ingresses";
pub const SHARES_IMAGES: &str = "node-restriction.kubernetes.io/shares-images";
/// With `false`, a machine takes no part in backups, restores and moves, and so gets the key of no repository.
/// Machines that lack the label do take part, because those of earlier releases have none.
pub const TRANSFERS_DATA: &str = "node-restriction.kubernetes.io/transfers-data";

/// Why a machine may take no part in transfers.
pub fn bar_from_transfers(node: &Object) -> Option<String> {
    let is_barred = !is_server(node) && node.meta.label(TRANSFERS_DATA) == Some("false");
    is_barred.then(|| format!("node {} has the label {TRANSFERS_DATA}=false", node.key.name))
}

pub fn roll_call(snapshot: &Snapshot) -> Option<&str> {
    snapshot.find("namespaces", "", NODE_LEASES)?.meta.annotation(ROLL_CALL)
}

/// Names the time since the latest roll call began. Within one epoch the objects never go back in time.
pub fn epoch(snapshot: &Snapshot) -> &str {
    let last = || snapshot.find("namespaces", "", NODE_LEASES)?.meta.annotation(LAST_ROLL_CALL);
    roll_call(snapshot).or_else(last).unwrap_or_default()
}

/// Whether this hardware may be the node. It takes over from other hardware only when that is fenced and its fenced
/// pods are deleted, so the old holder sees the takeover before it sees another such pod.
pub fn may_be(snapshot: &Snapshot, node: &str, instance: &str) -> bool {
    let lease = snapshot.find("leases.coordination.k8s.io", NODE_LEASES, node);
    lease.and_then(|lease| lease.meta.annotation(INSTANCE)).is_none_or(|holder| holder == instance)
        || snapshot.find("nodes", "", node).is_some_and(|node| is_fenced(node))
            && !snapshot.indexed("pods", &format!("spec.nodeName={node}")).any(|pod| has_fence(pod))
}

pub fn twin_refusal(node: &str) -> String {
    format!(
        "other hardware is node {node}, so this disk was copied or moved; it takes over when that machine has been silent for \
        {REPLACE_AFTER_SECONDS} s. To make a copy a node of its own, stop it and join with another --data-dir"
    )
}

pub fn is_fenced(node: &Object) -> bool {
    node.view::<Node>().spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.key == FENCED)
}

/// Why a machine cannot join under this name, and what to do.
pub fn name_is_taken(name: &str) -> String {
    format!(
        "the cluster has a node {name} already: choose another --node-name. A recovered server keeps its old name, \
         so go on only if that node runs nowhere: if this is that machine and it still has its volumes, run \
         `kubectl delete node {name}` and join again, which loses nothing; if its volumes are lost, run \
         `stead recover --lost {name}` on a server"
    )
}
