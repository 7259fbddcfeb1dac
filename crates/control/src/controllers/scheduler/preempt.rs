//! Preemption: evicts pods of lower priority to make a node feasible for a pod.
//!
//! On each candidate node it assumes that all pods of lower priority are deleted, and then keeps as many as possible,
//! the most important ones first. The others are the victims. The search selects the node with the fewest victims that
//! a disruption budget protects, then by the lowest highest priority of a victim, the lowest sum of priorities, the
//! fewest victims, and the latest start of the most important victim.
//!
//! Guarantees: only pods of lower priority are victims. Pods that are being deleted already are preferred and do not
//! count as victims, so planning again while the victims terminate selects no further ones.
//! Upstream: pkg/scheduler/framework/preemption and plugin defaultpreemption.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use stead_api::{LabelSelector, Object};
use stead_json::{Value, json};

use super::affinity::TopologyConstraints;
use super::context::{CandidateNode, IncomingPod, RemovedPod, pods_on, priority};
use super::filter::{self, Reason};
use crate::facts;
use crate::facts::names::{DISRUPTION_BUDGET, POD};
use crate::facts::state::{SCHEDULER, assumed, nominated};
use crate::index::nodes::{NodeInfo, NodeProperties, PodUsage};
use crate::plan::memory::Harm;
use crate::plan::{Note, Plan, lookup};

/// The pods to delete on a node so that the pod fits. Empty if all of them are being deleted already.
pub struct Victims<'a> {
    pub node: Arc<str>,
    pods: Vec<Victim<'a>>,
    violations: usize,
}

#[derive(Clone)]
struct Victim<'a> {
    object: &'a Arc<Object>,
    pod: Arc<Pod>,
}

impl Victim<'_> {
    fn priority(&self) -> i32 {
        priority(&self.pod)
    }

    fn started(&self) -> Option<Timestamp> {
        self.pod.status.as_ref()?.start_time.as_ref().map(|t| t.0)
    }

    /// The sort key of the pods, the most important ones first.
    fn rank(&self) -> (bool, Reverse<i32>, Timestamp) {
        (self.object.meta.is_deleting(), Reverse(self.priority()), self.started().unwrap_or(Timestamp::MAX))
    }
}

/// Why the pod may not preempt others at the moment.
pub fn why_not_eligible(incoming: &IncomingPod) -> Option<&'static str> {
    if incoming.spec().preemption_policy.as_deref() == Some("Never") {
        return Some("not eligible due to preemptionPolicy=Never.");
    }
    has_terminating_victims(incoming).then_some("not eligible due to a terminating pod on the nominated node.")
}

/// Whether victims of this pod are still terminating.
fn has_terminating_victims(incoming: &IncomingPod) -> bool {
    let Some(node) = nominated(&incoming.pod).and_then(|name| incoming.view.index.scheduling.nodes.get(name)) else {
        return false;
    };
    let ends = |(object, pod): &(&Arc<Object>, Arc<Pod>)| {
        let condition = facts::pod_condition(pod, "DisruptionTarget");
        object.meta.is_deleting()
            && priority(pod) < incoming.priority()
            && condition.is_some_and(|c| c.status == "True" && c.reason.as_deref() == Some("PreemptionByScheduler"))
    };
    pods_on(incoming, node).iter().any(ends)
}

impl Victims<'_> {
    pub fn harm(&self) -> Harm {
        let highest = self.pods.iter().map(Victim::priority).max().unwrap_or(i32::MIN);
        // Shifted so that every victim adds to the sum, even with a negative priority.
        let sum = self.pods.iter().map(|v| i64::from(v.priority()) - i64::from(i32::MIN)).sum();
        let of_highest = self.pods.iter().filter(|v| v.priority() == highest);
        let earliest = of_highest.map(|v| v.started().unwrap_or(Timestamp::MAX)).min();
        Harm {
            violations: self.violations,
            highest_priority: highest,
            sum_of_priorities: sum,
            victims: self.pods.len(),
            started: Reverse(earliest),
        }
    }
}

/// Checks whether the pod fits on a node if some pods are deleted.
pub struct DryRun<'a> {
    /// Set if the result does not depend on other pods, so that all trials can share it.
    constraints: Option<TopologyConstraints<'a>>,
}

impl<'a> DryRun<'a> {
    pub fn new(incoming: &IncomingPod<'a>) -> DryRun<'a> {
        DryRun { constraints: Some(TopologyConstraints::of(incoming)).filter(|shared| !shared.depend_on_pods()) }
    }

    /// The fewest victims on one node.
    ///
    /// # Errors
    /// Why preemption on this node cannot help.
    pub fn victims(
        &self,
        incoming: &IncomingPod<'a>,
        node: (&'a NodeInfo, &'a NodeProperties),
    ) -> Result<Victims<'a>, Vec<Reason<'a>>> {
        let mut lower: Vec<Victim> = pods_on(incoming, node.0)
            .into_iter()
            .map(|(object, pod)| Victim { object, pod })
            .filter(|victim| victim.priority() < incoming.priority())
            .collect();
        lower.sort_by_key(Victim::rank);
        let removed_pod = |victim: &Victim<'a>| RemovedPod {
            object: victim.object,
            usage: PodUsage::of(victim.object, &victim.pod).into(),
        };
        let mut trial = incoming.clone();
        trial.removed.extend(lower.iter().map(|victim| (victim.object.key.clone(), removed_pod(victim))));
        self.fits(&trial, node)?;
        let protected = protected(incoming, &lower);
        let (guarded, free): (Vec<&Victim>, Vec<&Victim>) =
            lower.iter().partition(|victim| protected.contains(victim.object.meta.uid.as_str()));
        let (mut victims, mut violations) = (Vec::new(), 0);
        for victim in guarded.iter().chain(&free) {
            let Some(removed_pod) = trial.removed.remove(&victim.object.key) else { continue };
            if self.fits(&trial, node).is_ok() {
                continue;
            }
            trial.removed.insert(victim.object.key.clone(), removed_pod);
            if !victim.object.meta.is_deleting() {
                violations += usize::from(protected.contains(victim.object.meta.uid.as_str()));
                victims.push((*victim).clone());
            }
        }
        Ok(Victims { node: Arc::clone(&node.0.name), pods: victims, violations })
    }

    fn fits(&self, trial: &IncomingPod<'a>, node: (&'a NodeInfo, &'a NodeProperties)) -> Result<(), Vec<Reason<'a>>> {
        let candidate = CandidateNode::of(trial, node);
        let found = match &self.constraints {
            Some(constraints) => filter::check(trial, &candidate, constraints),
            None => filter::check(trial, &candidate, &TopologyConstraints::of(trial)),
        };
        found.map_err(|rejection| rejection.reasons)
    }
}

/// The uids of the pods whose eviction would violate a PodDisruptionBudget.
fn protected<'v>(incoming: &IncomingPod, pods: &'v [Victim]) -> BTreeSet<&'v str> {
    let (view, mut allowed, mut protected) = (&incoming.view, BTreeMap::new(), BTreeSet::new());
    for victim in pods.iter().filter(|victim| !victim.object.meta.is_deleting()) {
        let Object { key, meta, .. } = &**victim.object;
        let budgets = view.index.selectors.of(DISRUPTION_BUDGET, &key.namespace, &meta.labels);
        for object in budgets.into_iter().filter_map(|budget| view.at(budget)) {
            let budget = object.view::<PodDisruptionBudget>();
            let status = budget.status.as_ref();
            let disrupted = status.and_then(|s| s.disrupted_pods.as_ref());
            if disrupted.is_some_and(|all| all.contains_key(&*key.name)) || !protects(&budget, victim.object) {
                continue;
            }
            let left = allowed.entry(&object.key).or_insert(status.and_then(|s| s.disruptions_allowed).unwrap_or(0));
            *left -= 1;
            if *left < 0 {
                protected.insert(victim.object.meta.uid.as_str());
            }
        }
    }
    protected
}

/// Whether a budget protects a pod. As in Kubernetes, an empty selector protects nothing here.
fn protects(budget: &PodDisruptionBudget, pod: &Object) -> bool {
    let selector = LabelSelector::from_typed(budget.spec.as_ref().and_then(|s| s.selector.as_ref()));
    let selector = selector.unwrap_or(LabelSelector::Nothing);
    !selector.requirements().is_empty() && selector.matches(&pod.meta.labels)
}

/// Deletes the victims, and removes the nomination of the node from pods of lower priority.
pub fn evict(incoming: &IncomingPod, victims: &Victims) -> Plan {
    let mut plan = Plan::none();
    let (uid, node) = (&incoming.object.meta.uid, &victims.node);
    for victim in &victims.pods {
        let mut value = victim.object.value();
        let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
        let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
            "observedGeneration": victim.object.meta.generation,
            "message": format!("{}: preempting to accommodate a higher priority pod", SCHEDULER),
            "lastTransitionTime": facts::time(incoming.view.now)});
        if facts::set_condition(&mut conditions, condition) {
            value["status"]["conditions"] = json!(conditions);
            plan.update_status(POD, value);
        }
        let message = format!("Preempted by pod {uid} on node {node}");
        plan.delete_noted(victim.object, Some(Note::normal(&victim.object.key, "Preempted", message)), None);
    }
    // Pods that wait for their volumes there were counted as if they ran.
    let others = lookup::with_field(&incoming.view, POD, "status.nominatedNodeName", node).into_iter();
    for other in others.filter(|other| assumed(&other.view()).is_none()) {
        if priority(&other.view::<Pod>()) < incoming.priority() {
            let mut value = other.value();
            nominate(&mut value, "");
            plan.update_status(POD, value);
        }
    }
    plan
}

/// Sets `status.nominatedNodeName`, or removes it if `node` is empty.
pub fn nominate(pod: &mut Value, node: &str) {
    let Some(status) = pod["status"].as_object_mut() else { return };
    match node {
        "" => status.remove("nominatedNodeName"),
        node => status.insert("nominatedNodeName".into(), json!(node)),
    };
}
