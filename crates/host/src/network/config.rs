//! The configuration of a cluster's network, and its error type.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use stead_api::{Cidr, IpNet, Ipv6Net, PodRanges};

use super::probe::ProbeAddresses;

/// The network of a cluster on this machine.
#[derive(Debug, Clone)]
pub struct NetworkConfig {
    /// At least six lower-case letters and digits. The first six become part of interface names.
    pub cluster_id: String,
    /// Contains the network namespaces, as `netns/<uid>`.
    pub run_dir: PathBuf,
    /// The range of all pods, for instance `10.244.0.0/16`.
    pub pod_range: Cidr,
    /// The range of all Services, for instance `10.96.0.0/16`.
    pub service_range: Cidr,
    /// The second ranges of a dual-stack cluster.
    pub ipv6: Option<Ipv6Ranges>,
    /// The range of the load balancer IPs that this cluster gives, for instance `10.64.0.0/24`.
    pub balancer_range: Option<Cidr>,
    /// The address of the DNS Service. The DNS server listens there, in its own network namespace.
    pub dns_ip: Ipv4Addr,
    /// The nodes in this process. A node's own address is the first one of its range.
    pub nodes: Vec<NodeRange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv6Ranges {
    pub pods: Ipv6Net,
    pub services: Ipv6Net,
}

impl NetworkConfig {
    pub fn dual_stack(&self) -> Option<PodRanges> {
        self.ipv6.map(|ranges| PodRanges { four: self.pod_range, six: ranges.pods })
    }

    /// One for each address family.
    pub fn service_ranges(&self) -> Vec<IpNet> {
        std::iter::once(self.service_range.into()).chain(self.ipv6.map(|ranges| ranges.services.into())).collect()
    }

    /// The common prefix of the host's interfaces to this cluster's pods and its DNS server. No other interfaces have
    /// it.
    pub fn link_prefix(&self) -> String {
        format!("s{}", &self.cluster_id[..ID_LEN])
    }

    /// The address of the machine's own programs where they are clients of several nodes: the first of the first node's
    /// range, which no pod has.
    pub fn clients_ip(&self) -> Ipv4Addr {
        self.nodes[0].range.first()
    }

    /// The ends of a node's range belong to no pod. The last node's first address is never [`Self::clients_ip`] in use.
    pub fn probe_addresses(&self) -> ProbeAddresses {
        ProbeAddresses { main: self.nodes[0].range.last(), trial: self.nodes[self.nodes.len() - 1].range.first() }
    }

    /// The host's interface to the DNS server.
    pub fn dns_link(&self) -> String {
        format!("{}dns", self.link_prefix())
    }
}

/// A node and its range of pod addresses (`spec.podCIDR`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRange {
    pub name: String,
    pub range: Cidr,
}

impl NodeRange {
    /// The node's own address, the first one of its range.
    pub fn node_ip(&self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(self.range.first()) + 1)
    }
}

/// The network of one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodNet {
    pub ip: Ipv4Addr,
    /// The pinned network namespace, which the pod's containers join.
    pub netns: PathBuf,
}

/// An address range that the machine already uses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Use {
    pub range: Cidr,
    /// The interface with that address or route. A route without an interface has none.
    pub link: Option<String>,
}

impl Use {
    /// The beginning of the cluster's id, if the interface belongs to a cluster.
    pub fn cluster(&self) -> Option<&str> {
        let link = self.link.as_deref()?;
        let id = link.strip_prefix("st-").or_else(|| link.strip_prefix('s').filter(|_| link.len() > ID_LEN + 1))?;
        id.get(..ID_LEN).filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }
}

/// A failed operation, what it was applied to, and the cause.
#[derive(Debug, thiserror::Error)]
#[error("{op} {target}: {source}")]
pub struct NetworkError {
    pub op: &'static str,
    pub target: String,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

impl NetworkError {
    pub fn new(
        op: &'static str,
        target: impl Into<String>,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> NetworkError {
        NetworkError { op, target: target.into(), source: source.into() }
    }
}

/// The length of the part of the cluster's id in interface names, which have at most 15 characters.
pub const ID_LEN: usize = 6;
