//! Carries the use of CPU and memory from other machines to the server, for `kubectl top` and autoscalers.

use std::sync::Arc;
use std::time::Duration;

use stead_api::Status;
use stead_host::usage::Usage;
use stead_json::{Value, json};

use crate::Server;
use crate::node::kubelet_api::{PodUsage, usage_of_node, usage_of_pods};
use crate::peers::{PREFIX, Remote, host};

/// A machine that takes longer is left out.
const WAIT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 4 << 20;

pub fn of_this_machine(server: &Server, node: &str) -> Result<Value, Status> {
    let encode = |usage: &Usage| json!([usage.cpu.as_micros() as u64, usage.working_set]);
    let pods = usage_of_pods(server, &*host(server, node)?, node);
    let by_uid = pods.iter().map(|pod| {
        let containers: Value = pod.containers.iter().map(|(name, usage)| (name.as_str(), encode(usage))).collect();
        (pod.pod.meta.uid.as_str(), json!({"all": encode(&pod.usage), "containers": containers}))
    });
    Ok(json!({"node": encode(&usage_of_node(server, &pods)), "pods": by_uid.collect::<Value>()}))
}

/// Each machine's node, its use, and that of its pods.
pub async fn of_all(server: &Arc<Server>) -> Vec<(String, Usage, Vec<PodUsage>)> {
    let machines = server.machines.ways.load_full();
    let names = machines.iter().map(|machine| machine.name.as_str());
    let calls: tokio::task::JoinSet<_> = names.map(|name| ask(Arc::clone(server), name.to_owned())).collect();
    calls.join_all().await.into_iter().flatten().collect()
}

/// Gets a measurement from another machine.
pub async fn fetch(server: &Server, node: &str, route: &str) -> Option<bytes::Bytes> {
    let remote = Remote::find(server, node)?;
    let call = (http::Method::GET, remote.url(&format!("{PREFIX}{route}")).parse().ok()?, http::HeaderMap::new());
    let (_, _, body) =
        server.outbound.exchange(&remote.peer, call, bytes::Bytes::new(), WAIT, ANSWER_BYTES_MAX).await.ok()?;
    Some(body)
}

async fn ask(server: Arc<Server>, node: String) -> Option<(String, Usage, Vec<PodUsage>)> {
    let body = fetch(&server, &node, "usage").await?;
    let told: Value = serde_json::from_slice(&body).ok()?;
    let decode = |pair: &Value| {
        Some(Usage {
            cpu: Duration::from_micros(pair[0].as_u64()?),
            working_set: pair[1].as_u64()?,
            ..Usage::default()
        })
    };
    let head = server.plane.head();
    let pods = head.store.snapshot.indexed("pods", &format!("spec.nodeName={node}")).filter_map(|pod| {
        let own = &told["pods"][pod.meta.uid.as_str()];
        let containers = own["containers"]
            .as_object()?
            .into_iter()
            .filter_map(|(name, pair)| Some((name.to_string(), decode(pair)?)));
        Some(PodUsage { pod: Arc::clone(pod), usage: decode(&own["all"])?, containers: containers.collect() })
    });
    Some((node, decode(&told["node"])?, pods.collect()))
}
