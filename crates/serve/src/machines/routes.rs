//! Keeps this machine's routes to the pods of the others. On a single machine its thread never wakes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use stead_api::{Cidr, Object};
use stead_client::routes::status::Machine;
use stead_control::facts::state::is_node_ready;
use stead_host::network::probe::ProbeAddresses;
use stead_host::network::{Network, Peer, Way};
use stead_kinds::machine::{TUNNEL, WIREGUARD_KEY, has_joined, is_server};
use stead_kinds::statefulset::options::ADDRESS;
use stead_store::Snapshot;

use super::admission::range_of;
use super::paths::report::Report;
use super::wireguard::{self, Stage};
use crate::Server;
use crate::config::Config;
use crate::mailbox::Mailbox;
use crate::peers::remote::endpoint;

/// The kernel drops routes when their link goes down, so they are set again.
const REFRESH: Duration = Duration::from_secs(5);
/// In place of a node's name, which cannot have a space.
const SERVER: &str = "the server";

/// Another machine, and how it is reached.
#[derive(PartialEq)]
pub struct Route {
    pub name: String,
    pub peer: Peer,
    pub way: Result<Way, String>,
    pub is_ready: bool,
    pub is_server: bool,
    /// Where servers call it.
    pub port: Option<u16>,
    /// The ports of this machine that it finds closed. `None` while it is about to probe them.
    pub closed_here: Option<Vec<u16>>,
    pub probe_addresses: Option<ProbeAddresses>,
}

impl Route {
    pub fn for_status(&self) -> Machine {
        let route = match &self.way {
            Ok(Way::Direct) => "direct",
            Ok(Way::Tunnel) => "VXLAN",
            Ok(Way::WireGuard) => "WireGuard",
            Err(why) => why,
        };
        Machine { name: self.name.clone(), address: self.peer.address.to_string(), route: route.into() }
    }
}

/// Dropping this ends the thread, and the probes. The routes stay for running containers.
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
    let pod_range = config.pod_cidr;
    server.plane.listen(Box::new(move |head, keys| {
        let has_peers = weak.upgrade().is_some_and(|server| !server.machines.ways.load().is_empty());
        let matters = |key: &stead_api::Key| match key.kind {
            "nodes" => {
                head.store
                    .snapshot
                    .get(key)
                    .is_some_and(|node| has_joined(node) || node.meta.annotation(WIREGUARD_KEY).is_some())
                    || has_peers
            }
            "namespaces" => &*key.name == "kube-system",
            "ipaddresses.networking.k8s.io" => has_peers && key.name.parse().is_ok_and(|ip| pod_range.contains(ip)),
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
        server.machines.paths.stop();
    })?;
    Ok(Routes { is_stopping, thread: Some(thread) })
}

/// Returns when to do it again.
fn apply(server: &Server, config: &Config, network: &Network) -> Duration {
    let snapshot = server.plane.head().store.snapshot.clone();
    let is_told = wireguard::reconcile(server, config, network, &snapshot);
    let stage = Stage::of(&snapshot);
    let mut routes = routes(server, config, &snapshot);
    let ways = network
        .route_peers(routes.iter().map(|route| route.peer.clone()).collect(), stage == Stage::On)
        .unwrap_or_else(|error| vec![Err(error.to_string()); routes.len()]);
    for (route, way) in routes.iter_mut().zip(ways) {
        route.way = way;
    }
    let routes = Arc::new(routes);
    if server.machines.ways.swap(Arc::clone(&routes)) != routes {
        server.machines.paths.wake();
    }
    if routes.is_empty() && is_told && stage == Stage::Off { Duration::MAX } else { REFRESH }
}

fn routes(server: &Server, config: &Config, snapshot: &Snapshot) -> Vec<Route> {
    let mut routes = BTreeMap::new();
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
    let own_node = snapshot.find("nodes", "", &config.node_name(0));
    let own_name = own_node.map(|node| machine_of(node)).unwrap_or_default();
    let own = own_node.and_then(|node| Report::of(node)).unwrap_or_default();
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
        // Of a server's nodes the first one speaks for the machine.
        let route = routes.entry(machine_of(node)).or_insert_with_key(|name| {
            let theirs = Report::of(node).unwrap_or_default();
            // A machine that has joined must not draw the traffic of others' addresses to itself.
            let allowed = if has_joined(node) { range } else { config.pod_cidr };
            let probe_addresses = theirs.addresses.filter(|at| allowed.contains(at.main) && allowed.contains(at.trial));
            let needs_tunnel = own.tunnels.contains(name) || theirs.tunnels.contains(&own_name);
            let is_on_trial = own.trials.contains(name) || theirs.trials.contains(&own_name);
            let peer = Peer {
                address,
                node_ip,
                wants_tunnel: has_tunnel || asks_for_tunnel(node) || needs_tunnel,
                trial: if is_on_trial { probe_addresses.map(|at| at.trial) } else { None },
                wireguard_key: wireguard::key_of(node),
                ranges: Vec::new(),
            };
            let probes_ports = is_server(node) && probe_addresses.is_some() && theirs.faults.is_empty();
            let closed_here = theirs.ports.get(&own_name).cloned().or((!probes_ports).then(Vec::new));
            let port = endpoint(node).map(|endpoint| endpoint.port());
            let is_ready = is_node_ready(&node.view::<Node>());
            Route {
                name: name.clone(),
                peer,
                way: Err("not routed yet".into()),
                is_ready,
                is_server: is_server(node),
                port,
                closed_here,
                probe_addresses,
            }
        });
        route.peer.ranges.push(range);
    }
    let stable = snapshot.list("ipaddresses.networking.k8s.io", "").filter_map(|address| {
        // A restored address may be in this machine's range while its pod runs on another.
        let range = address.key.name.parse().ok().filter(|ip| config.pod_cidr.contains(*ip)).map(Cidr::host)?;
        let holder = &address.value()["spec"]["parentRef"];
        let pod = snapshot.find("pods", holder["namespace"].as_str()?, holder["name"].as_str()?)?;
        Some((machine_of(snapshot.find("nodes", "", pod.field("spec.nodeName")?)?), range))
    });
    for (machine, range) in stable {
        routes.entry(machine).and_modify(|route| route.peer.ranges.push(range));
    }
    routes.into_values().collect()
}
