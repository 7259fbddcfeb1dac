//! Computes the [`Ruleset`] from Services, EndpointSlices and host ports, and updates it with every head.
//!
//! Guarantees: the cost of an update is proportional to the changes. Services without a cluster IP of the family
//! (headless, ExternalName) have no rules (N-02, N-07), nor has the DNS Service, whose address the machine itself
//! serves. Endpoints are selected as upstream: the ready ones, or if there are none, those that still serve while
//! terminating (N-13). This is decided separately for the cluster and for each node, as is which endpoints a node
//! prefers by their topology hints (N-12).
//! Source: behaviour rows N-01 to N-13.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use stead_api::{IpFamily, KindName};
use stead_store::Head;

use super::health_checks::{HealthCheck, health_check};
use super::host_ports::{HostPort, HostPortUsers, PortUser};
use super::port_mappings::PortMappings;
use super::ruleset::{Endpoint, Guard, PortId, Protocol, Ruleset, ServicePort};
use crate::catalog::{self, Catalog, Entry, ServiceKey};

/// `sessionAffinityConfig.clientIP.timeoutSeconds` where it is not set (N-08).
const AFFINITY_SECONDS: u32 = 10_800;

const NODES: KindName = "nodes";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The rules of one machine for one address family.
pub struct Proxy {
    family: IpFamily,
    /// The nodes that run on this machine.
    nodes: BTreeSet<String>,
    /// The zones of these nodes.
    zones: BTreeMap<String, String>,
    /// The cluster IPs that the machine itself serves.
    own: BTreeSet<IpAddr>,
    catalog: Catalog,
    port_mappings: PortMappings,
    ports_of: BTreeMap<ServiceKey, Vec<PortId>>,
    health_checks: BTreeMap<ServiceKey, HealthCheck>,
    ruleset: Ruleset,
}

impl Proxy {
    pub fn new(
        family: IpFamily,
        nodes: impl IntoIterator<Item = String>,
        own: impl IntoIterator<Item = IpAddr>,
    ) -> Proxy {
        Proxy {
            family,
            nodes: nodes.into_iter().collect(),
            zones: BTreeMap::new(),
            own: own.into_iter().collect(),
            catalog: Catalog::default(),
            port_mappings: PortMappings::of(family),
            ports_of: BTreeMap::new(),
            health_checks: BTreeMap::new(),
            ruleset: Ruleset::default(),
        }
    }

    /// Updates the rules to this head. Returns whether any has changed.
    pub fn follow(&mut self, head: &Head) -> bool {
        let mut differs = false;
        let mut changed = self.catalog.follow(head).services;
        let zones = self.nodes.iter().filter_map(|node| Some((node.clone(), zone(head, node)?))).collect();
        if self.zones != zones {
            self.zones = zones;
            changed.extend(self.ports_of.keys().cloned());
        }
        for key in changed {
            let entry = self.catalog.get(&key);
            let ports = entry.map(|entry| self.ports(&key, entry)).unwrap_or_default();
            let health = entry.and_then(|entry| health_check(entry, &self.nodes));
            match health {
                Some(health) => self.health_checks.insert(key.clone(), health),
                None => self.health_checks.remove(&key),
            };
            differs |= self.set(key, ports);
        }
        if self.port_mappings.follow(head, &self.nodes) {
            // No Service has this key, because its namespace is empty.
            let key = ServiceKey { namespace: "".into(), name: "hostPort".into() };
            differs |= self.set(key, self.port_mappings.ports());
        }
        differs
    }

    pub fn ruleset(&self) -> &Ruleset {
        &self.ruleset
    }

    /// What load balancers ask about Services, by Service (N-10).
    pub fn health_checks(&self) -> &BTreeMap<ServiceKey, HealthCheck> {
        &self.health_checks
    }

    /// The ports of the host that Services and pods use.
    pub fn host_ports(&self) -> HostPortUsers {
        let mut ports = self.port_mappings.host_ports();
        for (id, port) in self.ruleset.ports.iter().filter(|(id, _)| !id.namespace.is_empty()) {
            let Some(node_port) = port.node_port else { continue };
            let user = PortUser { kind: "Service", namespace: id.namespace.clone(), name: id.service.clone() };
            let host_port = HostPort { port: node_port, protocol: port.protocol, address: None };
            ports.entry(host_port).or_default().insert(user);
        }
        ports
    }

    fn set(&mut self, key: ServiceKey, ports: BTreeMap<PortId, ServicePort>) -> bool {
        let mut differs = false;
        for gone in self.ports_of.remove(&key).into_iter().flatten().filter(|id| !ports.contains_key(id)) {
            differs |= self.ruleset.ports.remove(&gone).is_some();
        }
        if !ports.is_empty() {
            self.ports_of.insert(key, ports.keys().cloned().collect());
        }
        for (id, port) in ports {
            if self.ruleset.ports.get(&id).is_none_or(|known| **known != port) {
                self.ruleset.ports.insert(id, Arc::new(port));
                differs = true;
            }
        }
        differs
    }

    fn ports(&self, key: &ServiceKey, entry: &Entry) -> BTreeMap<PortId, ServicePort> {
        let Some(service) = entry.proxied_service() else { return BTreeMap::new() };
        let Some(spec) = &service.spec else { return BTreeMap::new() };
        let (four, six) = catalog::cluster_ips(spec);
        let mut ips = four.into_iter().map(IpAddr::V4).chain(six.into_iter().map(IpAddr::V6));
        let Some(cluster_ip) = ips.find(|ip| IpFamily::of(*ip) == self.family && !self.own.contains(ip)) else {
            return BTreeMap::new();
        };
        let slices = entry.proxied_slices();
        let make = |port: &core::ServicePort| {
            let protocol = Protocol::parse(port.protocol.as_deref().unwrap_or("TCP"))?;
            let id = PortId {
                namespace: key.namespace.to_string(),
                service: key.name.to_string(),
                port: port.name.clone().unwrap_or_default(),
                protocol,
            };
            let found = candidates(self.family, &slices, &id.port, protocol);
            Some((id, self.port(&service, spec, port, protocol, cluster_ip, &found)?))
        };
        spec.ports.iter().flatten().filter_map(make).collect()
    }

    fn port(
        &self,
        service: &core::Service,
        spec: &core::ServiceSpec,
        port: &core::ServicePort,
        protocol: Protocol,
        cluster_ip: IpAddr,
        candidates: &[Candidate],
    ) -> Option<ServicePort> {
        let kind = spec.type_.as_deref().unwrap_or("ClusterIP");
        let has_node_port = matches!(kind, "NodePort" | "LoadBalancer");
        let node_port = port.node_port.filter(|_| has_node_port).and_then(|p| u16::try_from(p).ok()).filter(|p| *p > 0);
        let external_ips = external_ips(self.family, service, spec, kind);
        let internal_local = spec.internal_traffic_policy.as_deref() == Some("Local");
        let is_external = node_port.is_some() || !external_ips.is_empty();
        let external_local = is_external && spec.external_traffic_policy.as_deref() == Some("Local");
        let mut local = BTreeMap::new();
        if internal_local || external_local {
            for node in &self.nodes {
                let here = candidates.iter().filter(|c| c.node == Some(node.as_str()));
                local.insert(node.clone(), usable(here));
            }
        }
        let mut near = BTreeMap::new();
        if candidates.iter().any(|candidate| candidate.hints.is_some()) {
            for node in &self.nodes {
                let zone = self.zones.get(node).map(String::as_str);
                near.extend(preferred(candidates, node, zone).map(|endpoints| (node.clone(), endpoints)));
            }
        }
        Some(ServicePort {
            protocol,
            cluster_ip: Some(cluster_ip),
            port: u16::try_from(port.port).ok()?,
            node_port,
            external_ips,
            guard: guard(self.family, service, spec, kind),
            affinity_seconds: affinity(spec),
            internal_local,
            external_local,
            endpoints: usable(candidates.iter()),
            local,
            near,
        })
    }
}

/// The zone that a node is in.
fn zone(head: &Head, node: &str) -> Option<String> {
    head.snapshot.find(NODES, "", node)?.meta.label(ZONE_LABEL).map(str::to_owned)
}

/// An endpoint of one Service port, usable or not.
struct Candidate<'a> {
    endpoint: Endpoint,
    node: Option<&'a str>,
    ready: bool,
    /// Still serving while terminating.
    is_last_resort: bool,
    hints: Option<&'a discovery::EndpointHints>,
}

fn candidates<'a>(
    family: IpFamily,
    slices: &'a [Arc<discovery::EndpointSlice>],
    port_name: &str,
    protocol: Protocol,
) -> Vec<Candidate<'a>> {
    let mut found = Vec::new();
    for slice in slices.iter().filter(|s| s.address_type == family.name()) {
        for port in slice.ports.iter().flatten() {
            let is_it = port.name.as_deref().unwrap_or_default() == port_name
                && Protocol::parse(port.protocol.as_deref().unwrap_or("TCP")) == Some(protocol);
            let Some(number) = port.port.filter(|_| is_it).and_then(|p| u16::try_from(p).ok()) else { continue };
            found.extend(catalog::endpoints(slice).filter_map(|e| {
                Some(Candidate {
                    endpoint: Endpoint { ip: family.address(e.address)?, port: number },
                    node: e.node,
                    ready: e.ready,
                    is_last_resort: e.serving && e.terminating,
                    hints: e.hints,
                })
            }));
        }
    }
    found
}

/// The ready endpoints, or if there are none, those that still serve while terminating (N-13). Sorted, without
/// duplicates.
fn usable<'a>(candidates: impl Iterator<Item = &'a Candidate<'a>> + Clone) -> Vec<Endpoint> {
    let ready: BTreeSet<Endpoint> = candidates.clone().filter(|c| c.ready).map(|c| c.endpoint).collect();
    if !ready.is_empty() {
        return ready.into_iter().collect();
    }
    let last: BTreeSet<Endpoint> = candidates.filter(|c| c.is_last_resort).map(|c| c.endpoint).collect();
    last.into_iter().collect()
}

/// The ready endpoints that hints give to this node, or else to its zone. `None` if there are none, or if any ready
/// endpoint is without such a hint: then the node uses all (N-12).
fn preferred(candidates: &[Candidate], node: &str, zone: Option<&str>) -> Option<Vec<Endpoint>> {
    let choose = |names: &dyn Fn(&discovery::EndpointHints) -> Vec<String>, wanted: &str| {
        let mut chosen = BTreeSet::new();
        for candidate in candidates.iter().filter(|candidate| candidate.ready) {
            let names = candidate.hints.map(names).filter(|names| !names.is_empty())?;
            if names.iter().any(|name| name == wanted) {
                chosen.insert(candidate.endpoint);
            }
        }
        (!chosen.is_empty()).then(|| chosen.into_iter().collect())
    };
    let nodes =
        |hints: &discovery::EndpointHints| hints.for_nodes.iter().flatten().map(|one| one.name.clone()).collect();
    let zones =
        |hints: &discovery::EndpointHints| hints.for_zones.iter().flatten().map(|one| one.name.clone()).collect();
    choose(&nodes, node).or_else(|| choose(&zones, zone?))
}

/// `spec.externalIPs`, and the load balancer IPs with mode VIP, which packets still have as destination when they
/// arrive (N-06).
fn external_ips(family: IpFamily, service: &core::Service, spec: &core::ServiceSpec, kind: &str) -> Vec<IpAddr> {
    let given = spec.external_ips.iter().flatten().filter_map(|ip| family.address(ip));
    let ips: BTreeSet<IpAddr> = given.chain(balancer_ips(family, service, kind)).collect();
    ips.into_iter().collect()
}

fn balancer_ips<'a>(
    family: IpFamily,
    service: &'a core::Service,
    kind: &str,
) -> impl Iterator<Item = IpAddr> + use<'a> {
    let status = service.status.as_ref().and_then(|s| s.load_balancer.as_ref());
    let ingress = status.and_then(|b| b.ingress.as_ref()).filter(|_| kind == "LoadBalancer");
    let balanced = ingress.into_iter().flatten().filter(|i| i.ip_mode.as_deref().unwrap_or("VIP") == "VIP");
    balanced.filter_map(move |i| family.address(i.ip.as_deref()?))
}

/// Who may use the load balancer IPs; `None` without `loadBalancerSourceRanges`. Ranges of the other family admit
/// nobody here.
fn guard(family: IpFamily, service: &core::Service, spec: &core::ServiceSpec, kind: &str) -> Option<Guard> {
    let ranges = spec.load_balancer_source_ranges.as_ref().filter(|ranges| !ranges.is_empty())?;
    let ips: Vec<IpAddr> = balancer_ips(family, service, kind).collect();
    let sources = ranges.iter().filter_map(|range| family.range(range.trim())).collect();
    (!ips.is_empty()).then_some(Guard { ips, sources })
}

fn affinity(spec: &core::ServiceSpec) -> Option<u32> {
    (spec.session_affinity.as_deref() == Some("ClientIP")).then(|| {
        let config = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref());
        let seconds = config.and_then(|c| c.timeout_seconds);
        seconds.and_then(|s| u32::try_from(s).ok()).filter(|s| *s > 0).unwrap_or(AFFINITY_SECONDS)
    })
}
