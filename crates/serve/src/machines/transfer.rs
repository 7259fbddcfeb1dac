//! Fills a new volume from a snapshot on another machine. The archive passes through the server, which decides who may
//! have it.

use std::path::Path;
use std::sync::Weak;

use anyhow::{Context, Result};
use http::Response;
use http::request::Parts;
use stead_api::Status;
use stead_control::names::{SNAPSHOT_CONTENT, VOLUME};
use stead_host::Host;
use stead_kinds::persistentvolume::COPY_FROM;
use stead_kinds::persistentvolume::directory::{self, COPY_FROM_REPOSITORY};
use stead_node::action::{Action, CopiedDirectory, Failure, Observation, Reason};
use stead_node::node_of_directory;
use tokio::runtime::Handle;

use crate::Server;
use crate::bodies::Out;
use crate::peers::routes::{SNAPSHOTS, SOURCES};
use crate::peers::{PREFIX, Remote, host, pipe};

/// A volume that waits for a copy from another node.
struct Order {
    to_node: String,
    from_node: String,
    source: String,
}

impl Order {
    fn of(server: &Server, volume: &str) -> Option<Order> {
        let head = server.plane.head();
        let volume = head.store.snapshot.find(VOLUME, "", volume)?;
        let note = |name: &str| volume.meta.annotation(name).map(str::to_owned);
        Some(Order {
            to_node: node_of_directory(volume)?,
            from_node: note(COPY_FROM)?,
            source: note(directory::COPY_OF)?,
        })
    }

    fn path(&self) -> String {
        format!("{PREFIX}{SNAPSHOTS}/{}", self.source)
    }
}

/// Has the host perform an action, unless it is a copy from another machine.
pub fn perform(server: &Weak<Server>, runtime: &Handle, own: &Host, action: Action) -> Observation {
    if let (Action::FindImage { image } | Action::PullImage { image, .. }, Some(server)) = (&action, server.upgrade()) {
        return crate::peers::images::perform(&server, runtime, own, action.clone(), image);
    }
    let Action::CopyDirectory { to, is_unused: false, .. } = &action else { return own.perform(action) };
    match server.upgrade().map_or(Ok(false), |server| fetch(&server, runtime, own, to)) {
        Ok(false) => own.perform(action),
        Ok(true) => Observation::DirectoryCopied { path: to.clone(), copied: CopiedDirectory::default() },
        Err(error) => {
            let failure = Failure { reason: Reason::ProvisioningFailed, message: format!("{error:#}") };
            Observation::Failed { action: Box::new(action), failure, at: stead_io::clock::now() }
        }
    }
}

/// Returns whether the source is on another machine or in a repository.
fn fetch(server: &Server, runtime: &Handle, own: &Host, to: &Path) -> Result<bool> {
    let volume = to.file_name().unwrap_or_default().to_string_lossy();
    let object = server.plane.head().store.snapshot.find(VOLUME, "", &volume).cloned();
    if let Some(object) = object.filter(|object| object.meta.annotation(COPY_FROM_REPOSITORY).is_some() && !to.exists())
    {
        return crate::volumes::of(server)?.fill_from_repository(own, &object, to).map(|()| true);
    }
    let Some(order) = Order::of(server, &volume) else { return Ok(false) };
    let (url, peer) = match (server.role.link(), Remote::find(server, &order.from_node)) {
        (Some(link), _) => (link.url(&format!("{PREFIX}{SOURCES}/{volume}")), link.peer()),
        (None, Some(node)) => (node.url(&order.path()), node.peer),
        (None, None) => return Ok(false),
    };
    if !to.exists() {
        let received = runtime
            .block_on(pipe::open(&server.outbound, &peer, &url))
            .and_then(|pipe| Ok(own.receive_directory(to, pipe)?));
        received.with_context(|| format!("fetch snapshot {} from node {}", order.source, order.from_node))?;
    }
    Ok(true)
}

/// Sends a node the source of one of its own volumes.
pub async fn source(server: &Server, node: &str, volume: &str, mut parts: Parts) -> Result<Response<Out>, Status> {
    let order = Order::of(server, volume).filter(|order| order.to_node == node).ok_or_else(Status::no_such_path)?;
    let Some(holder) = Remote::find(server, &order.from_node) else {
        return send(server, &order.from_node, &order.source, parts);
    };
    parts.uri = order.path().parse().map_err(|_| Status::no_such_path())?;
    holder.pass(server, parts).await
}

/// Only a snapshot can be sent: a volume would change while it is read.
pub fn send(server: &Server, node: &str, name: &str, parts: Parts) -> Result<Response<Out>, Status> {
    let snapshot = &server.plane.head().store.snapshot;
    let imported = || snapshot.list(SNAPSHOT_CONTENT, "").find(|content| directory::name(content) == name);
    snapshot.find(SNAPSHOT_CONTENT, "", name).or_else(imported).ok_or_else(Status::no_such_path)?;
    let host = host(server, node)?;
    let name = name.to_owned();
    pipe::accept(parts, move |pipe| Ok(host.send_directory(&name, pipe)?))
}
