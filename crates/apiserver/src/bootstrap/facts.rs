//! What the shell knows about the cluster when it starts.

use std::net::Ipv4Addr;

/// What the shell knows and the objects need.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// Where the API server listens, for the EndpointSlice of Service default/kubernetes.
    pub api_address: Ipv4Addr,
    /// The same for the other servers of the cluster.
    pub more_api_addresses: Vec<Ipv4Addr>,
    pub api_port: u16,
    /// The address of the Service kube-system/kube-dns.
    pub dns_ip: Ipv4Addr,
    /// PEM of the CA that signs the client certificate for proxied requests.
    pub front_proxy_ca: String,
    /// Whether this server serves `metrics.k8s.io` itself, unless a metrics server does.
    pub tells_usage: bool,
}
