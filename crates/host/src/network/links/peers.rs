//! Routes to the pods of other machines: directly where the machine is on one of our links, otherwise through VXLAN,
//! and through WireGuard alone where the cluster encrypts.
//!
//! Nothing is learnt or flooded: the MAC address of a machine's end of the tunnel follows from its first node's
//! address. The routes have our node's address as their source, so the kernel removes them with it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use nlink::netlink::fdb::FdbEntryBuilder;
use nlink::netlink::link::VxlanLink;
use nlink::netlink::neigh::Neighbor;
use nlink::netlink::route::Ipv4Route;
use nlink::netlink::types::route::RouteScope;
use stead_api::Cidr;

use super::wireguard::{self, PublicKey};
use super::{DEFAULT_MTU, Links, MAIN_TABLE, NetworkError, disable_ipv6, fail, mac_of, range_of, set_sysctl};

/// Marks these routes. It is worse than that of a local pod's route, which so wins for a stable address.
const METRIC: u32 = 8472;
/// Linux's own default, which flannel uses too.
pub const VXLAN_PORT: u16 = 8472;
/// The inner Ethernet header, VXLAN, UDP and IPv4.
const VXLAN_OVERHEAD: u32 = 14 + 8 + 8 + 20;

/// Another machine of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Peer {
    pub address: Ipv4Addr,
    /// The address of its first node.
    pub node_ip: Ipv4Addr,
    pub ranges: Vec<Cidr>,
    /// Use VXLAN on a shared link too.
    pub wants_tunnel: bool,
    /// An address of it to route the other way: through VXLAN if its pods are reached directly, and the reverse.
    pub trial: Option<Ipv4Addr>,
    pub wireguard_key: Option<PublicKey>,
}

/// How a machine is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Direct,
    Tunnel,
    WireGuard,
}

impl Links {
    pub(super) fn tunnel_name(&self) -> String {
        format!("{}vx", self.pod_prefix)
    }

    pub async fn route_peers(&self, peers: &[Peer], encrypt: bool) -> Result<Vec<Result<Way, String>>, NetworkError> {
        let (mut ways, own) = (Vec::new(), self.node_ip_for(Ipv4Addr::UNSPECIFIED));
        let keyed: Vec<_> = peers.iter().filter_map(|peer| Some((peer.wireguard_key?, peer))).collect();
        let introduced = if encrypt { self.set_wireguard_peers(&keyed).await } else { Ok(()) };
        for peer in peers {
            ways.push(match &introduced {
                Err(error) => Err(error.to_string()),
                Ok(()) if !encrypt => self.route_peer(own, peer).await.map_err(|error| error.to_string()),
                Ok(()) if peer.wireguard_key.is_none() => Err("not reached: it has no WireGuard key".into()),
                Ok(()) => self.route_encrypted(own, peer).await.map_err(|error| error.to_string()),
            });
        }
        // After an error the route of before stays, unless it would carry plain text.
        let routed = peers.iter().zip(&ways).filter(|(_, way)| way.is_ok() || !encrypt);
        let mut wanted: BTreeSet<Cidr> = routed.flat_map(|(peer, _)| peer.ranges.clone()).collect();
        for peer in peers.iter().filter(|_| !encrypt) {
            let Some(trial) = peer.trial.map(Cidr::host) else { continue };
            let other_way = Peer { ranges: vec![trial], wants_tunnel: !peer.wants_tunnel, ..peer.clone() };
            // Without this route the trial fails like the pods' way, which is the right result.
            if self.route_peer(own, &other_way).await.is_ok() {
                wanted.insert(trial);
            }
        }
        // The port of VXLAN takes packets from anybody, so it does not stay open after a trial.
        if !peers.is_empty()
            && peers.iter().zip(&ways).all(|(peer, way)| *way == Ok(Way::Direct) && peer.trial.is_none())
        {
            let name = self.tunnel_name();
            self.route.del_link_if_exists(name.as_str()).await.map_err(|e| fail("remove interface", &name, e))?;
        }
        let known = self.route.get_routes_for_table(MAIN_TABLE).await.map_err(|e| fail("read", "routes", e))?;
        let ours =
            known.iter().filter(|route| route.priority() == Some(METRIC) && route.prefsrc() == Some(&own.into()));
        for range in ours
            .filter_map(|route| range_of(route.destination()?, route.dst_len()))
            .filter(|range| !wanted.contains(range))
        {
            self.route.del_route_if_exists(route_to(range)).await.map_err(|e| fail("remove route", range, e))?;
        }
        Ok(ways)
    }

    async fn route_peer(&self, own: Ipv4Addr, peer: &Peer) -> Result<Way, NetworkError> {
        let failed = |e| fail("route to", peer.address, e);
        let path = self.route.lookup_route(peer.address.into()).await.map_err(failed)?;
        let link = path.oif().unwrap_or_default();
        let (way, gateway, link) = if path.gateway().is_none() && !peer.wants_tunnel {
            (Way::Direct, peer.address, link)
        } else {
            let (tunnel, mac) = (self.ensure_tunnel(own, link).await?, mac_of(peer.node_ip));
            self.route
                .replace_neighbor(Neighbor::with_index_v4(tunnel, peer.node_ip).lladdr(mac).permanent())
                .await
                .map_err(failed)?;
            self.route
                .replace_fdb(FdbEntryBuilder::new(mac).ifindex(tunnel).dst(peer.address.into()).self_().permanent())
                .await
                .map_err(failed)?;
            (Way::Tunnel, peer.node_ip, tunnel)
        };
        for range in &peer.ranges {
            self.route
                .replace_route(route_to(*range).gateway(gateway).dev_index(link).onlink().prefsrc(own))
                .await
                .map_err(failed)?;
        }
        Ok(way)
    }

    async fn route_encrypted(&self, own: Ipv4Addr, peer: &Peer) -> Result<Way, NetworkError> {
        let failed = |e| fail("route to", peer.address, e);
        let below = self.route.lookup_route(peer.address.into()).await.map_err(failed)?.oif().unwrap_or_default();
        let below = self.route.get_link_by_index(below).await.map_err(failed)?;
        let mtu = below.and_then(|link| link.mtu()).unwrap_or(DEFAULT_MTU).saturating_sub(wireguard::OVERHEAD);
        let name = self.wireguard_name();
        let link = self.link(&name).await?.ok_or_else(|| fail("find interface", &name, "it is gone"))?;
        if link.mtu() > Some(mtu) {
            self.route.set_link_mtu_by_index(link.ifindex(), mtu).await.map_err(failed)?;
        }
        for range in &peer.ranges {
            self.route.replace_route(route_to(*range).dev_index(link.ifindex()).prefsrc(own)).await.map_err(failed)?;
        }
        Ok(Way::WireGuard)
    }

    /// The index of the VXLAN interface, whose packets fit through the link `below`.
    async fn ensure_tunnel(&self, own: Ipv4Addr, below: u32) -> Result<u32, NetworkError> {
        let name = self.tunnel_name();
        let failed = |e| fail("create interface", &name, e);
        let below = self.route.get_link_by_index(below).await.map_err(failed)?;
        let mtu = below.and_then(|link| link.mtu()).unwrap_or(DEFAULT_MTU).saturating_sub(VXLAN_OVERHEAD);
        if self.link(&name).await?.is_none() {
            // All machines of a cluster agree on it, and two clusters on one machine cannot.
            let vni = u32::from(self.pod_range.first()) >> 8;
            self.route
                .add_link(VxlanLink::new(&name, vni).port(VXLAN_PORT).learning(false).address(mac_of(own)).mtu(mtu))
                .await
                .map_err(failed)?;
            disable_ipv6(&name);
            set_sysctl(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
        }
        let link = self.link(&name).await?.ok_or_else(|| fail("create interface", &name, "it is gone"))?;
        if link.mtu() > Some(mtu) {
            self.route.set_link_mtu_by_index(link.ifindex(), mtu).await.map_err(failed)?;
        }
        self.route.set_link_up_by_index(link.ifindex()).await.map_err(failed)?;
        Ok(link.ifindex())
    }
}

fn route_to(range: Cidr) -> Ipv4Route {
    Ipv4Route::from_addr(range.first(), range.prefix_len()).scope(RouteScope::Universe).metric(METRIC)
}
