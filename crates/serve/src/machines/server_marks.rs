//! Gives a server's first node the role `control-plane`, which no node may give itself, and the machine's address.

use std::sync::Arc;
use std::time::Duration;

use stead_api::request::PatchType;
use stead_api::{Resource, Verb};
use stead_json::json;
use stead_kinds::machine::{ADDRESS, CONTROL_PLANE};

use crate::Server;
use crate::config::Config;
use crate::servers::member::endpoint;

const POLL_EVERY: Duration = Duration::from_secs(30);

pub async fn keep(server: Arc<Server>, config: Config) {
    let name = config.node_name(0);
    let find = || server.plane.head().store.snapshot.find("nodes", "", &name).cloned();
    let mut nodes = server.plane.changes("nodes");
    while nodes.wait_for(|_| find().is_some()).await.is_ok() {
        let Some(node) = find() else { continue };
        let address = tokio::task::block_in_place(|| address_of_single(&config));
        let role = node.meta.label(CONTROL_PLANE);
        if role.is_none() || node.meta.annotation(ADDRESS) != address.as_deref() {
            let resource = Resource {
                version: "v1".into(),
                plural: "nodes".into(),
                name: name.as_str().into(),
                ..Resource::default()
            };
            let patch = json!({"metadata": {"uid": node.meta.uid,
                "labels": {CONTROL_PLANE: role.unwrap_or_default()}, "annotations": {ADDRESS: address}}});
            if let Err(status) = server.write(Verb::Patch(PatchType::Merge), resource, patch).await {
                tracing::debug!("mark node {name} as a server: {}", status.message);
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// The Nodes of other servers have an endpoint.
fn address_of_single(config: &Config) -> Option<String> {
    if config.is_machine() {
        return None;
    }
    let address = *endpoint(config).ip();
    (!address.is_loopback()).then(|| address.to_string())
}
