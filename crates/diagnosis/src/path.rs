//! Walks the path of a request through a Service: name, endpoints, ports, protocol, policies and a connection.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_control::facts::list;
use stead_control::facts::selector::selector_of;
use stead_control::names::{ENDPOINT_SLICE, NETWORK_POLICY, SERVICE};
use stead_json::Value;

use crate::{
    Advice, Cluster, Greeting, PATIENCE_SECONDS, Reply, addresses, advice, condition, containers, is_ready, joined,
    network, pods, policies, selection, text,
};

/// The walk looks at this many of a Service's ready pods, and of an Ingress's backends.
const SAMPLE_MAX: usize = 10;

#[derive(Debug, Serialize, Deserialize)]
pub struct Path {
    pub service: String,
    pub steps: Vec<Step>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Step {
    pub name: String,
    pub outcome: Outcome,
    pub detail: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Ok,
    Untested,
    Waits,
    Fails,
    /// One that a server of a later release has sent.
    #[serde(untagged)]
    Other(String),
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The port of a pod that a port of a Service leads to.
pub struct Target<'a> {
    pub pod: &'a Object,
    pub port: u16,
    pub protocol: &'a str,
}

impl<'a> Target<'a> {
    pub fn of(pod: &'a Object, port: &'a Value) -> Option<Target<'a>> {
        let protocol = text(&port["protocol"]);
        Some(Target { pod, port: port_number(pod, &port["targetPort"], protocol)?, protocol })
    }
}

fn declared(pod: &Value) -> impl Iterator<Item = &Value> {
    containers::specs(pod).flat_map(|container| list(&container["ports"]))
}

/// Resolves a port that is given by number or by name.
pub fn port_number(pod: &Object, port: &Value, protocol: &str) -> Option<u16> {
    let by_name = || {
        declared(&pod.value()).find(|one| one["name"] == *port && one["protocol"] == protocol)?["containerPort"]
            .as_u64()
    };
    port.as_u64().or_else(by_name)?.try_into().ok()
}

/// Each step returns `None` if the walk ends there.
struct Walk<'a> {
    cluster: &'a Cluster<'a>,
    service: &'a Object,
    ingress: Option<&'a Object>,
    steps: Vec<Step>,
    fault: Option<Advice>,
}

impl<'a> Walk<'a> {
    fn of_service(cluster: &'a Cluster, service: &'a Object, value: &Value) -> Walk<'a> {
        let mut walk = Walk { cluster, service, ingress: None, steps: Vec::new(), fault: None };
        walk.run(value, list(&value["spec"]["ports"]));
        walk
    }

    fn of_backend(cluster: &'a Cluster, ingress: &'a Object, backend: &Value) -> Option<Walk<'a>> {
        let service = cluster.beside(ingress, SERVICE, text(&backend["name"])).filter(|one| cluster.is_visible(one))?;
        let value = service.value();
        let wanted = backend["port"].get("name").unwrap_or(&backend["port"]["number"]);
        let with = |field: &str| list(&value["spec"]["ports"]).iter().find(|port| port[field] == *wanted);
        let mut walk = Walk { cluster, service, ingress: Some(ingress), steps: Vec::new(), fault: None };
        match ["name", "port", "targetPort"].into_iter().find_map(with) {
            Some(port) => walk.run(&value, std::slice::from_ref(port)),
            None if value["spec"]["type"] == "ExternalName" => walk.run(&value, &[]),
            None => walk.end("ports", Outcome::Fails, format!("the Service has no port {wanted}")),
        };
        Some(walk)
    }

    fn record(&mut self, name: &'static str, outcome: Outcome, detail: impl Into<String>) {
        self.steps.push(Step { name: name.into(), outcome, detail: detail.into() });
    }

    fn end<T>(&mut self, name: &'static str, outcome: Outcome, detail: impl Into<String>) -> Option<T> {
        self.record(name, outcome, detail);
        None
    }

    fn check(&mut self, name: &'static str, fault: Option<Advice>) -> Option<()> {
        let Some(fault) = fault else { return Some(()) };
        self.record(name, Outcome::Fails, "the path ends here");
        self.fault = Some(fault);
        None
    }

    fn run(&mut self, value: &Value, ports: &[Value]) -> Option<()> {
        let spec = &value["spec"];
        if self.cluster.is_new(value) {
            return self.end("name", Outcome::Waits, "the Service is less than ten seconds old");
        }
        self.name(spec)?;
        let is_direct = spec["clusterIP"] == "None" && self.ingress.is_none();
        if spec["selector"].as_object().is_none_or(|labels| labels.is_empty()) {
            return self.written_endpoints(ports, is_direct);
        }
        let ready = self.endpoints(spec, is_direct)?;
        if is_direct {
            self.check("ports", only_on_loopback(self.cluster, ports, ready[0]))?;
            self.record("ports", Outcome::Untested, "the clients of a headless Service choose the port themselves");
        } else {
            self.ports(ports, &ready)?;
        }
        if !self.cluster.is_asked {
            return None;
        }
        let targets: Vec<_> =
            ports.iter().filter_map(|port| ready.iter().find_map(|pod| Target::of(pod, port))).collect();
        self.policies(&targets)?;
        if !is_direct {
            for target in &targets {
                self.connection(target)?;
            }
        }
        Some(())
    }

    fn name(&mut self, spec: &Value) -> Option<()> {
        let name = format!("{}.{}.svc", self.service.key.name, self.service.key.namespace);
        if spec["type"] != "ExternalName" {
            let address = spec["clusterIP"].as_str().filter(|address| *address != "None").unwrap_or("its pods");
            self.record("name", Outcome::Ok, format!("{name} stands for {address}"));
            return Some(());
        }
        if !self.cluster.is_asked {
            return None;
        }
        let alias = text(&spec["externalName"]);
        if alias.parse::<IpAddr>().is_ok() {
            let fault = advice!(
                "has the address {alias} as its externalName, which DNS takes for a name",
                "use a Service without a selector, and an EndpointSlice with that address"
            );
            return self.check("name", fault);
        }
        self.check("name", addresses::alias(self.cluster, alias))?;
        self.end("name", Outcome::Untested, format!("{name} is an alias of {alias}"))
    }

    /// Users write the endpoints of a Service without a selector, so the walk never connects to them.
    fn written_endpoints(&mut self, ports: &[Value], is_direct: bool) -> Option<()> {
        let key = &self.service.key;
        if &*key.namespace == "kube-system" && &*key.name == "kube-dns" {
            return self.end("endpoints", Outcome::Untested, "each node answers for this Service itself");
        }
        let is_managed = self.ingress.is_none() && self.service.meta.controller().is_some();
        if !self.cluster.is_asked
            || is_direct
            || is_managed
            || !self.cluster.observer.may_list(ENDPOINT_SLICE, &key.namespace)
        {
            return self.end("endpoints", Outcome::Untested, "the Service has no selector");
        }
        let term = format!("label:kubernetes.io/service-name={}", key.name);
        let slices = self.cluster.snapshot.indexed(ENDPOINT_SLICE, &term);
        let mut slices: Vec<_> =
            slices.filter(|one| one.key.namespace == key.namespace).map(|one| one.value()).collect();
        slices.retain(|slice| list(&slice["endpoints"]).iter().any(|one| one["conditions"]["ready"] != false));
        if slices.is_empty() {
            let name = &key.name;
            let fault = advice!(
                "has neither a selector nor ready endpoints",
                "add a selector, or an EndpointSlice with the label kubernetes.io/service-name={name}"
            );
            return self.check("endpoints", fault);
        }
        self.record("endpoints", Outcome::Ok, "an EndpointSlice has ready addresses");
        for port in ports {
            let name = text(&port["name"]);
            if !slices.iter().flat_map(|slice| list(&slice["ports"])).any(|one| text(&one["name"]) == name) {
                let fault = advice!(
                    "has a port with the name {name:?}, and its endpoints have none of that name",
                    "give the port the same name in both"
                );
                return self.check("ports", fault);
            }
        }
        self.end("connection", Outcome::Untested, "only pods are tested")
    }

    fn endpoints(&mut self, spec: &Value, is_direct: bool) -> Option<Vec<&'a Object>> {
        let cluster = self.cluster;
        let Some(first) = cluster.pods_of(self.service).next() else {
            self.check("endpoints", selection::selects_nothing(cluster, self.service, &selector_of(self.service)))?;
            return self.end("endpoints", Outcome::Waits, "its workload has no such pod at present");
        };
        if is_direct && !cluster.is_asked {
            return None;
        }
        let all = cluster.pods_of(self.service).map(|pod| &**pod);
        let mut ready: Vec<&Object> = all.filter(|pod| is_ready(&pod.value())).take(SAMPLE_MAX).collect();
        if ready.is_empty() {
            if !is_direct
                && spec["publishNotReadyAddresses"] != true
                && pods::pod(cluster, first, &first.value()).is_some_and(|advice| !advice.may_be_intended)
            {
                let pod = &first.key.name;
                self.check("endpoints", advice!("refuses requests, because no pod is ready", "begin with pod {pod}"))?;
            }
            return self.end("endpoints", Outcome::Waits, "no pod is ready at present");
        }
        let names = joined(ready.iter().map(|pod| pod.key.name.to_string()));
        self.record("endpoints", Outcome::Ok, format!("ready: {names}"));
        let has_settled = |since: &Value| cluster.seconds_since(&since["lastTransitionTime"]) >= PATIENCE_SECONDS;
        ready
            .retain(|pod| !pod.meta.is_deleting() && condition(&pod.value(), "Ready", "True").is_some_and(has_settled));
        if ready.is_empty() {
            return self.end("ports", Outcome::Waits, "its pods have just started, or are stopping");
        }
        Some(ready)
    }

    fn ports(&mut self, ports: &[Value], ready: &[&Object]) -> Option<()> {
        let mut mappings = Vec::new();
        for port in ports {
            let number = &port["port"];
            let targets: Vec<_> = ready.iter().filter_map(|pod| Target::of(pod, port)).collect();
            let Some(first) = targets.first() else { return self.check("ports", unknown_name(port, ready.first()?)) };
            let faults: Vec<_> = targets.iter().filter_map(|target| closed(self.cluster, target)).collect();
            let sends = format!("sends port {number} to the targetPort {}", first.port);
            if faults.len() == targets.len() {
                let Closed { step, how, next, .. } = &faults[0];
                return self.check(step, advice!("{sends}, {how}", "{next}"));
            }
            if let Some(odd) = faults.iter().find(|one| self.cluster.is_asked && one.is_certain) {
                let pod = &odd.pod.key.name;
                let fault = advice!(
                    "{sends}, but also selects pod {pod}, which does not listen there, so some requests fail",
                    "narrow the selector, or give that pod a readiness probe"
                );
                return self.check("ports", fault);
            }
            mappings.push(format!("{number} leads to {}", first.port));
        }
        let is_seen = ready.iter().any(|pod| self.cluster.observer.listeners(pod).is_some());
        let outcome = if is_seen { Outcome::Ok } else { Outcome::Untested };
        self.record("ports", outcome.clone(), joined(mappings));
        let protocols: BTreeSet<String> = ports.iter().map(|port| text(&port["protocol"]).to_owned()).collect();
        self.record("protocol", outcome, joined(protocols));
        Some(())
    }

    fn policies(&mut self, targets: &[Target]) -> Option<()> {
        if self.ingress.is_some() {
            self.record("policies", Outcome::Ok, "an Ingress counts as the node, which reaches its own pods");
        } else if !self.cluster.observer.may_list(NETWORK_POLICY, &self.service.key.namespace) {
            self.record("policies", Outcome::Untested, "you may not list NetworkPolicies");
        } else {
            self.check("policies", policies::service(self.cluster, self.service, targets))?;
            self.record("policies", Outcome::Ok, policies::summary(self.cluster, targets.first()?.pod));
        }
        Some(())
    }

    fn connection(&mut self, target: &Target) -> Option<()> {
        let place = format!("port {} of pod {}", target.port, target.pod.key.name);
        let greeting = if self.ingress.is_some() { Greeting::Http } else { Greeting::Nothing };
        let reply = match target.protocol {
            "TCP" => self.cluster.observer.connect(target.pod, target.port, greeting),
            _ => Reply::NotTried("only TCP is tested"),
        };
        match reply {
            Reply::NotTried(why) => self.record("connection", Outcome::Untested, why),
            Reply::Failed(why) => {
                let fault = advice!("gets no connection to {place}: {why}", "check whether its program hangs");
                self.check("connection", fault)?;
            }
            Reply::Accepted(answer) => {
                self.check("connection", self.ingress.and_then(|ingress| wrong_scheme(ingress, &answer)))?;
                let rest =
                    if self.ingress.is_some() { "; whether it serves the Ingress's paths is not tested" } else { "" };
                self.record("connection", Outcome::Ok, format!("{place} accepts a connection from its node{rest}"));
            }
        }
        Some(())
    }
}

/// A headless Service may list ports that nobody uses, so this is a fault only if the pod has no other port open.
fn only_on_loopback(cluster: &Cluster, ports: &[Value], pod: &Object) -> Option<Advice> {
    let sockets = cluster.observer.listeners(pod).filter(|all| all.iter().all(|one| one.address.ip().is_loopback()))?;
    let mut numbers = ports.iter().filter_map(|port| Target::of(pod, port)).map(|target| target.port);
    let port = numbers.find(|port| sockets.iter().any(|one| one.address.port() == *port))?;
    advice!("has port {port}, where its pods listen on loopback only", "have the program listen on 0.0.0.0")
}

fn unknown_name(port: &Value, pod: &Object) -> Option<Advice> {
    let value = pod.value();
    let name = text(&port["targetPort"]);
    let sends = format!("sends port {} to the targetPort {name}", port["port"]);
    if let Some(namesake) = declared(&value).find(|one| one["name"] == name) {
        let own = text(&port["protocol"]);
        let other = text(&namesake["protocol"]);
        return advice!(
            "{sends} with the protocol {own}, and its pods declare {other}",
            "use the same protocol in both"
        );
    }
    let names = joined(declared(&value).filter_map(|one| one["name"].as_str().map(str::to_owned)));
    advice!("{sends}, and its pods have no port of that name", "use a number, or one of: {names}")
}

/// How a pod fails to take requests at a port.
pub struct Closed<'a> {
    pod: &'a Object,
    step: &'static str,
    pub how: String,
    next: String,
    /// Whether the pod's sockets were seen. A program may listen on a port that its pod does not declare.
    pub is_certain: bool,
}

pub fn closed<'a>(cluster: &Cluster, target: &Target<'a>) -> Option<Closed<'a>> {
    let sockets = cluster.observer.listeners(target.pod).filter(|_| target.protocol != "SCTP");
    let is_certain = sockets.is_some();
    let closed = |step, how: &str, next: &str| {
        Some(Closed { pod: target.pod, step, how: how.into(), next: next.into(), is_certain })
    };
    let Some(sockets) = sockets else {
        let value = target.pod.value();
        if declared(&value).next().is_none() || declared(&value).any(|one| one["containerPort"] == target.port) {
            return None;
        }
        let ports = joined(declared(&value).map(|one| one["containerPort"].to_string()));
        return closed("ports", "which its pods do not declare", &format!("check targetPort; they declare: {ports}"));
    };
    let reachable = sockets.iter().filter(|one| one.protocol == target.protocol && !one.address.ip().is_loopback());
    let open: BTreeSet<u16> = reachable.map(|one| one.address.port()).collect();
    if open.contains(&target.port) {
        return None;
    }
    let at_port = sockets.iter().filter(|one| one.address.port() == target.port);
    match at_port.max_by_key(|one| one.protocol == target.protocol) {
        Some(socket) if socket.protocol == target.protocol => {
            closed("ports", "where its pods listen on loopback only", "have the program listen on 0.0.0.0")
        }
        Some(socket) => closed(
            "protocol",
            &format!("where its pods listen for {} and not for {}", socket.protocol, target.protocol),
            &format!("set the port's protocol to {}", socket.protocol),
        ),
        None if open.is_empty() => {
            closed("ports", "where its pods do not listen", "check their program, which has opened no such port at all")
        }
        None => {
            let ports = joined(open.iter().map(u16::to_string));
            closed("ports", "where its pods do not listen", &format!("correct targetPort; they listen on: {ports}"))
        }
    }
}

/// Compares what an Ingress sends with a pod's answer to plain HTTP.
fn wrong_scheme(ingress: &Object, answer: &[u8]) -> Option<Advice> {
    const ANNOTATION: &str = "nginx.ingress.kubernetes.io/backend-protocol";
    const TLS_ALERT: [u8; 2] = [21, 3];
    if ingress.meta.annotation("nginx.ingress.kubernetes.io/ssl-passthrough") == Some("true") {
        return None;
    }
    let scheme = ingress.meta.annotation(ANNOTATION).unwrap_or("HTTP").to_uppercase();
    let words = String::from_utf8_lossy(answer);
    // Some servers of HTTPS answer a plain request with a plain 400.
    let is_rejected = words.split(' ').nth(1) == Some("400");
    if scheme == "HTTP" && (answer.starts_with(&TLS_ALERT) || is_rejected && words.contains("HTTPS")) {
        return advice!("expects TLS, while the Ingress sends plain HTTP", "set {ANNOTATION}: HTTPS");
    }
    if matches!(&*scheme, "HTTPS" | "GRPCS") && words.starts_with("HTTP/") && !is_rejected {
        return advice!("speaks plain HTTP, while the Ingress sends {scheme}", "remove the annotation {ANNOTATION}");
    }
    None
}

pub fn service(cluster: &Cluster, service: &Object, value: &Value) -> Option<Advice> {
    Walk::of_service(cluster, service, value).fault
}

fn distinct_backends(ingress: &Value) -> Vec<&Value> {
    let mut seen = BTreeSet::new();
    network::backends(&ingress["spec"]).filter(|one| seen.insert(one.to_string())).take(SAMPLE_MAX).collect()
}

/// Reports what only the requests of an Ingress run into. The Service has its own finding for the rest.
pub fn ingress(cluster: &Cluster, ingress: &Object, value: &Value) -> Option<Advice> {
    for backend in distinct_backends(value) {
        let Some(walk) = Walk::of_backend(cluster, ingress, backend) else { continue };
        if let Some(Advice { what, next, .. }) = walk.fault
            && service(cluster, walk.service, &walk.service.value()).is_none()
        {
            let name = &walk.service.key.name;
            return advice!("leads to the Service {name}, which {what}", "{next}");
        }
    }
    None
}

/// The paths of a Service or an Ingress.
pub fn all(cluster: &Cluster, object: &Object) -> Vec<Path> {
    let value = object.value();
    if object.key.kind == SERVICE {
        let steps = Walk::of_service(cluster, object, &value).steps;
        return vec![Path { service: object.key.name.to_string(), steps }];
    }
    let mut paths = Vec::new();
    for backend in distinct_backends(&value) {
        let service = text(&backend["name"]).to_owned();
        if let Some(walk) = Walk::of_backend(cluster, object, backend) {
            paths.push(Path { service, steps: walk.steps });
        } else if cluster.beside(object, SERVICE, &service).is_none() {
            let step = Step { name: "name".into(), outcome: Outcome::Fails, detail: "there is no such Service".into() };
            paths.push(Path { service, steps: vec![step] });
        }
    }
    paths
}
