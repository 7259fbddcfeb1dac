//! Whether a pod's own rules keep it off all other nodes, so that a drain would wait in vain for its volumes to leave.
//!
//! The rules are its node selector, affinities, spread constraints, tolerations, host ports and fixed volumes. What
//! passes by itself does not count: a node that is full, cordoned or down. The scheduler asks where a pod fits now, and
//! needs the controllers' index for it; evictions and `stead status` have only a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod, PodAffinityTerm, PodSpec, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as TypedSelector;
use stead_api::{Key, LabelSelector, Object};
use stead_json::json;
use stead_kinds::machine::FENCED;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::moves::{self, FINALIZER};
use stead_kinds::persistentvolume::replicas::is_replicated;
use stead_kinds::pod::placement::{host_ports, node_matches, node_selector_matches, ports_meet, tolerates};
use stead_kinds::statefulset::options::{Options, replica_ranges};
use stead_store::Snapshot;

use super::has_finished;

/// Whether the successor of a pod can run only on `home`, although there are other nodes.
pub fn is_confined(snapshot: &Snapshot, pod: &Object, home: &Object) -> bool {
    // Such a pod was evicted without a warning, so the end of its drain has to mean that the volumes have left.
    let is_held = pod.meta.finalizers.iter().any(|name| name == FINALIZER);
    !is_held && moves::is_replaced(pod) && has_no_other_node(snapshot, pod, home)
}

/// The same for the pod of a claim, which may be stopping, pending, or not yet created by its StatefulSet.
pub fn is_claim_confined(snapshot: &Snapshot, claim: &Key, home: &Object) -> bool {
    if let Some((set, key)) = replica_of(snapshot, claim) {
        if let Some(pod) = snapshot.get(&key) {
            return is_confined(snapshot, pod, home);
        }
        let mut template = set.value()["spec"]["template"].clone();
        template["metadata"]["name"] = json!(&*key.name);
        let pod = Object::of_value(key, &template, &stead_kinds::pod::POD.stored_fields());
        return pod.is_ok_and(|pod| has_no_other_node(snapshot, &pod, home));
    }
    snapshot.list("pods", &claim.namespace).any(|pod| {
        node_name(pod).is_none_or(|node| *node == *home.key.name)
            && (!has_finished(pod) || pod.meta.is_deleting())
            && uses(&pod.view(), &claim.name)
            && is_confined(snapshot, pod, home)
    })
}

fn uses(pod: &Pod, claim: &str) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == claim))
}

/// The set that wants a pod for the claim `TEMPLATE-SET-ORDINAL`, and the key of that pod.
fn replica_of<'a>(snapshot: &'a Snapshot, claim: &Key) -> Option<(&'a Arc<Object>, Key)> {
    let (prefix, ordinal) = claim.name.rsplit_once('-')?;
    let ordinal: i64 = ordinal.parse().ok()?;
    prefix.match_indices('-').find_map(|(dash, _)| {
        let set = snapshot.find("statefulsets.apps", &claim.namespace, &prefix[dash + 1..])?;
        let typed = set.view::<StatefulSet>();
        let spec = typed.spec.as_ref()?;
        spec.volume_claim_templates
            .as_ref()?
            .iter()
            .find(|one| one.metadata.name.as_deref() == Some(&prefix[..dash]))?;
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
        let wanted = replica_ranges(start.into(), spec.replicas?.into(), &Options::of(&typed).reserved);
        let pod = Key::new("pods", &claim.namespace, &claim.name[dash + 1..]);
        wanted.iter().any(|range| range.contains(&ordinal)).then_some((set, pod))
    })
}

fn has_no_other_node(snapshot: &Snapshot, pod: &Object, home: &Object) -> bool {
    let others = snapshot.list("nodes", "").filter(|node| node.key != home.key && moves::transfers(node));
    let mut nodes: Vec<&Object> = others.map(|node| &**node).collect();
    if nodes.is_empty() {
        return false;
    }
    let typed = pod.view::<Pod>();
    let Some(spec) = &typed.spec else { return false };
    nodes.retain(|node| node_matches(spec, node) && tolerates_lasting_taints(spec, node));
    for (_, volume) in bound_to(&pod.value(), |key| snapshot.get(key)) {
        if !moves::is_movable(volume) && !is_replicated(volume) {
            nodes.retain(|node| reaches(node, volume));
        }
    }
    let rules = Rules { snapshot, pod, spec, home };
    rules.apply_anti_affinity(&mut nodes);
    rules.apply_affinity(&mut nodes);
    for constraint in spec.topology_spread_constraints.iter().flatten() {
        if constraint.when_unsatisfiable == "DoNotSchedule" {
            rules.apply_spread(constraint, &mut nodes);
        }
    }
    let ports = host_ports(&typed);
    nodes.iter().all(|node| {
        !ports.is_empty() && super::pods_on(snapshot, node).any(|other| ports_meet(&ports, &host_ports(&other.view())))
    })
}

fn node_name(pod: &Object) -> Option<&str> {
    pod.field("spec.nodeName").filter(|name| !name.is_empty())
}

fn tolerates_lasting_taints(spec: &PodSpec, node: &Object) -> bool {
    let node = node.view::<Node>();
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).all(|taint| {
        let passes = taint.key.starts_with("node.kubernetes.io/") || taint.key == FENCED;
        passes
            || taint.effect == "PreferNoSchedule"
            || tolerates(spec.tolerations.as_deref().unwrap_or_default(), taint)
    })
}

fn reaches(node: &Object, volume: &Object) -> bool {
    let volume = volume.view::<PersistentVolume>();
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    required.is_none_or(|selector| node_selector_matches(selector, node))
}

fn affinity_terms(spec: &PodSpec) -> &[PodAffinityTerm] {
    let affinity = spec.affinity.as_ref().and_then(|all| all.pod_affinity.as_ref());
    affinity.and_then(|own| own.required_during_scheduling_ignored_during_execution.as_deref()).unwrap_or_default()
}

fn selector(typed: Option<&TypedSelector>) -> LabelSelector {
    typed.and_then(|typed| LabelSelector::from_typed(Some(typed)).ok()).unwrap_or(LabelSelector::Nothing)
}

/// The rules of a pod that are about other pods. Each takes the nodes that it forbids from a list.
struct Rules<'a> {
    snapshot: &'a Snapshot,
    pod: &'a Object,
    spec: &'a PodSpec,
    home: &'a Object,
}

struct Neighbour<'a> {
    pod: &'a Object,
    node: &'a Object,
}

impl<'a> Rules<'a> {
    fn apply_anti_affinity(&self, nodes: &mut Vec<&Object>) {
        let Some(rule) = self.spec.affinity.as_ref().and_then(|all| all.pod_anti_affinity.as_ref()) else { return };
        for term in rule.required_during_scheduling_ignored_during_execution.iter().flatten() {
            let taken = domains(&self.neighbours(term), &term.topology_key);
            nodes.retain(|node| node.meta.label(&term.topology_key).is_none_or(|domain| !taken.contains(domain)));
        }
    }

    fn apply_affinity(&self, nodes: &mut Vec<&Object>) {
        for term in affinity_terms(self.spec) {
            let partners = self.neighbours(term);
            let is_first = partners.is_empty() && selector(term.label_selector.as_ref()).matches(&self.pod.meta.labels);
            let is_free = is_first || partners.iter().any(|partner| self.goes_ahead(partner));
            let wanted = domains(&partners, &term.topology_key);
            nodes.retain(|node| {
                node.meta.label(&term.topology_key).is_some_and(|domain| is_free || wanted.contains(domain))
            });
        }
    }

    /// Whether the same drain takes a partner to another node, to which the pod can then follow.
    fn goes_ahead(&self, partner: &Neighbour) -> bool {
        partner.node.key == self.home.key
            && moves::is_replaced(partner.pod)
            && partner.pod.view::<Pod>().spec.as_ref().is_some_and(|spec| affinity_terms(spec).is_empty())
            && !is_confined(self.snapshot, partner.pod, self.home)
    }

    fn apply_spread(&self, constraint: &TopologySpreadConstraint, nodes: &mut Vec<&Object>) {
        let key = &constraint.topology_key;
        let ignores_affinity = constraint.node_affinity_policy.as_deref() == Some("Ignore");
        let ignores_taints = constraint.node_taints_policy.as_deref() != Some("Honor");
        let domain_of = |node: &'a Object| {
            // The cordon taints the pod's own node.
            let is_tolerated = ignores_taints || node.key != self.home.key && tolerates_lasting_taints(self.spec, node);
            node.meta.label(key).filter(|_| is_tolerated && (ignores_affinity || node_matches(self.spec, node)))
        };
        let mut counts: BTreeMap<&str, i32> =
            self.snapshot.list("nodes", "").filter_map(|node| Some((domain_of(node)?, 0))).collect();
        let term = PodAffinityTerm {
            label_selector: constraint.label_selector.clone(),
            match_label_keys: constraint.match_label_keys.clone(),
            ..PodAffinityTerm::default()
        };
        for neighbour in self.neighbours(&term) {
            if let Some(domain) = domain_of(neighbour.node).filter(|_| !neighbour.pod.meta.is_deleting()) {
                *counts.entry(domain).or_default() += 1;
            }
        }
        let has_enough_domains = counts.len() as i64 >= i64::from(constraint.min_domains.unwrap_or(1));
        let least = counts.values().copied().min().filter(|_| has_enough_domains).unwrap_or(0);
        let itself = i32::from(selector(term.label_selector.as_ref()).matches(&self.pod.meta.labels));
        nodes.retain(|node| {
            let count = node.meta.label(key).and_then(|domain| counts.get(domain));
            count.is_some_and(|count| count + itself - least <= constraint.max_skew)
        });
    }

    /// The other pods that a term selects.
    fn neighbours(&self, term: &PodAffinityTerm) -> Vec<Neighbour<'a>> {
        let labels = selector(term.label_selector.as_ref());
        let mut found = Vec::new();
        for namespace in self.namespaces(term) {
            for pod in self.snapshot.list("pods", &namespace) {
                let is_same = |key: &String| self.pod.meta.label(key).map(|own| pod.meta.label(key) == Some(own));
                if labels.matches(&pod.meta.labels)
                    && pod.key != self.pod.key
                    && !has_finished(pod)
                    && term.match_label_keys.iter().flatten().all(|key| is_same(key) != Some(false))
                    && term.mismatch_label_keys.iter().flatten().all(|key| is_same(key) != Some(true))
                    && let Some(node) = self.place_of(pod)
                {
                    found.push(Neighbour { pod, node });
                }
            }
        }
        found
    }

    fn namespaces(&self, term: &PodAffinityTerm) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if term.namespace_selector.is_some() {
            let labels = selector(term.namespace_selector.as_ref());
            let selected = self.snapshot.list("namespaces", "").filter(|one| labels.matches(&one.meta.labels));
            names.extend(selected.map(|one| one.key.name.to_string()));
        } else if names.is_empty() {
            names.insert(self.pod.key.namespace.to_string());
        }
        names
    }

    /// A pod that waits for another drained node counts there, because it will take its place again.
    fn place_of(&self, pod: &Object) -> Option<&'a Arc<Object>> {
        if let Some(name) = node_name(pod) {
            return self.snapshot.find("nodes", "", name);
        }
        let bound = bound_to(&pod.value(), |key| self.snapshot.get(key));
        let (_, volume) = bound.iter().find(|(_, volume)| moves::is_movable(volume))?;
        self.snapshot.list("nodes", "").find(|node| node.key != self.home.key && reaches(node, volume))
    }
}

fn domains<'a>(neighbours: &[Neighbour<'a>], key: &str) -> BTreeSet<&'a str> {
    neighbours.iter().filter_map(|neighbour| neighbour.node.meta.label(key)).collect()
}
