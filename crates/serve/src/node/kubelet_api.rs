//! The kubelet's read-only endpoints of a node, on its own port and for `nodes/NAME/proxy`: pods, resource usage, metrics and health.

mod activity;
mod cadvisor;
mod measure;
mod metrics;
pub mod port;
mod volume_stats;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use stead_api::{Object, Status};
use stead_host::Host;
use stead_host::usage::Usage;
use stead_io::clock;
use stead_json::{Value, json};

use crate::Server;
use crate::http::bodies::Out;
pub use activity::Activity;
pub use measure::{usage_of_node, usage_of_pods};

/// A pod that uses something, and each of its running containers.
pub struct PodUsage {
    pub pod: Arc<Object>,
    pub usage: Usage,
    pub containers: Vec<(String, Usage)>,
}

/// Answers a path of a node's agent.
///
/// # Errors
/// 503 for a node that this process does not run.
pub fn serve(server: &Arc<Server>, node: &str, path: &str, parts: &Parts) -> Result<Response<Out>, Status> {
    let activity = server.activities.get().and_then(|all| all.get(node));
    let Some((host, activity)) = server.hosts.get().and_then(|hosts| hosts.get(node)).zip(activity) else {
        let why = format!("error trying to reach service: the agent of node \"{node}\" is not reachable from here");
        return Err(Status::unavailable(why));
    };
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        return Ok(plain(StatusCode::METHOD_NOT_ALLOWED, "405: Method Not Allowed"));
    }
    let machine = Machine { server, host, node };
    match path.trim_end_matches('/') {
        "/healthz" | "/healthz/ping" | "/healthz/log" | "/healthz/syncloop" => Ok(plain(StatusCode::OK, "ok")),
        "/pods" => Ok(json_response(machine.pods())),
        "/runningpods" => Ok(json_response(machine.running_pods().to_string().into())),
        "/stats/summary" => {
            let volumes_of =
                parts.uri.query().unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("volumesOf="));
            Ok(json_response(machine.summary(volumes_of).to_string().into()))
        }
        "/metrics" => {
            let volumes = activity.volumes.latest(server, host, node);
            Ok(text(metrics::CONTENT_TYPE, metrics::of_agent(server, host, node) + &activity.operations() + &volumes))
        }
        "/metrics/cadvisor" => Ok(text(metrics::CONTENT_TYPE, cadvisor::all(server, host, node))),
        "/metrics/ingress" => Ok(text(metrics::CONTENT_TYPE, server.ingress_metrics.text())),
        "/metrics/probes" => {
            Ok(text(metrics::CONTENT_TYPE, activity.probes(&server.plane.head().store.snapshot, node)))
        }
        "/metrics/resource" => Ok(text(metrics::CONTENT_TYPE, metrics::of_resources(server, host, node))),
        path if path == "/logs" || path.starts_with("/logs/") => {
            Ok(plain(StatusCode::METHOD_NOT_ALLOWED, "logs endpoint is disabled.\n"))
        }
        _ => Ok(plain(StatusCode::NOT_FOUND, "404 page not found\n")),
    }
}

/// A node and what runs on it.
struct Machine<'a> {
    server: &'a Server,
    host: &'a Host,
    node: &'a str,
}

impl Machine<'_> {
    /// The node's pods as a list, each as it is stored.
    fn pods(&self) -> Bytes {
        let head = self.server.plane.head();
        let pods = head.store.snapshot.indexed("pods", &format!("spec.nodeName={}", self.node));
        let mut out = br#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":["#.to_vec();
        for (n, pod) in pods.enumerate() {
            if n > 0 {
                out.push(b',');
            }
            out.extend_from_slice(&pod.json.bytes());
        }
        out.extend_from_slice(b"]}\n");
        out.into()
    }

    /// The pods that have a sandbox, with the names of their running containers.
    fn running_pods(&self) -> Value {
        let item = |PodUsage { pod, containers, .. }: PodUsage| {
            let containers: Value = containers.iter().map(|(name, _)| json!({"name": name})).collect();
            json!({"metadata": {"name": &*pod.key.name, "namespace": &*pod.key.namespace, "uid": pod.meta.uid},
                "spec": {"containers": containers}, "status": {}})
        };
        let items: Value = usage_of_pods(self.server, self.host, self.node).into_iter().map(item).collect();
        json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})
    }

    /// The use of a claim whose volume is a directory of the node.
    fn volume(&self, namespace: &str, volume: &Value) -> Option<Value> {
        let (head, name) = (self.server.plane.head(), volume["persistentVolumeClaim"]["claimName"].as_str()?);
        let claim = head.store.snapshot.find("persistentvolumeclaims", namespace, name)?;
        let named = head.store.snapshot.find("persistentvolumes", "", claim.value()["spec"]["volumeName"].as_str()?);
        let bound = named.filter(|volume| stead_kinds::persistentvolume::is_reserved_for(volume, claim))?.value();
        drop(head);
        let path = ["local", "hostPath"].into_iter().find_map(|source| bound["spec"][source]["path"].as_str())?;
        let capacity = stead_api::quantity::Quantity::from_value(&bound["spec"]["capacity"]["storage"]).ok()?.value();
        let usage = stead_host::usage_of_directory(path.as_ref()).ok()?;
        Some(json!({"name": volume["name"], "pvcRef": {"name": name, "namespace": namespace}, "usedBytes": usage.bytes,
        "inodesUsed": usage.inodes, "capacityBytes": capacity}))
    }

    /// Measuring a volume reads all its directories, so only the pod with the UID `volumes_of` gets it.
    fn summary(&self, volumes_of: Option<&str>) -> Value {
        let now = clock::now().to_string();
        let measured = |usage: &Usage| {
            let cpu =
                json!({"time": now, "usageCoreNanoSeconds": u64::try_from(usage.cpu.as_nanos()).unwrap_or(u64::MAX)});
            (
                cpu,
                json!({"time": now, "workingSetBytes": usage.working_set, "usageBytes": usage.memory, "rssBytes": usage.rss}),
            )
        };
        let pods = usage_of_pods(self.server, self.host, self.node);
        let shown: Vec<Value> = pods
            .iter()
            .map(|pod| {
                let value = pod.pod.value();
                let start = &value["status"]["startTime"];
                let containers: Vec<Value> = pod
                    .containers
                    .iter()
                    .map(|(name, usage)| {
                        let (cpu, memory) = measured(usage);
                        json!({"name": name, "startTime": started(&value, name), "cpu": cpu, "memory": memory})
                    })
                    .collect();
                let (cpu, memory) = measured(&pod.usage);
                let meta = &pod.pod.meta;
                let mut shown = json!({"podRef": {"name": &*pod.pod.key.name, "namespace": &*pod.pod.key.namespace, "uid": meta.uid}, "startTime": start,
                    "containers": containers, "cpu": cpu, "memory": memory});
                if volumes_of == Some(&meta.uid) {
                    let volumes = value["spec"]["volumes"].as_array().into_iter().flatten();
                    shown["volume"] = volumes.filter_map(|volume| self.volume(&pod.pod.key.namespace, volume)).collect();
                }
                shown
            })
            .collect();
        let (cpu, memory) = measured(&usage_of_node(self.server, &pods));
        json!({"node": {"nodeName": self.node, "cpu": cpu, "memory": memory}, "pods": shown})
    }
}

/// When a container began to run.
fn started(pod: &Value, container: &str) -> Value {
    let mut statuses = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    let found = statuses.find(|status| status["name"] == container);
    found.map_or(Value::Null, |status| status["state"]["running"]["startedAt"].clone())
}

fn plain(code: StatusCode, body: &str) -> Response<Out> {
    let mut response = text("text/plain; charset=utf-8", body.to_owned());
    *response.status_mut() = code;
    response
}

fn json_response(body: Bytes) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![body]));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn text(content_type: &'static str, body: String) -> Response<Out> {
    let mut response = Response::new(Out::pieces(vec![Bytes::from(body)]));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
