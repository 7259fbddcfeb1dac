//! Port mappings (`hostPort`): ports of the host that lead to a pod.
//!
//! Contract: after [`PortMappings::follow`] they match the head's pods on the nodes of this machine. The cost is
//! proportional to the changes. A host port works like a node port whose only endpoint is the pod, with a Local policy
//! so that the pod sees the client's address. It exists from the moment at which the pod has an IP until the pod ends,
//! ready or not. Pods with `hostNetwork` need none.
//! Upstream: the kubelet's port mappings and the CNI plugin `portmap`, for main containers and sidecars only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ContainerPort, Pod};
use stead_api::{IpFamily, Key, KindName, Object, Revision};
use stead_kinds::pod::containers::main_and_sidecars;
use stead_store::Head;

use super::host_ports::{HostPort, HostPortUsers, PortUser};
use super::ruleset::{Endpoint, PortId, Protocol, ServicePort};

const PODS: KindName = "pods";

#[derive(Default)]
pub struct PortMappings {
    family: IpFamily,
    seen: Option<Revision>,
    /// The pods with host ports.
    pods: BTreeMap<Key, BTreeSet<PortMapping>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PortMapping {
    protocol: Protocol,
    /// `None` stands for every address of the host.
    host_ip: Option<IpAddr>,
    host_port: u16,
    node: String,
    endpoint: Endpoint,
}

impl PortMappings {
    pub fn of(family: IpFamily) -> PortMappings {
        PortMappings { family, ..PortMappings::default() }
    }

    /// Updates the mappings. Returns whether any has changed.
    pub fn follow(&mut self, head: &Head, nodes: &BTreeSet<String>) -> bool {
        let revision = head.snapshot.revision();
        let Some(seen) = self.seen.replace(revision) else { return self.read_whole(head, nodes) };
        if seen >= revision {
            self.seen = Some(seen);
            return false;
        }
        let Ok(events) = head.history.since(PODS, seen) else { return self.read_whole(head, nodes) };
        let mut differs = false;
        for event in events {
            let now = if event.deleted { BTreeSet::new() } else { mappings(self.family, &event.object, nodes) };
            differs |= self.set(event.key().clone(), now);
        }
        differs
    }

    fn read_whole(&mut self, head: &Head, nodes: &BTreeSet<String>) -> bool {
        let pods = head.snapshot.list(PODS, "").map(|pod| (pod.key.clone(), mappings(self.family, pod, nodes)));
        let fresh: BTreeMap<_, _> = pods.filter(|(_, mappings)| !mappings.is_empty()).collect();
        let differs = self.pods != fresh;
        self.pods = fresh;
        differs
    }

    fn set(&mut self, pod: Key, mappings: BTreeSet<PortMapping>) -> bool {
        if mappings.is_empty() {
            return self.pods.remove(&pod).is_some();
        }
        self.pods.get(&pod) != Some(&mappings) && {
            self.pods.insert(pod, mappings);
            true
        }
    }

    /// The ports of the host that pods use.
    pub fn host_ports(&self) -> HostPortUsers {
        let mut ports = HostPortUsers::new();
        for (pod, mapping) in self.pods.iter().flat_map(|(pod, all)| all.iter().map(move |one| (pod, one))) {
            let PortMapping { protocol, host_ip: address, host_port: port, .. } = *mapping;
            let (namespace, name) = (pod.namespace.to_string(), pod.name.to_string());
            let user = PortUser { kind: "Pod", namespace, name };
            ports.entry(HostPort { port, protocol, address }).or_default().insert(user);
        }
        ports
    }

    /// The mappings as ports of a Service without a namespace. Pods on different nodes of this machine may share a
    /// port.
    pub fn ports(&self) -> BTreeMap<PortId, ServicePort> {
        let mut ports: BTreeMap<PortId, ServicePort> = BTreeMap::new();
        for mapping in self.pods.values().flatten() {
            let address = mapping.host_ip.map_or("*".into(), |ip| ip.to_string());
            let id = PortId {
                namespace: String::new(),
                service: "hostPort".into(),
                port: format!("{address}:{}", mapping.host_port),
                protocol: mapping.protocol,
            };
            let port = ports.entry(id).or_insert_with(|| ServicePort {
                protocol: mapping.protocol,
                cluster_ip: None,
                port: mapping.host_port,
                node_port: mapping.host_ip.is_none().then_some(mapping.host_port),
                external_ips: mapping.host_ip.into_iter().collect(),
                guard: None,
                affinity_seconds: None,
                internal_local: false,
                external_local: true,
                endpoints: Vec::new(),
                local: BTreeMap::new(),
                near: BTreeMap::new(),
            });
            for list in [&mut port.endpoints, port.local.entry(mapping.node.clone()).or_default()] {
                list.push(mapping.endpoint);
                list.sort();
            }
        }
        ports
    }
}

fn mappings(family: IpFamily, object: &Object, nodes: &BTreeSet<String>) -> BTreeSet<PortMapping> {
    // Pods of other nodes need not be decoded.
    if object.field("spec.nodeName").is_some_and(|node| !nodes.contains(node)) {
        return BTreeSet::new();
    }
    let pod = object.view::<Pod>();
    let (Some(spec), Some(status)) = (&pod.spec, &pod.status) else { return BTreeSet::new() };
    let is_over = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    let ip = crate::catalog::pod_ip(status, family);
    let node = spec.node_name.as_ref().filter(|node| nodes.contains(*node));
    let (Some(ip), Some(node)) = (ip.filter(|_| !is_over && spec.host_network != Some(true)), node) else {
        return BTreeSet::new();
    };
    let ports = main_and_sidecars(spec).flat_map(|c| c.ports.iter().flatten());
    ports.filter_map(|port| mapping(port, ip, node)).collect()
}

/// `None` without a host port, and for an address of the other family.
fn mapping(port: &ContainerPort, ip: IpAddr, node: &str) -> Option<PortMapping> {
    let host_port = port.host_port.and_then(|n| u16::try_from(n).ok()).filter(|n| *n > 0)?;
    let host_ip = match port.host_ip.as_deref() {
        None | Some("" | "::") => None,
        Some("0.0.0.0") if ip.is_ipv4() => None,
        Some(text) => Some(IpFamily::of(ip).address(text)?),
    };
    Some(PortMapping {
        protocol: Protocol::parse(port.protocol.as_deref().unwrap_or("TCP"))?,
        host_ip,
        host_port,
        node: node.to_owned(),
        endpoint: Endpoint { ip, port: u16::try_from(port.container_port).ok()? },
    })
}
