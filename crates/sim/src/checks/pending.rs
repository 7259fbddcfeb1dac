//! Says without the scheduler's code whether a pod of `monkey/choosy.rs` may stay Pending. Other pods always fit.

use stead_api::Object;
use stead_control::names::{CLAIM, NODE, VOLUME};
use stead_store::Snapshot;

/// The beginning of the name that such a pod shares with its claim and its volume.
pub const CHOOSY: &str = "choosy-";
pub const RACK: &str = "rack";

pub fn fits_nowhere(snapshot: &Snapshot, pod: &Object) -> bool {
    let name = &pod.key.name;
    if !name.starts_with(CHOOSY) || pod.field("spec.nodeName").is_some_and(|node| !node.is_empty()) {
        return false;
    }
    let claim = snapshot.find(CLAIM, &pod.key.namespace, name).filter(|claim| !claim.meta.is_deleting());
    let Some((claim, volume)) = claim.zip(snapshot.find(VOLUME, "", name)) else { return true };
    let spec = &volume.value()["spec"];
    let is_taken = spec["claimRef"]["uid"].as_str().is_some_and(|uid| uid != claim.meta.uid);
    let excluded =
        spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0].as_str();
    let pod = pod.value();
    let selected = pod["spec"]["nodeSelector"][RACK].as_str();
    let mut racks = snapshot.list(NODE, "").map(|node| node.meta.label(RACK));
    is_taken || !racks.any(|rack| rack != excluded && (selected.is_none() || rack == selected))
}
