//! Ports that lead to where Ingresses and Gateways are served: those of the node's own address, if a web server of the
//! machine listens on all addresses and so has them, those of Gateways, whose addresses are on no interface, and those
//! of the address for other machines. The cluster's rules come before the machine's sockets.
//!
//! At the address for other machines load balancers are reached, too. Ingresses have their ports first, then Gateways
//! in the order of their addresses, and of several Services with the same port the first by its name has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use stead_api::{Cidr, IpNet};
use stead_net::gateway::ListenAddress;
use stead_net::proxy::{Endpoint, PortId, Protocol, Ruleset, ServicePort};

type Ports = BTreeMap<PortId, Arc<ServicePort>>;

/// The port redirections that the proxies need in the cluster's nftables rules.
#[derive(Default)]
pub struct Redirects {
    ports: ArcSwap<Ports>,
    gateways: ArcSwap<Ports>,
    /// The sockets of Ingresses by port.
    ingresses: ArcSwap<Ports>,
    outside: ArcSwap<Vec<ExternalAddresses>>,
    changed: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

/// Where other machines reach the cluster.
#[derive(PartialEq)]
struct ExternalAddresses {
    address: Ipv4Addr,
    /// The ranges of load balancers.
    balancers: Vec<Cidr>,
}

impl ExternalAddresses {
    /// Adds the address to those of Gateways and load balancers whose ports are free.
    fn open(&self, rules: &mut Ruleset, ingresses: &Ports, gateways: &Ports) {
        let is_here =
            |port: &&Arc<ServicePort>| port.cluster_ip.iter().chain(&port.external_ips).any(|ip| *ip == self.address);
        // What has the address in its status has the port.
        let mut used: BTreeSet<(Protocol, u16)> = rules
            .ports
            .values()
            .chain(gateways.values())
            .filter(is_here)
            .map(|port| (port.protocol, port.port))
            .collect();
        used.extend(ingresses.values().map(|port| (port.protocol, port.port)));
        let free = gateways
            .values()
            .filter(|port| used.insert((port.protocol, port.port)))
            .map(|port| ("gateway-of-others", port));
        let opened = ingresses.values().map(|port| ("ingress-of-others", port)).chain(free);
        let gates: Ports = opened
            .flat_map(|(name, port)| {
                port.endpoints.iter().map(move |to| lead(name, (self.address, port.port, port.protocol), *to))
            })
            .collect();
        for port in rules.ports.values_mut() {
            let is_balancer =
                port.external_ips.iter().any(|ip| self.balancers.iter().any(|range| IpNet::from(*range).contains(ip)));
            if is_balancer && used.insert((port.protocol, port.port)) {
                let port = Arc::make_mut(port);
                port.external_ips.push(self.address.into());
                if let Some(guard) = &mut port.guard {
                    guard.ips.push(self.address.into());
                }
            }
        }
        rules.ports.extend(gates);
    }
}

impl Redirects {
    /// Lets other machines reach Ingresses and load balancers at these addresses. Returns whether they are others than
    /// before.
    pub fn open_to_others(&self, addresses: impl IntoIterator<Item = Ipv4Addr>, balancers: &[Cidr]) -> bool {
        let outside = Arc::new(
            addresses.into_iter().map(|address| ExternalAddresses { address, balancers: balancers.to_vec() }).collect(),
        );
        self.outside.swap(Arc::clone(&outside)) != outside
    }

    /// Calls this whenever there are other redirects than before.
    pub fn on_change(&self, changed: impl Fn() + Send + Sync + 'static) {
        // Only one thread keeps the rules.
        let _ = self.changed.set(Box::new(changed));
    }

    /// Leads ports to others of an address, and no more those of before.
    pub fn set(&self, address: Ipv4Addr, ports: &[(u16, u16, Protocol)]) {
        let detour = |(port, to, protocol): &(u16, u16, Protocol)| {
            lead("ingress", (address, *port, *protocol), Endpoint { ip: address.into(), port: *to })
        };
        self.replace(&self.ingresses, ports.iter().map(detour).collect());
        self.replace(&self.ports, ports.iter().filter(|(port, to, _)| port != to).map(detour).collect());
    }

    /// Leads ports of Gateways' addresses to sockets, and no more those of before.
    pub fn set_gateways(&self, ports: impl Iterator<Item = (ListenAddress, Endpoint)>) {
        self.replace(&self.gateways, ports.map(|(from, to)| lead("gateway", from, to)).collect());
    }

    fn replace(&self, known: &ArcSwap<Ports>, ports: Ports) {
        if **known.load() == ports {
            return;
        }
        known.store(Arc::new(ports));
        if let Some(changed) = self.changed.get() {
            changed();
        }
    }

    /// The rules with the redirects.
    pub fn with(&self, rules: &Ruleset) -> Option<Ruleset> {
        let (ports, gateways, outside) = (self.ports.load(), self.gateways.load(), self.outside.load());
        (!ports.is_empty() || !gateways.is_empty() || !outside.is_empty()).then(|| {
            let mut rules = rules.clone();
            for outside in outside.iter() {
                outside.open(&mut rules, &self.ingresses.load(), &gateways);
            }
            rules.ports.extend(ports.iter().chain(gateways.iter()).map(|(id, port)| (id.clone(), Arc::clone(port))));
            rules
        })
    }
}

/// The rule for one port of one address. No Service has its id, because the namespace is empty.
fn lead(service: &str, (address, port, protocol): ListenAddress, to: Endpoint) -> (PortId, Arc<ServicePort>) {
    // Several addresses may have the same port.
    let name = if service != "ingress" { format!("{address}:{port}") } else { port.to_string() };
    let id = PortId { namespace: String::new(), service: service.to_owned(), port: name, protocol };
    let port = ServicePort {
        protocol,
        cluster_ip: Some(address.into()),
        port,
        node_port: None,
        external_ips: Vec::new(),
        guard: None,
        affinity_seconds: None,
        internal_local: false,
        external_local: false,
        endpoints: vec![to],
        local: BTreeMap::new(),
        near: BTreeMap::new(),
    };
    (id, Arc::new(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_the_detours_for_as_long_as_they_are_wanted() {
        let (redirects, rules) = (Redirects::default(), Ruleset::default());
        assert_eq!(redirects.with(&rules), None);
        let address = Ipv4Addr::new(10, 9, 0, 1);
        redirects.set(address, &[(80, 40_080, Protocol::Tcp), (443, 443, Protocol::Tcp)]);
        let shown = redirects.with(&rules).map(|rules| rules.to_string());
        assert_eq!(shown.as_deref(), Some("/ingress:80/TCP 10.9.0.1:80 -> 10.9.0.1:40080\n"));
        redirects.set(address, &[]);
        assert_eq!(redirects.with(&rules), None);
    }

    #[test]
    fn other_machines_reach_ingresses_and_load_balancers_where_they_may() {
        let [own, outside, balancer] = [[10, 9, 0, 1], [192, 0, 2, 1], [10, 64, 0, 5]].map(Ipv4Addr::from);
        let redirects = Redirects::default();
        redirects.open_to_others([outside], &["10.64.0.0/24".parse().unwrap()]);
        let mut rules = Ruleset::default();
        for (name, port, external) in [("a", 80, balancer), ("b", 81, balancer), ("c", 81, balancer), ("d", 82, own)] {
            let endpoints = vec![Endpoint { ip: own.into(), port: 8080 }];
            let id =
                PortId { namespace: "n".into(), service: name.into(), port: String::new(), protocol: Protocol::Tcp };
            let service = ServicePort {
                protocol: Protocol::Tcp,
                cluster_ip: None,
                port,
                node_port: None,
                external_ips: vec![external.into()],
                guard: None,
                affinity_seconds: None,
                internal_local: false,
                external_local: false,
                endpoints,
                local: BTreeMap::new(),
                near: BTreeMap::new(),
            };
            rules.ports.insert(id, Arc::new(service));
        }
        redirects.set(own, &[(80, 80, Protocol::Tcp)]);
        let shown = redirects.with(&rules).map(|rules| rules.to_string()).unwrap_or_default();
        let expected = "/ingress-of-others:192.0.2.1:80/TCP 192.0.2.1:80 -> 10.9.0.1:80\n\
            n/a:/TCP 10.64.0.5:80 -> 10.9.0.1:8080\n\
            n/b:/TCP 10.64.0.5:81 192.0.2.1:81 -> 10.9.0.1:8080\n\
            n/c:/TCP 10.64.0.5:81 -> 10.9.0.1:8080\n\
            n/d:/TCP 10.9.0.1:82 -> 10.9.0.1:8080\n";
        assert_eq!(shown, expected);
        redirects.set(own, &[]);
        assert!(redirects.with(&rules).is_some_and(|rules| rules.to_string().contains("10.64.0.5:80 192.0.2.1:80 ")));
    }

    #[test]
    fn gateways_have_their_ports_at_the_address_for_others_unless_ingresses_do() {
        let [own, outside, one, two] =
            [[10, 9, 0, 1], [192, 0, 2, 1], [10, 64, 0, 1], [10, 64, 0, 2]].map(Ipv4Addr::from);
        let redirects = Redirects::default();
        let to = |port| Endpoint { ip: own.into(), port };
        let gateways = [((one, 80), to(4001)), ((one, 81), to(4002)), ((two, 81), to(4003))];
        redirects.set_gateways(gateways.into_iter().map(|((address, port), to)| ((address, port, Protocol::Tcp), to)));
        let shown = |redirects: &Redirects| {
            redirects.with(&Ruleset::default()).map(|rules| rules.to_string()).unwrap_or_default()
        };
        let gates = "/gateway:10.64.0.1:80/TCP 10.64.0.1:80 -> 10.9.0.1:4001\n\
            /gateway:10.64.0.1:81/TCP 10.64.0.1:81 -> 10.9.0.1:4002\n\
            /gateway:10.64.0.2:81/TCP 10.64.0.2:81 -> 10.9.0.1:4003\n";
        assert_eq!(shown(&redirects), gates);
        redirects.open_to_others([outside], &["10.64.0.0/24".parse().unwrap()]);
        redirects.set(own, &[(80, 80, Protocol::Tcp)]);
        let others = "/gateway-of-others:192.0.2.1:81/TCP 192.0.2.1:81 -> 10.9.0.1:4002\n\
            /ingress-of-others:192.0.2.1:80/TCP 192.0.2.1:80 -> 10.9.0.1:80\n";
        assert_eq!(shown(&redirects), format!("{gates}{others}"));
        redirects.set_gateways(std::iter::empty());
        assert_eq!(shown(&redirects), "/ingress-of-others:192.0.2.1:80/TCP 192.0.2.1:80 -> 10.9.0.1:80\n");
    }
}
