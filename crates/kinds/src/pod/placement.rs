//! Node constraints of pods: the scheduler checks them for all nodes, the kubelet for its own.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration,
};
use stead_api::Object;
use stead_api::selector::{Operator, Requirement};

use super::containers::main_and_sidecars;

/// The sysctls that pods may set without the administrator's permission, since they affect only the pod.
pub const SAFE_SYSCTLS: &[&str] = &[
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Whether a node matches `spec.nodeSelector` and the required node affinity.
pub fn node_matches(spec: &PodSpec, node: &Object) -> bool {
    let selected = spec.node_selector.iter().flatten().all(|(k, v)| node.meta.label(k) == Some(v));
    selected && required_affinity(spec).is_none_or(|required| node_selector_matches(required, node))
}

pub fn required_affinity(spec: &PodSpec) -> Option<&NodeSelector> {
    spec.affinity.as_ref()?.node_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_ref()
}

pub fn node_selector_matches(selector: &NodeSelector, node: &Object) -> bool {
    selector.node_selector_terms.iter().any(|term| node_term_matches(term, node))
}

pub fn node_term_matches(term: &NodeSelectorTerm, node: &Object) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    if expressions.is_empty() && fields.is_empty() {
        return false;
    }
    expressions.iter().all(|r| requirement_matches(r, node.meta.label(&r.key)))
        && fields.iter().all(|r| r.key == "metadata.name" && requirement_matches(r, Some(&node.key.name)))
}

fn requirement_matches(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let operator = match requirement.operator.as_str() {
        // The common case of a search, which needs no validation.
        "In" if !requirement.values.iter().flatten().any(|one| Some(one.as_str()) == value) => return false,
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::GreaterThan,
        "Lt" => Operator::LessThan,
        _ => return false,
    };
    let values = requirement.values.clone().unwrap_or_default();
    Requirement::new(&requirement.key, operator, values).is_ok_and(|r| r.matches(value))
}

pub fn tolerates(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|t| {
        let key = t.key.as_deref().unwrap_or_default();
        let effect = t.effect.as_deref().unwrap_or_default();
        let value = t.value.as_deref().unwrap_or_default();
        (effect.is_empty() || effect == taint.effect)
            && (key.is_empty() || key == taint.key)
            && match t.operator.as_deref().unwrap_or_default() {
                "Exists" => true,
                "" | "Equal" => !key.is_empty() && value == taint.value.as_deref().unwrap_or_default(),
                _ => false,
            }
    })
}

/// Protocol, address and number.
pub type PodHostPort = (String, String, i32);

/// The host ports that a pod's containers use.
pub fn host_ports(pod: &Pod) -> BTreeSet<PodHostPort> {
    let containers = pod.spec.iter().flat_map(main_and_sidecars);
    let ports = containers.flat_map(|c| c.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let number = port.host_port.filter(|n| *n > 0)?;
            let ip = port.host_ip.clone().filter(|ip| !ip.is_empty()).unwrap_or_else(|| "0.0.0.0".into());
            Some((port.protocol.clone().unwrap_or_else(|| "TCP".into()), ip, number))
        })
        .collect()
}

/// Whether two sets of host ports conflict.
pub fn ports_meet(some: &BTreeSet<PodHostPort>, others: &BTreeSet<PodHostPort>) -> bool {
    let is_same = |a: &PodHostPort, b: &PodHostPort| {
        a.0 == b.0 && a.2 == b.2 && (a.1 == b.1 || a.1 == "0.0.0.0" || b.1 == "0.0.0.0")
    };
    some.iter().any(|one| others.iter().any(|other| is_same(one, other)))
}
