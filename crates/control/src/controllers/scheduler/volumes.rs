//! Checks on which nodes a pod's volumes are available or can be provisioned, and selects the node for unbound claims.
//!
//! Rows V-05 … V-07, V-14, V-15, F-11.
//! Upstream: plugins volumebinding and volumerestrictions.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::disks;
use stead_kinds::pod::placement::node_selector_matches;

use super::context::{CandidateNode, IncomingPod};
use super::csi;
use super::waiting_claim::{NO_ROOM, WaitingClaim};
use crate::controllers::storage::volume::disk_room::{self, Demand};
use crate::controllers::storage::volume::search::reserved;
use crate::controllers::storage::volume::{self, provision};
use crate::facts::matching;
use crate::facts::names::{CLAIM, NODE, VOLUME};
use crate::facts::state::{SELECTED_NODE, nominated};
use crate::facts::volume::has_data_source;
use crate::index::pod_class::TOO_MANY_VOLUMES;
use crate::plan::{Delegation, Plan};

/// The volumes of a pod with more claims would take longer than a slice.
const CLAIMS_AT_ONCE_MAX: usize = 4;

/// Checks whether the pod's volumes are available on this node or can be provisioned for it.
pub fn check(incoming: &IncomingPod, candidate: &CandidateNode) -> Result<(), &'static str> {
    let is_reachable = |(_, volume): &(&Arc<Object>, &Arc<Object>)| reaches(volume, candidate.object());
    if !incoming.claims.bound.iter().all(is_reachable) {
        return Err("node(s) had volume node affinity conflict");
    }
    let mut demand = Demand::default();
    for (waiting, _) in assignments(incoming, candidate).filter(|(_, volume)| volume.is_none()) {
        waiting.check_provisioning(&incoming.view, candidate)?;
        // The provisioner checks a claim that has its node, whose volume may count already.
        if waiting.disk.is_some() && waiting.claim.meta.annotation(SELECTED_NODE).is_none() {
            demand.add(waiting.disk.as_deref(), disk_room::bytes_of(waiting.claim));
        }
    }
    demand.add_selected(&incoming.view, candidate.object());
    if let Err(shortage) = demand.check(&incoming.view, candidate.object()) {
        return Err(if shortage.left.is_some() {
            NO_ROOM
        } else {
            "node(s) did not have the disk of the storage class"
        });
    }
    if csi::exceeds_limit(incoming, candidate) {
        return Err(TOO_MANY_VOLUMES);
    }
    Ok(())
}

/// Whether a volume's node affinity matches a node.
pub fn reaches(volume: &Object, node: &Object) -> bool {
    let typed = volume.view::<PersistentVolume>();
    let affinity = typed.spec.as_ref().and_then(|s| s.node_affinity.as_ref()).and_then(|a| a.required.as_ref());
    affinity.is_none_or(|required| node_selector_matches(required, node))
}

/// The existing volume that each waiting claim would get on a node. No two claims get the same one.
fn assignments<'i, 'a>(
    incoming: &'i IncomingPod<'a>,
    candidate: &CandidateNode,
) -> impl Iterator<Item = (&'i WaitingClaim<'a>, Option<&'a Arc<Object>>)> {
    let mut taken = Vec::new();
    incoming.claims.waiting.iter().map(move |waiting| {
        let volume = waiting.volume_on(&incoming.view, candidate, &taken);
        taken.extend(volume.map(|volume| &volume.key));
        (waiting, volume)
    })
}

/// Whether the volume controller can provision the pod's volumes before any other pod is scheduled: this is the first
/// attempt, they are empty directories, and no webhook or policy can delay a write. If it fails after all, the next
/// plan nominates the node.
pub fn can_bind_at_once(incoming: &IncomingPod, candidate: &CandidateNode) -> bool {
    let (view, claims) = (&incoming.view, &incoming.claims);
    claims.selected_node.is_none()
        && view.selected_node.is_none()
        && claims.waiting.len() <= CLAIMS_AT_ONCE_MAX
        && nominated(&incoming.pod).is_none()
        && !stead_apiserver::admission::has_webhooks_or_policies(view.snapshot)
        && assignments(incoming, candidate)
            .all(|(waiting, volume)| volume.is_none() && waiting.is_directory && !has_data_source(waiting.claim))
}

/// The waiting claims and their future volumes, for the volume controller.
pub fn delegation(incoming: &IncomingPod, candidate: &CandidateNode) -> Delegation {
    let keys = incoming.claims.waiting.iter().flat_map(|waiting| {
        let volume = disks::name_on(provision::volume_name(waiting.claim), waiting.disk.as_deref());
        [waiting.claim.key.clone(), Key::new(VOLUME, "", &volume)]
    });
    Delegation { controller: volume::CONTROLLER.name, keys: keys.collect(), node: Arc::clone(&candidate.info.name) }
}

/// Prepares the binding of unbound claims on a node: reserves an available volume for each claim, or annotates the
/// claim with the selected node so that a volume is provisioned there. Claims that are prepared already are left alone.
pub fn promise(incoming: &IncomingPod, candidate: &CandidateNode, plan: &mut Plan) {
    let node = &*candidate.info.name;
    debug_assert!(incoming.view.get(NODE, "", node).is_some(), "candidates are nodes");
    for (WaitingClaim { claim, .. }, volume) in assignments(incoming, candidate) {
        if let Some(volume) = volume {
            if !matching::is_reserved_for(volume, claim) {
                plan.update(VOLUME, reserved(volume, claim));
            }
        } else if claim.meta.annotation(SELECTED_NODE) != Some(node) {
            let mut value = claim.value();
            value["metadata"]["annotations"][SELECTED_NODE] = json!(node);
            plan.update(CLAIM, value);
        }
    }
}
