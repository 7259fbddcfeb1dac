//! `stead service` and `stead tunnel`: where this machine reaches the cluster's Services.

pub mod localhost;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use stead_cli::flags::{Cluster, Service};
use stead_cli::url_template::Template;
use stead_client::Client;
use stead_json::Value;

use super::nodes;
use crate::terminal::out;
use crate::terminal::table::Table;
use crate::{complain, tell};

/// In the place of a Service's name: all Services of all namespaces.
const LIST: &str = "list";
const NO_NODE_PORT: &str = "No node port";

/// A Service's URLs, one for each port, and the names of the ports.
#[derive(Debug, PartialEq)]
struct Urls {
    namespace: String,
    name: String,
    ports: Vec<String>,
    urls: Vec<String>,
    /// Whether they lead to node ports, and not to the cluster IP.
    has_node_ports: bool,
}

impl Urls {
    /// Those of the node ports. This machine also reaches cluster IPs, so a Service without node ports has those.
    fn of(service: &Value, node: &str, template: &Template) -> Urls {
        let (meta, spec) = (&service["metadata"], &service["spec"]);
        let all = || spec["ports"].as_array().into_iter().flatten();
        let has_node_ports = all().any(|port| port["nodePort"].as_u64().is_some_and(|port| port > 0));
        let (ip, field) = match spec["clusterIP"].as_str() {
            _ if has_node_ports => (node, "nodePort"),
            Some(ip) if !ip.is_empty() && ip != "None" => (ip, "port"),
            _ => ("", ""),
        };
        let (mut ports, mut urls) = (Vec::new(), Vec::new());
        for port in all().filter(|port| port[field].as_u64().is_some_and(|port| port > 0)) {
            let name = match port["name"].as_str() {
                Some(name) => format!("{name}/{}", port["port"]),
                None => port["port"].to_string(),
            };
            urls.push(template.fill(ip, &port[field].to_string(), &name));
            ports.push(name);
        }
        let text = |field: &str| meta[field].as_str().unwrap_or_default().to_owned();
        Urls { namespace: text("namespace"), name: text("name"), ports, urls, has_node_ports }
    }

    /// The same with a node that answers for the Service and, without root, with ports on localhost.
    fn reachable(data_dir: &Path, service: &Value, first_node: &str, template: &Template) -> Result<Urls> {
        let pods = if is_local(service) { running_pods(data_dir, service)? } else { Vec::new() };
        let best = pods
            .iter()
            .min_by_key(|pod| (!super::status::condition(pod, "Ready"), pod["status"]["hostIP"] != first_node));
        let node = best.and_then(|pod| pod["status"]["hostIP"].as_str()).unwrap_or(first_node);
        let mut found = Urls::of(service, node, template);
        if !localhost::is_needed(data_dir) {
            return Ok(found);
        }
        let spec = &service["spec"];
        let ip = if found.has_node_ports { node } else { spec["clusterIP"].as_str().unwrap_or_default() };
        let field = if found.has_node_ports { "nodePort" } else { "port" };
        let ports = spec["ports"].as_array().into_iter().flatten().filter(|port| port[field].as_u64() > Some(0));
        for ((url, name), port) in found.urls.iter_mut().zip(&found.ports).zip(ports) {
            if localhost::is_tcp(port) && !ip.contains(':') {
                *url = template.fill(
                    localhost::ADDRESS,
                    &localhost::forward(data_dir, ip, &port[field])?.to_string(),
                    name,
                );
            } else {
                complain!("* port {name} is not TCP on IPv4, so it answers only in pods and in `stead ssh`");
            }
        }
        Ok(found)
    }

    fn row(&self) -> [String; 4] {
        let (ports, urls) = match self.has_node_ports {
            true => (self.ports.join("\n"), self.urls.join("\n")),
            false => (NO_NODE_PORT.to_owned(), String::new()),
        };
        [self.namespace.clone(), self.name.clone(), ports, urls]
    }
}

/// Performs `stead service`.
///
/// # Errors
/// When a Service is missing, has no address, or no pod runs behind it.
pub fn run(asked: &Service) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let client = Client::new(data_dir);
    let node = match nodes::select(data_dir, None) {
        // A control plane alone has Services, though nothing answers for them.
        Err(_) if asked.names == [LIST] => "<no-node>".into(),
        node => node?.address,
    };
    let secure = |url: &str| match url.strip_prefix("http://") {
        Some(rest) if asked.https => format!("https://{rest}"),
        _ => url.to_owned(),
    };
    if asked.names == [LIST] {
        let path = match &asked.namespace {
            Some(namespace) => format!("/api/v1/namespaces/{namespace}/services"),
            None => "/api/v1/services".to_owned(),
        };
        let mut table = table();
        let listed = client.get(&path)?;
        for service in items(&listed) {
            let plain = Urls::of(service, &node, &asked.format);
            table.row(
                if plain.has_node_ports { Urls::reachable(data_dir, service, &node, &asked.format)? } else { plain }
                    .row(),
            );
        }
        out::text(format_args!("{table}"));
        return Ok(());
    }
    let namespace = asked.namespace.as_deref().unwrap_or("default");
    let mut names = asked.names.clone();
    if asked.all {
        let listed = client.get(&format!("/api/v1/namespaces/{namespace}/services"))?;
        names = items(&listed).filter_map(|one| one["metadata"]["name"].as_str().map(str::to_owned)).collect();
        if names.is_empty() {
            bail!(
                "Exiting due to SVC_NOT_FOUND: No services were found in the '{namespace}' namespace. You may select another \
                 namespace by using 'stead service --all -n <namespace>'"
            );
        }
    }
    let until = Instant::now() + Duration::from_secs(asked.wait.into());
    let look_again = || {
        let left = until.saturating_duration_since(Instant::now());
        std::thread::sleep(left.min(Duration::from_secs(asked.interval.max(1).into())));
        !left.is_zero()
    };
    for name in &names {
        let service = loop {
            match find(data_dir, namespace, name)? {
                Some(service) => break service,
                None if look_again() => {}
                None => bail!(
                    "Exiting due to SVC_NOT_FOUND: Service '{name}' was not found in '{namespace}' namespace. You may select another \
                     namespace by using 'stead service {name} -n <namespace>'. Or list out all the services using 'stead service list'"
                ),
            }
        };
        while is_local(&service) && !has_running_pod(data_dir, &service)? && look_again() {}
        let found = Urls::reachable(data_dir, &service, &node, &asked.format)?;
        if !asked.url {
            let mut table = table();
            table.row(found.row());
            out::text(format_args!("{table}"));
        }
        if !found.has_node_ports {
            complain!("* service {namespace}/{name} has no node port");
            match found.urls.is_empty() {
                true if asked.all => continue,
                true => bail!("service {namespace}/{name} has no address of its own: use those of its pods"),
                false if localhost::is_needed(data_dir) => {}
                false => complain!("* its cluster IP answers on this machine and in pods only"),
            }
        }
        found.urls.iter().for_each(|url| tell!("{}", secure(url)));
        while !has_running_pod(data_dir, &service)? {
            if !look_again() {
                bail!("Exiting due to SVC_UNREACHABLE: service not available: no running pod for service {name} found");
            }
        }
    }
    Ok(())
}

fn table() -> Table {
    Table::new(&["Namespace", "Name", "Target Port", "URL"])
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

fn find(data_dir: &Path, namespace: &str, name: &str) -> Result<Option<Value>> {
    Ok(Client::new(data_dir).find(&format!("/api/v1/namespaces/{namespace}/services/{name}"))?)
}

/// Whether a pod that the Service selects is running. What a Service without a selector leads to is its user's
/// business.
fn has_running_pod(data_dir: &Path, service: &Value) -> Result<bool> {
    Ok(!service["spec"]["selector"].is_object() || !running_pods(data_dir, service)?.is_empty())
}

/// Whether only the nodes of its pods answer at its node ports.
fn is_local(service: &Value) -> bool {
    service["spec"]["externalTrafficPolicy"] == "Local"
}

fn running_pods(data_dir: &Path, service: &Value) -> Result<Vec<Value>> {
    let Some(selector) = service["spec"]["selector"].as_object() else { return Ok(Vec::new()) };
    let pairs = selector.iter().map(|(key, value)| format!("{key}%3D{}", value.as_str().unwrap_or_default()));
    let selector = pairs.collect::<Vec<_>>().join("%2C");
    let namespace = service["metadata"]["namespace"].as_str().unwrap_or_default();
    let pods = Client::new(data_dir).get(&format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}"))?;
    Ok(items(&pods).filter(|pod| pod["status"]["phase"] == "Running").cloned().collect())
}

/// Performs `stead tunnel`: there is nothing to do but to say which addresses there are.
///
/// # Errors
/// When the cluster is down.
pub fn tunnel(cluster: &Cluster) -> Result<()> {
    if localhost::is_needed(&cluster.data_dir) {
        return localhost::tunnel(&cluster.data_dir);
    }
    tell!("No tunnel is needed: this machine reaches LoadBalancer Services at their EXTERNAL-IP.");
    let services = Client::new(&cluster.data_dir).get("/api/v1/services")?;
    let mut table = Table::new(&["Namespace", "Name", "Address"]);
    let mut is_empty = true;
    for service in items(&services).filter(|service| service["spec"]["type"] == "LoadBalancer") {
        let (meta, ports) = (&service["metadata"], &service["spec"]["ports"]);
        let text = |field: &str| meta[field].as_str().unwrap_or_default().to_owned();
        let points = service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten();
        let addresses = points.filter_map(|point| point["ip"].as_str().or(point["hostname"].as_str()));
        let places = addresses.flat_map(|address| {
            ports.as_array().into_iter().flatten().map(move |port| format!("{address}:{}", port["port"]))
        });
        let places: Vec<String> = places.collect();
        table.row([
            text("namespace"),
            text("name"),
            if places.is_empty() { "<pending>".into() } else { places.join("\n") },
        ]);
        is_empty = false;
    }
    match is_empty {
        true => tell!("There is none now."),
        false => out::text(format_args!("{table}")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    fn urls(spec: Value, template: &str) -> Urls {
        let service = json!({"metadata": {"namespace": "default", "name": "api"}, "spec": spec});
        Urls::of(&service, "10.244.0.1", &template.parse().unwrap())
    }

    #[test]
    fn each_node_port_has_a_url() {
        let spec = json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80, "nodePort": 30080, "name": "http"},
            {"port": 443, "nodePort": 30443}]});
        let found = urls(spec.clone(), "http://{{.IP}}:{{.Port}}");
        assert_eq!(found.urls, ["http://10.244.0.1:30080", "http://10.244.0.1:30443"]);
        assert_eq!(found.row()[2..], ["http/80\n443", "http://10.244.0.1:30080\nhttp://10.244.0.1:30443"]);
        assert_eq!(urls(spec, "{{ .Name }}={{.IP}}").urls, ["http/80=10.244.0.1", "443=10.244.0.1"]);
    }

    #[test]
    fn without_node_ports_the_cluster_ip_is_shown() {
        let found = urls(json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}), "{{.IP}}:{{.Port}}");
        assert!(!found.has_node_ports);
        assert_eq!(found.urls, ["10.96.0.7:80"]);
        assert_eq!(found.row()[2..], ["No node port", ""]);
        assert!(urls(json!({"clusterIP": "None", "ports": [{"port": 80}]}), "{{.IP}}").urls.is_empty());
        assert!(urls(json!({"type": "ExternalName"}), "{{.IP}}").urls.is_empty());
    }

    #[test]
    fn a_template_has_three_fields() {
        assert!("{{.IP".parse::<Template>().is_err());
        assert_eq!(
            "{{.Host}}".parse::<Template>().unwrap_err(),
            "there is no {{.Host}}, only {{.IP}}, {{.Port}} and {{.Name}}"
        );
    }
}
