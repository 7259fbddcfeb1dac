//! How a server describes itself to the others, in its keys in etcd.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, ToSocketAddrs};

use bytes::Bytes;
use stead_io::addresses::{is_local, source_towards};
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
        let name = config.own_node.as_ref().map_or_else(crate::process::host_name, |node| node.name.clone());
        Member {
            id: config.id.clone(),
            name,
            address: endpoint(config),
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

/// Where other machines reach this server: at `--listen-address`, else at the address from which it reaches etcd, else
/// on the link of the site address, else on that of its default route.
pub fn endpoint(config: &Config) -> SocketAddrV4 {
    let members = config.etcd.iter().flat_map(|etcd| &etcd.endpoints);
    let members = members.filter_map(|url| stead_etcd::options::address(url).to_socket_addrs().ok()).flatten();
    let address = config
        .listen_address
        .filter(|address| !address.is_loopback() && is_local((*address).into()))
        .or_else(|| members.filter_map(source_towards).find_map(reachable))
        .or_else(|| stead_host::network::floating::own_address_beside(config.site_address?))
        .or_else(|| stead_io::addresses::host_addresses().into_iter().find_map(reachable));
    SocketAddrV4::new(address.unwrap_or(Ipv4Addr::LOCALHOST), config.api_port)
}

fn reachable(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(four) if !four.is_loopback() => Some(four),
        _ => None,
    }
}
