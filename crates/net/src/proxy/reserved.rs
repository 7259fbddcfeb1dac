//! The ports and addresses that the cluster and its administrators need. Forwarding rules come before a machine's own
//! sockets, so a tenant's rule for one of them would lock everybody out.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use stead_api::IpNet;

use super::{HostPort, PortId, Protocol, Ruleset};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reserved {
    /// The ports of machines, and what needs each.
    pub ports: BTreeMap<(Protocol, u16), &'static str>,
    /// TCP ports that are needed at one address only.
    pub sockets: BTreeMap<SocketAddr, &'static str>,
    /// The other machines of the cluster, and those of its etcd.
    pub machines: BTreeSet<IpAddr>,
    /// The cluster IPs of the API and of DNS are in these ranges.
    pub service_ranges: Vec<IpNet>,
    /// The addresses of load balancers belong to no machine.
    pub balancer_ranges: Vec<IpNet>,
}

/// A port that a rule did not get.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Refusal {
    pub rule: PortId,
    pub port: HostPort,
    pub needed_for: &'static str,
}

/// Tells whether an address is one of this machine's.
type IsLocal = fn(IpAddr) -> bool;

impl Reserved {
    pub fn has_socket(&self, socket: SocketAddr, is_local: IsLocal) -> bool {
        let port = HostPort { port: socket.port(), protocol: Protocol::Tcp, address: Some(socket.ip().to_canonical()) };
        self.of_machine(port, is_local).is_some()
    }

    fn of_machine(&self, port: HostPort, is_local: IsLocal) -> Option<&'static str> {
        let is_machine = |ip: IpAddr| self.machines.contains(&ip) || !is_in(&self.balancer_ranges, ip) && is_local(ip);
        let of_all = self.ports.get(&(port.protocol, port.port)).filter(|_| port.address.is_none_or(is_machine));
        // A server of this machine may listen on all its addresses.
        let is_meant = |socket: &SocketAddr| {
            (Protocol::Tcp, socket.port()) == (port.protocol, port.port)
                && (port.address == Some(socket.ip()) || is_local(socket.ip()) && port.address.is_none_or(is_machine))
        };
        of_all.or_else(|| Some(self.sockets.iter().find(|(socket, _)| is_meant(socket))?.1)).copied()
    }

    fn of_services(&self, address: IpAddr) -> Option<&'static str> {
        (is_in(&self.service_ranges, address) && !is_in(&self.balancer_ranges, address)).then_some("cluster IPs")
    }

    /// Takes what is reserved out of the rules. Services keep their other addresses.
    pub fn withhold(&self, rules: &mut Cow<Ruleset>, is_local: IsLocal) -> BTreeSet<Refusal> {
        let mut refusals = BTreeSet::new();
        for (id, rule) in &rules.ports {
            let at = |address: Option<IpAddr>, port: u16| HostPort { port, protocol: rule.protocol, address };
            // A rule without a namespace has its address in the place of a cluster IP.
            let own = rule.cluster_ip.filter(|_| id.namespace.is_empty());
            let external = rule.external_ips.iter().copied().filter(|ip| Some(*ip) != rule.cluster_ip);
            let wanted =
                external.chain(own).map(|ip| at(Some(ip), rule.port)).chain(rule.node_port.map(|port| at(None, port)));
            refusals.extend(wanted.filter_map(|port| {
                let needed_for = self.of_machine(port, is_local).or_else(|| self.of_services(port.address?))?;
                Some(Refusal { rule: id.clone(), port, needed_for })
            }));
        }
        for refusal in &refusals {
            let Some(rule) = rules.to_mut().ports.get_mut(&refusal.rule).map(Arc::make_mut) else { continue };
            let is_other = |ip: &IpAddr| Some(*ip) != refusal.port.address;
            rule.node_port = rule.node_port.filter(|_| refusal.port.address.is_some());
            rule.cluster_ip = rule.cluster_ip.filter(is_other);
            rule.external_ips.retain(is_other);
            rule.guard.iter_mut().for_each(|guard| guard.ips.retain(is_other));
            rule.guard.take_if(|guard| guard.ips.is_empty());
            if rule.cluster_ip.is_none() && rule.node_port.is_none() && rule.external_ips.is_empty() {
                rules.to_mut().ports.remove(&refusal.rule);
            }
        }
        refusals
    }
}

fn is_in(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}
