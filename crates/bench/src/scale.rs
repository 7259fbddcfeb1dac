//! Large workloads on the cluster's own nodes, and what others wait for meanwhile: single writes and reads at a steady
//! pace.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use http::Method;
use http_body_util::BodyExt;
use stead_json::json;

use crate::client::Target;
use crate::crud::{make_namespace, remove_namespace};
use crate::media_type::Events;
use crate::plan::Plan;
use crate::process::memory;
use crate::sets::{Kind, Workload};
use crate::slices::Slices;
use crate::stats::report;

const NAMESPACE: &str = "stead-bench-scale";
/// Where the others work.
const BESIDE: &str = "stead-bench-beside";
/// One write and one read in so much time: a person with kubectl, not a load.
const PACE: Duration = Duration::from_millis(50);

/// The default of Deployments, so that the rolling updates of both kinds can be compared.
const MAX_UNAVAILABLE: &str = "25%";
/// How often somebody else brings up a StatefulSet of three meanwhile.
const SMALL_SET_PACE: Duration = Duration::from_secs(1);
const SMALL_SET: Workload =
    Workload { kind: Kind::StatefulSet("OrderedReady"), pods: 3, namespace: BESIDE, node: None, max_unavailable: None };
/// A long run has more samples alone, too, so that the slowest of both can be compared.
const PODS_PER_SET_ALONE: usize = 1000;
const SETS_ALONE_MIN: usize = 7;
const SETS_ALONE_MAX: usize = 100;
/// How many times a short measurement is repeated.
const REPEATS: usize = 20;

pub async fn run(target: &Target, plan: &Plan) -> Result<()> {
    let workloads = chosen(plan)?;
    make_namespace(target, NAMESPACE).await?;
    make_namespace(target, BESIDE).await?;
    let (begun, mut alone) = (Instant::now(), Vec::new());
    for _ in 0..(plan.pods / PODS_PER_SET_ALONE).clamp(SETS_ALONE_MIN, SETS_ALONE_MAX) {
        alone.push(small_set(target).await?);
    }
    report("set of three alone", alone.len(), begun.elapsed(), &mut alone);
    let slices = Slices::of(target).await?;
    let is_over = Arc::new(AtomicBool::new(false));
    let others = tokio::spawn(beside(target.clone(), Arc::clone(&is_over)));
    let sets = tokio::spawn(small_sets(target.clone(), Arc::clone(&is_over)));
    let begun = Instant::now();
    for workload in workloads {
        workload.report("up", workload.bring_up(target).await?);
        memory(plan, "with its pods")?;
        replace_pods(target, &workload).await?;
        if !plan.keep {
            workload.update_and_remove(target).await?;
        }
    }
    is_over.store(true, Ordering::Relaxed);
    let ((mut writes, mut reads), mut sets) = (others.await??, sets.await??);
    report("single writes meanwhile", writes.len(), begun.elapsed(), &mut writes);
    report("single reads meanwhile", reads.len(), begun.elapsed(), &mut reads);
    report("set of three meanwhile", sets.len(), begun.elapsed(), &mut sets);
    Slices::of(target).await?.report_since(&slices);
    remove_namespace(target, BESIDE).await?;
    if plan.keep { Ok(()) } else { remove_namespace(target, NAMESPACE).await }
}

/// The workloads that the flags name.
pub fn chosen(plan: &Plan) -> Result<Vec<Workload>> {
    let usual = [Kind::Deployment, Kind::StatefulSet("Parallel"), Kind::StatefulSet("OrderedReady")];
    let of = |kind| Workload {
        kind,
        pods: plan.pods,
        namespace: NAMESPACE,
        node: None,
        max_unavailable: Some(MAX_UNAVAILABLE),
    };
    if plan.workloads.is_empty() {
        return Ok(usual.map(of).into());
    }
    let named = |name: &String| {
        let found = usual.into_iter().chain([Kind::Claims]).map(of).find(|one| one.name() == *name);
        found.with_context(|| {
            format!("there is no workload {name}; there are Deployment, Parallel, OrderedReady and Claims")
        })
    };
    plan.workloads.iter().map(named).collect()
}

/// Deletes some pods one by one, and reports the time from each deletion until a new pod is ready.
async fn replace_pods(target: &Target, workload: &Workload) -> Result<()> {
    let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
    let selected = format!("{pods}?labelSelector=app%3D{}", workload.name());
    let (mut connection, mut watcher) = (target.connect().await?, target.connect().await?);
    let list = connection.get(&format!("{selected}&limit={REPEATS}")).await?;
    let since = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let mut watch = watcher
        .open(Method::GET, &format!("{selected}&watch=true&resourceVersion={since}"), "", Default::default())
        .await?;
    let (begun, mut took, mut events) = (Instant::now(), Vec::new(), Events::of(target.format, 1));
    for pod in list["items"].as_array().into_iter().flatten() {
        let (deleted, mut is_replaced) = (Instant::now(), false);
        connection
            .delete(&format!("{pods}/{}", pod["metadata"]["name"].as_str().unwrap_or_default()), &json!({}))
            .await?;
        while !is_replaced {
            let frame = watch.frame().await.context("the watch ended before a deleted pod was replaced")??;
            events.feed(&frame.into_data().unwrap_or_default(), |event| {
                let mut conditions = event["object"]["status"]["conditions"].as_array().into_iter().flatten();
                is_replaced |= event["object"]["metadata"]["deletionTimestamp"].is_null()
                    && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True");
                Ok(())
            })?;
        }
        took.push(deleted.elapsed());
    }
    report(&format!("{} one pod replaced", workload.title()), took.len(), begun.elapsed(), &mut took);
    Ok(())
}

/// How long each small StatefulSet took to become ready.
async fn small_sets(target: Target, is_over: Arc<AtomicBool>) -> Result<Vec<Duration>> {
    let mut took = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        took.push(small_set(&target).await?);
    }
    Ok(took)
}

/// The pause is the same alone and under load: one set right after another is faster, because it finds the processor's
/// caches filled.
async fn small_set(target: &Target) -> Result<Duration> {
    let took = SMALL_SET.bring_up(target).await?;
    SMALL_SET.remove(target).await?;
    tokio::time::sleep(SMALL_SET_PACE).await;
    Ok(took)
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
