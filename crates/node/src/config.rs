//! The configuration of a node agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use jiff::SignedDuration;
use stead_api::{PodRanges, Quantity, User};
use stead_json::Value;

use crate::action::Machine;
use crate::eviction::thresholds::{EvictionHard, Resource};
use crate::policy::Policy;

#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub name: String,
    pub node_ip: IpAddr,
    /// `spec.podCIDR` of the node. If empty, the agent does not set it.
    pub pod_cidr: String,
    /// Set in a dual-stack cluster.
    pub dual_stack: Option<PodRanges>,
    /// The IP of the cluster's DNS Service.
    pub dns_ip: IpAddr,
    /// `cluster.local`
    pub domain: String,
    /// The directory in which provisioned volumes are created.
    pub volumes_dir: PathBuf,
    pub machine: Machine,
    pub max_pods: u32,
    /// What pods may not use of the machine, by resource.
    pub reserved: BTreeMap<String, Quantity>,
    /// The taints with which the node registers.
    pub taints: Vec<Value>,
    /// The hardware, on a machine whose disk could run a second time in the same cluster.
    pub instance: Option<String>,
    /// Labels in addition to the standard ones.
    pub labels: BTreeMap<String, String>,
    /// `status.daemonEndpoints.kubeletEndpoint.Port`.
    pub port: u16,
    /// `status.nodeInfo.kubeletVersion`.
    pub version: String,
    /// The identity of the agent towards the API server: [`node_user`].
    pub user: Arc<User>,
    /// How long after the last Lease renewal the pods with a fence are stopped. `None` never stops them, which is right
    /// for a single node that runs in one process with the API server.
    pub fence_after: Option<SignedDuration>,
    /// The thresholds for pressure and eviction.
    pub eviction_hard: EvictionHard,
    pub policy: Policy,
    /// Whether the volumes are real directories, which the process can send elsewhere.
    pub transfers_volumes: bool,
    /// Set for a retired node: the command that brings it back (`retired.rs`).
    pub retired: Option<String>,
}

pub const KUBELET_PORT: u16 = 10250;

/// An eviction threshold, as in the kubelet's `--eviction-hard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    Percent(u64),
    /// A percentage with decimals, in millionths of the whole.
    Fraction(u32),
    Bytes(u64),
}

impl Threshold {
    /// The kubelet's default, `nodefs.available<10%`.
    pub const DISK_PRESSURE: Threshold = Threshold::Percent(10);

    /// Parses `10%` or a quantity such as `5Gi`.
    pub fn parse(text: &str) -> Option<Threshold> {
        match text.strip_suffix('%') {
            Some(percent) if percent.contains('.') => {
                let percent = percent.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent))?;
                Some(Threshold::Fraction((percent * 1e4).round() as u32))
            }
            Some(percent) => percent.parse().ok().filter(|p| *p <= 100).map(Threshold::Percent),
            None => {
                let bytes = text.parse::<Quantity>().ok()?.value();
                u64::try_from(bytes).ok().map(Threshold::Bytes)
            }
        }
    }

    /// The kubelet takes `100%` to turn a signal off.
    pub(crate) fn or_off(self) -> Threshold {
        if self == Threshold::Percent(100) { Threshold::Percent(0) } else { self }
    }

    /// The amount that the threshold stands for out of this total.
    pub fn of(self, total: u64) -> u64 {
        match self {
            Threshold::Percent(percent) => total / 100 * percent,
            Threshold::Fraction(millionths) => (u128::from(total) * u128::from(millionths) / 1_000_000) as u64,
            Threshold::Bytes(amount) => amount,
        }
    }
}

impl std::fmt::Display for Threshold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Threshold::Percent(percent) => write!(f, "{percent}%"),
            Threshold::Fraction(millionths) => write!(f, "{:?}%", f64::from(*millionths) / 1e4),
            Threshold::Bytes(bytes) => write!(f, "{bytes}"),
        }
    }
}

/// The identity of a node: user `system:node:NAME` in group `system:nodes`.
pub fn node_user(name: &str) -> Arc<User> {
    Arc::new(User {
        name: format!("system:node:{name}"),
        groups: vec!["system:nodes".into(), "system:authenticated".into()],
        ..User::default()
    })
}

/// The name of [`provisioner_user`].
pub const PROVISIONER: &str = "system:serviceaccount:kube-system:directory-provisioner";

/// The identity with which an agent updates the volumes that it provisioned, because nodes may not write
/// PersistentVolumes.
pub fn provisioner_user() -> Arc<User> {
    let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
    Arc::new(User { name: PROVISIONER.into(), groups: groups.map(str::to_owned).to_vec(), ..User::default() })
}

impl NodeConfig {
    /// All addresses of the pod or the node with this first one, as text.
    pub(crate) fn addresses(&self, first: IpAddr) -> Vec<String> {
        PodRanges::both(self.dual_stack, first).iter().map(ToString::to_string).collect()
    }

    /// What pods may request.
    pub fn allocatable(&self, resource: &str) -> Option<Quantity> {
        let unreserved = self.unreserved(resource)?;
        let Some(held_back) = self.held_back(resource) else { return Some(unreserved) };
        Some(Quantity::from_bytes(unreserved.value().saturating_sub_unsigned(held_back).max(0)))
    }

    fn held_back(&self, resource: &str) -> Option<u64> {
        match resource {
            "memory" => Some(self.memory_threshold() + self.machine.huge_pages.values().sum::<u64>()),
            "ephemeral-storage" => Some(self.eviction_hard.amount(Resource::Bytes, self.machine.disk_bytes)),
            _ => None,
        }
    }

    fn memory_threshold(&self) -> u64 {
        self.eviction_hard.amount(Resource::Memory, self.machine.memory_bytes)
    }

    /// Refuses a threshold of memory at which the node would evict every pod, as the kubelet does.
    pub fn check_memory_threshold(&self) -> Result<(), String> {
        let reserved = self.reserved.get("memory").map_or(0, |amount| amount.value());
        let reservation = reserved.saturating_add_unsigned(self.memory_threshold());
        let capacity = self.machine.memory_bytes.cast_signed();
        if reservation <= capacity {
            return Ok(());
        }
        Err(format!(
            "invalid Node Allocatable configuration. Resource \"memory\" has a reservation of {} but capacity of {}. \
             Expected capacity >= reservation. Lower the eviction threshold memory.available or the reserves",
            Quantity::from_bytes(reservation),
            Quantity::from_bytes(capacity)
        ))
    }

    /// What all pods together may use.
    pub fn unreserved(&self, resource: &str) -> Option<Quantity> {
        let capacity = self.capacity(resource)?;
        Some(self.reserved.get(resource).map_or(capacity, |reserved| capacity - *reserved))
    }

    pub fn capacity(&self, resource: &str) -> Option<Quantity> {
        let bytes = |n: u64| Quantity::from_bytes(i64::try_from(n).unwrap_or(i64::MAX));
        match resource {
            "cpu" => Some(Quantity::from_int(self.machine.cpus.into())),
            "memory" => Some(bytes(self.machine.memory_bytes)),
            "ephemeral-storage" => Some(bytes(self.machine.disk_bytes)),
            "pods" => Some(Quantity::from_int(self.max_pods.into())),
            _ => self.machine.huge_pages.get(&crate::huge_pages::page_size(resource)?).copied().map(bytes),
        }
    }
}
