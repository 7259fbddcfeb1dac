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
}

impl Member {
    pub fn of(config: &Config) -> Member {
        let name = config.own_node.as_ref().map_or_else(crate::node::host_name, |node| node.name.clone());
        Member { id: config.id.clone(), name, address: crate::machines::own_node::endpoint(config), pod_address: None }
    }

    pub fn encode(&self) -> Bytes {
        json!({"id": self.id, "name": self.name, "address": self.address.to_string(), "podAddress": self.pod_address})
            .to_string()
            .into()
    }

    pub fn decode(bytes: &[u8]) -> Option<Member> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        Some(Member {
            id: value["id"].as_str()?.into(),
            name: value["name"].as_str()?.into(),
            address: value["address"].as_str()?.parse().ok()?,
            pod_address: value["podAddress"].as_str().and_then(|address| address.parse().ok()),
        })
    }
}
