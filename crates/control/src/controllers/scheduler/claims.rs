//! The PersistentVolumeClaims of the pod to schedule.
//!
//! Rows V-05, V-06. Upstream: plugin volumebinding.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use stead_api::{Key, Object};
use stead_kinds::persistentvolume::directory::hindrance_to_pods;

use super::waiting_claim::WaitingClaim;
use crate::facts::matching;
use crate::facts::names::{CLAIM, VOLUME};
use crate::facts::state::{SELECTED_NODE, claim_names, holder};
use crate::plan::View;
use crate::plan::lookup::binds_for_first_consumer;

pub const UNBOUND: &str = "pod has unbound immediate PersistentVolumeClaims";

/// The claims of a pod, all of which exist.
#[derive(Clone)]
pub struct Claims<'a> {
    /// Bound claims with their volumes.
    pub bound: Vec<(&'a Arc<Object>, &'a Arc<Object>)>,
    /// Unbound claims with WaitForFirstConsumer.
    pub waiting: Vec<WaitingClaim<'a>>,
    /// The node that was selected for a waiting claim.
    pub selected_node: Option<String>,
    /// The scheduled pods that use ReadWriteOncePod claims of this pod (V-15).
    pub rivals: Vec<Key>,
}

/// Whether a claim is bound but its status does not say so yet. A node that got the pod now would warn that it cannot
/// mount the volume.
pub fn awaits_status(claim: &Object) -> bool {
    let typed = claim.view::<PersistentVolumeClaim>();
    matching::is_bound(claim) && typed.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Pending")
}

/// Finds the pod's claims.
///
/// # Errors
/// Why the pod is unschedulable on every node.
pub fn claims<'a>(view: &View<'a>, object: &Object, pod: &Pod) -> Result<Claims<'a>, String> {
    named(view, object, claim_names(&object.key.name, pod))
}

/// The same for some of its claims.
pub fn named<'a>(view: &View<'a>, object: &Object, names: Vec<String>) -> Result<Claims<'a>, String> {
    let mut claims = Claims { bound: Vec::new(), waiting: Vec::new(), selected_node: None, rivals: Vec::new() };
    for name in names {
        let claim = view
            .get(CLAIM, &object.key.namespace, &name)
            .ok_or_else(|| format!("persistentvolumeclaim \"{name}\" not found"))?;
        if claim.meta.is_deleting() {
            return Err(format!("persistentvolumeclaim \"{name}\" is being deleted"));
        }
        let typed = claim.view::<PersistentVolumeClaim>();
        let modes = typed.spec.as_ref().and_then(|s| s.access_modes.as_deref()).unwrap_or_default();
        if modes.iter().any(|mode| mode == "ReadWriteOncePod") {
            claims.rivals.extend(rivals(view, &claim.key, object));
        }
        let volume = typed.spec.as_ref().and_then(|s| s.volume_name.as_deref()).unwrap_or_default();
        if matching::is_bound(claim) {
            let volume = view.get(VOLUME, "", volume).ok_or_else(|| {
                format!("persistentvolumeclaim \"{name}\" bound to non-existent persistentvolume \"{volume}\"")
            })?;
            if let Some(why) = hindrance_to_pods(volume) {
                return Err(format!("persistentvolumeclaim \"{name}\" {why}"));
            }
            claims.bound.push((claim, volume));
        } else if waits_for_consumer(view, &typed) && volume.is_empty() {
            claims.selected_node = claims.selected_node.or(claim.meta.annotation(SELECTED_NODE).map(str::to_owned));
            claims.waiting.push(WaitingClaim::of(view, claim));
        } else {
            return Err(UNBOUND.into());
        }
    }
    Ok(claims)
}

fn rivals(view: &View, claim: &Key, pod: &Object) -> impl Iterator<Item = Key> {
    let users = view.index.scheduling.storage.users_of(claim).filter(|key| **key != pod.key);
    let is_scheduled = |key: &&Key| {
        view.snapshot
            .get(key)
            .is_some_and(|other| other.field("spec.nodeName") != Some("") && holder(&other.view()).is_some())
    };
    users.filter(is_scheduled).cloned().collect::<Vec<_>>().into_iter()
}

pub fn waits_for_consumer(view: &View, claim: &PersistentVolumeClaim) -> bool {
    let class = stead_kinds::persistentvolumeclaim::class_name(claim).unwrap_or_default();
    binds_for_first_consumer(view, class)
}
