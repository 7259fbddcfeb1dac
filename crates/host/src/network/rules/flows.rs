//! Deletes the conntrack entries of UDP flows that a new ruleset leads elsewhere.
//!
//! The kernel asks the rules only for a flow's first packet, and keeps that answer for as long as the client sends.

use nlink::netlink::netfilter::{ConntrackFilter, ConntrackStatus, IpProtocol};
use nlink::netlink::{Connection, Netfilter};
use std::collections::BTreeSet;
use std::sync::Arc;
use stead_net::proxy::{Endpoint, Protocol, Ruleset};

pub fn stale(known: &Ruleset, wanted: &Ruleset) -> Vec<ConntrackFilter> {
    let udp = || ConntrackFilter::new().proto(IpProtocol::Udp);
    let to_endpoint = |endpoint: Endpoint| {
        udp()
            .reply_src(endpoint.ip)
            .reply_src_port(endpoint.port)
            .status(ConntrackStatus::DST_NAT, ConntrackStatus::DST_NAT)
    };
    let untranslated = |flows: ConntrackFilter| {
        flows.status(ConntrackStatus::empty(), ConntrackStatus::DST_NAT | ConntrackStatus::SRC_NAT)
    };
    let mut all: Vec<ConntrackFilter> = abandoned_flows(known, wanted).into_iter().map(to_endpoint).collect();
    // Flows that began while nothing served their address.
    for (id, new) in wanted.ports.iter().filter(|(id, new)| id.protocol == Protocol::Udp && !new.endpoints.is_empty()) {
        let old = known.ports.get(id).filter(|old| !old.endpoints.is_empty());
        if let Some(port) = new.node_port.filter(|_| old.is_none_or(|old| old.node_port != new.node_port)) {
            all.push(untranslated(udp().orig_dst_port(port)));
        }
        let is_service = !id.namespace.is_empty();
        // Cluster IPs were served while the server was down. The proxies have new sockets after a start.
        let cluster_ip = new.cluster_ip.filter(|_| old.is_none() && !(is_service && known.ports.is_empty()));
        for ip in
            new.external_ips.iter().filter(|ip| old.is_none_or(|old| !old.external_ips.contains(ip))).chain(&cluster_ip)
        {
            let flows = udp().orig_dst(*ip).orig_dst_port(new.port);
            all.push(if is_service && known.ports.is_empty() { untranslated(flows) } else { flows });
        }
    }
    all
}

pub async fn forget(stale: Vec<ConntrackFilter>) -> Result<(), nlink::Error> {
    if !stale.is_empty() {
        let table = Connection::<Netfilter>::new()?;
        for flows in &stale {
            table.flush_conntrack_matching(flows).await?;
        }
    }
    Ok(())
}

/// UDP endpoints that were removed from a Service, or from those of a node. The two lists lose an endpoint at different
/// times: a node uses one that is about to end as long as it has no other (N-13).
fn abandoned_flows(known: &Ruleset, wanted: &Ruleset) -> BTreeSet<Endpoint> {
    let mut gone = BTreeSet::new();
    let mut lose = |old: &[Endpoint], new: Option<&Vec<Endpoint>>| {
        gone.extend(old.iter().filter(|endpoint| new.is_none_or(|new| !new.contains(endpoint))));
    };
    for (id, old) in known.ports.iter().filter(|(id, _)| id.protocol == Protocol::Udp) {
        let new = wanted.ports.get(id);
        if new.is_some_and(|new| Arc::ptr_eq(new, old)) {
            continue;
        }
        lose(&old.endpoints, new.map(|new| &new.endpoints));
        for (node, endpoints) in &old.local {
            lose(endpoints, new.and_then(|new| new.local.get(node)));
        }
    }
    gone
}
