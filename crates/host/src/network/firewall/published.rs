//! The ports that a cluster offers to other hosts: node ports, host ports, external IPs and load balancers.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use stead_net::proxy::{Protocol, Ruleset};

use crate::network::config::NetworkConfig;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublishedPort {
    pub port: u16,
    pub protocol: Protocol,
    /// `None` for all addresses of the machine.
    pub address: Option<IpAddr>,
    /// It leads to a socket of the machine, as that of an Ingress does, so the firewall's default applies.
    pub ends_on_machine: bool,
    /// The port of that socket, if Stead's proxy has chosen another one, which no firewall rule can know.
    pub proxy_port: Option<u16>,
}

pub fn of(config: &NetworkConfig, rules: &Ruleset) -> BTreeSet<PublishedPort> {
    let service_ranges = config.service_ranges();
    let mut published = BTreeSet::new();
    for (id, service) in &rules.ports {
        let is_node = |ip: IpAddr| config.nodes.iter().any(|node| ip == node.node_ip());
        let ends_on_machine = !service.endpoints.is_empty() && service.endpoints.iter().all(|to| is_node(to.ip));
        let proxy = if id.namespace.is_empty() && ends_on_machine { service.endpoints.first() } else { None };
        let proxy_port = proxy.map(|socket| socket.port).filter(|port| *port != service.port);
        let at =
            |address, port| PublishedPort { port, protocol: service.protocol, address, ends_on_machine, proxy_port };
        published.extend(service.node_port.map(|port| at(None, port)));
        for address in service.cluster_ip.iter().chain(&service.external_ips) {
            if !service_ranges.iter().any(|range| range.contains(address)) {
                published.insert(at(Some(*address), service.port));
            }
        }
    }
    published
}

/// Names the ports that the firewall's default does not close.
pub fn note(published: &BTreeSet<PublishedPort>, is_input_closed: bool) -> Option<String> {
    let mut ports = Vec::new();
    for one in published.iter().filter(|one| !(one.ends_on_machine && is_input_closed)) {
        let place = one.address.map_or(one.port.to_string(), |ip| SocketAddr::new(ip, one.port).to_string());
        ports.push(format!("{place}/{}", one.protocol.as_str()));
    }
    let what = "its default does not close these published ports; only a rule that denies the port or the sender does";
    (!ports.is_empty()).then(|| format!("{what}: {}", ports.join(", ")))
}
