//! Checks on which nodes a pod's volumes are available or can be provisioned, and selects the node for unbound claims.
//!
//! Rows V-05 … V-07, V-14, V-15, F-11.
//! Upstream: plugins volumebinding and volumerestrictions.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::Object;
use stead_json::json;
use stead_kinds::pod::placement::node_selector_matches;

use super::context::{CandidateNode, IncomingPod};
use super::csi;
use crate::names::{CLAIM, NODE, STORAGE_CLASS, VOLUME};
use crate::plan::Plan;
use crate::state::SELECTED_NODE;
use crate::volume::{directory, matching, source};

/// Checks whether the pod's volumes are available on this node or can be provisioned for it.
pub fn check(incoming: &IncomingPod, candidate: &CandidateNode) -> Result<(), &'static str> {
    let is_reachable = |(_, volume): &(&Arc<Object>, &Arc<Object>)| reaches(volume, candidate.object());
    if !incoming.claims.bound.iter().all(is_reachable) {
        return Err("node(s) had volume node affinity conflict");
    }
    for (claim, candidates) in &incoming.claims.waiting {
        let has_volume = candidates.iter().any(|volume| reaches(volume, candidate.object()));
        if !has_volume && !may_provision(incoming, claim, candidate) {
            return Err("node(s) didn't find available persistent volumes to bind");
        }
        // A volume that is being provisioned has taken its share already.
        if !has_volume
            && claim.meta.annotation(SELECTED_NODE).is_none()
            && !csi::has_capacity(&incoming.view, claim, candidate.object())
        {
            return Err("node(s) did not have enough free storage");
        }
    }
    if csi::exceeds_limit(incoming, candidate.object()) {
        return Err("node(s) exceed max volume count");
    }
    Ok(())
}

/// Whether a volume's node affinity matches a node.
pub fn reaches(volume: &Object, node: &Object) -> bool {
    let typed = volume.view::<PersistentVolume>();
    let affinity = typed.spec.as_ref().and_then(|s| s.node_affinity.as_ref()).and_then(|a| a.required.as_ref());
    affinity.is_none_or(|required| node_selector_matches(required, node))
}

/// The hosts that a volume's node affinity names, if each of its terms names some.
pub fn hostnames(volume: &Object) -> Option<Vec<String>> {
    let typed = volume.view::<PersistentVolume>();
    let mut all = Vec::new();
    for term in &typed.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms {
        let named = term
            .match_expressions
            .iter()
            .flatten()
            .find(|one| one.key == directory::HOSTNAME && one.operator == "In")?;
        all.extend(named.values.iter().flatten().cloned());
    }
    Some(all)
}

fn may_provision(incoming: &IncomingPod, claim: &Object, candidate: &CandidateNode) -> bool {
    let typed = claim.view::<PersistentVolumeClaim>();
    let class = stead_kinds::persistentvolumeclaim::class_name(&typed).unwrap_or_default();
    let Some(class) = incoming.view.get(STORAGE_CLASS, "", class) else { return false };
    let class = class.view::<StorageClass>();
    if class.provisioner == "kubernetes.io/no-provisioner" {
        return false;
    }
    let term_allows = |term: &k8s_openapi::api::core::v1::TopologySelectorTerm| {
        let labels = term.match_label_expressions.iter().flatten();
        labels.into_iter().all(|e| candidate.label(&e.key).is_some_and(|v| e.values.iter().any(|allowed| allowed == v)))
    };
    // A copy of another volume is made on its node. Whatever is wrong with the source is reported when the volume is provisioned.
    if directory::serves(&incoming.view, &class.provisioner)
        && let Ok(Some(source)) = source::of_claim(&incoming.view, claim)
        && source.pinned.is_some_and(|node| node.key != candidate.object().key)
    {
        return false;
    }
    let topologies = class.allowed_topologies.as_deref().unwrap_or_default();
    topologies.is_empty() || topologies.iter().any(term_allows)
}

/// Prepares the binding of unbound claims on a node: reserves an available volume for each claim, or annotates the claim with the selected
/// node so that a volume is provisioned there. Claims that are prepared already are left alone.
pub fn promise(incoming: &IncomingPod, candidate: &CandidateNode, plan: &mut Plan) {
    let node = &*candidate.info.name;
    debug_assert!(incoming.view.get(NODE, "", node).is_some(), "candidates are nodes");
    let mut taken = Vec::new();
    for (claim, candidates) in &incoming.claims.waiting {
        let is_usable = |volume: &&&Arc<Object>| !taken.contains(&&volume.key) && reaches(volume, candidate.object());
        if let Some(volume) = candidates.iter().find(is_usable) {
            taken.push(&volume.key);
            if !matching::is_reserved_for(volume, claim) {
                plan.update(VOLUME, matching::reserved(volume, claim));
            }
        } else if claim.meta.annotation(SELECTED_NODE) != Some(node) {
            let mut value = claim.value();
            value["metadata"]["annotations"][SELECTED_NODE] = json!(node);
            plan.update(CLAIM, value);
        }
    }
}
