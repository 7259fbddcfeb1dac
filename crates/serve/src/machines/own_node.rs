//! The node of a server that is, or was, one of several. To the rest of the cluster it is a machine like those that
//! have joined: it has a name and a part of the pod range of its own, an address in its Node, and a fence.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use stead_api::request::PatchType;
use stead_api::{Key, Object, Request, Resource, Status, Verb};
use stead_io::addresses::is_local;
use stead_io::task;
use stead_json::{Value, json};
use stead_kinds::machine::{ENDPOINT, JOINED, SERVER};
use tokio::sync::oneshot;

use super::admission;
use super::taken_out::{self, WayBack};
use crate::config::local::LocalFlags;
use crate::config::{Config, Options, OwnNode};
use crate::down::{Containers, Down};
use crate::servers::member::endpoint;
use crate::{Server, api_client};

/// How long a start tries to register the node while the leader changes.
const PATIENCE: Duration = Duration::from_secs(30);
const ADDRESS_CHECK_EVERY: Duration = Duration::from_secs(2);
/// A server writes this file in its data directory only after it has registered.
const HAS_RUN: &str = "kubeconfig";
const RETRY: Duration = Duration::from_millis(100);

/// Whether a start may create the server's Node. One that was taken out comes back only on a command.
fn may_enter(server: &Server, options: &Options) -> bool {
    match server.role.own_etcd() {
        Some(etcd) => etcd.is_invited() || !etcd.has_peers(),
        None => {
            let is_typed = options.notify.is_some();
            is_typed || server.role.servers().is_none() || !options.data_dir.join(HAS_RUN).exists()
        }
    }
}

fn way_back(server: &Server) -> WayBack {
    if server.role.own_etcd().is_some() { WayBack::JoinAsServer } else { WayBack::Up }
}

/// Registers the node if the cluster does not have it, and writes this machine's address into it. Returns the
/// configuration with the node's part of the pod range, which is saved.
///
/// # Errors
/// The server was taken out, another machine has its name, or no leader answers.
pub async fn register(server: &Arc<Server>, config: Config, options: &Options) -> Result<Config> {
    let dir = &options.data_dir;
    let Some(own) = config.own_node.clone() else { return Ok(config) };
    let begun = Instant::now();
    let range = loop {
        let outcome = match catch_up(server).await {
            Ok(()) if is_out(server, &config) && !may_enter(server, options) => {
                bail!(taken_out::note(dir, way_back(server)))
            }
            Ok(()) => introduce(server, &config, &own).await?,
            Err(status) => Err(status),
        };
        match outcome {
            Ok(range) => break range,
            Err(status) if (status.code == 409 || status.code >= 500) && begun.elapsed() < PATIENCE => {
                tokio::time::sleep(RETRY).await
            }
            Err(status) => bail!("register node {}: {}", own.name, status.message),
        }
    };
    if range != own.range && crate::config::has_remains(&config) {
        // Their pods were deleted with the old Node.
        crate::node::sweep(dir)?;
    }
    let config = Config { own_node: Some(OwnNode { range, ..own }), ..config };
    config.save(dir)?;
    taken_out::forget(dir);
    if let Some(etcd) = server.role.own_etcd() {
        etcd.set_invited(false)?;
    }
    if let Some(servers) = server.role.servers() {
        servers.set_pod_address(config.node_ip(0));
    }
    task::spawn(follow_address(Arc::clone(server), config.clone()));
    stop_when_deleted(server, dir, Key::new("nodes", "", &config.node_name(0)));
    Ok(config)
}

async fn catch_up(server: &Server) -> Result<(), Status> {
    if let Some(servers) = server.role.servers() {
        servers.catch_up().await?;
    }
    Ok(())
}

fn is_out(server: &Server, config: &Config) -> bool {
    server.plane.head().store.snapshot.find("nodes", "", &config.node_name(0)).is_none_or(|node| !is_own(node, config))
}

fn is_own(node: &Object, config: &Config) -> bool {
    match node.meta.annotation(SERVER) {
        // A single server may have been restored from a backup, under another id.
        Some(id) => id == config.id || config.etcd.is_none(),
        None => node.meta.annotation(ENDPOINT).is_none(),
    }
}

/// The inner error may go away.
async fn introduce(server: &Server, config: &Config, own: &OwnNode) -> Result<Result<stead_api::Cidr, Status>> {
    let Some(node) = server.plane.head().store.snapshot.find("nodes", "", &own.name).cloned() else {
        return Ok(create(server, &own.name, &config.local)
            .await
            .and(Err(Status::unavailable("its Node has not arrived"))));
    };
    if !is_own(&node, config) {
        if let Some(dir) = server.admin.data_dir.get() {
            taken_out::note(dir, WayBack::JoinAsNode);
        }
        bail!(
            "the cluster has a node {} already: delete that node if its machine is gone, or run `stead join` here with \
             another --node-name, which keeps this machine's volumes",
            own.name
        );
    }
    let range = admission::range_of(&node).with_context(|| format!("node {} has no podCIDR", own.name))?;
    let annotations = json!({SERVER: config.id, ENDPOINT: endpoint(config).to_string()});
    let patch = json!({"metadata": {"resourceVersion": node.revision().to_string(), "labels": {JOINED: "true"}, "annotations": annotations}});
    let resource = Resource {
        version: "v1".into(),
        plural: "nodes".into(),
        name: own.name.as_str().into(),
        ..Resource::default()
    };
    let (sender, reply) = oneshot::channel();
    let request = Request::of(stead_node::node_user(&own.name), Verb::Patch(PatchType::Merge), resource, patch);
    server.plane.ask_leader(request, Box::new(move |reply| drop(sender.send(reply))));
    let reply = reply.await.map_err(|_| anyhow!("the server is shutting down"))?;
    Ok(reply.status().map_or(Ok(range), |status| Err(status.clone())))
}

/// Writes as a node of this machine, and does not wait for the reply.
pub(super) fn annotate(server: &Server, node: &str, annotations: Value) {
    let patch = json!({"metadata": {"annotations": annotations}});
    let resource = Resource { version: "v1".into(), plural: "nodes".into(), name: node.into(), ..Resource::default() };
    let request = Request::of(stead_node::node_user(node), Verb::Patch(PatchType::Merge), resource, patch);
    server.plane.ask_leader(request, Box::new(drop));
}

/// Only the leader hands out parts of the pod range, one at a time.
async fn create(server: &Server, name: &str, flags: &LocalFlags) -> Result<(), Status> {
    if let Some(servers) = server.role.servers() {
        let (method, headers, body) = api_client::encode(Verb::Create, &Value::Null)?;
        if servers
            .call(&stead_node::node_user(name), (&method, &admission::join_path(flags), headers), body)
            .await?
            .is_some()
        {
            return Ok(());
        }
    }
    admission::join(server, name, flags.get(crate::config::node_flags::TAINTS).map_or("", String::as_str), None)
        .await
        .map(drop)
}

/// A deleted Node takes its machine out of the cluster: its part of the pod range may go to another.
fn stop_when_deleted(server: &Server, dir: &Path, node: Key) {
    let dir = dir.to_owned();
    let way = way_back(server);
    let down = server.admin.down.clone();
    let connections = Arc::clone(&server.admin.connections);
    server.plane.listen(Box::new(move |head, keys| {
        if keys.contains(&node) && head.store.snapshot.get(&node).is_none() {
            tracing::warn!("this server stops, because {}", taken_out::note(&dir, way));
            let containers = Containers::Stop { within: Some(super::REMOVED_GRACE) };
            let _ =
                down.try_send(Down { containers, done: oneshot::channel().0, connections: Arc::clone(&connections) });
        }
    }));
}

/// Tells the cluster the machine's new address when it has lost the old one.
async fn follow_address(server: Arc<Server>, config: Config) {
    let mut told = endpoint(&config);
    while let Some(own) = &config.own_node {
        tokio::time::sleep(ADDRESS_CHECK_EVERY).await;
        if is_local((*told.ip()).into()) && !told.ip().is_loopback() {
            continue;
        }
        let now = tokio::task::block_in_place(|| endpoint(&config));
        if now.ip().is_loopback() {
            continue;
        }
        server.machines.address_change.store(Some(Arc::new(format!(
            "this machine has moved from {} to {}",
            told.ip(),
            now.ip()
        ))));
        if let Some(servers) = server.role.servers() {
            servers.set_address(now);
        }
        let is_member = catch_up(&server).await.is_ok() && !is_out(&server, &config);
        if is_member && matches!(introduce(&server, &config, own).await, Ok(Ok(_))) {
            told = now;
        }
    }
}
