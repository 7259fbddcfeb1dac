//! Which workloads use a claim, and how each is stopped and started without deleting it.

use stead_api::Key;
use stead_control::facts::list;
use stead_control::names::{
    CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, POD, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_planner::selection::{Objects, controller, uses_claim};

use super::{BEFORE_STOP, HELPER, annotation, text};

/// Owner references may form a circle.
const OWNERS_MAX: usize = 16;

/// The field that stops a workload.
pub struct Switch {
    parents: &'static [&'static str],
    field: &'static str,
    off: Value,
}

impl Switch {
    pub fn of(kind: &str) -> Option<Switch> {
        match kind {
            DEPLOYMENT | STATEFUL_SET | REPLICA_SET | REPLICATION_CONTROLLER => {
                Some(Switch { parents: &["spec"], field: "replicas", off: json!(0) })
            }
            JOB | CRON_JOB => Some(Switch { parents: &["spec"], field: "suspend", off: json!(true) }),
            // No node has this label.
            DAEMON_SET => Some(Switch {
                parents: &["spec", "template", "spec", "nodeSelector"],
                field: "stead.local/stopped-for-copy",
                off: json!("true"),
            }),
            _ => None,
        }
    }

    fn value<'a>(&self, workload: &'a Value) -> &'a Value {
        &self.parents.iter().fold(workload, |value, name| &value[*name])[self.field]
    }

    fn parent<'a>(&self, workload: &'a mut Value) -> &'a mut Value {
        self.parents.iter().fold(workload, |value, name| &mut value[*name])
    }

    pub fn is_off(&self, workload: &Value) -> bool {
        *self.value(workload) == self.off
    }

    /// One patch stops the workload and records the way back, so no interruption loses that.
    pub fn stop(&self, workload: &Value) -> Value {
        let mut patch = json!({"metadata": {"annotations": {BEFORE_STOP: self.value(workload).to_string()}}});
        self.parent(&mut patch)[self.field] = self.off.clone();
        patch
    }

    /// A value that somebody has set since the stop wins over the record.
    fn running_value(&self, workload: &Value) -> Option<Value> {
        let recorded = Value::parse(annotation(workload, BEFORE_STOP)?.as_bytes()).ok()?;
        Some(if self.is_off(workload) { recorded } else { self.value(workload).clone() })
    }

    pub fn start(&self, workload: &Value) -> Option<Value> {
        let mut patch = json!({"metadata": {"annotations": {BEFORE_STOP: null}}});
        self.parent(&mut patch)[self.field] = self.running_value(workload)?;
        Some(patch)
    }

    /// Turns a workload into what it was before the stop.
    pub fn undo(&self, workload: &mut Value) {
        if let Some(value) = self.running_value(workload) {
            put(self.parent(workload), self.field, Some(value).filter(|value| !value.is_null()));
        }
    }
}

pub fn is_workload(kind: &str) -> bool {
    kind == POD || Switch::of(kind).is_some()
}

pub fn is_helper(object: &Value) -> bool {
    object["metadata"]["labels"][HELPER].is_string()
}

/// The pods that run or may still start, without helpers.
pub fn live_pods(all: &Objects) -> impl Iterator<Item = (&Key, &Value)> {
    all.iter().filter(|(key, pod)| {
        key.kind == POD && !is_helper(pod) && !["Succeeded", "Failed"].contains(&text(&pod["status"]["phase"]))
    })
}

/// A pod that uses the claim, preferably one that runs.
pub fn user<'a>(all: &'a Objects, claim: &str) -> Option<&'a Value> {
    let users = live_pods(all).map(|(_, pod)| pod).filter(|pod| uses_claim(pod, claim));
    users.max_by_key(|pod| pod["status"]["phase"] == "Running")
}

/// The controller of an object, that one's controller, and so on.
pub fn controllers<'a>(all: &'a Objects, mut object: &'a Value) -> Vec<&'a Key> {
    let mut chain = Vec::new();
    while let Some(reference) = controller(object).filter(|_| chain.len() < OWNERS_MAX) {
        let Some((key, owner)) = all.iter().find(|(_, one)| one["metadata"]["uid"] == reference["uid"]) else { break };
        chain.push(key);
        object = owner;
    }
    chain
}

pub fn pod_spec(workload: &Value) -> &Value {
    let spec = &workload["spec"];
    let templates = [&spec["template"]["spec"], &spec["jobTemplate"]["spec"]["template"]["spec"]];
    templates.into_iter().find(|template| template.is_object()).unwrap_or(spec)
}

/// Claims whose volumes have to be reachable from one node.
pub struct Group {
    pub claims: Vec<String>,
    pub pod_spec: Value,
}

pub fn groups(claims: &Objects, objects: &Objects) -> Vec<Group> {
    let workloads: Vec<&Value> = objects.iter().filter(|(key, _)| is_workload(key.kind)).map(|(_, one)| one).collect();
    let is_shared = |name: &str| {
        let mut modes = claims
            .iter()
            .filter(|(key, _)| *key.name == *name)
            .flat_map(|(_, claim)| list(&claim["spec"]["accessModes"]));
        modes.any(|mode| mode == "ReadWriteMany")
    };
    let mut groups: Vec<Group> = Vec::new();
    for name in claims.keys().map(|key| &*key.name) {
        let users: Vec<&Value> = workloads.iter().copied().filter(|workload| uses_claim(workload, name)).collect();
        let is_partner = |other: &String| {
            users.iter().any(|user| uses_claim(user, other) && are_in_one_pod(user, name, other))
                && !is_shared(name)
                && !is_shared(other)
        };
        let mut claims = vec![name.to_owned()];
        for group in groups.extract_if(.., |group| group.claims.iter().any(is_partner)) {
            claims.extend(group.claims);
        }
        claims.sort();
        groups.push(Group { claims, pod_spec: users.first().map(|user| pod_spec(user).clone()).unwrap_or_default() });
    }
    groups
}

/// Claims from the templates of a set share a pod only if they have the same ordinal.
fn are_in_one_pod(workload: &Value, one: &str, other: &str) -> bool {
    let pod = json!({"spec": pod_spec(workload)});
    uses_claim(&pod, one) || uses_claim(&pod, other) || one.rsplit('-').next() == other.rsplit('-').next()
}
