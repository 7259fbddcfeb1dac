//! The WireGuard interface that encrypts the traffic to pods of other machines.
//!
//! The private key exists only in the kernel: it outlives a restart of this process, and a machine that boots makes a
//! new one.
//! Guarantee: a peer that is as wanted is not written, so its traffic is not disturbed.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use nlink::netlink::genl::wireguard::{AllowedIp, WgPeer};
use nlink::netlink::link::WireguardLink;
use nlink::netlink::{Connection, Wireguard};
use ring::rand::{SecureRandom, SystemRandom};

use super::peers::Peer;
use super::{Links, NetworkError, disable_ipv6, fail, set_sysctl};

pub type PublicKey = [u8; 32];

/// Beside WireGuard's usual port, which a VPN of the machine may have.
pub const PORT: u16 = 51821;
/// IPv4, UDP, WireGuard's header and its authentication tag.
pub(super) const OVERHEAD: u32 = 20 + 8 + 16 + 16;
/// The largest MTU. Each machine that is routed through the interface lowers it to what its link takes.
const MTU_MAX: u32 = 9000 - OVERHEAD;

impl Links {
    pub(super) fn wireguard_name(&self) -> String {
        format!("{}wg", self.pod_prefix)
    }

    /// Creates the interface and its key, unless they exist.
    pub async fn ensure_wireguard(&self) -> Result<PublicKey, NetworkError> {
        let name = self.wireguard_name();
        let failed = |e| fail("set up interface", &name, e);
        if self.link(&name).await?.is_none() {
            self.route.add_link(WireguardLink::new(&name).mtu(MTU_MAX)).await.map_err(|error| match error.errno() {
                Some(libc::EOPNOTSUPP) => fail("create interface", &name, "the kernel has no WireGuard"),
                _ => failed(error),
            })?;
            disable_ipv6(&name);
            set_sysctl(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
        }
        let wireguard = Connection::<Wireguard>::new_async().await.map_err(failed)?;
        let mut key = wireguard.get_device_by_name(&name).await.map_err(failed)?.public_key;
        if key.is_none() {
            // The kernel clamps these bytes to a Curve25519 key.
            let mut private = [0; 32];
            SystemRandom::new().fill(&mut private).map_err(|_| fail("make a key for", &name, "no random bytes"))?;
            let set = wireguard.set_device_by_name(&name, |device| device.private_key(private).listen_port(PORT));
            set.await.map_err(failed)?;
            key = wireguard.get_device_by_name(&name).await.map_err(failed)?.public_key;
        }
        let index = self.link(&name).await?.ok_or_else(|| fail("set up interface", &name, "it is gone"))?.ifindex();
        // Masquerading takes the address of the outgoing interface, and peers accept only addresses of our pod range.
        let own = self.node_ip_for(Ipv4Addr::UNSPECIFIED);
        self.route.replace_address_by_index(index, own.into(), 32).await.map_err(failed)?;
        self.route.set_link_up_by_index(index).await.map_err(|e| fail("listen at UDP port", PORT, e))?;
        key.ok_or_else(|| fail("set up interface", &name, "it has no key"))
    }

    pub async fn remove_wireguard(&self) -> Result<(), NetworkError> {
        let Some(link) = self.link(&self.wireguard_name()).await? else { return Ok(()) };
        let removed = self.route.del_link_if_exists(link.ifindex()).await;
        removed.map(drop).map_err(|e| fail("remove interface", self.wireguard_name(), e))
    }

    /// Makes these the only peers of the interface.
    pub(super) async fn set_wireguard_peers(&self, peers: &[(PublicKey, &Peer)]) -> Result<(), NetworkError> {
        let name = self.wireguard_name();
        let failed = |e| fail("set the peers of", &name, e);
        let wireguard = Connection::<Wireguard>::new_async().await.map_err(failed)?;
        let known = wireguard.get_device_by_name(&name).await.map_err(failed)?.peers;
        for gone in known.iter().filter(|known| peers.iter().all(|(key, _)| *key != known.public_key)) {
            wireguard.del_peer_by_name(&name, gone.public_key).await.map_err(failed)?;
        }
        for (key, peer) in peers {
            if known.iter().any(|known| known.public_key == *key && is_as_wanted(known, peer)) {
                continue;
            }
            let ranges = peer.ranges.iter().map(|range| AllowedIp::v4(range.first(), range.prefix_len()));
            let endpoint = SocketAddr::from((peer.address, PORT));
            wireguard
                .set_peer_by_name(&name, *key, |one| one.endpoint(endpoint).replace_allowed_ips().allowed_ips(ranges))
                .await
                .map_err(failed)?;
        }
        Ok(())
    }
}

fn is_as_wanted(known: &WgPeer, peer: &Peer) -> bool {
    let has: BTreeSet<(IpAddr, u8)> = known.allowed_ips.iter().map(|range| (range.addr, range.cidr)).collect();
    known.endpoint == Some((peer.address, PORT).into())
        && has == peer.ranges.iter().map(|range| (range.first().into(), range.prefix_len())).collect()
}
