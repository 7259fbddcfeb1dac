//! Large workloads on the cluster's own nodes, and what others wait for meanwhile: single writes and reads at a steady pace.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use http::Method;
use stead_json::json;

use crate::client::Target;
use crate::crud::{make_namespace, remove_namespace};
use crate::plan::Plan;
use crate::sets::{Kind, Workload};
use crate::stats::report;

const NAMESPACE: &str = "stead-bench-scale";
/// Where the others work.
const BESIDE: &str = "stead-bench-beside";
/// One write and one read in so much time: a person with kubectl, not a load.
const PACE: Duration = Duration::from_millis(50);

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    make_namespace(target, NAMESPACE).await?;
    make_namespace(target, BESIDE).await?;
    let is_over = Arc::new(AtomicBool::new(false));
    let others = tokio::spawn(beside(target.clone(), Arc::clone(&is_over)));
    let begun = Instant::now();
    for kind in [Kind::Deployment, Kind::StatefulSet("Parallel"), Kind::StatefulSet("OrderedReady")] {
        Workload { kind, pods: plan.pods, namespace: NAMESPACE, node: None }.measure(target).await?;
    }
    is_over.store(true, Ordering::Relaxed);
    let (mut writes, mut reads) = others.await??;
    report("single writes meanwhile", writes.len(), begun.elapsed(), &mut writes);
    report("single reads meanwhile", reads.len(), begun.elapsed(), &mut reads);
    remove_namespace(target, BESIDE).await?;
    remove_namespace(target, NAMESPACE).await
}

/// How long each write and each read took.
async fn beside(target: Target, is_over: Arc<AtomicBool>) -> Result<(Vec<Duration>, Vec<Duration>)> {
    let collection = format!("/api/v1/namespaces/{BESIDE}/configmaps");
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    let mut connection = target.connect().await?;
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while !is_over.load(Ordering::Relaxed) {
        pace.tick().await;
        let name = format!("note-{}", writes.len());
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let begun = Instant::now();
        connection.create(&collection, &object).await?;
        writes.push(begun.elapsed());
        let begun = Instant::now();
        connection.call(Method::GET, &format!("{collection}/{name}"), "", "").await?;
        reads.push(begun.elapsed());
    }
    Ok((writes, reads))
}
