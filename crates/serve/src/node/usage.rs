//! Carries the use of CPU and memory from other machines to the server, for `kubectl top` and autoscalers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_api::Status;
use stead_host::usage::Usage;
use stead_json::{Value, json};

use crate::Server;
use crate::node::kubelet_api::{PodUsage, usage_of_node, usage_of_pods};
use crate::peers::routes::USAGE;
use crate::peers::{PREFIX, Remote, host};

/// A machine that takes longer is left out.
const WAIT: Duration = Duration::from_secs(2);
const ANSWER_BYTES_MAX: usize = 4 << 20;

#[derive(Serialize, Deserialize)]
struct Report {
    node: Amount,
    /// By UID.
    pods: BTreeMap<String, PodReport>,
}

#[derive(Serialize, Deserialize)]
struct PodReport {
    all: Amount,
    /// An [`Amount`] by name. This map keeps the order of the containers.
    containers: stead_json::Map,
}

/// Microseconds of CPU, and the bytes of the working set.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Amount(u64, u64);

impl Amount {
    fn of(usage: &Usage) -> Amount {
        Amount(usage.cpu.as_micros() as u64, usage.working_set)
    }

    fn usage(self) -> Usage {
        Usage { cpu: Duration::from_micros(self.0), working_set: self.1, ..Usage::default() }
    }
}

pub fn of_this_machine(server: &Server, node: &str) -> Result<Value, Status> {
    let pods = usage_of_pods(server, &*host(server, node)?, node);
    let by_uid = pods.iter().map(|pod| {
        let containers = pod
            .containers
            .iter()
            .map(|(name, usage)| (stead_json::Name::from(name.as_str()), json!(Amount::of(usage))));
        (pod.pod.meta.uid.to_string(), PodReport { all: Amount::of(&pod.usage), containers: containers.collect() })
    });
    Ok(json!(Report { node: Amount::of(&usage_of_node(server, &pods)), pods: by_uid.collect() }))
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
    let body = fetch(&server, &node, USAGE).await?;
    let told: Report = serde_json::from_slice(&body).ok()?;
    let head = server.plane.head();
    let pods = head.store.snapshot.indexed("pods", &format!("spec.nodeName={node}")).filter_map(|pod| {
        let own = told.pods.get(pod.meta.uid.as_str())?;
        let containers = own
            .containers
            .iter()
            .filter_map(|(name, pair)| Some((name.to_string(), Amount::deserialize(pair).ok()?.usage())));
        Some(PodUsage { pod: Arc::clone(pod), usage: own.all.usage(), containers: containers.collect() })
    });
    Some((node, told.node.usage(), pods.collect()))
}
