//! Keeps this machine's routes to the pods of the others. On a single machine its thread never wakes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use stead_api::{Cidr, Object};
use stead_host::network::{Network, Peer, Way};
use stead_json::json;
use stead_kinds::machine::{TUNNEL, WIREGUARD_KEY, has_joined};
use stead_kinds::statefulset::options::ADDRESS;
use stead_store::Snapshot;

use super::admission::range_of;
use super::wireguard::{self, Stage};
use crate::Server;
use crate::config::Config;
use crate::mailbox::Mailbox;
use crate::peers::remote::endpoint;

/// The kernel drops routes when their link goes down, so they are set again.
const REFRESH: Duration = Duration::from_secs(5);
/// In place of a node's name, which cannot have a space.
const SERVER: &str = "the server";

/// Dropping this ends the thread. The routes stay for running containers.
pub struct Routes {
    is_stopping: Arc<Mailbox<bool>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Routes {
    fn drop(&mut self) {
        self.is_stopping.tell(|is_stopping| *is_stopping = true);
        self.thread.take().map(JoinHandle::join);
    }
}

pub fn start(server: &Arc<Server>, config: &Config, network: &Arc<Network>) -> std::io::Result<Routes> {
    let is_stopping = Arc::new(Mailbox::<bool>::default());
    let (teller, inbox, weak) = (Arc::clone(&is_stopping), Arc::clone(&is_stopping), Arc::downgrade(server));
    server.plane.listen(Box::new(move |head, keys| {
        let has_peers = weak.upgrade().is_some_and(|server| !server.machines.ways.load().is_empty());
        let matters = |key: &stead_api::Key| match key.kind {
            "nodes" => head
                .store
                .snapshot
                .get(key)
                .map_or(has_peers, |node| has_joined(node) || node.meta.annotation(WIREGUARD_KEY).is_some()),
            "namespaces" => &*key.name == "kube-system",
            "pods" => {
                has_peers && head.store.snapshot.get(key).is_some_and(|pod| pod.meta.annotation(ADDRESS).is_some())
            }
            _ => false,
        };
        if keys.iter().any(matters) {
            teller.tell(|_| {});
        }
    }));
    let (server, config, network) = (Arc::clone(server), config.clone(), Arc::clone(network));
    let mut wait = apply(&server, &config, &network);
    let thread = stead_io::vital_thread::spawn("routes", move || {
        while inbox.take(wait) != Some(true) {
            wait = apply(&server, &config, &network);
        }
    })?;
    Ok(Routes { is_stopping, thread: Some(thread) })
}

/// Returns when to do it again.
fn apply(server: &Server, config: &Config, network: &Network) -> Duration {
    let snapshot = server.plane.head().store.snapshot.clone();
    let is_told = wireguard::reconcile(server, config, network, &snapshot);
    let (peers, stage) = (peers(server, config, &snapshot), Stage::of(&snapshot));
    let ways = network
        .route_peers(peers.values().cloned().collect(), stage == Stage::On)
        .unwrap_or_else(|error| vec![Err(error.to_string()); peers.len()]);
    let shown = peers.iter().zip(&ways).map(|((name, peer), way)| {
        let route = match way {
            Ok(Way::Direct) => "direct",
            Ok(Way::Tunnel) => "VXLAN",
            Ok(Way::WireGuard) => "WireGuard",
            Err(why) => why,
        };
        json!({"name": name, "address": peer.address, "route": route})
    });
    server.machines.ways.store(Arc::new(shown.collect()));
    if peers.is_empty() && is_told && stage == Stage::Off { Duration::MAX } else { REFRESH }
}

fn peers(server: &Server, config: &Config, snapshot: &Snapshot) -> BTreeMap<String, Peer> {
    let mut peers = BTreeMap::new();
    let server_address = server.role.link().and_then(|link| link.server_address());
    let asks_for_tunnel = |node: &Object| node.meta.annotation(TUNNEL) == Some("true");
    let has_tunnel = match &config.joined {
        Some(joined) => joined.wants_tunnel,
        None => {
            config.is_machine()
                && snapshot.find("nodes", "", &config.node_name(0)).is_some_and(|own| asks_for_tunnel(own))
        }
    };
    let machine_of = |node: &Object| if has_joined(node) { node.key.name.to_string() } else { SERVER.into() };
    let is_foreign = |range: &Cidr| {
        config.pod_cidr.contains(range.first()) && !(0..config.nodes).any(|n| config.node_cidr(n).overlaps(*range))
    };
    for node in snapshot.list("nodes", "").filter(|node| node.meta.label("type") != Some("fake")) {
        let address = if has_joined(node) { endpoint(node).map(|endpoint| *endpoint.ip()) } else { server_address };
        let Some((address, range)) = address.and_then(|address| Some((address, range_of(node).filter(is_foreign)?)))
        else {
            continue;
        };
        let Some(node_ip) = if has_joined(node) { range } else { config.pod_cidr }.nth(1) else { continue };
        let wants_tunnel = has_tunnel || asks_for_tunnel(node);
        peers
            .entry(machine_of(node))
            .or_insert(Peer {
                address,
                node_ip,
                wants_tunnel,
                wireguard_key: wireguard::key_of(node),
                ranges: Vec::new(),
            })
            .ranges
            .push(range);
    }
    let stable = snapshot.list("ipaddresses.networking.k8s.io", "").filter_map(|address| {
        let range = address.key.name.parse().ok().map(Cidr::host).filter(is_foreign)?;
        let holder = &address.value()["spec"]["parentRef"];
        let pod = snapshot.find("pods", holder["namespace"].as_str()?, holder["name"].as_str()?)?;
        Some((machine_of(snapshot.find("nodes", "", pod.field("spec.nodeName")?)?), range))
    });
    for (machine, range) in stable {
        peers.entry(machine).and_modify(|peer| peer.ranges.push(range));
    }
    peers
}
