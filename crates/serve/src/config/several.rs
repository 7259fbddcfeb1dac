//! The parts of the configuration that concern a server which is one of several.

use std::net::Ipv4Addr;
use std::sync::OnceLock;

use anyhow::{Result, ensure};
use stead_api::Cidr;
use stead_json::{Value, json};

use super::{Config, Options};

/// The node of such a server. It stays when the cluster leaves etcd, because its volumes are found by its name.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnNode {
    pub name: String,
    pub range: Cidr,
}

impl OwnNode {
    pub(super) fn to_json(&self) -> Value {
        json!({"name": self.name, "range": self.range.to_string()})
    }

    pub(super) fn of_json(value: &Value) -> Option<OwnNode> {
        Some(OwnNode { name: value["name"].as_str()?.into(), range: value["range"].as_str()?.parse().ok()? })
    }
}

impl Config {
    /// What is the same on all machines of the cluster.
    pub(crate) fn shared(&self) -> Config {
        Config {
            fake_nodes: 0,
            listen_address: None,
            local: Default::default(),
            encryption_config: None,
            etcd: None,
            own_node: None,
            ..self.clone()
        }
    }

    /// The hardware of a machine whose disk could run a second time in the same cluster.
    pub(crate) fn instance(&self) -> Option<String> {
        static ID: OnceLock<Option<String>> = OnceLock::new();
        (self.etcd.is_some() || self.joined.is_some())
            .then(|| ID.get_or_init(|| stead_host::network::hardware_id().ok()).clone())?
    }

    pub(crate) fn public_listen_address(&self) -> Option<Ipv4Addr> {
        self.listen_address.filter(|address| !address.is_loopback() && self.nodes > 0)
    }

    /// Refuses what only a single server can have.
    pub(crate) fn check_for_etcd(&self) -> Result<()> {
        ensure!(self.nodes <= 1, "a server on etcd has one node, not {}", self.nodes);
        ensure!(self.ipv6.is_none(), "a cluster on etcd cannot be dual-stack");
        self.check_local_for_etcd()
    }

    /// Refuses flags with which this server would differ from the others, or from its Node.
    pub(super) fn check_flags_of_several(&self, options: &Options) -> Result<()> {
        if self.etcd.is_none() && self.own_node.is_none() {
            return Ok(());
        }
        let nodes = if options.no_node { 0 } else { options.nodes.unwrap_or(self.nodes) };
        let servers_have = if self.nodes == 0 { "no node: start with --no-node" } else { "one node each" };
        ensure!(nodes == self.nodes, "the servers of this cluster have {servers_have}");
        ensure!(
            options.pod_cidr_v6.is_none() && options.service_cidr_v6.is_none(),
            "this cluster cannot be dual-stack"
        );
        let own = self.own_node.as_ref().map(|node| &node.name);
        ensure!(
            options.node_name.is_none() || options.node_name.as_ref() == own,
            "--node-name cannot change, and needs a node"
        );
        let is_same = options.balancer_cidr.is_none_or(|range| self.balancer_cidrs.first() == Some(&range));
        ensure!(is_same || self.etcd.is_none(), "--load-balancer-cidr cannot change while the cluster is on etcd");
        Ok(())
    }
}
