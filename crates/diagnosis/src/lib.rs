//! Why something does not work, and what to do next: the rules behind `stead status`, `stead why` and the dashboard.
//!
//! Guarantees: a healthy cluster has no finding, also while its workloads start, roll out or are scaled to zero. A
//! finding shows nothing of other namespaces that its reader may not list. The whole-system tests' `mistakes.yaml` has
//! manifests with their expected findings.
//!
//! [`Cluster::examine`] is cheap and certain enough to run on all objects and to raise alerts. [`Cluster::explain`]
//! looks closer at one object that somebody has asked about.

mod addresses;
mod containers;
mod drains;
mod evidence;
mod explain;
mod mounts;
mod network;
mod nodes;
mod observer;
mod path;
mod pods;
mod policies;
mod roles;
mod scheduling;
mod selection;
mod storage;
#[cfg(test)]
mod tests;
mod velero;
mod workloads;

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::{KindName, Object};
use stead_control::facts::list;
use stead_control::facts::selector::selector_of;
use stead_control::names::*;
use stead_json::Value;
use stead_store::Snapshot;

pub use crate::explain::Explanation;
pub use crate::observer::{Greeting, Listener, Observer, Refusal, Reply};

/// The objects of one manifest arrive one after the other, and a program needs a moment to listen.
const PATIENCE_SECONDS: i64 = 10;
/// A pod, its Job and its CronJob.
const OWNERS_MAX: usize = 3;

type Rule = fn(&Cluster, &Object, &Value) -> Option<Advice>;

/// Causes come before their effects.
const RULES: [(KindName, &str, Rule); 32] = [
    (NODE, "Node", nodes::node),
    (NODE, "Node", nodes::volume_disks),
    (NODE, "Node", drains::data_left),
    (NAMESPACE, "Namespace", |_, _, _| None),
    (CONFIG_MAP, "ConfigMap", network::dns),
    (VOLUME, "PersistentVolume", storage::volume),
    (CLAIM, "PersistentVolumeClaim", storage::claim),
    (SNAPSHOT, "VolumeSnapshot", storage::snapshot),
    (REPOSITORY, "BackupRepository", storage::repository),
    (SET_BACKUP, "SetBackup", storage::backup),
    (SET_RESTORE, "SetRestore", storage::restore),
    (velero::BACKUP, "Backup", velero::backup),
    (STATEFUL_SET, "StatefulSet", workloads::dependencies),
    (STATEFUL_SET, "StatefulSet", workloads::stateful_set),
    (STATEFUL_SET, "StatefulSet", network::governing_service),
    (STATEFUL_SET, "StatefulSet", mounts::data_beside_claim),
    (STATEFUL_SET, "StatefulSet", drains::gathered),
    (DEPLOYMENT, "Deployment", workloads::dependencies),
    (DEPLOYMENT, "Deployment", workloads::replicas),
    (REPLICA_SET, "ReplicaSet", workloads::replicas),
    (REPLICATION_CONTROLLER, "ReplicationController", workloads::replicas),
    (DAEMON_SET, "DaemonSet", workloads::dependencies),
    (DAEMON_SET, "DaemonSet", workloads::daemon_set),
    (CRON_JOB, "CronJob", workloads::cron_job),
    (JOB, "Job", workloads::dependencies),
    (JOB, "Job", workloads::job),
    (AUTOSCALER, "HorizontalPodAutoscaler", workloads::autoscaler),
    (SERVICE, "Service", path::service),
    (INGRESS, "Ingress", network::ingress),
    (INGRESS, "Ingress", network::certificate),
    (POD, "Pod", pods::pod),
    (POD, "Pod", drains::gathered_of_operator),
];

pub struct Cluster<'a> {
    snapshot: &'a Snapshot,
    now: Timestamp,
    observer: &'a dyn Observer,
    /// Whether somebody has asked about one object.
    is_asked: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Finding {
    pub kind: String,
    pub namespace: String,
    pub name: String,
    /// Its own, and those of its controllers upwards.
    pub uids: Vec<String>,
    /// Continues a sentence that begins with the name.
    pub what: String,
    pub next: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<Log>,
}

/// The log that explains the finding of a pod. Clients read it through the API, which checks their rights.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Log {
    pub container: String,
    pub previous: bool,
    /// Its last lines, once a client has read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

struct Advice {
    what: String,
    next: String,
    log: Option<Log>,
    /// Whether a healthy set-up may look the same. Then it is only a note for somebody who asks.
    may_be_intended: bool,
}

fn note_unless(is_fault: bool, advice: Option<Advice>) -> Option<Advice> {
    Some(Advice { may_be_intended: !is_fault, ..advice? })
}

fn with_log(advice: Option<Advice>, container: &str, previous: bool) -> Option<Advice> {
    Some(Advice { log: Some(Log { container: container.into(), previous, lines: Vec::new() }), ..advice? })
}

/// What is wrong and what to do, both as format strings.
macro_rules! advice {
    ($what:literal, $next:literal) => {
        Some($crate::Advice { what: format!($what), next: format!($next), log: None, may_be_intended: false })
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
    pub fn new(snapshot: &'a Snapshot, now: Timestamp, observer: &'a dyn Observer) -> Self {
        Cluster { snapshot, now, observer, is_asked: false }
    }

    pub fn examine(&self, object: &Object) -> Vec<Finding> {
        let faults = self.apply_rules(object).into_iter().filter(|advice| !advice.may_be_intended);
        faults.map(|advice| self.finding(object, advice)).collect()
    }

    fn apply_rules(&self, object: &Object) -> Vec<Advice> {
        // Their data may be large, and only that of DNS has a rule.
        let value = if object.key.kind == CONFIG_MAP { Value::Null } else { object.value() };
        if object.meta.is_deleting() {
            return Vec::from_iter(nodes::deletion(self, object, &value));
        }
        let own = RULES.iter().filter(|(kind, ..)| *kind == object.key.kind);
        own.filter_map(|(.., rule)| rule(self, object, &value)).collect()
    }

    fn finding(&self, object: &Object, advice: Advice) -> Finding {
        let owners = std::iter::successors(Some(object), |owned| self.controller_of(owned)).take(OWNERS_MAX);
        Finding {
            kind: kind_of(object),
            namespace: object.key.namespace.to_string(),
            name: object.key.name.to_string(),
            uids: owners.map(|one| one.meta.uid.clone()).collect(),
            what: advice.what.trim_end_matches(['.', '\n', ' ', ':']).to_owned(),
            next: advice.next,
            log: advice.log,
        }
    }

    /// Whether the reader may see the findings of an object, which quote pods and Events.
    pub fn is_visible(&self, object: &Object) -> bool {
        [object.key.kind, POD, EVENT].into_iter().all(|kind| self.observer.may_list(kind, &object.key.namespace))
    }

    /// An object and all that it needs to work.
    fn with_dependencies(&self, object: &'a Arc<Object>) -> Vec<&'a Arc<Object>> {
        let mut all = vec![object];
        let mut seen = BTreeSet::from([&object.key]);
        let mut done = 0;
        while let Some(&object) = all.get(done) {
            all.extend(self.needed_by(object).into_iter().filter(|one| seen.insert(&one.key)));
            done += 1;
        }
        all
    }

    fn needed_by(&self, object: &Object) -> Vec<&'a Arc<Object>> {
        let value = object.value();
        let spec = &value["spec"];
        let named = |kind: KindName, name: &Value| self.beside(object, kind, text(name));
        let mut found: Vec<_> = match object.key.kind {
            POD => pods::claim_names(object).iter().filter_map(|name| self.beside(object, CLAIM, name)).collect(),
            SERVICE if self.pods_of(object).next().is_none() => {
                selection::workloads(self, &object.key.namespace, &selector_of(object))
            }
            SERVICE => self.pods_of(object).collect(),
            CLAIM if value["status"]["phase"] == "Bound" => {
                Vec::from_iter(self.snapshot.find(VOLUME, "", text(&spec["volumeName"])))
            }
            CLAIM => Vec::from_iter(self.referred(object, &spec["dataSource"])),
            AUTOSCALER => Vec::from_iter(self.referred(object, &spec["scaleTargetRef"])),
            INGRESS => network::backends(spec).filter_map(|backend| named(SERVICE, &backend["name"])).collect(),
            NAMESPACE => kinds().into_iter().flat_map(|kind| self.snapshot.list(kind, &object.key.name)).collect(),
            _ => Vec::from_iter(named(SERVICE, &spec["serviceName"])),
        };
        found.extend(self.snapshot.find(NODE, "", text(&spec["nodeName"])));
        found.extend(self.snapshot.owned(&object.meta.uid).filter(|owned| owned.key.namespace == object.key.namespace));
        found.extend(workloads::awaited(self, object, &value).iter().filter_map(|one| self.snapshot.get(&one.key)));
        found.extend(list(&spec["tls"]).iter().filter_map(|tls| named(SECRET, &tls["secretName"])));
        // The routes of Gateways name their Services in this way.
        let backends = list(&spec["rules"]).iter().flat_map(|rule| list(&rule["backendRefs"]));
        found.extend(backends.filter(|one| one["namespace"].is_null()).filter_map(|one| self.referred(object, one)));
        found
    }

    /// Follows a reference that consists of a kind and a name.
    fn referred(&self, object: &Object, reference: &Value) -> Option<&'a Arc<Object>> {
        let (kind, ..) = RULES.iter().find(|(_, name, _)| reference["kind"] == *name)?;
        self.beside(object, kind, text(&reference["name"]))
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

fn kind_of(object: &Object) -> String {
    match RULES.iter().find(|(kind, ..)| *kind == object.key.kind) {
        Some((_, name, _)) => (*name).to_owned(),
        None => object.value()["kind"].as_str().unwrap_or(object.key.kind).to_owned(),
    }
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready", "True").is_some()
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
