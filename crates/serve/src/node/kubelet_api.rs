//! The kubelet's read-only endpoints of a node, on its own port and for `nodes/NAME/proxy`: pods, resource usage,
//! metrics and health.

mod activity;
mod background;
mod cadvisor;
mod disks;
mod measure;
mod metrics;
pub mod port;
mod summary;
mod volume_stats;

use std::sync::Arc;

pub use activity::Activity;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Response, StatusCode};
pub use measure::{usage_of_node, usage_of_pods};
use stead_api::{Object, Status};
use stead_host::Host;
use stead_host::usage::Usage;
use stead_io::prometheus;
use stead_json::{Value, json};
pub use volume_stats::{Probe, Reading, is_plain_directory};

use crate::Server;
use crate::bodies::Out;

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
    let machine = Machine { server, host, node, activity };
    match path.trim_end_matches('/') {
        "/healthz" | "/healthz/ping" | "/healthz/log" | "/healthz/syncloop" => Ok(plain(StatusCode::OK, "ok")),
        "/pods" => Ok(json_response(machine.pods())),
        "/runningpods" => Ok(json_response(machine.running_pods().to_string().into())),
        "/volumes" => {
            let mut all = Vec::new();
            for volumes in host.volumes_directories() {
                let found =
                    stead_host::volumes_disk::require(&volumes).and_then(|()| stead_host::holdings::of_node(&volumes));
                all.extend(found.map_err(|error| Status::unavailable(error.to_string()))?);
            }
            Ok(json_response(serde_json::to_vec(&all).unwrap_or_default().into()))
        }
        "/stats/summary" => {
            Ok(json_response(summary::of(&machine, parts.uri.query().unwrap_or_default()).to_string().into()))
        }
        "/metrics" => {
            let volumes = volume_stats::metrics(&machine.volumes());
            Ok(text(
                prometheus::CONTENT_TYPE,
                metrics::of_agent(server, host, node) + &activity.operations() + &volumes,
            ))
        }
        "/metrics/cadvisor" => Ok(text(prometheus::CONTENT_TYPE, cadvisor::all(server, host, node))),
        "/metrics/ingress" => Ok(text(prometheus::CONTENT_TYPE, server.ingress_metrics.text())),
        "/metrics/probes" => {
            Ok(text(prometheus::CONTENT_TYPE, activity.probes(&server.plane.head().store.snapshot, node)))
        }
        "/metrics/resource" => Ok(text(prometheus::CONTENT_TYPE, metrics::of_resources(server, host, node))),
        path if path == "/logs" || path.starts_with("/logs/") => {
            Ok(plain(StatusCode::METHOD_NOT_ALLOWED, "logs endpoint is disabled.\n"))
        }
        _ => Ok(plain(StatusCode::NOT_FOUND, "404 page not found\n")),
    }
}

/// How full the disk and the claims of one of this process's nodes are.
pub(crate) fn fills(server: &Server, node: &str) -> Option<Reading> {
    let host = server.hosts.get()?.get(node)?;
    let machine = Machine { server, host, node, activity: server.activities.get()?.get(node)? };
    let mut reading = Reading::default();
    disks::add_to(&mut reading, &machine.activity.disks, host);
    for replica in stead_host::drbd::Replica::all(host) {
        reading.syncs.extend(replica.sync_percent().map(|percent| (replica.volume().to_owned(), percent)));
    }
    let groups = machine.volumes_by_group();
    for (uid, latest) in groups.iter().filter(|(uid, _)| !uid.is_empty()) {
        let probe = Probe::of(latest, |volumes| volumes.values().flatten().find_map(|volume| volume.refusal.clone()));
        reading.pod_probes.insert(uid.clone(), probe);
    }
    reading.time = Some(stead_io::clock::now());
    for volume in groups.values().flat_map(|group| &group.value).flat_map(|volumes| volumes.values().flatten()) {
        if let Some(claim) = &volume.claim {
            let fill = stead_safety::fill::Fill { is_bypassed: volume.is_bypassed, ..volume.space.fill() };
            reading.claims.insert(format!("{}/{}", claim.namespace, claim.name), fill);
        }
    }
    Some(reading)
}

/// A node and what runs on it.
struct Machine<'a> {
    server: &'a Server,
    host: &'a Arc<Host>,
    activity: &'a Activity,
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
        let usage = stead_file_tree::usage::usage_of_directory(path.as_ref()).ok()?;
        Some(json!({"name": volume["name"], "pvcRef": {"name": name, "namespace": namespace}, "usedBytes": usage.bytes,
        "inodesUsed": usage.inodes, "capacityBytes": capacity}))
    }

    fn volumes(&self) -> Arc<volume_stats::Volumes> {
        Arc::new(
            self.volumes_by_group()
                .into_values()
                .filter_map(|group| group.value)
                .flat_map(Arc::unwrap_or_clone)
                .collect(),
        )
    }

    fn volumes_by_group(&self) -> std::collections::BTreeMap<String, background::Latest<volume_stats::Volumes>> {
        let snapshot = &self.server.plane.head().store.snapshot;
        let wanted = volume_stats::groups(snapshot, self.node).into_iter().map(|(name, pods)| {
            let snapshot = snapshot.clone();
            let host = Arc::clone(self.host);
            (name, move || volume_stats::measure(&snapshot, &host, &pods))
        });
        self.activity.volumes.latest(wanted.collect())
    }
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
