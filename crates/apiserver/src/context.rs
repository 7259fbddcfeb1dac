//! The data that writes and reads can access.

use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Cidr, IpNet, Ipv6Net};
use stead_kinds::Registry;
use stead_store::{Snapshot, Store};

use crate::Issuer;

/// The published objects and history, with the kinds that were served at that revision. Cloning takes constant time.
#[derive(Clone, Default)]
pub struct Head {
    pub store: stead_store::Head,
    pub registry: Arc<Registry>,
    pub issuer: Issuer,
}

/// Facts of the cluster that are fixed at start.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The range of all pods.
    pub pod_cidr: Cidr,
    /// The range of cluster IPs.
    pub service_cidr: Cidr,
    /// The second one of a dual-stack cluster.
    pub service_cidr_v6: Option<Ipv6Net>,
    /// The range for load balancers, and after it those that the cluster had before. Empty: it gives them no addresses.
    pub balancer_cidrs: Vec<Cidr>,
    pub node_ports: std::ops::RangeInclusive<u16>,
    /// Off without the controller that makes the default accounts. Pods then need none, as under envtest.
    pub has_service_accounts: bool,
    /// The data directory, if this cluster is a sandbox.
    pub sandbox: Option<std::path::PathBuf>,
    pub domain: String,
    /// PEM of the cluster CA, published as the ConfigMap kube-root-ca.crt.
    pub ca_pem: String,
}

impl Cluster {
    /// The ranges of cluster IPs, one for each family, the default family first.
    pub fn service_ranges(&self) -> impl Iterator<Item = IpNet> {
        std::iter::once(self.service_cidr.into()).chain(self.service_cidr_v6.map(IpNet::V6))
    }

    /// The issuer of the service account tokens of this cluster.
    pub fn issuer(&self) -> Issuer {
        Issuer::of_domain(&self.domain)
    }
}

/// What a write can access and change.
pub struct Context<'a> {
    pub now: Timestamp,
    pub store: &'a mut Store,
    pub registry: &'a mut Arc<Registry>,
    pub ids: &'a mut Ids,
    pub cluster: &'a Cluster,
}

/// What a read-only decision can access.
#[derive(Clone, Copy)]
pub(crate) struct ReadContext<'a> {
    pub snapshot: &'a Snapshot,
    pub registry: &'a Registry,
}

impl Context<'_> {
    pub(crate) fn place(&self) -> ReadContext<'_> {
        ReadContext { snapshot: self.store.snapshot(), registry: self.registry }
    }

    /// What reads of this moment see.
    pub(crate) fn head(&self) -> Head {
        Head { store: self.store.head().clone(), registry: Arc::clone(self.registry), issuer: self.cluster.issuer() }
    }
}

impl Head {
    pub(crate) fn place(&self) -> ReadContext<'_> {
        ReadContext { snapshot: &self.store.snapshot, registry: &self.registry }
    }
}

/// Generates uids and name suffixes from a seed: the same seed gives the same values.
#[derive(Clone, Debug)]
pub struct Ids {
    state: u64,
}

impl Ids {
    pub fn seeded(seed: u64) -> Ids {
        Ids { state: seed }
    }

    /// SplitMix64.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        stead_api::mix(self.state)
    }

    /// A version 4 UUID.
    pub fn uid(&mut self) -> String {
        stead_api::names::uuid(self.next_u64(), self.next_u64())
    }

    /// The five characters that `generateName` appends, without vowels and similar-looking ones.
    pub fn suffix(&mut self) -> String {
        const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
        (0..5).map(|_| ALPHABET[(self.next_u64() % ALPHABET.len() as u64) as usize] as char).collect()
    }
}
