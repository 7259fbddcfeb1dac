//! The pods of volumes that can change their node, and the nodes that would take them.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use stead_api::Object;
pub use stead_apiserver::drain::{Bound, is_cordoned};
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_kinds::persistentvolume::directory::bound_to;

use super::claim::is_shut_down;
use super::directory;
use crate::controllers::scheduler::trial::Trial;
use crate::facts::names::{CLAIM, NODE};
use crate::facts::state::is_node_ready;
use crate::facts::{self};
use crate::plan::View;
use crate::plan::lookup::claim_of_volume;

pub fn volumes_of<'a>(view: &View<'a>, pod: &Object) -> Vec<Bound<'a>> {
    let mut all = bound_to(&pod.value(), |key| view.at(key));
    all.sort_by_key(|(claim, _)| &claim.key);
    all.dedup_by_key(|(claim, _)| &claim.key);
    all
}

pub fn all_pods_of<'a>(view: &View<'a>, volume: &Object) -> Vec<&'a Arc<Object>> {
    let keys =
        claim_of_volume(view, volume).into_iter().flat_map(|claim| view.index.scheduling.storage.users_of(&claim.key));
    keys.filter_map(|key| view.at(key)).collect()
}

/// Those that run, or will.
pub fn pods_of<'a>(view: &View<'a>, volume: &Object) -> Vec<&'a Arc<Object>> {
    all_pods_of(view, volume).into_iter().filter(|pod| !is_shut_down(pod) && !facts::is_finished(&pod.view())).collect()
}

pub fn node_name(pod: &Object) -> Option<&str> {
    pod.field("spec.nodeName").filter(|name| !name.is_empty())
}

pub fn is_unschedulable(pod: &Object) -> bool {
    let has_failed = || {
        facts::pod_condition(&pod.view(), "PodScheduled")
            .is_some_and(|one| one.reason.as_deref() == Some("Unschedulable"))
    };
    node_name(pod).is_none() && !pod.meta.is_deleting() && has_failed()
}

pub fn ready_node<'a>(view: &View<'a>, name: &str) -> Option<&'a Arc<Object>> {
    view.get(NODE, "", name).filter(|node| is_node_ready(&node.view()))
}

/// Since when a node is not ready. `None` if it is, or has never said so.
pub fn unready_since(node: &Object) -> Option<Timestamp> {
    let node = node.view::<Node>();
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    let unready = conditions.iter().find(|one| one.type_ == "Ready" && one.status != "True")?;
    Some(unready.last_transition_time.as_ref()?.0)
}

/// Asks the scheduler about a pod as if its directories came along.
pub fn trial<'a>(view: &View<'a>, pod: &'a Arc<Object>) -> Option<Trial<'a>> {
    Trial::of(view, pod, |name| {
        let volume = view.get(CLAIM, &pod.key.namespace, name).and_then(|claim| directory::volume_of(view, claim));
        volume.is_some_and(|volume| directory::is_directory(volume) && volume.meta.annotation(SHARED_FROM).is_none())
    })
}

pub fn fits<'a>(view: &View<'a>, pod: &'a Arc<Object>, node: &str) -> bool {
    trial(view, pod).is_some_and(|trial| trial.fits(node))
}
