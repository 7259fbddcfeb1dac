//! The spec of a pod's sandbox: hostname (D-22), resolv.conf, /etc/hosts (D-21) and limits.
//!
//! Upstream: `GeneratePodHostNameAndDomain`, network/dns and `ensureHostsFile` of the kubelet.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, PodDNSConfig, PodSpec};
use stead_kinds::statefulset::addresses::{RESTORED_FOR, held_by};
use stead_kinds::statefulset::options::{ADDRESS, STABLE_ADDRESS};

use crate::NodeConfig;
use crate::action::{NodeFile, Resources, SandboxSpec};
use crate::cgroup;
use crate::pod::plan::PlanContext;
use crate::pod::state::PodState;

const HOSTNAME_MAX: usize = 63;

/// The spec for `EnsureSandbox`.
pub fn spec(pod: &PodState, typed: &Pod, spec: &PodSpec, context: &PlanContext, attempt: u32) -> SandboxSpec {
    let config = context.config;
    let security = spec.security_context.as_ref();
    let sysctls = security.and_then(|s| s.sysctls.as_ref());
    SandboxSpec {
        pod: pod.pod.clone(),
        attempt,
        address: stable_address(pod, context),
        hostname: hostname(typed, config),
        host_network: spec.host_network == Some(true),
        host_pid: spec.host_pid == Some(true),
        host_ipc: spec.host_ipc == Some(true),
        share_process_namespace: spec.share_process_namespace == Some(true),
        user_namespace: spec.host_users == Some(false),
        runtime_handler: runtime_handler(spec, context),
        resolv_conf: resolv_conf(spec, &pod.pod.namespace, config),
        sysctls: sysctls.into_iter().flatten().map(|s| (s.name.replace('/', "."), s.value.clone())).collect(),
        resources: Resources { pids: config.policy.pod_pids, ..cgroup::pod_resources(spec) },
    }
}

/// The stable address of a pod. Anybody can write the annotation, but not the IPAddress.
fn stable_address(pod: &PodState, context: &PlanContext) -> Option<IpAddr> {
    let object = pod.object.as_ref()?;
    // Nothing makes a pod with a restored address wait for the annotation.
    let held = held_by(context.snapshot, &object.key);
    if let Some(address) = held.iter().find(|one| one.meta.annotation(RESTORED_FOR) == Some(&object.key.name)) {
        return address.key.name.parse().ok();
    }
    let name = object.meta.annotation(ADDRESS)?;
    let holder = &context.snapshot.find("ipaddresses.networking.k8s.io", "", name)?.value()["spec"]["parentRef"];
    name.parse().ok().filter(|_| {
        holder["resource"] == "pods" && holder["namespace"] == *pod.pod.namespace && holder["name"] == *pod.pod.name
    })
}

pub fn waits_for_address(pod: &PodState, context: &PlanContext) -> bool {
    pod.object.as_ref().is_some_and(|object| object.meta.annotation(STABLE_ADDRESS) == Some("true"))
        && stable_address(pod, context).is_none()
}

/// The `handler` of the pod's RuntimeClass. If the class is gone, its name, which no machine has as a handler.
fn runtime_handler(spec: &PodSpec, context: &PlanContext) -> String {
    let Some(name) = spec.runtime_class_name.as_ref().filter(|name| !name.is_empty()) else { return String::new() };
    let class = context.snapshot.find("runtimeclasses.node.k8s.io", "", name);
    class.and_then(|class| class.value()["handler"].as_str().map(str::to_owned)).unwrap_or_else(|| name.clone())
}

/// The pod's hostname and, if it has a subdomain, its domain.
fn names(typed: &Pod, config: &NodeConfig) -> (String, Option<String>) {
    let spec = typed.spec.as_ref();
    let given = |text: Option<&String>| text.filter(|t| !t.is_empty()).cloned();
    if let Some(name) = given(spec.and_then(|s| s.hostname_override.as_ref())) {
        return (name, None);
    }
    let own = given(spec.and_then(|s| s.hostname.as_ref()));
    let name = own.unwrap_or_else(|| {
        let name: String = typed.metadata.name.as_deref().unwrap_or_default().chars().take(HOSTNAME_MAX).collect();
        name.trim_end_matches(['-', '.']).to_owned()
    });
    let namespace = typed.metadata.namespace.as_deref().unwrap_or_default();
    let subdomain = given(spec.and_then(|s| s.subdomain.as_ref()));
    (name, subdomain.map(|sub| format!("{sub}.{namespace}.svc.{}", config.domain)))
}

/// What `hostname` prints in the pod.
pub fn hostname(typed: &Pod, config: &NodeConfig) -> String {
    if is_host_network(typed) {
        return config.name.clone();
    }
    match names(typed, config) {
        (name, Some(domain)) if typed.spec.as_ref().is_some_and(|s| s.set_hostname_as_fqdn == Some(true)) => {
            format!("{name}.{domain}")
        }
        (name, _) => name,
    }
}

fn is_host_network(typed: &Pod) -> bool {
    typed.spec.as_ref().is_some_and(|s| s.host_network == Some(true))
}

/// The `/etc/hosts` of the pod's containers.
pub fn hosts(pod: &PodState, typed: &Pod, config: &NodeConfig) -> NodeFile {
    let mut aliases = String::new();
    for (index, alias) in typed.spec.iter().flat_map(|s| s.host_aliases.iter().flatten()).enumerate() {
        if index == 0 {
            aliases.push_str("\n# Entries added by HostAliases.\n");
        }
        let names = alias.hostnames.as_deref().unwrap_or_default().join("\t");
        aliases.push_str(&format!("{}\t{names}\n", alias.ip));
    }
    if is_host_network(typed) {
        return NodeFile::FromNode { append: aliases };
    }
    let mut text = String::from(
        "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
         fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
    );
    for ip in config.addresses(pod.ip()) {
        match names(typed, config) {
            (name, Some(domain)) => text.push_str(&format!("{ip}\t{name}.{domain}\t{name}\n")),
            (name, None) => text.push_str(&format!("{ip}\t{name}\n")),
        }
    }
    NodeFile::Text(text + &aliases)
}

/// The `resolv.conf` that follows from `dnsPolicy` and `dnsConfig`. `*` stands for the node's own values
/// (`stead_net::resolver`).
fn resolv_conf(spec: &PodSpec, namespace: &str, config: &NodeConfig) -> NodeFile {
    let is_host_network = spec.host_network == Some(true);
    let mut dns = Resolv::default();
    match spec.dns_policy.as_deref().unwrap_or("ClusterFirst") {
        "None" => {}
        "Default" | "ClusterFirst" if is_host_network && spec.dns_config.is_none() => {
            return NodeFile::FromNode { append: String::new() };
        }
        policy if policy == "Default" || policy == "ClusterFirst" && is_host_network => {
            // Pods cannot reach a server on the node's loopback address. The cluster's DNS forwards to it instead.
            let instead = if is_host_network { String::new() } else { format!(" {}", config.dns_ip) };
            dns.servers.push(format!("*{instead}"));
            dns.searches.push("*".into());
            dns.options.push(("*".into(), None));
        }
        _ => {
            let domain = &config.domain;
            dns.servers.push(config.dns_ip.to_string());
            dns.searches =
                vec![format!("{namespace}.svc.{domain}"), format!("svc.{domain}"), domain.clone(), "*".into()];
            dns.options.push(("ndots".into(), Some("5".into())));
        }
    }
    if let Some(more) = &spec.dns_config {
        dns.add(more);
    }
    NodeFile::Text(dns.text())
}

#[derive(Default)]
struct Resolv {
    servers: Vec<String>,
    searches: Vec<String>,
    options: Vec<(String, Option<String>)>,
}

impl Resolv {
    fn add(&mut self, more: &PodDNSConfig) {
        for server in more.nameservers.iter().flatten() {
            if !self.servers.contains(server) {
                self.servers.push(server.clone());
            }
        }
        for search in more.searches.iter().flatten() {
            if !self.searches.contains(search) {
                self.searches.push(search.clone());
            }
        }
        for option in more.options.iter().flatten() {
            let name = option.name.clone().unwrap_or_default();
            self.options.retain(|(known, _)| *known != name);
            self.options.push((name, option.value.clone()));
        }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if !self.searches.is_empty() {
            text.push_str(&format!("search {}\n", self.searches.join(" ")));
        }
        for server in &self.servers {
            text.push_str(&format!("nameserver {server}\n"));
        }
        if !self.options.is_empty() {
            let options: Vec<String> = self
                .options
                .iter()
                .map(|(name, value)| match value.as_deref() {
                    None | Some("") => name.clone(),
                    Some(value) => format!("{name}:{value}"),
                })
                .collect();
            text.push_str(&format!("options {}\n", options.join(" ")));
        }
        text
    }
}
