//! Why something does not work, and what to do next: the rules behind `stead status`, `stead why` and the dashboard.
//!
//! Guarantees: a healthy cluster has no finding, also while its workloads start, roll out or are scaled to zero. A
//! finding shows nothing of other namespaces. The whole-system tests' `mistakes.yaml` has manifests with their expected
//! findings.

mod containers;
mod drains;
mod network;
mod nodes;
mod pods;
mod scheduling;
mod storage;
#[cfg(test)]
mod tests;
mod workloads;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use jiff::Timestamp;
use serde::Serialize;
use stead_api::{KindName, Object};
use stead_control::facts::list;
use stead_control::facts::selector::selector_of;
use stead_control::names::*;
use stead_json::Value;
use stead_store::Snapshot;

/// The objects of one manifest arrive one after the other, and a program needs a moment to listen.
const PATIENCE_SECONDS: i64 = 10;
/// A pod, its Job and its CronJob.
const OWNERS_MAX: usize = 3;

type Rule = fn(&Cluster, &Object, &Value) -> Option<Advice>;

/// Causes come before their effects.
const RULES: [(KindName, &str, Rule); 25] = [
    (NODE, "Node", nodes::node),
    (NODE, "Node", nodes::volume_disks),
    (NODE, "Node", drains::data_left),
    (NAMESPACE, "Namespace", |_, _, _| None),
    (CONFIG_MAP, "ConfigMap", network::dns),
    (VOLUME, "PersistentVolume", storage::failed),
    (CLAIM, "PersistentVolumeClaim", storage::claim),
    (SNAPSHOT, "VolumeSnapshot", storage::snapshot),
    (REPOSITORY, "BackupRepository", storage::repository),
    (SET_BACKUP, "SetBackup", storage::backup),
    (SET_RESTORE, "SetRestore", storage::failed),
    (STATEFUL_SET, "StatefulSet", workloads::stateful_set),
    (STATEFUL_SET, "StatefulSet", network::governing_service),
    (STATEFUL_SET, "StatefulSet", drains::gathered),
    (DEPLOYMENT, "Deployment", workloads::replicas),
    (REPLICA_SET, "ReplicaSet", workloads::replicas),
    (REPLICATION_CONTROLLER, "ReplicationController", workloads::replicas),
    (DAEMON_SET, "DaemonSet", workloads::daemon_set),
    (CRON_JOB, "CronJob", workloads::cron_job),
    (JOB, "Job", workloads::job),
    (AUTOSCALER, "HorizontalPodAutoscaler", workloads::autoscaler),
    (SERVICE, "Service", network::service),
    (INGRESS, "Ingress", network::ingress),
    (INGRESS, "Ingress", network::certificate),
    (POD, "Pod", pods::pod),
];

pub struct Cluster<'a> {
    pub snapshot: &'a Snapshot,
    pub now: Timestamp,
    /// The TCP sockets on which a pod listens, if that can be seen from here.
    pub listeners: &'a dyn Fn(&Object) -> Option<Vec<SocketAddr>>,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    /// Its own, and those of its controllers upwards.
    pub uids: Vec<String>,
    /// Continues a sentence that begins with the name.
    pub what: String,
    pub next: String,
}

struct Advice {
    what: String,
    next: String,
}

/// What is wrong and what to do, both as format strings.
macro_rules! advice {
    ($what:literal, $next:literal) => {
        Some($crate::Advice { what: format!($what), next: format!($next) })
    };
}
use advice;

/// The kinds that have rules.
pub fn kinds() -> Vec<KindName> {
    let mut kinds = Vec::from(RULES.map(|(kind, ..)| kind));
    kinds.dedup();
    kinds
}

impl<'a> Cluster<'a> {
    pub fn examine(&self, object: &Object) -> Vec<Finding> {
        // Their data may be large, and only that of DNS has a rule.
        let value = if object.key.kind == CONFIG_MAP { Value::Null } else { object.value() };
        let is_going = object.meta.is_deleting();
        let own =
            RULES.iter().filter(|(kind, ..)| *kind == object.key.kind).take(if is_going { 1 } else { RULES.len() });
        let finding = |(_, kind, rule): &(KindName, &'static str, Rule)| {
            let Advice { what, next } =
                if is_going { nodes::deletion(self, object, &value)? } else { rule(self, object, &value)? };
            let owners = std::iter::successors(Some(object), |owned| self.controller_of(owned)).take(OWNERS_MAX);
            let (namespace, name) = (object.key.namespace.to_string(), object.key.name.to_string());
            let what = what.trim_end_matches(['.', '\n', ' ', ':']).to_owned();
            Some(Finding { kind, namespace, name, uids: owners.map(|one| one.meta.uid.clone()).collect(), what, next })
        };
        own.filter_map(finding).collect()
    }

    /// An object and all that it needs to work.
    pub fn with_dependencies(&self, object: &'a Arc<Object>) -> Vec<&'a Arc<Object>> {
        let (mut all, mut seen, mut done) = (vec![object], BTreeSet::from([&object.key]), 0);
        while let Some(&object) = all.get(done) {
            all.extend(self.needed_by(object).into_iter().filter(|one| seen.insert(&one.key)));
            done += 1;
        }
        all
    }

    fn needed_by(&self, object: &Object) -> Vec<&'a Arc<Object>> {
        let spec = &object.value()["spec"];
        let named = |kind: KindName, name: &Value| self.beside(object, kind, text(name));
        let mut found: Vec<_> = match object.key.kind {
            POD => pods::claim_names(object).iter().filter_map(|name| self.beside(object, CLAIM, name)).collect(),
            SERVICE => self.pods_of(object).collect(),
            INGRESS => network::backends(spec).filter_map(|backend| named(SERVICE, &backend["name"])).collect(),
            NAMESPACE => kinds().into_iter().flat_map(|kind| self.snapshot.list(kind, &object.key.name)).collect(),
            _ => Vec::from_iter(named(SERVICE, &spec["serviceName"])),
        };
        found.extend(self.snapshot.find(NODE, "", text(&spec["nodeName"])));
        found.extend(self.snapshot.owned(&object.meta.uid).filter(|owned| owned.key.namespace == object.key.namespace));
        found
    }

    fn beside(&self, object: &Object, kind: KindName, name: &str) -> Option<&'a Arc<Object>> {
        self.snapshot.find(kind, &object.key.namespace, name)
    }

    fn controller_of(&self, object: &Object) -> Option<&'a Object> {
        let owner = object.meta.controller()?;
        let (kind, ..) = RULES.iter().find(|(_, name, _)| **name == *owner.kind)?;
        self.beside(object, kind, &owner.name).map(Arc::as_ref).filter(|found| *found.meta.uid == *owner.uid)
    }

    fn pods_of(&self, object: &Object) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
        let selector = selector_of(object);
        let candidates = self.snapshot.candidates((POD, &object.key.namespace), &selector, None);
        candidates.filter(move |pod| selector.matches(&pod.meta.labels))
    }

    /// The message of the object's newest Event that `is_meant` accepts.
    fn event(&self, object: &Object, is_meant: impl Fn(&Value) -> bool) -> Option<String> {
        let all = self.snapshot.indexed(EVENT, &format!("involvedObject.uid={}", object.meta.uid));
        let own = all.filter(|event| event.key.namespace == object.key.namespace && is_meant(&event.value()));
        own.max_by_key(|event| event.revision()).map(|event| text(&event.value()["message"]).to_owned())
    }

    fn warning(&self, object: &Object, reasons: &[&str]) -> Option<String> {
        self.event(object, |event| event["type"] == "Warning" && reasons.contains(&text(&event["reason"])))
    }

    fn seconds_since(&self, time: &Value) -> i64 {
        text(time).parse::<Timestamp>().map_or(i64::MAX, |time| self.now.as_second() - time.as_second())
    }

    fn is_new(&self, value: &Value) -> bool {
        self.seconds_since(&value["metadata"]["creationTimestamp"]) < PATIENCE_SECONDS
    }

    /// For a name that may be mistyped: the first that do exist.
    fn choices(&self, kind: KindName, namespace: &str) -> String {
        joined(self.snapshot.list(kind, namespace).map(|one| one.key.name.to_string()))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn condition<'v>(value: &'v Value, name: &str, status: &str) -> Option<&'v Value> {
    list(&value["status"]["conditions"]).iter().find(|one| one["type"] == name && one["status"] == status)
}

fn message<'v>(value: &'v Value, name: &str, status: &str) -> Option<&'v str> {
    condition(value, name, status).map(|one| text(&one["message"]))
}

fn joined(all: impl IntoIterator<Item = String>) -> String {
    const SHOWN_MAX: usize = 8;
    let shown: Vec<String> = all.into_iter().take(SHOWN_MAX).collect();
    if shown.is_empty() { "none".into() } else { shown.join(", ") }
}

fn labels(map: &Value) -> String {
    joined(map.as_object().into_iter().flatten().map(|(key, value)| format!("{}={}", key.as_str(), text(value))))
}
