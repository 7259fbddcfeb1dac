//! The forwarding rules of a node as plain data.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use stead_api::IpNet;

/// All Service ports that a node forwards, in one address family.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ruleset {
    /// Shared, so that two similar rulesets need little memory and are cheap to compare.
    pub ports: BTreeMap<PortId, Arc<ServicePort>>,
}

/// The identity of a Service port. The port's name is empty if the Service has a single, unnamed port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortId {
    pub namespace: String,
    pub service: String,
    pub port: String,
    pub protocol: Protocol,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

/// The addresses and endpoints of a Service port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePort {
    pub protocol: Protocol,
    /// `None` for a host port.
    pub cluster_ip: Option<IpAddr>,
    pub port: u16,
    /// The port on every address of the node (N-05, N-22).
    pub node_port: Option<u16>,
    /// `spec.externalIPs` and the load balancer IPs with mode VIP (N-06).
    pub external_ips: Vec<IpAddr>,
    /// `loadBalancerSourceRanges`; `None`: everybody may use all addresses.
    pub guard: Option<Guard>,
    /// The timeout of `sessionAffinity: ClientIP` (N-08).
    pub affinity_seconds: Option<u32>,
    /// `internalTrafficPolicy: Local` (N-11).
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local` (N-09).
    pub external_local: bool,
    /// The usable endpoints in the cluster, sorted: the ready ones, or else those that serve while terminating (N-13).
    pub endpoints: Vec<Endpoint>,
    /// The usable endpoints on each node of this machine, selected per node (N-13). Empty unless a policy is Local.
    pub local: BTreeMap<String, Vec<Endpoint>>,
    /// The endpoints that nodes of this machine prefer to the others, by their topology hints (N-12). Nodes without a
    /// preference are not here.
    pub near: BTreeMap<String, Vec<Endpoint>>,
}

/// Load balancer IPs that only some clients may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guard {
    pub ips: Vec<IpAddr>,
    /// The addresses of these clients.
    pub sources: Vec<IpNet>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub ip: IpAddr,
    pub port: u16,
}

impl Protocol {
    /// The IP protocol number.
    pub fn number(self) -> u8 {
        match self {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
            Protocol::Sctp => 132,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Sctp => "SCTP",
        }
    }

    /// `None` for an unknown protocol.
    pub fn parse(word: &str) -> Option<Protocol> {
        [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter().find(|protocol| protocol.as_str() == word)
    }
}

impl fmt::Display for PortId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}:{}/{}", self.namespace, self.service, self.port, self.protocol.as_str())
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        std::net::SocketAddr::new(self.ip, self.port).fmt(f)
    }
}

impl fmt::Display for Ruleset {
    /// One line per port: its addresses, then its endpoints.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, port) in &self.ports {
            writeln!(f, "{id} {port}")?;
        }
        Ok(())
    }
}

impl fmt::Display for ServicePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = self.cluster_ip.iter().chain(&self.external_ips);
        let mut ways: Vec<String> = addresses.map(|ip| format!("{ip}:{}", self.port)).collect();
        ways.extend(self.node_port.map(|port| format!("*:{port}")));
        write!(f, "{}", ways.join(" "))?;
        if let Some(guard) = &self.guard {
            let join = |words: Vec<String>| words.join(",");
            let ips = join(guard.ips.iter().map(ToString::to_string).collect());
            write!(f, " {ips}=from:{}", join(guard.sources.iter().map(ToString::to_string).collect()))?;
        }
        if let Some(seconds) = self.affinity_seconds {
            write!(f, " affinity={seconds}s")?;
        }
        write!(f, " ->")?;
        match self.endpoints.is_empty() {
            true => write!(f, " refuse")?,
            false => list(f, &self.endpoints)?,
        }
        for (node, endpoints) in &self.near {
            write!(f, " near {node}:")?;
            list(f, endpoints)?;
        }
        for (policy, is_set) in [("internal", self.internal_local), ("external", self.external_local)] {
            if is_set {
                write!(f, " {policy}=local")?;
            }
        }
        for (node, endpoints) in &self.local {
            write!(f, " {node}:")?;
            match endpoints.is_empty() {
                true => write!(f, " drop")?,
                false => list(f, endpoints)?,
            }
        }
        Ok(())
    }
}

fn list(f: &mut fmt::Formatter<'_>, endpoints: &[Endpoint]) -> fmt::Result {
    endpoints.iter().try_for_each(|endpoint| write!(f, " {endpoint}"))
}
