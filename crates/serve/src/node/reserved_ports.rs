//! Finds the ports that tenants may not take on this machine, and creates Events for those who ask for one.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use stead_api::{IpNet, Revision};
use stead_apiserver::Head;
use stead_host::network::{VXLAN_PORT, WIREGUARD_PORT};
use stead_io::logging::warn;
use stead_kinds::gateway::{GATEWAYS, Gateway};
use stead_kinds::machine::SERVER;
use stead_kinds::site::Site;
use stead_net::proxy::Protocol::{Tcp, Udp};
use stead_net::proxy::{HostPort, HostPortUsers, PortUser, Refusal, Reserved};
use stead_store::Event;

use super::events::warn_of;
use crate::config::Config;
use crate::peers::remote::endpoint;
use crate::plane_thread::PlaneHandle;

const SSH_PORT: u16 = 22;
const ETCD_PORTS: [u16; 4] = [2379, 2380, stead_etcd::own::CLIENT_PORT, stead_etcd::own::PEER_PORT];

pub struct ReservedPorts {
    /// What does not depend on the cluster's objects.
    fixed: Reserved,
    pub current: Arc<ArcSwap<Reserved>>,
    /// The revision, the registry's port and the site's addresses at the last look.
    seen: Option<(Revision, Option<u16>, Site)>,
    told: BTreeSet<(Refusal, Option<PortUser>)>,
}

impl ReservedPorts {
    pub fn new(config: &Config, current: Arc<ArcSwap<Reserved>>) -> ReservedPorts {
        let mut fixed = Reserved {
            service_ranges: std::iter::once(config.service_cidr.into())
                .chain(config.ipv6.map(|ranges| ranges.services.into()))
                .collect(),
            balancer_ranges: config.balancer_cidrs.iter().map(|range| (*range).into()).collect(),
            ..Reserved::default()
        };
        fixed.ports.extend(ssh_ports(Path::new("/etc/ssh")).into_iter().map(|port| ((Tcp, port), "SSH")));
        fixed.ports.extend([VXLAN_PORT, WIREGUARD_PORT].map(|port| ((Udp, port), "the tunnels between nodes")));
        fixed.ports.insert((Tcp, config.api_port), "the API");
        fixed.ports.insert((Tcp, stead_node::config::KUBELET_PORT), "the kubelet's endpoints");
        let etcd = config
            .etcd
            .iter()
            .flat_map(|etcd| &etcd.endpoints)
            .filter_map(|url| Some((url.authority()?.as_str(), "etcd")));
        for (place, needed_for) in etcd.chain(config.joined.as_ref().map(|joined| (&*joined.server, "the API"))) {
            fixed.sockets.extend(place.to_socket_addrs().into_iter().flatten().map(|socket| (socket, needed_for)));
        }
        fixed.machines.extend(fixed.sockets.keys().map(|socket| socket.ip()));
        if config.etcd.is_some() {
            reserve_for_etcd(&mut fixed);
        }
        current.store(Arc::new(fixed.clone()));
        ReservedPorts { fixed, current, seen: None, told: BTreeSet::new() }
    }

    /// Returns whether other ports are reserved than before.
    pub fn follow(&mut self, head: &Head) -> bool {
        let (snapshot, registry) = (&head.store.snapshot, crate::registry::port(head));
        let is_news = |event: Arc<Event>| {
            event.old.as_deref().and_then(endpoint) != endpoint(&event.object).filter(|_| !event.deleted)
        };
        let site = Site::of(snapshot);
        let is_current = self.seen.replace((snapshot.revision(), registry, site.clone())).is_some_and(
            |(seen, before, site_before)| {
                before == registry
                    && site_before == site
                    && head.store.history.since("nodes", seen).is_ok_and(|mut events| !events.any(is_news))
            },
        );
        if is_current {
            return false;
        }
        let mut all = self.fixed.clone();
        all.machines.extend(site.address.map(IpAddr::V4));
        all.balancer_ranges.extend(
            site.range.into_iter().flat_map(|range| range.first..=range.last).map(|ip| IpNet::from(IpAddr::V4(ip))),
        );
        all.ports.extend(registry.map(|port| ((Tcp, port), "the image registry")));
        for (node, socket) in snapshot.list("nodes", "").filter_map(|node| Some((node, endpoint(node)?))) {
            all.machines.insert((*socket.ip()).into());
            all.sockets.entry(socket.into()).or_insert("the API of a node");
            if node.meta.annotation(SERVER).is_some() {
                reserve_for_etcd(&mut all);
            }
        }
        *self.current.swap(Arc::new(all.clone())) != all
    }

    pub fn has_refused(&self, port: &HostPort) -> bool {
        self.told.iter().any(|(refusal, _)| refusal.port == *port)
    }

    /// Tells each object once for as long as it asks for a port.
    pub fn report(&mut self, plane: &PlaneHandle, refusals: BTreeSet<Refusal>, host_ports: impl Fn() -> HostPortUsers) {
        let mut found = BTreeSet::new();
        for refusal in refusals {
            let rule = &refusal.rule;
            let users = match (&*rule.namespace, &*rule.service) {
                ("", "hostPort") => host_ports().remove(&refusal.port).unwrap_or_default(),
                ("", "gateway" | "gateway-of-others") => gateways_with(&plane.head(), refusal.port.port),
                ("", _) => BTreeSet::new(),
                (namespace, name) => {
                    [PortUser { kind: "Service", namespace: namespace.into(), name: name.into() }].into()
                }
            };
            found.extend(users.into_iter().map(Some).chain([None]).map(|user| (refusal.clone(), user)));
        }
        for (Refusal { rule, port, needed_for }, user) in found.difference(&self.told) {
            let message = format!("Port {port} is not forwarded: it is reserved for {needed_for}");
            match user {
                Some(user) => warn_of(plane, user, "PortReserved", &message),
                None => warn(format_args!("{}: {message}", rule.service)),
            }
        }
        self.told = found;
    }
}

fn reserve_for_etcd(reserved: &mut Reserved) {
    reserved.ports.extend(ETCD_PORTS.map(|port| ((Tcp, port), "etcd")));
}

fn gateways_with(head: &Head, port: u16) -> BTreeSet<PortUser> {
    let all = head.store.snapshot.list(GATEWAYS, "");
    let asking =
        all.filter(|gateway| gateway.view::<Gateway>().spec.listeners.iter().any(|listener| listener.port == port));
    asking
        .map(|one| PortUser {
            kind: "Gateway",
            namespace: one.key.namespace.to_string(),
            name: one.key.name.to_string(),
        })
        .collect()
}

/// The ports in the configuration of OpenSSH's server. An administrator who has moved it has made port 22 free, as for
/// a Git server.
fn ssh_ports(directory: &Path) -> BTreeSet<u16> {
    let included =
        std::fs::read_dir(directory.join("sshd_config.d")).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = included
        .filter(|path| path.extension().is_some_and(|end| end == "conf"))
        .chain([directory.join("sshd_config")]);
    let text: String = files
        .filter_map(|path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).to_lowercase() + "\n"))
        .collect();
    let values = |keyword: &'static str| {
        text.lines().filter_map(move |line| {
            let mut words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
            words.next().filter(|first| *first == keyword).and(words.next())
        })
    };
    let mut ports: BTreeSet<u16> = values("port").filter_map(|port| port.parse().ok()).collect();
    if ports.is_empty() {
        ports.insert(SSH_PORT);
    }
    let with_port = values("listenaddress").filter(|address| address.parse::<IpAddr>().is_err());
    ports.extend(with_port.filter_map(|address| address.rsplit_once(':')?.1.parse::<u16>().ok()));
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_of_ssh_are_those_of_its_configuration() {
        let directory = std::env::temp_dir().join(format!("stead-sshd-{}", std::process::id()));
        std::fs::create_dir(&directory).unwrap();
        let ports = || Vec::from_iter(ssh_ports(&directory));
        assert_eq!(ports(), [22]);
        std::fs::write(directory.join("sshd_config"), "#Port 23\nListenAddress ::1\nListenAddress [::1]:24\r\n")
            .unwrap();
        assert_eq!(ports(), [22, 24]);
        std::fs::create_dir(directory.join("sshd_config.d")).unwrap();
        std::fs::write(directory.join("sshd_config.d/own.conf"), "  port=2222 # moved").unwrap();
        assert_eq!(ports(), [24, 2222]);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
