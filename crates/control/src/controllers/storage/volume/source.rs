//! The data source of a claim: another claim or a snapshot of its namespace, whose contents the new volume starts with
//! (V-19, V-20).
//!
//! A clone is made on the node of its source, so the pods of the claim are scheduled there. A snapshot can be restored
//! on any node, also if its own is gone.
//! Upstream: external-provisioner, getPVCSource.

use std::sync::Arc;

use stead_api::{Object, Quantity};
use stead_kinds::persistentvolume::directory::hindrance;

use super::directory;
use super::snapshot::{CONTENT_BOUND, bound_content};
use crate::facts::backup::{MANAGED_BY, home_of};
use crate::facts::matching;
use crate::facts::names::{CLAIM, SNAPSHOT};
use crate::plan::View;

/// What a new volume is copied from.
pub struct Source<'a> {
    /// The name of the directory.
    pub directory: String,
    pub node: String,
    /// The node on which the copy has to be made.
    pub pinned: Option<&'a Arc<Object>>,
    /// `REPOSITORY/ID`, if the directory is in a backup and on no node.
    pub backup: Option<String>,
    /// For people: `claim data`.
    pub name: String,
}

/// The data source of a claim. `None` if it names none.
///
/// # Errors
/// Why the claim cannot be provisioned from it now.
pub fn of_claim<'a>(view: &View<'a>, claim: &Object) -> Result<Option<Source<'a>>, String> {
    let spec = crate::facts::volume::claim_spec(claim);
    let Some(reference) = spec.data_source_ref else { return Ok(None) };
    if reference.namespace.as_deref().is_some_and(|namespace| *namespace != *claim.key.namespace) {
        return Err("data sources of other namespaces are not supported".into());
    }
    match (reference.api_group.as_deref().unwrap_or_default(), reference.kind.as_str()) {
        ("", "PersistentVolumeClaim") => {
            of_other_claim(view, claim, &reference.name, spec.volume_mode.as_deref()).map(Some)
        }
        ("snapshot.storage.k8s.io", "VolumeSnapshot") => of_snapshot(view, claim, &reference.name).map(Some),
        ("stead.local", "SetBackup" | "SetRestore") => crate::stored_backup::source_of(view, claim).map(Some),
        (group, kind) => Err(format!("data sources of kind {kind} ({group}) are not supported")),
    }
}

fn of_other_claim<'a>(view: &View<'a>, claim: &Object, name: &str, mode: Option<&str>) -> Result<Source<'a>, String> {
    let other = view
        .get(CLAIM, &claim.key.namespace, name)
        .ok_or_else(|| format!("the data source, persistentvolumeclaim \"{name}\", does not exist"))?;
    let spec = crate::facts::volume::claim_spec(other);
    let volume = directory::volume_of(view, other)
        .ok_or_else(|| format!("the data source, persistentvolumeclaim \"{name}\", is not bound"))?;
    if let Some(why) = hindrance(volume) {
        return Err(format!("the data source, persistentvolumeclaim \"{name}\", {why}"));
    }
    if !directory::is_directory(volume) {
        return Err(format!(
            "the volume of the data source, persistentvolumeclaim \"{name}\", has another provisioner"
        ));
    }
    if spec.volume_mode.as_deref().unwrap_or("Filesystem") != mode.unwrap_or("Filesystem") {
        return Err(format!("the data source, persistentvolumeclaim \"{name}\", has another volumeMode"));
    }
    let size = matching::capacity(volume);
    let requested = matching::requested(claim);
    if requested < size {
        return Err(format!(
            "the claim requests {requested}, which is less than the {size} of its data source, persistentvolumeclaim \"{name}\""
        ));
    }
    let node = directory::node_of(view, volume);
    let node =
        node.ok_or_else(|| format!("the node with the volume of persistentvolumeclaim \"{name}\" does not exist"))?;
    Ok(Source {
        directory: volume.key.name.to_string(),
        node: node.key.name.to_string(),
        pinned: Some(node),
        backup: None,
        name: format!("persistentvolumeclaim \"{name}\""),
    })
}

fn of_snapshot<'a>(view: &View<'a>, claim: &Object, name: &str) -> Result<Source<'a>, String> {
    let snapshot = view
        .get(SNAPSHOT, home_of(view.snapshot, &claim.key.namespace), name)
        .ok_or_else(|| format!("error getting snapshot {name} from api server: volumesnapshots.snapshot.storage.k8s.io \"{name}\" not found"))?;
    // The deletion of a snapshot waits for the claims that name it, unless its data is going already.
    let is_kept =
        |content: &&Arc<Object>| !content.meta.is_deleting() || crate::facts::finalizers::has(content, CONTENT_BOUND);
    let content = bound_content(view, snapshot).filter(is_kept);
    if snapshot.meta.is_deleting() && content.is_none() {
        return Err(format!("snapshot {name} is currently being deleted"));
    }
    let content = content
        .filter(|content| content.value()["status"]["readyToUse"] == true)
        .ok_or_else(|| format!("snapshot {name} is not Ready"))?;
    let value = content.value();
    if !value["spec"]["driver"].as_str().is_some_and(|driver| directory::serves(view, driver)) {
        return Err(format!("snapshot {name} is of another driver"));
    }
    let mode = value["spec"]["sourceVolumeMode"].as_str().unwrap_or("Filesystem");
    if claim.value()["spec"]["volumeMode"] != mode {
        return Err(format!("snapshot {name} has volumeMode {mode}, which a claim cannot change"));
    }
    let size = Quantity::from_bytes(value["status"]["restoreSize"].as_i64().unwrap_or(0));
    let requested = matching::requested(claim);
    if requested < size {
        return Err(format!(
            "requested volume size {requested} is less than the size {size} for the source snapshot {name}"
        ));
    }
    let node = content.meta.label(MANAGED_BY).ok_or_else(|| format!("snapshot {name} is on no node"))?.to_owned();
    let directory = value["status"]["snapshotHandle"].as_str().unwrap_or(&content.key.name).to_owned();
    Ok(Source { directory, node, pinned: None, backup: None, name: format!("volumesnapshot \"{name}\"") })
}
