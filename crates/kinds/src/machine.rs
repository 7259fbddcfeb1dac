//! What marks the nodes of machines that have joined, and the pods that are replaced when such a machine is lost.
//!
//! Fencing rests on three times since a node sent the last renewal of its Lease that took effect. Each side counts on its own clock.

use stead_api::Object;

/// The label of nodes that are machines of their own: all but those in the process of a single server.
pub const JOINED: &str = "stead.local/joined";
/// Annotations of those nodes: `IP:PORT` of the machine, the CA of its certificate in PEM, and whether it asks for VXLAN.
pub const ENDPOINT: &str = "stead.local/endpoint";
pub const AUTHORITY: &str = "stead.local/authority";
pub const TUNNEL: &str = "stead.local/tunnel";

/// The annotation of the namespace `kube-system` for the addon `wireguard`: `prepare` asks machines for their keys, `true` has them encrypt.
pub const WIREGUARD: &str = "stead.local/wireguard";
/// Annotations of nodes meanwhile: the public key of the machine in base64, or why it has none.
pub const WIREGUARD_KEY: &str = "stead.local/wireguard-key";
pub const WIREGUARD_ERROR: &str = "stead.local/wireguard-error";

/// The annotation of the Node of a server that is one of several: the id of its data directory. Its endpoint is then its API.
pub const SERVER: &str = "stead.local/server";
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

pub fn has_fence(pod: &Object) -> bool {
    pod.meta.annotation(FENCE) == Some("true")
}
