//! Warnings about duplicate ports of a pod's containers, which share one IP address.

use std::collections::BTreeMap;

use crate::validation::{Path, list, text};
use k8s_openapi::api::core::v1::{Container, ContainerPort, PodSpec};

pub fn of_ports(at: Path, spec: &PodSpec, warnings: &mut Vec<String>) {
    let mut ports: Vec<(String, &ContainerPort)> = Vec::new();
    for (field, containers) in [("initContainers", list(&spec.init_containers)), ("containers", &spec.containers[..])] {
        collect(at.child(field), containers, &mut ports);
    }
    for (index, (field, port)) in ports.iter().enumerate() {
        if port.host_port.unwrap_or(0) == 0 && !text(&port.host_ip).is_empty() {
            warnings.push(format!("{field}: hostIP set without hostPort: {}", go_text(port)));
        }
        let same = |other: &&(String, &ContainerPort)| {
            other.1.container_port == port.container_port && protocol(other.1) == protocol(port)
        };
        for (first, other) in ports[..index].iter().filter(same) {
            if let Some(how) = conflict(port, other) {
                warnings.push(format!("{field}: {how} port definition with {first}"));
            }
        }
    }
    let mut names: BTreeMap<&str, &str> = BTreeMap::new();
    for (field, port) in &ports {
        let name = text(&port.name);
        if name.is_empty() {
            continue;
        }
        match names.get(name) {
            Some(first) => warnings.push(format!(
                "{field}: duplicate port name \"{name}\" with {first}, services and probes that select ports by name will use {first}"
            )),
            None => drop(names.insert(name, field)),
        }
    }
}

fn collect<'p>(at: Path, containers: &'p [Container], ports: &mut Vec<(String, &'p ContainerPort)>) {
    for (index, container) in containers.iter().enumerate() {
        let container_at = at.index(index);
        let all = container_at.child("ports");
        ports.extend(
            list(&container.ports).iter().enumerate().map(|(index, port)| (all.index(index).field().to_string(), port)),
        );
    }
}

fn protocol(port: &ContainerPort) -> &str {
    port.protocol.as_deref().unwrap_or("TCP")
}

/// How two definitions of the same port conflict on the host, if they do.
fn conflict(port: &ContainerPort, other: &ContainerPort) -> Option<&'static str> {
    let host = |port: &ContainerPort| (port.host_port.unwrap_or(0), text(&port.host_ip).to_owned());
    let ((port, ip), (other_port, other_ip)) = (host(port), host(other));
    match port == other_port {
        true if ip == other_ip => Some("duplicate"),
        _ if port == 0 || other_port == 0 => Some("overlapping"),
        true if ip.is_empty() != other_ip.is_empty() => Some("dangerously ambiguous"),
        _ => None,
    }
}

/// The port as Go prints it.
fn go_text(port: &ContainerPort) -> String {
    format!(
        "{{Name:{} HostPort:{} ContainerPort:{} Protocol:{} HostIP:{}}}",
        text(&port.name),
        port.host_port.unwrap_or(0),
        port.container_port,
        protocol(port),
        text(&port.host_ip)
    )
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn ports_are_compared_across_containers() {
        let spec = json!({
            "initContainers": [{"name": "i", "ports": [{"name": "web", "containerPort": 80}]}],
            "containers": [
                {"name": "a", "ports": [{"containerPort": 80, "hostPort": 80}, {"containerPort": 53, "protocol": "UDP"}]},
                {"name": "b", "ports": [{"name": "web", "containerPort": 81, "hostIP": "127.0.0.1"},
                    {"containerPort": 80, "hostPort": 80, "hostIP": "127.0.0.1"}, {"containerPort": 53}]}]});
        let spec: PodSpec = stead_json::from_value(spec).unwrap();
        let mut warnings = Vec::new();
        of_ports(Path::root("spec"), &spec, &mut warnings);
        let (a, b, init) = ("spec.containers[0].ports", "spec.containers[1].ports", "spec.initContainers[0].ports[0]");
        assert_eq!(
            warnings,
            [
                format!("{a}[0]: overlapping port definition with {init}"),
                format!(
                    "{b}[0]: hostIP set without hostPort: {{Name:web HostPort:0 ContainerPort:81 Protocol:TCP HostIP:127.0.0.1}}"
                ),
                format!("{b}[1]: overlapping port definition with {init}"),
                format!("{b}[1]: dangerously ambiguous port definition with {a}[0]"),
                format!(
                    "{b}[0]: duplicate port name \"web\" with {init}, services and probes that select ports by name will use {init}"
                ),
            ]
        );
    }
}
