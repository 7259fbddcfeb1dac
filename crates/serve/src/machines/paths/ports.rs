//! Servers probe the TCP ports at which they call other machines. A machine cannot see that its own firewall closes
//! these, so it reads the result from the servers' reports.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use stead_etcd::own::{CLIENT_PORT, PEER_PORT};
use stead_host::network::NetworkError;
use stead_host::network::probe::{self, Probe};

use crate::machines::routes::Route;

/// The closed ports of each machine. `with_etcd` chooses the servers whose member of etcd is probed too.
pub fn closed(
    routes: &[&Route],
    with_etcd: impl Fn(&Route) -> bool,
) -> Result<BTreeMap<String, Vec<u16>>, NetworkError> {
    let mut closed = BTreeMap::new();
    let mut probes = Vec::new();
    for route in routes {
        let at = |port: u16| SocketAddrV4::new(route.peer.address, port);
        closed.insert(route.name.clone(), Vec::new());
        probes.extend(route.port.map(|port| ((&route.name, port), Probe::Connect(at(port)))));
        if route.is_server && with_etcd(route) {
            // The member of a new server may not listen yet.
            probes.extend([CLIENT_PORT, PEER_PORT].map(|port| ((&route.name, port), Probe::Reach(at(port)))));
        }
    }
    for (name, port) in probe::unanswered(probes)? {
        closed.entry(name.clone()).or_default().push(port);
    }
    Ok(closed)
}

pub fn step(machine: &str) -> String {
    format!("ports of {machine}")
}

pub fn explain(caller: &str, called: &str, ports: &[u16]) -> String {
    let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    format!(
        "{caller} cannot connect to TCP {ports} of {called}, which logs, exec, backups and the failover of servers need; \
         open that in the firewall of {called} (with ufw: `ufw allow {ports}/tcp`)"
    )
}
