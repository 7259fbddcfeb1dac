//! This machine's part in the addon `wireguard`: it makes a key when the cluster asks for one, and tells the others in
//! its Nodes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use stead_api::Object;
use stead_host::network::{Network, PublicKey};
use stead_json::json;
use stead_kinds::machine::{WIREGUARD, WIREGUARD_ERROR, WIREGUARD_KEY};
use stead_store::Snapshot;

use crate::Server;
use crate::config::Config;

/// How far the addon is enabled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Off,
    /// Machines tell whether they can encrypt. Traffic is routed as before.
    Prepare,
    /// Traffic to other machines is encrypted, or it is not sent.
    On,
}

impl Stage {
    pub fn of(snapshot: &Snapshot) -> Stage {
        match snapshot.find("namespaces", "", "kube-system").and_then(|system| system.meta.annotation(WIREGUARD)) {
            Some("true") => Stage::On,
            Some("prepare") => Stage::Prepare,
            _ => Stage::Off,
        }
    }
}

pub fn key_of(node: &Object) -> Option<PublicKey> {
    STANDARD.decode(node.meta.annotation(WIREGUARD_KEY)?).ok()?.try_into().ok()
}

/// Creates or removes the interface, and writes its key or the error into this machine's Nodes. Returns whether these
/// say so already.
pub fn reconcile(server: &Server, config: &Config, network: &Network, snapshot: &Snapshot) -> bool {
    let outcome = match Stage::of(snapshot) {
        Stage::Off => network.remove_wireguard().map(|()| None),
        Stage::Prepare | Stage::On => network.ensure_wireguard().map(|key| Some(STANDARD.encode(key))),
    };
    let (key, error) = outcome.map_or_else(|error| (None, Some(error.source.to_string())), |key| (key, None));
    let is_told = |node: &Object| {
        node.meta.annotation(WIREGUARD_KEY) == key.as_deref()
            && node.meta.annotation(WIREGUARD_ERROR) == error.as_deref()
    };
    let mut are_all_told = true;
    for name in (0..config.nodes).map(|n| config.node_name(n)) {
        if snapshot.find("nodes", "", &name).is_none_or(|node| is_told(node)) {
            continue;
        }
        are_all_told = false;
        super::own_node::annotate(server, &name, json!({WIREGUARD_KEY: key, WIREGUARD_ERROR: error}));
    }
    are_all_told
}
