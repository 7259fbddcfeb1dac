//! Lets machines join and leave: each gets a Node with a part of the pod range.
//!
//! The server's own nodes count up from the first part. Machines count down from below the last sixteenth, which has
//! the stable addresses.

use std::sync::Arc;

use stead_api::{Cidr, Object, Request, Resource, Status, Verb};
use stead_json::{Value, json};
use stead_kinds::machine::{CERTIFIED_SINCE, JOINED, SERVES_INGRESSES, SHARES_IMAGES, has_joined, name_is_taken};
use stead_store::Snapshot;

use crate::Server;
use crate::config::local::LocalFlags;
use crate::config::{Config, Joined, NODE_PREFIX, node_flags};
use crate::peers::routes::JOIN;
use crate::peers::{PREFIX, escaped};

/// Creates the Node, and returns the machine's configuration as far as the server decides it.
pub async fn join(server: &Server, name: &str, taints: &str, certified_since: Option<&str>) -> Result<Value, Status> {
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = ONE_AT_A_TIME.lock().await;
    let config = server
        .admin
        .data_dir
        .get()
        .and_then(|dir| Config::read(dir).ok()?)
        .ok_or_else(|| Status::internal("cluster.json cannot be read"))?;
    if config.nodes == 0 || config.ipv6.is_some() {
        return Err(Status::bad_request(
            "machines can join only a server that has a node of its own and is not dual-stack",
        ));
    }
    let snapshot = server.plane.head().store.snapshot.clone();
    check_name_is_free(&snapshot, name)?;
    let taints = node_flags::taints(taints).map_err(|error| Status::bad_request(error.to_string()))?;
    let taken: Vec<Cidr> = snapshot.list("nodes", "").filter_map(|node| range_of(node)).collect();
    let parts = 1u32 << (NODE_PREFIX - config.pod_cidr.prefix_len());
    let mut ranges =
        (config.nodes + config.fake_nodes..parts - parts.div_ceil(16)).rev().map(|n| config.part_of_pod_range(n));
    let range = ranges.find(|range| !taken.iter().any(|other| other.overlaps(*range)));
    let range = range.ok_or_else(|| {
        Status::bad_request(format!("the pod range {} has no room for another node", config.pod_cidr))
    })?;
    // A machine that comes back finds pods and volumes that select it by these.
    let labels = json!({JOINED: "true", SERVES_INGRESSES: "true", SHARES_IMAGES: "true",
        "kubernetes.io/hostname": name, "kubernetes.io/os": "linux"});
    let mut node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
        "spec": {"podCIDR": range.to_string(), "podCIDRs": [range.to_string()]}});
    if let Some(since) = certified_since {
        node["metadata"]["annotations"] = json!({CERTIFIED_SINCE: since});
    }
    stead_kinds::defaulting::put_list(&mut node["spec"], "taints", taints);
    let uid = write(server, Verb::Create, "", node).await?["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let joined = Joined {
        name: name.into(),
        uid,
        range,
        caller_authority: server.front_proxy.ca_pem().to_string(),
        server: String::new(),
        authority: String::new(),
        wants_tunnel: false,
    };
    Ok(Config { joined: Some(joined), nodes: 1, ..config.shared() }.to_json())
}

pub async fn leave(server: &Server, name: &str, uid: &str) -> Result<Value, Status> {
    if !is_member(&server.plane.head(), name, uid) {
        return Ok(Value::Null);
    }
    write(server, Verb::Delete, name, json!({"preconditions": {"uid": uid}})).await
}

pub fn is_member(head: &stead_apiserver::Head, name: &str, uid: &str) -> bool {
    head.store.snapshot.find("nodes", "", name).is_some_and(|node| node.meta.uid == uid && has_joined(node))
}

async fn write(server: &Server, verb: Verb, name: &str, body: Value) -> Result<Value, Status> {
    let resource = Resource { version: "v1".into(), plural: "nodes".into(), name: name.into(), ..Resource::default() };
    let reply = server.plane.call(Request::of(Arc::clone(&server.administrator), verb, resource, body)).await;
    reply
        .status()
        .map_or_else(|| Ok(serde_json::from_slice(&reply.flat().1).unwrap_or_default()), |status| Err(status.clone()))
}

pub fn range_of(node: &Object) -> Option<Cidr> {
    node.value()["spec"]["podCIDR"].as_str()?.parse().ok()
}

/// Refuses to start a node of the server with the name or the range of a machine: two agents would run the same pods.
pub fn check_own_nodes(server: &Server, config: &Config) -> anyhow::Result<()> {
    for node in
        server.plane.head().store.snapshot.list("nodes", "").filter(|node| !config.is_machine() && has_joined(node))
    {
        if let Some(n) = (0..config.nodes)
            .find(|n| *config.node_name(*n) == *node.key.name || range_of(node) == Some(config.node_cidr(*n)))
        {
            anyhow::bail!(
                "the machine {} has the name or the addresses of this server's next node: start with --nodes {n}",
                node.key.name
            );
        }
    }
    Ok(())
}

pub(crate) fn check_name_is_free(snapshot: &Snapshot, name: &str) -> Result<(), Status> {
    if snapshot.find("nodes", "", name).is_some() {
        return Err(Status::new(409, "AlreadyExists", name_is_taken(name)));
    }
    Ok(())
}

/// A node has its taints from its first moment, and may not set them itself later.
pub(crate) fn join_path(flags: &LocalFlags) -> String {
    format!("{PREFIX}{JOIN}?taints={}", escaped(flags.get(node_flags::TAINTS).map_or("", String::as_str)))
}
