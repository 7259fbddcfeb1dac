//! What endpoints need to know of a pod. It is kept for every pod with an address, so that no plan has to decode pods
//! for a Service.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use stead_api::Object;
use stead_json::{Name, Value, json};
use stead_kinds::pod::containers::main_and_sidecars;

use crate::facts;
use crate::index::ObjectVersion;

/// A pod that can be an endpoint: it has an IP and has not finished (D-14).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServingPod {
    object: ObjectVersion,
    /// The first address of each family.
    addresses: (Option<Ipv4Addr>, Option<Ipv6Addr>),
    pub is_ready: bool,
    /// The hostname and the subdomain, if it has both.
    dns_name: Option<Box<(Name, Name)>>,
    named_ports: Box<[NamedPort]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct NamedPort {
    name: Name,
    protocol: Name,
    number: i32,
}

impl ServingPod {
    pub fn of(object: &Arc<Object>) -> Option<ServingPod> {
        let pod = object.view::<Pod>();
        let (status, spec) = pod.status.as_ref().zip(pod.spec.as_ref()).filter(|_| !facts::is_finished(&pod))?;
        let listed = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str());
        let single = status.pod_ip.as_deref().filter(|_| status.pod_ips.as_ref().is_none_or(Vec::is_empty));
        let mut addresses = (None, None);
        for address in listed.chain(single).filter_map(|ip| ip.parse().ok()) {
            match address {
                IpAddr::V4(address) => addresses.0 = addresses.0.or(Some(address)),
                IpAddr::V6(address) => addresses.1 = addresses.1.or(Some(address)),
            }
        }
        if addresses == (None, None) {
            return None;
        }
        let dns_name = spec.hostname.as_ref().filter(|name| !name.is_empty()).zip(spec.subdomain.as_ref());
        // Sidecars can have ports, too.
        let ports = main_and_sidecars(spec).flat_map(|container| container.ports.iter().flatten());
        let named_ports = ports.filter_map(|port| {
            let protocol = Name::new(port.protocol.as_deref().unwrap_or("TCP"));
            Some(NamedPort { name: Name::new(port.name.as_ref()?), protocol, number: port.container_port })
        });
        Some(ServingPod {
            object: ObjectVersion(Arc::clone(object)),
            addresses,
            is_ready: facts::is_ready(&pod),
            dns_name: dns_name.map(|(hostname, subdomain)| Box::new((Name::new(hostname), Name::new(subdomain)))),
            named_ports: named_ports.collect(),
        })
    }

    pub fn object(&self) -> &Object {
        &self.object.0
    }

    /// Whether another version of the pod has the same endpoints.
    pub fn serves_like(&self, other: &ServingPod) -> bool {
        let (ours, theirs) = (&self.object().meta, &other.object().meta);
        (self.addresses, self.is_ready, self.node()) == (other.addresses, other.is_ready, other.node())
            && (&self.dns_name, &self.named_ports) == (&other.dns_name, &other.named_ports)
            && (&ours.labels, ours.is_deleting()) == (&theirs.labels, theirs.is_deleting())
    }

    /// Its address of the family `IPv4` or `IPv6`.
    pub fn address(&self, family: &str) -> Option<IpAddr> {
        if family == "IPv6" { self.addresses.1.map(IpAddr::V6) } else { self.addresses.0.map(IpAddr::V4) }
    }

    /// Empty if it has none.
    pub fn node(&self) -> &str {
        self.object().field("spec.nodeName").unwrap_or_default()
    }

    /// The number of a Service's target port. `None` if the pod has no port with that name.
    pub fn target_port(&self, port: &ServicePort) -> Option<i32> {
        match &port.target_port {
            None | Some(IntOrString::Int(0)) => Some(port.port),
            Some(IntOrString::Int(number)) => Some(*number),
            Some(IntOrString::String(name)) => {
                let protocol = port.protocol.as_deref().unwrap_or("TCP");
                self.named_ports.iter().find(|own| own.name == name && own.protocol == protocol).map(|own| own.number)
            }
        }
    }

    /// The hostname of its endpoint, if its subdomain is this Service (D-11).
    pub fn hostname(&self, service: &Object) -> Option<&str> {
        let (hostname, subdomain) = self.dns_name.as_deref()?;
        (*subdomain == *service.key.name).then_some(hostname)
    }

    pub fn target_reference(&self) -> Value {
        let Object { key, meta, .. } = self.object();
        json!({"kind": "Pod", "namespace": &*key.namespace, "name": &*key.name, "uid": meta.uid})
    }
}
