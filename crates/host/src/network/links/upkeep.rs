//! The link of the probes, and the repair of what other programs have removed from the cluster's network.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use nlink::netlink::addr::Ipv4Address;
use nlink::netlink::namespace::Netns;
use nlink::netlink::{Connection, Route};
use stead_api::Cidr;

use super::{Links, MAIN_TABLE, POD_INTERFACE, fail, range_of, set_sysctl};
use crate::network::config::{NetworkConfig, NetworkError};
use crate::network::on_separate_thread;

const EARLY_PRIORITY: u32 = 100;

pub struct Detour {
    pub link: String,
    /// A routing rule with this priority comes before those of other programs.
    pub free_priority: u32,
}

impl Links {
    pub(super) fn probe_link(&self) -> String {
        format!("{}probe", self.pod_prefix)
    }

    /// Creates the network namespace of the probes, which replaces an earlier one. It is pinned nowhere.
    pub async fn probe_namespace(&self, config: &NetworkConfig) -> Result<Netns, NetworkError> {
        let failed = |e| fail("connect", "the probes", e);
        let namespace = on_separate_thread(|_| {
            crate::sys::unshare(libc::CLONE_NEWNET).map_err(|e| fail("create", "a network namespace", e))?;
            Netns::from_path("/proc/thread-self/ns/net").map_err(failed)
        })?;
        let addresses = config.probe_addresses();
        let index = self.link_to(&self.probe_link(), "the probes", &namespace, addresses.main).await?;
        let inside = Connection::<Route>::new_in(std::os::fd::AsFd::as_fd(&namespace)).map_err(failed)?;
        inside.replace_address(Ipv4Address::new(POD_INTERFACE, addresses.trial, 32)).await.map_err(failed)?;
        self.route_to_pod(index, addresses.trial, addresses.main).await.map_err(failed)?;
        Ok(namespace)
    }

    pub async fn has_probe_link(&self) -> Result<bool, NetworkError> {
        Ok(self.link(&self.probe_link()).await?.is_some())
    }

    /// Network managers remove routes that they do not know, and `sysctl --system` may turn forwarding off. Returns
    /// what was put back.
    pub async fn repair(&self, config: &NetworkConfig) -> Result<Vec<String>, NetworkError> {
        let mut repaired = Vec::new();
        if std::fs::read("/proc/sys/net/ipv4/ip_forward").is_ok_and(|value| value.starts_with(b"0")) {
            set_sysctl("net/ipv4/ip_forward", "1")?;
            repaired.push("net.ipv4.ip_forward".to_owned());
        }
        let routes = self.route.get_routes_for_table(MAIN_TABLE).await.map_err(|e| fail("read", "routes", e))?;
        let routed: BTreeSet<Cidr> =
            routes.iter().filter_map(|route| range_of(route.destination()?, route.dst_len())).collect();
        if [self.pod_range, self.service_range].iter().chain(&config.balancer_range).any(|to| !routed.contains(to)) {
            self.ensure_own_interface(config).await?;
            repaired.push("the routes of the cluster's ranges".to_owned());
        }
        let probes = config.probe_addresses();
        let own =
            [(config.dns_link(), config.dns_ip), (self.probe_link(), probes.main), (self.probe_link(), probes.trial)];
        for (name, ip) in self.pods.iter().map(|(uid, ip)| (self.pod_link_name(uid), *ip)).chain(own) {
            if routed.contains(&Cidr::host(ip)) {
                continue;
            }
            // A pod that is being removed has no link, or loses it meanwhile.
            let Some(link) = self.link(&name).await? else { continue };
            let owner = if ip == probes.trial { probes.main } else { ip };
            if self.route.set_link_up_by_index(link.ifindex()).await.is_ok()
                && self.route_to_pod(link.ifindex(), ip, owner).await.is_ok()
            {
                repaired.push(format!("the route to {ip}"));
            }
        }
        Ok(repaired)
    }

    /// The interface of another program to which the machine routes an address of its own pods.
    pub async fn detour(&self, to: Ipv4Addr) -> Option<Detour> {
        let index = self.route.lookup_route(to.into()).await.ok()?.oif()?;
        let link = self.route.get_link_by_index(index).await.ok()??;
        let rules = self.route.get_rules_v4().await.ok()?;
        let free_priority =
            rules.iter().filter_map(|rule| rule.priority().checked_sub(1)).fold(EARLY_PRIORITY, u32::min);
        (!self.is_own(&link)).then(|| Detour { link: link.name_or("?").to_owned(), free_priority })
    }
}
