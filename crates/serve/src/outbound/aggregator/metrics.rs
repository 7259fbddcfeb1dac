//! Asks the custom and external metrics APIs for what the autoscalers need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use stead_api::{Quantity, User};
use stead_control::controllers::workloads::hpa::adapters::queries;
use stead_control::facts::list;
use stead_control::plan::usage::{MetricQuery, MetricValues};
use stead_json::Value;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::call::{call, masters};
use crate::Server;
use crate::peers::escaped;

const USER: &str = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";
const CALLS_AT_ONCE: usize = 32;
/// A measurement counts for 15 seconds, and all autoscalers wait for it.
const TIMEOUT: Duration = Duration::from_secs(6);

pub async fn ask_all(server: &Arc<Server>) -> BTreeMap<MetricQuery, Result<MetricValues, String>> {
    let head = server.plane.head();
    let turns = Arc::new(Semaphore::new(CALLS_AT_ONCE));
    let mut calls = JoinSet::new();
    for query in queries(&head.store.snapshot, &head.registry) {
        let server = Arc::clone(server);
        let turns = Arc::clone(&turns);
        calls.spawn(async move {
            let in_turn = async {
                let _turn = turns.acquire().await;
                ask(&server, &query).await
            };
            let answer = tokio::time::timeout(TIMEOUT, in_turn).await;
            (query, answer.unwrap_or_else(|_| Err("context deadline exceeded".into())))
        });
    }
    drop(head);
    calls.join_all().await.into_iter().collect()
}

async fn ask(server: &Arc<Server>, query: &MetricQuery) -> Result<MetricValues, String> {
    let api = if query.is_external { "external" } else { "custom" };
    let served = |version: &str| server.extensions.of_path(&format!("/apis/{api}.metrics.k8s.io/{version}"));
    let extension = served("v1beta2").or_else(|| served("v1beta1"));
    let extension = extension.ok_or_else(|| format!("no {api} metrics API ({api}.metrics.k8s.io) registered"))?;
    let mut path = extension.path();
    for segment in &query.path {
        path += &format!("/{}", escaped(segment));
    }
    path += &format!("?labelSelector={}", escaped(&query.label_selector));
    if !query.metric_selector.is_empty() {
        path += &format!("&metricLabelSelector={}", escaped(&query.metric_selector));
    }
    let user = User { name: USER.into(), groups: masters(), ..User::default() };
    let (_, answer) = call(server, &extension, &user, (Method::GET, &path, "application/json")).await?;
    let (code, _, body) = answer.map_err(|failure| failure.why())?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    if !code.is_success() {
        return Err(format!("{:.500}", body["message"].as_str().unwrap_or(code.as_str())));
    }
    let mut values = MetricValues::new();
    for item in list(&body["items"]) {
        let value = Quantity::from_value(&item["value"]).map_err(|error| error.to_string())?;
        let sum = values.entry(item["describedObject"]["name"].as_str().unwrap_or_default().to_owned()).or_default();
        *sum = sum.saturating_add(value.milli_value());
    }
    Ok(values)
}
