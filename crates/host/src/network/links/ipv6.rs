//! The IPv6 addresses and routes of a dual-stack cluster, on the same interfaces as those of IPv4.
//!
//! Both ends of a pod's link know each other's MAC address, and each address is unique by construction. So there is
//! neither neighbour discovery nor duplicate address detection, and an address works as soon as it is set.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use nlink::netlink::addr::Ipv6Address;
use nlink::netlink::neigh::Neighbor;
use nlink::netlink::route::Ipv6Route;
use nlink::netlink::types::route::{RouteProtocol, RouteType};
use nlink::netlink::{Connection, Route};
use stead_api::{Ipv6Net, PodRanges};

use super::{HOST_MAC, Links, UNREACHABLE_METRIC, fail, mac_of, set_sysctl};
use crate::network::config::{NetworkConfig, NetworkError};

/// The gateway of all pods. No interface has this address.
const GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);
const SETTINGS: &str = "/proc/sys/net/ipv6/conf";

impl Links {
    /// Gives the cluster's interface the nodes' addresses, and routes the two ranges.
    pub(super) async fn ensure_own_ipv6(&self, config: &NetworkConfig, index: u32) -> Result<(), NetworkError> {
        let (Some(ranges), Some(pods)) = (config.ipv6, self.dual_stack) else { return Ok(()) };
        enable_forwarding()?;
        enable(&self.own)?;
        for ip in config.nodes.iter().map(|node| pods.ipv6_of(node.node_ip())) {
            self.route.replace_address(address(index, ip)).await.map_err(|e| fail("add address", ip, e))?;
        }
        let services = route_to(ranges.services).dev_index(index).prefsrc(pods.ipv6_of(config.nodes[0].node_ip()));
        self.route.replace_route(services).await.map_err(|e| fail("route", ranges.services, e))?;
        self.route
            .replace_route(catch_all(ranges.pods).protocol(RouteProtocol::Kernel))
            .await
            .map_err(|e| fail("route", ranges.pods, e))
    }

    /// Adds IPv6 to the link of the pod with this IPv4 address. `index` is that of the host's end.
    pub(super) async fn connect_ipv6(
        &self,
        ranges: PodRanges,
        four: Ipv4Addr,
        index: u32,
        (inside, pod_index): (&Connection<Route>, u32),
    ) -> nlink::Result<()> {
        let ip = ranges.ipv6_of(four);
        inside.replace_address(address(pod_index, ip)).await?;
        inside.replace_neighbor(Neighbor::with_index_v6(pod_index, GATEWAY).lladdr(HOST_MAC).permanent()).await?;
        inside.replace_route(Ipv6Route::default_route().gateway(GATEWAY).dev_index(pod_index)).await?;
        self.route.replace_neighbor(Neighbor::with_index_v6(index, ip).lladdr(mac_of(four)).permanent()).await?;
        let node = ranges.ipv6_of(self.node_ip_for(four));
        self.route.replace_route(route_to(ip.into()).dev_index(index).prefsrc(node)).await
    }
}

fn address(index: u32, ip: Ipv6Addr) -> Ipv6Address {
    Ipv6Address::with_index(index, ip, 128).nodad()
}

fn route_to(range: Ipv6Net) -> Ipv6Route {
    Ipv6Route::from_addr(range.network(), range.prefix_len())
}

/// See [`super::catch_all`].
pub fn catch_all(pods: Ipv6Net) -> Ipv6Route {
    route_to(pods).route_type(RouteType::Unreachable).metric(UNREACHABLE_METRIC).protocol(RouteProtocol::Unspec)
}

/// Enables IPv6 on an interface of the cluster. Pods cannot advertise routes to it.
pub(super) fn enable(interface: &str) -> Result<(), NetworkError> {
    ["accept_ra", "accept_dad", "disable_ipv6"]
        .iter()
        .try_for_each(|key| set_sysctl(&format!("net/ipv6/conf/{interface}/{key}"), "0"))
}

/// With forwarding, an interface ignores router advertisements unless `accept_ra` is 2. The machine would lose its own
/// default route.
fn enable_forwarding() -> Result<(), NetworkError> {
    let is_on = |path: &std::path::Path| std::fs::read_to_string(path).is_ok_and(|value| value.trim() == "1");
    for entry in std::fs::read_dir(SETTINGS).map_err(|e| fail("find the kernel's IPv6 in", SETTINGS, e))?.flatten() {
        let (setting, name) = (entry.path().join("accept_ra"), entry.file_name());
        if name != "all" && name != "default" && is_on(&setting) && !is_on(&entry.path().join("forwarding")) {
            // The interface may be gone by now.
            drop(std::fs::write(setting, "2"));
        }
    }
    set_sysctl("net/ipv6/conf/all/forwarding", "1")
}

/// The ranges of all routes with the names of their interfaces, except the catch-all routes of clusters.
pub async fn routes() -> Result<Vec<(Ipv6Net, String)>, NetworkError> {
    let failed = |e| fail("read", "routes", e);
    let route = Connection::<Route>::new().map_err(failed)?;
    let (links, routes) = (route.get_links().await.map_err(failed)?, route.get_routes().await.map_err(failed)?);
    let routes = routes.iter().filter(|known| known.priority() != Some(UNREACHABLE_METRIC)).filter_map(|known| {
        let &IpAddr::V6(to) = known.destination()? else { return None };
        let link = links.iter().find(|link| Some(link.ifindex()) == known.oif())?;
        Some((Ipv6Net::new(to, known.dst_len()).ok()?, link.name()?.to_owned()))
    });
    Ok(routes.collect())
}
