//! Takes from a saved set all by which its copy could touch the original: the node's namespaces, ports and files, and
//! every volume that is not the drill's own.

use stead_json::json;
use stead_kinds::defaulting::put;
use stead_kinds::machine::FENCE;
use stead_kinds::pod::confinement::{self, items};
use stead_kinds::statefulset::options::RESERVE_ORDINALS;
use stead_kinds::stead::set_backup::BackupStatus;

use crate::facts::list;

/// Changes the status of a backup. Returns the names of the volumes that are empty now.
///
/// # Errors
/// Why the set cannot be isolated.
pub fn confine(saved: &mut BackupStatus) -> Result<Vec<String>, String> {
    let set = saved.stateful_set.clone();
    let mut pod = set["spec"]["template"]["spec"].clone();
    if !pod.is_object() {
        return Err("the backup contains no StatefulSet".into());
    }
    let mut emptied = confinement::confine(&mut pod)?;
    // Without its priority a drill displaces no other pod.
    for field in ["priorityClassName", "priority", "preemptionPolicy"] {
        put(&mut pod, field, None);
    }
    pod["terminationGracePeriodSeconds"] = json!(1);
    for volume in items(&mut pod, "volumes") {
        let claim = &volume["persistentVolumeClaim"]["claimName"];
        let is_restored = claim.as_str().is_some_and(|name| saved.volume_of(name).is_some())
            || list(&set["spec"]["volumeClaimTemplates"]).iter().any(|one| one["metadata"]["name"] == volume["name"]);
        if !is_restored && claim.is_string() || volume["ephemeral"].is_object() {
            emptied.push(confinement::empty(volume));
        }
    }
    let template = &mut saved.stateful_set["spec"]["template"];
    template["spec"] = pod;
    if template["metadata"].get("annotations").is_some() {
        put(&mut template["metadata"]["annotations"], FENCE, None);
    }
    // The other options would wait for sets that are not there, or run hooks.
    let mut options = json!({});
    put(&mut options, RESERVE_ORDINALS, set["metadata"]["annotations"].get(RESERVE_ORDINALS).cloned());
    saved.stateful_set["metadata"] = json!({"annotations": options});
    put(&mut saved.service, "externalIPs", None);
    Ok(emptied)
}
