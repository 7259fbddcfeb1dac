//! The words for a probe without an answer: which step fails, and what to do.

use stead_host::network::{Detour, Network, VXLAN_PORT, WIREGUARD_PORT, Way};

use crate::config::Config;
use crate::machines::routes::Route;

pub fn local(what: &str, config: &Config, network: &Network) -> String {
    if let Ok(Some(Detour { link, free_priority })) = network.detour() {
        let rules = [config.pod_cidr, config.service_cidr]
            .map(|to| format!("ip rule add to {to} lookup main priority {free_priority}"));
        return format!(
            "{what}: a routing rule, as VPNs make them, sends the cluster's addresses to {link}; run `{}`",
            rules.join(" && ")
        );
    }
    let remedies = network.firewall_state().unwrap_or_default().remedies;
    if !remedies.is_empty() {
        return format!("{what}, probably because of the firewall: {}", remedies.join("; "));
    }
    format!(
        "{what}; look in `nft list ruleset` for a firewall rule that denies {} or {}. If there is none, \
         `stead down --keep-containers` and `stead up` set the network up again",
        config.pod_cidr, config.service_cidr
    )
}

pub fn service(address: &str, config: &Config, network: &Network) -> String {
    let what = format!("pods cannot connect to the Service default/kubernetes at {address}");
    if config.joined.is_some() {
        return format!("{what}; the server's firewall has to let {} reach the port of the API", config.pod_cidr);
    }
    local(&what, config, network)
}

pub fn machine(route: &Route, do_small_packets_pass: bool) -> String {
    let Route { name, peer, way, .. } = route;
    let address = peer.address;
    if do_small_packets_pass {
        return format!(
            "small packets reach the pods of {name}, but those of full size are lost, so connections hang; on both \
             machines, lower the MTU of the interface to what the network to {address} carries (`ip link set NAME mtu 1400`)"
        );
    }
    let (how, port) = match way {
        Err(why) => return format!("pods have no route to those of {name}: {why}"),
        Ok(Way::Direct) => ("directly or through VXLAN", VXLAN_PORT),
        Ok(Way::Tunnel) => ("through VXLAN", VXLAN_PORT),
        Ok(Way::WireGuard) => ("through WireGuard", WIREGUARD_PORT),
    };
    format!(
        "probes between these pods and those of {name} do not pass {how}. Check that {name} is connected, and run \
         `stead doctor` there. If that finds no other cause, open UDP {port} between both machines (with ufw: \
         `ufw allow from {address} to any port {port} proto udp`, and the reverse on {name})"
    )
}
