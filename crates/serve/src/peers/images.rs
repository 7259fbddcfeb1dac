//! Brings an image that was loaded on one machine to another whose pod names it. It passes through a server, which
//! decides who may have it.
//!
//! A server's image counts before the registry, as on that machine itself. That of another machine counts only where no
//! registry helps, so that one machine cannot replace a public image for all.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::Response;
use http::request::Parts;
use stead_api::{Object, Status, Verb};
use stead_host::Host;
use stead_io::task;
use stead_json::Value;
use stead_kinds::machine::{SHARES_IMAGES, is_server};
use stead_node::action::{Action, Observation};
use tokio::runtime::Handle;

use crate::Server;
use crate::bodies::Out;
use crate::peers::routes::{IMAGE, IMAGE_SOURCE};
use crate::peers::{PREFIX, Remote, escaped, pipe};

const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// Has the host look up or pull an image, and turns to the other machines if it has none afterwards.
pub fn perform(server: &Arc<Server>, runtime: &Handle, own: &Host, action: Action, image: &str) -> Observation {
    let (was_pulled, outcome) = (matches!(action, Action::PullImage { .. }), own.perform(action));
    let is_alone = server.machines.ways.load().is_empty();
    if is_alone || !matches!(own.image_store().find(image), Ok(None)) {
        return outcome;
    }
    match fetch(server, runtime, own, image, was_pulled) {
        Ok(true) => return own.perform(Action::FindImage { image: image.into() }),
        Ok(false) => {}
        Err(error) => tracing::warn!("fetch image {image} from another machine: {error:#}"),
    }
    outcome
}

fn fetch(server: &Arc<Server>, runtime: &Handle, own: &Host, image: &str, was_pulled: bool) -> Result<bool> {
    let (link, query) = (server.role.link(), format!("?image={}&pulled={was_pulled}", escaped(image)));
    let holder: Option<String> = match link {
        Some(_) if server.plane.outage().is_some() => None,
        Some(link) => stead_json::from_value(runtime.block_on(link.call(
            Verb::Get,
            &format!("{PREFIX}{IMAGE_SOURCE}{query}"),
            &Value::Null,
        ))?)?,
        None => runtime.block_on(source(server, own.node(), image, was_pulled)),
    };
    holder.map_or(Ok(false), |holder| receive(server, runtime, own, image, holder, &query))
}

/// No pod of this machine names the images of a sandbox.
pub fn fetch_for_sandbox(server: &Arc<Server>, runtime: &Handle, own: &Host, image: &str) -> Result<()> {
    let Some(holder) = runtime.block_on(holder(server, own.node(), image, true)) else { return Ok(()) };
    receive(server, runtime, own, image, holder, "").map(drop)
}

fn receive(server: &Server, runtime: &Handle, own: &Host, image: &str, holder: String, query: &str) -> Result<bool> {
    let (url, peer) = match (server.role.link(), Remote::find(server, &holder)) {
        (Some(link), _) => (link.url(&format!("{PREFIX}{IMAGE_SOURCE}/{holder}{query}")), link.peer()),
        (None, Some(node)) => (node.url(&path(image)), node.peer),
        (None, None) => return Ok(false),
    };
    let is_trusted = server.plane.head().store.snapshot.find("nodes", "", &holder).is_some_and(|node| is_server(node));
    own.image_store().receive(
        image,
        (!is_trusted).then_some(&*holder),
        &runtime.block_on(pipe::open(&server.outbound, &peer, &url))?,
    )?;
    tracing::info!("image {image} has come from node {holder}");
    Ok(true)
}

fn path(image: &str) -> String {
    format!("{PREFIX}{IMAGE}?image={}", escaped(image))
}

/// The policies with which the pods of a node ask for an image, without `Always`, which means the registry.
fn policies(server: &Server, node: &str, image: &str) -> Vec<String> {
    let mut found = Vec::new();
    for pod in server
        .plane
        .head()
        .store
        .snapshot
        .indexed("pods", &format!("spec.nodeName={node}"))
        .filter(|pod| pod.meta.annotation("kubernetes.io/config.mirror").is_none())
    {
        let spec = &pod.value()["spec"];
        for one in ["containers", "initContainers", "ephemeralContainers", "volumes"]
            .iter()
            .filter_map(|list| spec[*list].as_array())
            .flatten()
        {
            let uses =
                [(&one["image"], &one["imagePullPolicy"]), (&one["image"]["reference"], &one["image"]["pullPolicy"])];
            found.extend(
                uses.iter()
                    .filter(|(name, policy)| **name == *image && **policy != "Always")
                    .filter_map(|(_, policy)| policy.as_str().map(str::to_owned)),
            );
        }
    }
    found
}

/// The node from which another gets an image. `was_pulled`: the registry was asked in vain.
pub async fn source(server: &Arc<Server>, node: &str, image: &str, was_pulled: bool) -> Option<String> {
    let policies = Some(policies(server, node, image)).filter(|all| !all.is_empty())?;
    holder(server, node, image, was_pulled || policies.iter().all(|policy| policy == "Never")).await
}

async fn holder(server: &Arc<Server>, node: &str, image: &str, takes_any: bool) -> Option<String> {
    let head = server.plane.head();
    let architecture = head.store.snapshot.find("nodes", "", node)?.meta.label("kubernetes.io/arch");
    let may_give = |other: &&Arc<Object>| {
        other.meta.label("kubernetes.io/arch") == architecture
            && other.meta.label("type") != Some("fake")
            && (is_server(other) || takes_any && shares_images(other))
    };
    let mut others: Vec<&Arc<Object>> = head.store.snapshot.list("nodes", "").filter(may_give).collect();
    others.sort_by_key(|other| !is_server(other));
    let asked: Vec<_> = others
        .iter()
        .map(|other| task::spawn(if_it_has(Arc::clone(server), other.key.name.to_string(), image.into())))
        .collect();
    for answer in asked {
        if let Ok(Some(holder)) = answer.await {
            return Some(holder);
        }
    }
    None
}

fn shares_images(node: &Object) -> bool {
    is_server(node) || node.meta.label(SHARES_IMAGES) == Some("true")
}

async fn if_it_has(server: Arc<Server>, node: String, image: String) -> Option<String> {
    let Some(remote) = Remote::find(&server, &node) else {
        return (server.hosts.get()?.contains_key(&node) && is_here(&server, &image)).then_some(node);
    };
    let call = (http::Method::GET, remote.url(&path(&image)).parse().ok()?, http::HeaderMap::new());
    let (_, _, body) =
        server.outbound.exchange(&remote.peer, call, Bytes::new(), ANSWER_WAIT, "false".len()).await.ok()?;
    (body == "true").then_some(node)
}

fn any_host(server: &Server) -> Option<Arc<Host>> {
    server.hosts.get()?.values().next().cloned()
}

pub fn is_here(server: &Server, image: &str) -> bool {
    any_host(server).is_some_and(|host| host.image_store().has_loaded(image))
}

pub fn send(server: &Server, image: &str, parts: Parts) -> Result<Response<Out>, Status> {
    let (host, image) = (any_host(server).ok_or_else(Status::no_such_path)?, image.to_owned());
    pipe::accept(parts, move |pipe| Ok(host.image_store().send(&image, &pipe)?))
}

pub async fn relay(
    server: &Server,
    node: &str,
    holder: &str,
    image: &str,
    mut parts: Parts,
) -> Result<Response<Out>, Status> {
    policies(server, node, image).first().ok_or_else(Status::no_such_path)?;
    if !server.plane.head().store.snapshot.find("nodes", "", holder).is_some_and(|holder| shares_images(holder)) {
        return Err(Status::no_such_path());
    }
    let Some(holder) = Remote::find(server, holder) else { return send(server, image, parts) };
    parts.uri = path(image).parse().map_err(|_| Status::no_such_path())?;
    holder.pass(server, parts).await
}
