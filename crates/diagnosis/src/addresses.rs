//! The Services that a pod names in its variables and arguments, and whether it can reach them.

use std::collections::BTreeSet;

use stead_api::Object;
use stead_control::facts::list;
use stead_control::names::{CONFIG_MAP, NAMESPACE, SERVICE};
use stead_json::Value;

use crate::path::{self, Target};
use crate::{Advice, Cluster, advice, containers, is_ready, joined, policies, text};

const ADDRESSES_MAX: usize = 16;
/// In a script, the next word that is no option names a host.
const BEFORE_HOST: [&str; 4] = ["nslookup", "-z", "-zv", "--host"];

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    service: String,
    namespace: String,
    port: Option<u16>,
}

/// Reads a word as the address of a Service. `is_host` says that its place already marks it as one.
fn parse(cluster: &Cluster, home: &str, word: &str, is_host: bool) -> Option<Address> {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let authority = rest.rsplit('@').next()?.split(['/', '?']).next()?;
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()),
        None => (authority, (scheme == "http").then_some(80)),
    };
    let is_name = host.starts_with(|letter: char| letter.is_ascii_lowercase())
        && host.chars().all(|letter| letter.is_ascii_alphanumeric() || "-.".contains(letter));
    if !is_name || host == "localhost" {
        return None;
    }
    let exists = |name: &str| cluster.snapshot.find(SERVICE, home, name).is_some();
    let is_marked = is_host || !scheme.is_empty() && port.is_some();
    let parts: Vec<&str> = host.split('.').collect();
    let (service, namespace) = match parts[..] {
        [service, namespace, "svc", ..] | [_, service, namespace, "svc", ..] => (service, namespace),
        [service] if is_marked || port.is_some() && exists(service) => (service, home),
        _ if !is_marked && port.is_none() => return None,
        [_, service] if exists(service) => (service, home),
        [service, namespace] if cluster.snapshot.find(NAMESPACE, "", namespace).is_some() => (service, namespace),
        _ => return None,
    };
    let address = Address { host: host.into(), service: service.into(), namespace: namespace.into(), port };
    (!namespace.is_empty() && cluster.observer.may_list(SERVICE, namespace)).then_some(address)
}

/// Secrets are never read.
pub fn of(cluster: &Cluster, pod: &Object, value: &Value) -> Vec<Address> {
    let home = &*pod.key.namespace;
    let mut all = BTreeSet::new();
    let mut read = |name: &str, content: &Value| {
        let mut previous = "";
        for word in text(content).split(|letter: char| letter.is_whitespace() || ",;=\"'".contains(letter)) {
            let is_host = name.ends_with("HOST") && !name.ends_with("VHOST") || BEFORE_HOST.contains(&previous);
            all.extend(parse(cluster, home, word, is_host));
            let is_option = word.starts_with(|first: char| first == '-' || first.is_ascii_digit());
            if !is_option || BEFORE_HOST.contains(&word) {
                previous = word;
            }
        }
    };
    let data = |reference: &Value| match cluster.beside(pod, CONFIG_MAP, text(&reference["name"])) {
        Some(map) if cluster.is_visible(map) => map.value()["data"].clone(),
        _ => Value::Null,
    };
    for container in containers::specs(value) {
        for word in list(&container["command"]).iter().chain(list(&container["args"])) {
            read("", word);
        }
        for variable in list(&container["env"]) {
            let reference = &variable["valueFrom"]["configMapKeyRef"];
            read(text(&variable["name"]), variable.get("value").unwrap_or(&data(reference)[text(&reference["key"])]));
        }
        for source in list(&container["envFrom"]) {
            for (name, content) in data(&source["configMapRef"]).as_object().into_iter().flatten() {
                read(name.as_str(), content);
            }
        }
    }
    let aliases = list(&value["spec"]["hostAliases"]).iter().flat_map(|alias| list(&alias["hostnames"]));
    let local: Vec<&str> = aliases.map(text).chain([&*pod.key.name, text(&value["spec"]["hostname"])]).collect();
    all.into_iter().filter(|one| !local.contains(&&*one.host)).take(ADDRESSES_MAX).collect()
}

pub fn mentions(cluster: &Cluster, pod: &Object, service: &Object) -> bool {
    let key = &service.key;
    of(cluster, pod, &pod.value()).iter().any(|one| *one.service == *key.name && *one.namespace == *key.namespace)
}

/// Checks the target of an ExternalName, if that is a name of this cluster.
pub fn alias(cluster: &Cluster, host: &str) -> Option<Advice> {
    parse(cluster, "", host, false).filter(|_| host.contains(".svc.cluster.local"))?.missing(cluster)
}

impl Address {
    pub fn missing(&self, cluster: &Cluster) -> Option<Advice> {
        let Address { host, service, namespace, .. } = self;
        if cluster.snapshot.find(SERVICE, namespace, service).is_some() {
            return None;
        }
        let namesake =
            cluster.snapshot.list(SERVICE, "").find(|one| *one.key.name == **service && cluster.is_visible(one));
        let hint = match namesake {
            Some(other) => format!("another namespace has {service}.{}", other.key.namespace),
            None => format!("it has: {}", cluster.choices(SERVICE, namespace)),
        };
        advice!(
            "names the host {host}, and namespace {namespace} has no Service {service} ({hint})",
            "create that Service, or correct the name"
        )
    }

    /// Says why the pod cannot use a Service that exists.
    pub fn unreachable(&self, cluster: &Cluster, pod: &Object, value: &Value) -> Option<Advice> {
        let host = &self.host;
        let service =
            cluster.snapshot.find(SERVICE, &self.namespace, &self.service).filter(|one| cluster.is_visible(one))?;
        let policy = text(&value["spec"]["dnsPolicy"]);
        if policy == "Default" || policy == "ClusterFirst" && value["spec"]["hostNetwork"] == true {
            return advice!(
                "names the Service {host}, but with its dnsPolicy {policy} it asks the machine's DNS server",
                "set dnsPolicy to ClusterFirst, or with hostNetwork to ClusterFirstWithHostNet"
            );
        }
        if let Some(advice) = policies::dns(cluster, pod, value) {
            return Some(advice);
        }
        let stored = service.value();
        let ports = list(&stored["spec"]["ports"]);
        let mut servers = cluster.pods_of(service);
        let Some(server) = servers.find(|one| is_ready(&one.value())) else {
            return self.broken(cluster, pod, service);
        };
        let target = match self.port {
            None if ports.len() == 1 => Target::of(server, &ports[0])?,
            None => return None,
            Some(port) if stored["spec"]["clusterIP"] == "None" => {
                let target = Target { pod: server, port, protocol: "TCP" };
                if ports.iter().any(|one| one["port"] == port && one["targetPort"] != port && one["protocol"] == "TCP")
                    && let Some(path::Closed { how, is_certain: true, .. }) = path::closed(cluster, &target)
                {
                    return advice!(
                        "names port {port} of the Service {host}, {how}",
                        "use the targetPort, because a headless Service translates no ports"
                    );
                }
                target
            }
            Some(port) => {
                let Some(found) = ports.iter().find(|one| one["port"] == port) else {
                    let ports = joined(ports.iter().map(|one| one["port"].to_string()));
                    return advice!(
                        "names port {port} of the Service {host}, which has no such port",
                        "use one of: {ports}"
                    );
                };
                Target::of(server, found)?
            }
        };
        let Some(why) = policies::between(cluster, pod, &target) else { return self.broken(cluster, pod, service) };
        let port = target.port;
        advice!(
            "cannot reach the Service {host}: {why}",
            "allow connections from this pod to port {port} of those pods"
        )
    }

    fn broken(&self, cluster: &Cluster, pod: &Object, service: &Object) -> Option<Advice> {
        // A pod's own Service fails because of the pod.
        if cluster.pods_of(service).any(|one| one.key == pod.key) {
            return None;
        }
        let host = &self.host;
        let Advice { what, next, .. } =
            path::service(&Cluster { is_asked: false, ..*cluster }, service, &service.value())?;
        advice!("names the Service {host}, which {what}", "{next}")
    }
}
