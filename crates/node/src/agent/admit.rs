//! Pod admission: whether the node takes a pod that is bound to it. The scheduler checks the same, but a pod may set
//! `nodeName` itself.
//!
//! A pod is checked once, before anything of it is created, so a pod that has started is never rejected. A rejected pod
//! ends as Failed, and its controller may create another.
//! Upstream: `canAdmitPod` of the kubelet, its predicates and its list of safe sysctls.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use stead_api::{Object, Quantity};
use stead_kinds::pod::placement::{PodHostPort, host_ports, node_matches, ports_meet, tolerates};
use stead_kinds::pod::resource_list::{self, ResourceList};
use stead_store::Snapshot;

use crate::agent::NodeAgent;
use crate::event::Event;
use crate::pod::resize::requests;
use crate::pod::state::{Needs, PodState, Rejection};
use crate::policy::Policy;

const OS_LABEL: &str = "kubernetes.io/os";

/// What the admitted pods use of the node.
#[derive(Clone, Default)]
pub(crate) struct NodeUsage {
    pods: i64,
    pub amounts: ResourceList,
    /// With the number of pods for each.
    ports: BTreeMap<PodHostPort, u32>,
}

impl NodeUsage {
    fn add(&mut self, needs: &Needs) {
        self.pods += 1;
        resource_list::add(&mut self.amounts, &needs.requests);
        needs.ports.iter().for_each(|port| *self.ports.entry(port.clone()).or_default() += 1);
    }

    pub fn subtract(&mut self, needs: &Needs) {
        self.pods -= 1;
        for (name, amount) in &needs.requests {
            self.amounts.entry(name.clone()).and_modify(|sum| *sum = *sum - *amount);
        }
        self.ports.retain(|port, pods| {
            *pods -= u32::from(needs.ports.contains(port));
            *pods > 0
        });
    }
}

impl NodeAgent {
    /// Admits or rejects a pod that was not checked yet.
    pub(crate) fn admit(&mut self, uid: &str, snapshot: &Snapshot, now: Timestamp) {
        let Some(state) = self.pods.get(uid).filter(|state| !state.is_admitted && state.rejected.is_none()) else {
            return;
        };
        let (Some(object), Some(typed)) = (&state.object, state.spec()) else { return };
        let is_over = object.meta.is_deleting() || crate::pod::outcome(state, typed, now).is_some();
        let node = snapshot.find("nodes", "", &self.config.name).filter(|_| !is_over && !has_started(state, typed));
        let has_app_armor = self.config.machine.has_app_armor;
        let unprotected = node.filter(|_| !has_app_armor).and_then(|_| crate::container::app_armor::refusal(typed));
        let unprotected = unprotected.map(|why| Rejection::of("AppArmor", why));
        let pressed = node.and_then(|_| self.memory.rejection(state));
        let rejection = pressed
            .or(unprotected)
            .or_else(|| node.and_then(|node| rejection(typed, node, &self.usage, &self.config.policy)));
        let Some(state) = self.pods.get_mut(uid) else { return };
        state.is_admitted = rejection.is_none();
        if let Some(why) = rejection {
            let event = Event::warning(&why.reason, why.message.clone());
            state.rejected = Some(Box::new(why));
            self.record_pod_event(uid, &event, now);
        }
    }

    /// Updates the node's usage for a pod that may have changed, so that an admission need not add up all pods.
    pub(crate) fn count_usage(&mut self, uid: &str, now: Timestamp) {
        let Some(state) = self.pods.get_mut(uid) else { return };
        let holds = |typed: &Pod| {
            state.object.is_some()
                && (state.is_admitted || has_started(state, typed))
                && crate::pod::outcome(state, typed, now).is_none()
        };
        let needs = state
            .spec()
            .filter(|typed| holds(typed))
            .map(|typed| Needs { requests: requests(typed), ports: host_ports(typed) });
        if needs != state.counted {
            state.counted.iter().for_each(|before| self.usage.subtract(before));
            needs.iter().for_each(|after| self.usage.add(after));
            state.counted = needs;
        }
    }
}

/// Whether the pod was admitted before, possibly by an earlier run of the agent.
fn has_started(state: &PodState, typed: &Pod) -> bool {
    state.sandbox.is_some() || typed.status.as_ref().is_some_and(|status| status.start_time.is_some())
}

fn rejection(pod: &Pod, node: &Object, usage: &NodeUsage, policy: &Policy) -> Option<Rejection> {
    let spec = pod.spec.as_ref()?;
    let typed = node.view::<Node>();
    let forbidden_sysctl = || policy.unsafe_sysctls.refusal(spec).map(|why| Rejection::of("SysctlForbidden", why));
    wrong_os(spec, node).or_else(forbidden_sysctl).or_else(|| insufficient(pod, node, usage)).or_else(|| {
        let ports = host_ports(pod);
        if !node_matches(spec, node) {
            Some(Rejection::predicate("NodeAffinity", "node(s) didn't match Pod's node affinity/selector"))
        } else if !ports.is_empty() && ports_meet(&ports, &usage.ports.keys().cloned().collect()) {
            Some(Rejection::predicate("NodePorts", "node(s) didn't have free ports for the requested pod ports"))
        } else if is_untolerated(spec, &typed) {
            Some(Rejection::predicate("TaintToleration", "node(s) had untolerated taint(s)"))
        } else {
            None
        }
    })
}

/// Rejects a pod for another operating system.
fn wrong_os(spec: &PodSpec, node: &Object) -> Option<Rejection> {
    let selected = spec.node_selector.as_ref().and_then(|labels| labels.get(OS_LABEL));
    if selected.is_some_and(|os| node.meta.label(OS_LABEL) != Some(os)) {
        let message = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
        return Some(Rejection::of("PodOSSelectorNodeLabelDoesNotMatch", message));
    }
    let message = "Failed to admit pod as the OS field doesn't match node OS";
    let is_other = spec.os.as_ref().is_some_and(|os| os.name != "linux");
    is_other.then(|| Rejection::of("PodOSNotSupported", message))
}

fn insufficient(pod: &Pod, node: &Object, usage: &NodeUsage) -> Option<Rejection> {
    let has = resource_list::of_map(&node.value()["status"]["allocatable"]);
    let lacks = |name: &str, wanted: i64, used: i64, has: i64| {
        let message =
            format!("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {has}");
        (wanted > 0 && wanted + used > has).then(|| Rejection::of(format!("OutOf{name}"), message))
    };
    let pods = has.get("pods").and_then(|most| lacks("pods", 1, usage.pods, most.value()));
    pods.or_else(|| {
        requests(pod).iter().find_map(|(name, wanted)| {
            let number = |amount: Quantity| if name == "cpu" { amount.milli_value() } else { amount.value() };
            let used = usage.amounts.get(name).copied().unwrap_or(Quantity::ZERO);
            // Of the resources that the node does not report, only huge pages are checked.
            let has = has.get(name).copied().or(crate::huge_pages::page_size(name).map(|_| Quantity::ZERO))?;
            lacks(name, number(*wanted), number(used), number(has))
        })
    })
}

/// Whether the pod does not tolerate a NoExecute taint, which would evict it at once.
fn is_untolerated(spec: &PodSpec, node: &Node) -> bool {
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let tolerations = spec.tolerations.as_deref().unwrap_or_default();
    taints.filter(|taint| taint.effect == "NoExecute").any(|taint| !tolerates(tolerations, taint))
}
