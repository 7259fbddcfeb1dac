//! Which NetworkPolicies stand in the way of a connection.
//!
//! A policy is blamed only if it is certain to refuse. A block of addresses, and a namespace that the reader may not
//! see, count as allowing.

use stead_api::{LabelSelector, Object};
use stead_control::facts::list;
use stead_control::names::{INGRESS, NAMESPACE, NETWORK_POLICY, POD};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::Separation;

use crate::path::{Target, port_number};
use crate::{Advice, Cluster, addresses, advice, joined, labels, network, selection, text};

/// The search for a Service's clients looks at this many pods.
const CLIENTS_MAX: usize = 200;
const DNS_PORT: u16 = 53;

/// The words that a policy has for one direction.
struct Direction {
    name: &'static str,
    rules: &'static str,
    peers: &'static str,
}

const IN: Direction = Direction { name: "Ingress", rules: "ingress", peers: "from" };
const OUT: Direction = Direction { name: "Egress", rules: "egress", peers: "to" };

/// The policies that select a pod, for one direction.
struct Isolation {
    direction: Direction,
    names: Vec<String>,
    rules: Vec<Value>,
}

/// An absent selector of a policy selects everything.
pub fn selector(value: &Value) -> LabelSelector {
    if value.is_null() {
        return LabelSelector::EVERYTHING;
    }
    LabelSelector::from_value(Some(value)).unwrap_or(LabelSelector::Nothing)
}

impl Isolation {
    fn of(cluster: &Cluster, pod: &Object, direction: Direction) -> Option<Isolation> {
        if pod.field("spec.hostNetwork") == Some("true")
            || !cluster.observer.may_list(NETWORK_POLICY, &pod.key.namespace)
        {
            return None;
        }
        let mut names = Vec::new();
        let mut rules = Vec::new();
        for policy in cluster.snapshot.list(NETWORK_POLICY, &pod.key.namespace) {
            let spec = &policy.value()["spec"];
            if list(&spec["policyTypes"]).iter().any(|one| *one == direction.name)
                && selector(&spec["podSelector"]).matches(&pod.meta.labels)
            {
                names.push(policy.key.name.to_string());
                rules.extend_from_slice(list(&spec[direction.rules]));
            }
        }
        (!names.is_empty()).then_some(Isolation { direction, names, rules })
    }

    fn allows(&self, has_port: impl Fn(&Value) -> bool, has_peer: impl Fn(&Value) -> bool) -> bool {
        self.rules.iter().any(|rule| {
            let ports = list(&rule["ports"]);
            let peers = list(&rule[self.direction.peers]);
            (ports.is_empty() || ports.iter().any(&has_port))
                && (peers.is_empty() || peers.iter().any(|peer| peer["ipBlock"].is_object() || has_peer(peer)))
        })
    }

    fn describe(&self) -> String {
        let names = joined(self.names.iter().cloned());
        let subject = match self.names.len() {
            1 => format!("the NetworkPolicy {names} allows"),
            _ => format!("the NetworkPolicies {names} allow"),
        };
        let Direction { rules: direction, peers: word, .. } = self.direction;
        if self.rules.is_empty() {
            return format!("{subject} no {direction}");
        }
        let mut rules = Vec::new();
        for rule in &self.rules {
            let peers = match list(&rule[word]) {
                [] => "anywhere".into(),
                peers => joined(peers.iter().map(describe_peer)),
            };
            let ports = match list(&rule["ports"]) {
                [] => "any port".into(),
                ports => joined(ports.iter().map(describe_port)),
            };
            rules.push(format!("{word} {peers} on {ports}"));
        }
        format!("{subject} {direction} only {}", joined(rules))
    }
}

fn describe_port(port: &Value) -> String {
    let protocol = text(&port["protocol"]);
    match (port.get("port"), port.get("endPort")) {
        (Some(first), Some(last)) => format!("ports {first}-{last}/{protocol}"),
        (Some(only), None) => format!("port {only}/{protocol}"),
        (None, _) => format!("any port of {protocol}"),
    }
}

fn describe_peer(peer: &Value) -> String {
    if let Some(block) = peer["ipBlock"]["cidr"].as_str() {
        return block.into();
    }
    let chosen = |things: &str, value: &Value| match selector(value) {
        all if all.is_everything() => format!("all {things}"),
        some => format!("{things} with {some}"),
    };
    let place = peer.get("namespaceSelector").map_or("its namespace".into(), |value| chosen("namespaces", value));
    format!("{} in {place}", chosen("pods", &peer["podSelector"]))
}

fn covers(port: &Value, target: &Target) -> bool {
    if port["protocol"] != target.protocol {
        return false;
    }
    let Some(first) = port.get("port") else { return true };
    let Some(first) = port_number(target.pod, first, target.protocol).map(u64::from) else { return false };
    (first..=port["endPort"].as_u64().unwrap_or(first)).contains(&target.port.into())
}

/// Whether a peer in a policy of the namespace `home` includes a namespace.
fn includes(cluster: &Cluster, peer: &Value, home: &str, namespace: &str) -> bool {
    let Some(wanted) = peer.get("namespaceSelector") else { return home == namespace };
    !cluster.observer.may_list(NAMESPACE, "")
        || cluster.snapshot.find(NAMESPACE, "", namespace).is_some_and(|one| selector(wanted).matches(&one.meta.labels))
}

/// Describes the policies that refuse a connection from a pod.
pub fn between(cluster: &Cluster, client: &Object, target: &Target) -> Option<String> {
    if client.key == target.pod.key || client.field("spec.hostNetwork") == Some("true") {
        return None;
    }
    for home in [&client.key.namespace, &target.pod.key.namespace] {
        let refuses =
            |policy: &Object| Separation::of(policy).is_some_and(|one| one.refuses(&client.key, &target.pod.key));
        if cluster.observer.may_list(NETWORK_POLICY, home)
            && let Some(policy) = cluster.snapshot.list(NETWORK_POLICY, home).find(|policy| refuses(policy))
        {
            return Some(format!(
                "the NetworkPolicy {} keeps a restored copy apart from its original",
                policy.key.name
            ));
        }
    }
    let refusal = |own: &Object, direction: Direction, other: &Object| {
        let isolation = Isolation::of(cluster, own, direction)?;
        let has_peer = |peer: &Value| {
            includes(cluster, peer, &own.key.namespace, &other.key.namespace)
                && selector(&peer["podSelector"]).matches(&other.meta.labels)
        };
        (!isolation.allows(|port| covers(port, target), has_peer)).then(|| isolation.describe())
    };
    refusal(client, OUT, target.pod).or_else(|| refusal(target.pod, IN, client))
}

pub fn dns(cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
    if matches!(text(&value["spec"]["dnsPolicy"]), "None" | "Default") {
        return None;
    }
    let isolation = Isolation::of(cluster, pod, OUT)?;
    let target = Target { pod, port: DNS_PORT, protocol: "UDP" };
    let has_peer = |peer: &Value| {
        includes(cluster, peer, &pod.key.namespace, "kube-system")
            && selector(&peer["podSelector"]).matches_value(Some(&json!({"k8s-app": "kube-dns"})))
    };
    if isolation.allows(|port| port["port"] == "dns" || covers(port, &target), has_peer) {
        return None;
    }
    let why = isolation.describe();
    advice!("cannot reach DNS: {why}", "if it needs names, allow egress to port 53 of UDP and TCP in kube-system")
}

pub fn summary(cluster: &Cluster, pod: &Object) -> String {
    Isolation::of(cluster, pod, IN).map_or("no NetworkPolicy limits who may connect".into(), |one| one.describe())
}

/// Policies exist to keep some clients out, so they are a Service's fault only if they keep out all of them.
pub fn service(cluster: &Cluster, service: &Object, targets: &[Target]) -> Option<Advice> {
    let home = &*service.key.namespace;
    cluster.snapshot.list(NETWORK_POLICY, home).next()?;
    let first = targets.first()?;
    let port = first.port;
    let leads_here = |ingress: &Value| network::backends(&ingress["spec"]).any(|one| one["name"] == *service.key.name);
    if cluster.snapshot.list(INGRESS, home).any(|ingress| leads_here(&ingress.value())) {
        return None;
    }
    let mut clients: Vec<_> = cluster.snapshot.list(POD, home).take(CLIENTS_MAX).collect();
    clients.retain(|pod| addresses::mentions(cluster, pod, service));
    if let Some(client) = clients.first()
        && clients.iter().all(|pod| targets.iter().all(|target| between(cluster, pod, target).is_some()))
    {
        let why = between(cluster, client, first)?;
        let name = &client.key.name;
        let own = labels(&client.value()["metadata"]["labels"]);
        return advice!(
            "is closed to its client {name}: {why}",
            "allow connections from that pod (its labels: {own}) to the pods' port {port}"
        );
    }
    let has_peer = |peer: &Value| {
        let pods = selector(&peer["podSelector"]);
        if peer["namespaceSelector"].is_null() {
            return selection::finds_any(cluster, home, &pods);
        }
        let namespaces = cluster.snapshot.list(NAMESPACE, "").map(|one| &*one.key.name);
        let mut included = namespaces.filter(|name| includes(cluster, peer, home, name));
        !cluster.observer.may_list(POD, "")
            || included.any(|name| pods.is_everything() || selection::finds_any(cluster, name, &pods))
    };
    for target in targets {
        if Isolation::of(cluster, target.pod, IN)?.allows(|port| covers(port, target), has_peer) {
            return None;
        }
    }
    let why = summary(cluster, first.pod);
    advice!(
        "can be reached by no pod: {why}",
        "allow its clients, by labels that they have, to reach the pods' port {port}"
    )
}
