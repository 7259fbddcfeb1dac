//! Holds back the start of a workload until those that it depends on are up.
//!
//! Only the start waits. A workload that runs replaces its pods whatever becomes of its dependencies, so that one
//! failure does not spread.

use stead_api::{Key, KindName, Object};
use stead_kinds::workload::dependency::{self, Dependency};
use stead_store::Event;

use crate::facts;
use crate::facts::names::{DAEMON_SET, JOB};
use crate::index::links::Link;
use crate::plan::{Note, Plan, View};

pub const WAITING: &str = "WaitingForDependency";

/// The workloads of a kind that depend on the object of an event.
pub fn dependents(view: &View, event: &Event, kind: KindName) -> Vec<Key> {
    if !dependency::is_workload(event.key().kind) {
        return Vec::new();
    }
    view.index.links.with(&Link::DependsOn(event.key().clone())).filter(|key| key.kind == kind).cloned().collect()
}

/// What a workload waits for, as a sentence.
pub fn unmet(view: &View, workload: &Object) -> Option<String> {
    dependency::of(workload).into_iter().find(|one| !is_met(view, one)).map(|one| format!("Waiting for {one}"))
}

/// The plan of a Deployment, DaemonSet or Job that has not started and may not yet.
pub fn hold(view: &View, workload: &Object) -> Option<Plan> {
    let why = unmet(view, workload)?;
    let has_started = view.owned(&workload.meta.uid).any(|one| one.key.namespace == workload.key.namespace)
        || workload.value()["status"]["startTime"].is_string();
    (!has_started).then(|| Plan { events: vec![(0, Note::normal(&workload.key, WAITING, why))], ..Plan::none() })
}

fn is_met(view: &View, dependency: &Dependency) -> bool {
    let Some(object) = view.at(&dependency.key).filter(|object| !object.meta.is_deleting()) else { return false };
    let value = object.value();
    let number = |field: &str| value["status"][field].as_i64().unwrap_or(0);
    let holds = |name: &str| {
        facts::list(&value["status"]["conditions"]).iter().any(|one| {
            one["status"] == "True" && one["type"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(name))
        })
    };
    match (dependency.condition.as_deref(), object.key.kind) {
        (condition, JOB) => holds(condition.unwrap_or("Complete")),
        _ if number("observedGeneration") < object.meta.generation => false,
        (Some(condition), _) => holds(condition),
        (None, DAEMON_SET) => number("numberAvailable") >= number("desiredNumberScheduled").max(1),
        (None, _) => number("availableReplicas") >= value["spec"]["replicas"].as_i64().unwrap_or(1).max(1),
    }
}
