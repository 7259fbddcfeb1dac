//! Rolling updates of a DaemonSet.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::DaemonSetSpec;
use stead_api::{IntOrPercent, Object};
use stead_json::json;

use super::nodes::{DaemonPod, NodePods, Nodes};
use super::pods::{create, remove};
use crate::plan::Plan;

/// Takes one step of a rolling update. With OnDelete users replace the pods themselves.
pub fn roll(set: &Arc<Object>, spec: &DaemonSetSpec, hash: &str, nodes: &Nodes, plan: &mut Plan) {
    let strategy = spec.update_strategy.as_ref();
    if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
        return;
    }
    let desired = i32::try_from(nodes.desired()).unwrap_or(i32::MAX);
    let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
    let amount = |value: Option<stead_json::Value>, default: i32| {
        let parsed = value.and_then(|value| IntOrPercent::from_value(&value).ok());
        parsed.map_or(default, |amount| amount.of(desired, true))
    };
    let surge = amount(rolling.and_then(|rolling| rolling.max_surge.as_ref()).map(|value| json!(value)), 0);
    let unavailable = amount(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()).map(|value| json!(value)), 1);
    match surge {
        0 => replace(set, unavailable.max(1), nodes, plan),
        surge => add_beside(set, surge, hash, nodes, plan),
    }
}

fn alive<'s, 'a>(node_pods: &'s NodePods<'a>, current: bool) -> Option<&'s DaemonPod<'a>> {
    node_pods.pods.iter().find(|pod| pod.is_current == current && !pod.is_deleting() && !pod.has_failed())
}

/// Deletes old pods: unavailable ones at once, others as far as maxUnavailable allows.
fn replace(set: &Arc<Object>, most: i32, nodes: &Nodes, plan: &mut Plan) {
    let is_served = |node_pods: &&NodePods| node_pods.pods.iter().any(|pod| pod.is_available && !pod.is_deleting());
    let wanted = || nodes.unsettled.iter().filter(|node_pods| node_pods.should_run);
    let without =
        wanted().filter(|node_pods| !is_served(node_pods)).count() as i64 + nodes.settled.all - nodes.settled.available;
    let mut budget = i64::from(most) - without - nodes.without_pod();
    let outdated = nodes.outdated(usize::try_from(budget).unwrap_or(0));
    for node_pods in wanted().chain(&outdated) {
        let Some(old) = alive(node_pods, false) else { continue };
        if !old.is_available {
            remove(set, old, plan);
        } else if budget > 0 {
            budget -= 1;
            remove(set, old, plan);
        }
    }
}

/// Creates new pods beside old ones, and deletes an old pod when the new one is available.
fn add_beside(set: &Arc<Object>, most: i32, hash: &str, nodes: &Nodes, plan: &mut Plan) {
    let both = |node_pods: &&NodePods| alive(node_pods, true).is_some() && alive(node_pods, false).is_some();
    let wanted = || nodes.unsettled.iter().filter(|node_pods| node_pods.should_run);
    let mut budget = i64::from(most) - wanted().filter(both).count() as i64;
    let outdated = nodes.outdated(usize::try_from(budget).unwrap_or(0));
    for node_pods in wanted().chain(&outdated) {
        let Some(old) = alive(node_pods, false) else { continue };
        match alive(node_pods, true) {
            Some(new) if new.is_available => remove(set, old, plan),
            Some(_) => {}
            None if !old.is_available => create(set, hash, node_pods.node, plan),
            None if budget > 0 => {
                budget -= 1;
                create(set, hash, node_pods.node, plan);
            }
            None => {}
        }
    }
}
