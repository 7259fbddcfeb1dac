//! What drains leave behind: data on a cordoned machine, and replicas that share a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::Object;
use stead_control::drain;
use stead_control::facts::list;
use stead_control::names::{NODE, POD};
use stead_json::Value;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::moves::{self, DISPLACED_FROM};

use crate::{Advice, Cluster, advice, joined};

/// A node's findings are shown to the tenants whose pods it has, so this one has a number and no names.
pub fn data_left(cluster: &Cluster, node: &Object, _: &Value) -> Option<Advice> {
    if !drain::is_cordoned(node) || !drain::has_other_machine(cluster.snapshot, node) {
        return None;
    }
    let count = drain::left_on(cluster.snapshot, node, cluster.now).len();
    if count == 0 {
        return None;
    }
    advice!(
        "is cordoned, and has the only copy of {count} volume(s) or snapshot(s)",
        "do not wipe it: `stead volume list` names them, and `kubectl get volumemoves` says what a drain waits for; `stead volume move` moves volumes, but snapshots and local SetBackups have to be taken again"
    )
}

pub fn gathered(cluster: &Cluster, set: &Object, value: &Value) -> Option<Advice> {
    if cluster.snapshot.count(NODE) < 2 || list(&value["spec"]["volumeClaimTemplates"]).is_empty() {
        return None;
    }
    let crowd = crowd_among(cluster, cluster.pods_of(set))?;
    let name = &set.key.name;
    let namespace = &set.key.namespace;
    advice!("wants its pods apart, but {crowd}", "if that lasts: stead volume rebalance {name} -n {namespace}")
}

/// The kind of their owner has no rules, so the first pod of an operator speaks for all.
pub fn gathered_of_operator(cluster: &Cluster, pod: &Object, _: &Value) -> Option<Advice> {
    let owner = pod.meta.controller().filter(|_| moves::is_of_operator(pod))?;
    let namespace = &pod.key.namespace;
    let pods =
        || cluster.snapshot.owned(&owner.uid).filter(|one| one.key.kind == POD && one.key.namespace == *namespace);
    pods().next().filter(|first| first.key == pod.key)?;
    let crowd = crowd_among(cluster, pods())?;
    let application = format!("{}/{}", owner.kind.to_lowercase(), owner.name);
    advice!(
        "belongs to {application}, which wants its pods apart, but {crowd}",
        "if that lasts: stead volume rebalance {application} -n {namespace}"
    )
}

/// A volume keeps the mark of a drain only while its pod is nearer to the others than it asks for.
fn crowd_among<'a>(cluster: &Cluster, pods: impl Iterator<Item = &'a Arc<Object>>) -> Option<String> {
    let mut by_node: BTreeMap<&str, Vec<&Object>> = BTreeMap::new();
    for pod in pods {
        if let Some(node) = pod.field("spec.nodeName").filter(|node| !node.is_empty()) {
            by_node.entry(node).or_default().push(pod);
        }
    }
    let origin_if_a_node_is_free = |pod: &&Object| {
        let bound = bound_to(&pod.value(), |key| cluster.snapshot.get(key));
        let name = bound.iter().find_map(|(_, volume)| volume.meta.annotation(DISPLACED_FROM))?;
        let is_free = |node: &Object| {
            moves::transfers(node)
                && drain::is_up(node)
                && !drain::is_cordoned(node)
                && !by_node.contains_key(&*node.key.name)
        };
        cluster.snapshot.list(NODE, "").any(|node| is_free(node)).then_some(name)
    };
    for (node, pods) in by_node.iter().filter(|(_, pods)| pods.len() > 1) {
        if let Some(origin) = pods.iter().find_map(origin_if_a_node_is_free) {
            let names = joined(pods.iter().map(|pod| pod.key.name.to_string()));
            return Some(format!("{names} share node {node} since {origin} was drained"));
        }
    }
    None
}
