//! Manages interfaces, addresses, routes and network namespaces: the cluster's own interface, and one veth pair per
//! pod.
//!
//! Contract: the alias of a pod's interface on the host contains the pod's uid and address, and is set last. An
//! interface without an alias is incomplete and is created again. Interface names depend only on the cluster's id and
//! the pod's uid.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use nlink::netlink::addr::Ipv4Address;
use nlink::netlink::link::{BridgeLink, VethLink};
use nlink::netlink::messages::LinkMessage;
use nlink::netlink::namespace::{self, Netns};
use nlink::netlink::neigh::Neighbor;
use nlink::netlink::route::Ipv4Route;
use nlink::netlink::types::addr::Scope;
use nlink::netlink::types::link::OperState;
use nlink::netlink::types::route::{RouteProtocol, RouteScope, RouteType};
use nlink::netlink::{Connection, Route};
use stead_api::{Cidr, PodRanges};

use super::config::{ID_LEN, NetworkConfig, NetworkError, PodNet, Use};
use super::ipam::Pool;

mod dns;
pub mod ipv6;
pub mod peers;
pub mod upkeep;
pub mod wireguard;

/// The gateway of all pods. No interface has this address: both sides have static entries with each other's MAC
/// address.
const GATEWAY: Ipv4Addr = Ipv4Addr::new(169, 254, 1, 1);
/// The MAC address of the host's end of every veth pair. Each pair is a separate segment, so it can be the same for
/// all.
pub const HOST_MAC: [u8; 6] = [0x0a, 0x58, 0xa9, 0xfe, 0x01, 0x01];
/// The name of the interface inside a pod.
const POD_INTERFACE: &str = "eth0";
const DEFAULT_MTU: u32 = 1500;
const MAIN_TABLE: u32 = 254;
const LOCAL_TABLE: u32 = 255;
/// The kernel's link watch runs at least once per second.
const CARRIER_TRIES_MAX: u32 = 1000;
const CARRIER_PAUSE: Duration = Duration::from_millis(1);
/// The number of pods that [`Links::remove_all`] removes in parallel.
const REMOVALS_AT_ONCE: usize = 16;
/// The lowest priority: the catch-all route only applies to addresses that no pod has.
pub const UNREACHABLE_METRIC: u32 = 4_278_198_272;

pub struct Links {
    route: Connection<Route>,
    netns_dir: PathBuf,
    /// The interface with the nodes' addresses. A bridge without ports, because some kernels have no `dummy`
    /// interfaces.
    own: String,
    pod_prefix: String,
    dns: dns::DnsLink,
    pod_range: Cidr,
    service_range: Cidr,
    dual_stack: Option<PodRanges>,
    nodes: BTreeMap<String, Pool>,
    pods: BTreeMap<String, Ipv4Addr>,
    /// Whether only a pod that asks for this address gets it.
    pub is_reserved: Box<dyn Fn(Ipv4Addr) -> bool + Send + Sync>,
}

impl Links {
    pub async fn open(config: &NetworkConfig) -> Result<Links, NetworkError> {
        let id = &config.cluster_id[..ID_LEN];
        let mut links = Links {
            route: Connection::<Route>::new().map_err(|e| fail("open", "netlink socket", e))?,
            netns_dir: config.run_dir.join("netns"),
            own: format!("st-{id}"),
            pod_prefix: config.link_prefix(),
            dns: dns::DnsLink::new(config),
            pod_range: config.pod_range,
            service_range: config.service_range,
            dual_stack: config.dual_stack(),
            nodes: BTreeMap::new(),
            pods: BTreeMap::new(),
            is_reserved: Box::new(|_| false),
        };
        for node in &config.nodes {
            let pool = Pool::new(node.range)
                .ok_or_else(|| NetworkError::new("open", &node.name, format!("range {} is too small", node.range)))?;
            links.nodes.insert(node.name.clone(), pool);
        }
        std::fs::create_dir_all(&links.netns_dir).map_err(|e| fail("create", links.netns_dir.display(), e))?;
        set_sysctl("net/ipv4/ip_forward", "1")?;
        links.ensure_own_interface(config).await?;
        links.adopt_pods().await?;
        Ok(links)
    }

    /// Creates the interface with the nodes' addresses, and the routes of the cluster's ranges.
    async fn ensure_own_interface(&self, config: &NetworkConfig) -> Result<(), NetworkError> {
        let name = &self.own;
        let index = match self.link(name).await? {
            Some(link) => link.ifindex(),
            None => {
                let created = self.route.add_link(BridgeLink::new(name)).await;
                created.map_err(|e| fail("create interface", name, e))?;
                disable_ipv6(name);
                let link = self.link(name).await?;
                link.ok_or_else(|| fail("create interface", name, "it is gone"))?.ifindex()
            }
        };
        self.leave_dns_address().await?;
        for ip in config.nodes.iter().map(|node| node.node_ip()) {
            let added = self.route.replace_address_by_index(index, ip.into(), 32);
            added.await.map_err(|e| fail("add address", ip, e))?;
        }
        let up = self.route.set_link_up_by_index(index).await;
        up.map_err(|e| fail("bring up", name, e))?;
        self.tell_clients_from_nodes(config, index).await?;
        self.ensure_own_ipv6(config, index).await?;

        let to = |range: Cidr| {
            let route = Ipv4Route::from_addr(range.first(), range.prefix_len()).dev_index(index);
            route.scope(RouteScope::Link)
        };
        let ranges: Vec<Cidr> = config.balancer_range.into_iter().chain([self.service_range]).collect();
        for range in &ranges {
            let routed = self.route.replace_route(to(*range).prefsrc(config.nodes[0].node_ip())).await;
            routed.map_err(|e| fail("route", range, e))?;
        }
        // Those of an earlier start with other flags.
        let known = self.route.get_routes_for_table(MAIN_TABLE).await.map_err(|e| fail("read", "routes", e))?;
        for route in known.iter().filter(|route| route.oif() == Some(index)) {
            let range = route.destination().and_then(|to| range_of(to, route.dst_len()));
            if let Some(range) = range.filter(|range| !ranges.contains(range)) {
                let removed = self.route.del_route_if_exists(to(range)).await;
                removed.map_err(|e| fail("remove route", range, e))?;
            }
        }
        // systemd-networkd removes the routes that it does not know, except for those of the kernel.
        let routed = self.route.replace_route(catch_all(self.pod_range).protocol(RouteProtocol::Kernel)).await;
        routed.map_err(|e| fail("route", self.pod_range, e))
    }

    /// Programs of a machine with several nodes are clients of all of them, and none of them alone. They get an address
    /// of their own when they ask a node; otherwise each node would seem to ask itself.
    async fn tell_clients_from_nodes(&self, config: &NetworkConfig, index: u32) -> Result<(), NetworkError> {
        let clients = (config.nodes.len() > 1).then(|| config.clients_ip());
        if let Some(ip) = clients {
            let added = self.route.replace_address_by_index(index, ip.into(), 32).await;
            added.map_err(|e| fail("add address", ip, e))?;
        }
        for ip in config.nodes.iter().map(|node| node.node_ip()) {
            let route = Ipv4Route::from_addr(ip, 32).dev_index(index).table(LOCAL_TABLE).route_type(RouteType::Local);
            let route = route.scope(RouteScope::Host).protocol(RouteProtocol::Kernel);
            let routed = self.route.replace_route(route.prefsrc(clients.unwrap_or(ip))).await;
            routed.map_err(|e| fail("route", ip, e))?;
        }
        Ok(())
    }

    /// Reads the pods' addresses from the existing interfaces.
    async fn adopt_pods(&mut self) -> Result<(), NetworkError> {
        for (uid, ip) in self.complete_pods().await? {
            if let Some(pool) = self.nodes.values_mut().find(|p| p.range().contains(ip)) {
                pool.claim(ip);
            }
            self.pods.insert(uid, ip);
        }
        Ok(())
    }

    /// The uid and address of all pods whose interface is complete.
    async fn complete_pods(&self) -> Result<BTreeMap<String, Ipv4Addr>, NetworkError> {
        let links = self.route.get_links().await;
        let links = links.map_err(|e| fail("list", "interfaces", e))?;
        let own = links.iter().filter(|l| self.is_pod_link(l));
        Ok(own.filter_map(parse_alias).collect())
    }

    fn is_pod_link(&self, link: &LinkMessage) -> bool {
        let name = link.name().unwrap_or_default();
        name.len() == POD_LINK_LEN && name.starts_with(&self.pod_prefix)
    }

    fn is_own(&self, link: &LinkMessage) -> bool {
        link.name().is_some_and(|name| {
            [&self.own, &self.dns.name, &self.probe_link(), &self.tunnel_name(), &self.wireguard_name()]
                .iter()
                .any(|own| *own == name)
        })
    }

    pub async fn ensure_pod(
        &mut self,
        node: &str,
        uid: &str,
        wanted: Option<Ipv4Addr>,
    ) -> Result<PodNet, NetworkError> {
        let netns = self.netns_path(uid)?;
        let name = self.pod_link_name(uid);
        if let Some(&ip) = self.pods.get(uid)
            && namespace::is_namespace_path(&netns)
            && let Some(link) = self.link(&name).await?
            && parse_alias(&link).is_some_and(|(owner, _)| owner == uid)
        {
            return Ok(PodNet { ip, netns });
        }
        let ip = self.address_for(node, uid, wanted)?;
        match self.connect(&name, &netns, uid, ip).await {
            Ok(()) => {
                self.pods.insert(uid.to_owned(), ip);
                Ok(PodNet { ip, netns })
            }
            Err(error) => {
                self.forget(uid, ip);
                drop(self.route.del_link_if_exists(name.as_str()).await);
                Err(error)
            }
        }
    }

    /// The address for a pod: the one that it has, else `wanted` if that is free, else the next free one of its node.
    fn address_for(&mut self, node: &str, uid: &str, wanted: Option<Ipv4Addr>) -> Result<Ipv4Addr, NetworkError> {
        if let Some(&ip) = self.pods.get(uid) {
            return Ok(ip);
        }
        // A stable address is in the range of no node.
        let is_stable =
            |ip: &Ipv4Addr| self.pod_range.contains(*ip) && !self.nodes.values().any(|pool| pool.range().contains(*ip));
        if let Some(ip) = wanted.filter(|ip| is_stable(ip) && !self.pods.values().any(|used| used == ip)) {
            return Ok(ip);
        }
        // A restored one may be in that of any node.
        if let Some(ip) = wanted
            && self.nodes.values_mut().any(|pool| pool.claim(ip))
        {
            return Ok(ip);
        }
        let pool = self.nodes.get_mut(node).ok_or_else(|| fail("find node", node, "it has no pod range here"))?;
        pool.allocate(&self.is_reserved)
            .ok_or_else(|| fail("allocate address for pod", uid, format!("range {} is full", pool.range())))
    }

    /// Creates the pod's network namespace, its veth pair, and the addresses and routes on both sides.
    async fn connect(&self, name: &str, netns: &Path, uid: &str, ip: Ipv4Addr) -> Result<(), NetworkError> {
        let failed = |e: nlink::Error| fail("connect pod", uid, e);
        if !namespace::is_namespace_path(netns) {
            remove_netns(netns)?;
            namespace::create_path(netns).map_err(|e| fail("create", netns.display(), e))?;
        }
        let inside = Netns::from_path(netns).map_err(failed)?;
        let index = self.link_to(name, uid, &inside, ip).await?;
        let alias = format!("{ALIAS} {uid} {ip}");
        let named = self.route.set_link_alias_by_index(index, &alias).await;
        named.map_err(failed)
    }

    /// Creates a veth pair between the host and a network namespace, and gives that end the address `ip`. Returns the
    /// index of the host's end.
    async fn link_to(&self, name: &str, whose: &str, inside: &Netns, ip: Ipv4Addr) -> Result<u32, NetworkError> {
        let failed = |e: nlink::Error| fail("connect", whose, e);
        self.route.del_link_if_exists(name).await.map_err(failed)?;
        let pair = VethLink::new(name, POD_INTERFACE)
            .mtu(self.mtu().await?)
            .address(HOST_MAC)
            .peer_address(mac_of(ip))
            .peer_netns_fd(inside.as_fd());
        self.route.add_link(pair).await.map_err(failed)?;
        let inside: Connection<Route> = Connection::new_in(inside.as_fd()).map_err(failed)?;
        let pod_index = connect_inside(&inside, ip).await.map_err(failed)?;

        // The DNS server has only an IPv4 address.
        let dual_stack = self.dual_stack.filter(|_| self.pod_range.contains(ip));
        match dual_stack {
            Some(_) => ipv6::enable(name)?,
            None => disable_ipv6(name),
        }
        // Needed for replies to 127.0.0.1:nodePort (N-22). The rules drop everything else to 127.0.0.0/8.
        set_sysctl(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
        let link = self.link(name).await?;
        let index = link.ok_or_else(|| fail("connect", whose, "the interface is gone"))?.ifindex();
        let up = self.route.set_link_up_by_index(index).await;
        up.map_err(failed)?;
        wait_carrying(&inside, pod_index).await.map_err(failed)?;
        self.route_to_pod(index, ip, ip).await.map_err(failed)?;
        if let Some(ranges) = dual_stack {
            self.connect_ipv6(ranges, ip, index, (&inside, pod_index)).await.map_err(failed)?;
        }
        Ok(index)
    }

    /// Routes `ip` to the link of the pod whose first address is `pod`.
    async fn route_to_pod(&self, index: u32, ip: Ipv4Addr, pod: Ipv4Addr) -> nlink::Result<()> {
        self.route.replace_neighbor(Neighbor::with_index_v4(index, ip).lladdr(mac_of(pod)).permanent()).await?;
        let route = Ipv4Route::from_addr(ip, 32).dev_index(index).scope(RouteScope::Link);
        self.route.replace_route(route.prefsrc(self.node_ip_for(ip))).await
    }

    /// The host's source address for connections to a pod: that of the pod's node.
    fn node_ip_for(&self, pod: Ipv4Addr) -> Ipv4Addr {
        let own = self.nodes.values().find(|p| p.range().contains(pod));
        let any = own.or_else(|| self.nodes.values().next());
        any.map_or(Ipv4Addr::UNSPECIFIED, Pool::node)
    }

    /// The MTU of the interface with the default route, so that packets need not be fragmented.
    async fn mtu(&self) -> Result<u32, NetworkError> {
        let failed = |e| fail("read", "routes", e);
        let routes = self.route.get_routes_for_table(MAIN_TABLE).await.map_err(failed)?;
        let outside = routes.iter().filter(|r| r.is_ipv4() && r.is_default());
        let Some(index) = outside.min_by_key(|r| r.priority().unwrap_or(0)).and_then(|r| r.oif()) else {
            return Ok(DEFAULT_MTU);
        };
        let link = self.route.get_link_by_index(index).await.map_err(failed)?;
        Ok(link.and_then(|l| l.mtu()).unwrap_or(DEFAULT_MTU))
    }

    /// Starts to remove a pod's interface and network namespace on a separate thread, because the kernel takes some
    /// time and other calls should not wait for that. Afterwards [`Links::release`] releases the address.
    pub fn remove_pod(&self, uid: &str) -> Result<Removal, NetworkError> {
        let (netns, name) = (self.netns_path(uid)?, self.pod_link_name(uid));
        let thread = std::thread::Builder::new().name("stead-network-rm".into());
        thread.spawn(move || remove_pod(&name, &netns)).map_err(|e| fail("remove network of pod", uid, e))
    }

    pub fn release(&mut self, uid: &str) {
        if let Some(ip) = self.pods.get(uid).copied() {
            self.forget(uid, ip);
        }
    }

    fn forget(&mut self, uid: &str, ip: Ipv4Addr) {
        self.pods.remove(uid);
        for pool in self.nodes.values_mut() {
            pool.release(ip);
        }
    }

    pub async fn observe(&self) -> Result<Vec<(String, Option<Ipv4Addr>)>, NetworkError> {
        let failed = |e| fail("list", self.netns_dir.display(), e);
        let mut found: BTreeMap<String, Option<Ipv4Addr>> = BTreeMap::new();
        for entry in std::fs::read_dir(&self.netns_dir).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
            if self.netns_path(&name).is_ok() {
                found.insert(name, None);
            }
        }
        for (uid, ip) in self.complete_pods().await? {
            let is_pinned = namespace::is_namespace_path(self.netns_dir.join(&uid));
            found.insert(uid, is_pinned.then_some(ip));
        }
        Ok(found.into_iter().collect())
    }

    /// Removes all interfaces, namespaces and routes of this cluster, including those that belong to no pod.
    pub async fn remove_all(&mut self) -> Result<(), NetworkError> {
        let pods = self.observe().await?;
        for some in pods.chunks(REMOVALS_AT_ONCE) {
            let removals: Vec<Removal> = some.iter().map(|(uid, _)| self.remove_pod(uid)).collect::<Result<_, _>>()?;
            removals.into_iter().try_for_each(finish_removal)?;
            some.iter().for_each(|(uid, _)| self.release(uid));
        }
        let links = self.route.get_links().await;
        for link in links.map_err(|e| fail("list", "interfaces", e))? {
            if self.is_pod_link(&link) || self.is_own(&link) {
                let removed = self.route.del_link_if_exists(link.ifindex()).await;
                removed.map_err(|e| fail("remove interface", link.name_or("?"), e))?;
            }
        }
        let removed = self.route.del_route_if_exists(catch_all(self.pod_range)).await;
        removed.map_err(|e| fail("remove route", self.pod_range, e))?;
        if let Some(PodRanges { six, .. }) = self.dual_stack {
            self.route.del_route_if_exists(ipv6::catch_all(six)).await.map_err(|e| fail("remove route", six, e))?;
        }
        Ok(())
    }

    async fn link(&self, name: &str) -> Result<Option<LinkMessage>, NetworkError> {
        let found = self.route.get_link_by_name(name).await;
        found.map_err(|e| fail("find interface", name, e))
    }

    fn netns_path(&self, uid: &str) -> Result<PathBuf, NetworkError> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if uid.is_empty() || uid.len() > 128 || !uid.chars().all(is_plain) {
            return Err(fail("name pod", uid, "a uid has only letters, digits and dashes"));
        }
        Ok(self.netns_dir.join(uid))
    }

    fn pod_link_name(&self, uid: &str) -> String {
        format!("{}{}", self.pod_prefix, short_hash(uid))
    }
}

/// A running removal of one pod's interface and network namespace.
pub type Removal = JoinHandle<Result<(), NetworkError>>;

pub fn finish_removal(removal: Removal) -> Result<(), NetworkError> {
    removal.join().unwrap_or_else(|_| Err(fail("remove network of", "pod", "the thread panicked")))
}

fn remove_pod(name: &str, netns: &Path) -> Result<(), NetworkError> {
    let failed = |e| fail("remove interface", name, e);
    current_thread_runtime()?.block_on(async {
        let route = Connection::<Route>::new().map_err(failed)?;
        route.del_link_if_exists(name).await.map_err(failed)
    })?;
    remove_netns(netns)
}

/// Configures a pod's network from the inside: loopback, its address, and the default route. Returns the index of its
/// interface.
async fn connect_inside(inside: &Connection<Route>, ip: Ipv4Addr) -> nlink::Result<u32> {
    inside.set_link_up("lo").await?;
    let link = inside.get_link_by_name(POD_INTERFACE).await?;
    let index = link.map(|l| l.ifindex()).unwrap_or_default();
    let address = Ipv4Address::with_index(index, ip, 32).scope(Scope::Universe);
    inside.replace_address(address).await?;
    inside.set_link_up_by_index(index).await?;
    let gateway = Neighbor::with_index_v4(index, GATEWAY).lladdr(HOST_MAC).permanent();
    inside.replace_neighbor(gateway).await?;
    let outside = Ipv4Route::from_addr(Ipv4Addr::UNSPECIFIED, 0).gateway(GATEWAY).dev_index(index).onlink();
    inside.replace_route(outside).await?;
    Ok(index)
}

/// Waits until the interface can send. If its peer was enabled after it, it drops packets until the kernel's link watch
/// has run. A recent kernel updates the state when asked for it; an older one has to be asked until it has.
async fn wait_carrying(inside: &Connection<Route>, index: u32) -> nlink::Result<()> {
    for _ in 0..CARRIER_TRIES_MAX {
        let link = inside.get_link_by_index(index).await?;
        if link.is_none_or(|link| link.operstate() == Some(OperState::Up)) {
            return Ok(());
        }
        tokio::time::sleep(CARRIER_PAUSE).await;
    }
    Ok(())
}

/// The route that rejects packets to pod addresses that are not in use. Without it they would leave the machine by the
/// default route. Without a protocol, its removal matches that of any release.
pub fn catch_all(pods: Cidr) -> Ipv4Route {
    Ipv4Route::from_addr(pods.first(), pods.prefix_len())
        .route_type(RouteType::Unreachable)
        .metric(UNREACHABLE_METRIC)
        .protocol(RouteProtocol::Unspec)
}

fn range_of(address: &IpAddr, length: u8) -> Option<Cidr> {
    match address {
        IpAddr::V4(address) => Cidr::new(*address, length),
        IpAddr::V6(_) => None,
    }
}

/// The IPv4 ranges of all routes and addresses in this network namespace, except the default route.
pub async fn uses() -> Result<Vec<Use>, NetworkError> {
    let failed = |e| fail("read", "routes", e);
    let route = Connection::<Route>::new().map_err(failed)?;
    let links = route.get_links().await.map_err(failed)?;
    let name = |index: Option<u32>| {
        let link = links.iter().find(|link| Some(link.ifindex()) == index)?;
        link.name().map(str::to_owned)
    };
    let mut uses = Vec::new();
    for known in route.get_routes().await.map_err(failed)? {
        if let Some(to) = known.destination().filter(|_| known.dst_len() > 0) {
            let range = range_of(to, known.dst_len());
            uses.extend(range.map(|range| Use { range, link: name(known.oif()) }));
        }
    }
    for known in route.get_addresses().await.map_err(failed)? {
        if let Some(&IpAddr::V4(ip)) = known.primary_address() {
            let range = Cidr::new(ip, known.prefix_len());
            uses.extend(range.map(|range| Use { range, link: name(Some(known.ifindex())) }));
        }
    }
    uses.sort();
    uses.dedup();
    Ok(uses)
}

const ALIAS: &str = "stead pod";
/// Prefix (1 + 6) and hash (8): the maximum length of an interface name.
const POD_LINK_LEN: usize = 15;

fn parse_alias(link: &LinkMessage) -> Option<(String, Ipv4Addr)> {
    let rest = link.alias()?.strip_prefix(ALIAS)?.trim_start();
    let (uid, ip) = rest.split_once(' ')?;
    Some((uid.to_owned(), ip.parse().ok()?))
}

/// Eight characters that represent a pod's uid in its interface name: 40 bits of its FNV-1a hash.
fn short_hash(text: &str) -> String {
    let hash = stead_api::fnv1a(text.as_bytes());
    let digits = b"0123456789abcdefghijklmnopqrstuv";
    (0..8).map(|i| char::from(digits[(hash >> (i * 5) & 31) as usize])).collect()
}

/// A MAC address derived from the pod's IP address.
fn mac_of(ip: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = ip.octets();
    [0x0a, 0x58, a, b, c, d]
}

fn remove_netns(path: &Path) -> Result<(), NetworkError> {
    match namespace::delete_path(path) {
        // If nothing is mounted there any more, an empty file left on a read-only disk does no harm.
        Err(e) if !e.is_not_found() && namespace::is_namespace_path(path) => Err(fail("remove", path.display(), e)),
        _ => Ok(()),
    }
}

/// Disables IPv6 on the host's end, where nobody would answer and duplicate address detection would cost time. The file
/// does not exist in kernels without IPv6, which is fine.
fn disable_ipv6(interface: &str) {
    drop(set_sysctl(&format!("net/ipv6/conf/{interface}/disable_ipv6"), "1"));
}

fn set_sysctl(key: &str, value: &str) -> Result<(), NetworkError> {
    let path = Path::new("/proc/sys").join(key);
    std::fs::write(&path, value).map_err(|e| fail("write", path.display(), e))
}

fn fail(
    op: &'static str,
    target: impl ToString,
    source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> NetworkError {
    NetworkError::new(op, target.to_string(), source)
}

pub fn current_thread_runtime() -> Result<tokio::runtime::Runtime, NetworkError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| NetworkError::new("start", "network runtime", e))
}
