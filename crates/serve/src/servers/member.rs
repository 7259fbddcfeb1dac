//! How a server describes itself to the others, in its keys in etcd.

use std::net::{Ipv4Addr, SocketAddrV4};

use bytes::Bytes;
use stead_json::{Value, json};

use crate::config::Config;

#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Identifies the data directory, whose lock allows one process at a time.
    pub id: String,
    pub name: String,
    /// Where other machines reach its API.
    pub address: SocketAddrV4,
    /// Where pods reach it: the address of its node.
    pub pod_address: Option<Ipv4Addr>,
    pub listen_address: Option<Ipv4Addr>,
    /// Its hardware. Earlier releases do not tell it.
    pub instance: Option<String>,
    /// The epoch of the keys that it uses.
    pub key_epoch: u64,
}

impl Member {
    pub fn of(config: &Config) -> Member {
        let name = config.own_node.as_ref().map_or_else(crate::node::host_name, |node| node.name.clone());
        Member {
            id: config.id.clone(),
            name,
            address: crate::machines::own_node::endpoint(config),
            pod_address: None,
            listen_address: config.public_listen_address(),
            instance: config.instance(),
            key_epoch: 0,
        }
    }

    pub fn encode(&self) -> Bytes {
        json!({"id": self.id, "name": self.name, "address": self.address.to_string(), "podAddress": self.pod_address,
            "listenAddress": self.listen_address, "instance": self.instance, "keyEpoch": self.key_epoch})
        .to_string()
        .into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Member> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        Some(Member {
            id: value["id"].as_str()?.into(),
            name: value["name"].as_str()?.into(),
            address: value["address"].as_str()?.parse().ok()?,
            listen_address: value["listenAddress"].as_str().and_then(|address| address.parse().ok()),
            instance: value["instance"].as_str().map(str::to_owned),
            key_epoch: value["keyEpoch"].as_u64().unwrap_or(0),
            pod_address: value["podAddress"].as_str().and_then(|address| address.parse().ok()),
        })
    }
}
