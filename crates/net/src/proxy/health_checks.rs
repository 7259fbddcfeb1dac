//! What load balancers may ask of the nodes: how many endpoints of a Service with `externalTrafficPolicy: Local` each
//! has (N-10).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::catalog::{self, Entry};

/// The health check of one Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HealthCheck {
    /// `spec.healthCheckNodePort`
    pub port: u16,
    /// The number of ready endpoints on each node of this machine that has any. Those that only serve while terminating
    /// do not count, so that load balancers turn away before the node stops.
    pub endpoints: BTreeMap<String, usize>,
}

/// `None` if nobody asks for this Service.
pub fn health_check(entry: &Entry, nodes: &BTreeSet<String>) -> Option<HealthCheck> {
    let service = entry.proxied_service()?;
    let spec = service.spec.as_ref()?;
    let is_asked =
        spec.type_.as_deref() == Some("LoadBalancer") && spec.external_traffic_policy.as_deref() == Some("Local");
    let port = spec.health_check_node_port.filter(|_| is_asked).and_then(|port| u16::try_from(port).ok());
    let port = port.filter(|port| *port > 0)?;
    let slices = entry.proxied_slices();
    // An endpoint of several ports may be in several slices.
    let mut ready = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    for endpoint in slices
        .iter()
        .filter(|slice| slice.address_type == catalog::first_family(spec))
        .flat_map(|slice| catalog::endpoints(slice))
    {
        let node = endpoint.node.filter(|node| endpoint.ready && nodes.contains(*node));
        if let (Some(node), Ok(address)) = (node, endpoint.address.parse()) {
            ready.entry(node).or_default().insert(address);
        }
    }
    let endpoints = ready.into_iter().map(|(node, all)| (node.to_owned(), all.len())).collect();
    Some(HealthCheck { port, endpoints })
}
