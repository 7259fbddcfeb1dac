//! The snapshots of a backup, which it owns: one VolumeGroupSnapshot for directories, or a VolumeSnapshot of each claim of a CSI driver.

use jiff::Timestamp;
use stead_api::Object;
use stead_json::{Value, json};

use crate::facts;
use crate::names::{CLAIM, GROUP_SNAPSHOT, SNAPSHOT};
use crate::plan::{Plan, View};
use crate::volume::directory;

/// On claims: the uid of their last backup, by which its group selects them.
const LABEL: &str = "stead.local/backup";
/// A snapshot that nobody takes must not leave the pods between their hooks for ever.
const SECONDS_MAX: i64 = 6 * 3600;

/// Creates the snapshots, and notes those that are ready in the status. Returns whether all are.
pub fn take(view: &View, backup: &Object, status: &mut Value, plan: &mut Plan) -> Result<bool, String> {
    let (namespace, uid) = (&*backup.key.namespace, &*backup.meta.uid);
    let started = status["startTime"].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    match facts::after(started.unwrap_or(view.now), SECONDS_MAX) {
        at if at > view.now => plan.wake(at),
        _ => return Err("the snapshots were not ready after six hours".into()),
    }
    let find = |one: &Value| {
        view.get(CLAIM, namespace, one["claim"].as_str().unwrap_or_default())
            .ok_or_else(|| format!("claim {} is gone", one["claim"]))
    };
    let claims = facts::list(&status["volumes"]).iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let metadata = |name: &str| json!({"name": name, "namespace": namespace, "ownerReferences": [facts::controller_reference(super::API_VERSION, "SetBackup", backup)]});
    let mut owner = uid;
    if claims
        .iter()
        .all(|claim| directory::volume_of(view, claim).is_some_and(|volume| directory::is_directory(volume)))
    {
        let name = format!("backup-{uid}");
        let Some(group) = view.get(GROUP_SNAPSHOT, namespace, &name) else {
            for claim in claims.iter().filter(|claim| claim.meta.label(LABEL) != Some(uid)) {
                let mut value = claim.value();
                value["metadata"]["labels"][LABEL] = json!(uid);
                plan.update(CLAIM, value);
            }
            plan.create(
                GROUP_SNAPSHOT,
                json!({"apiVersion": "groupsnapshot.storage.k8s.io/v1", "kind": "VolumeGroupSnapshot",
                "metadata": metadata(&name), "spec": {"source": {"selector": {"matchLabels": {LABEL: uid}}}}}),
            );
            return Ok(false);
        };
        // It would be tried again and again, and pause the pods each time.
        if !is_ready(group).inspect_err(|_| plan.delete(group))? {
            return Ok(false);
        }
        owner = &group.meta.uid;
    } else {
        for (index, claim) in claims.iter().enumerate() {
            let name = format!("backup-{uid}-{index}");
            if view.get(SNAPSHOT, namespace, &name).is_none() {
                plan.create(
                    SNAPSHOT,
                    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
                    "metadata": metadata(&name), "spec": {"source": {"persistentVolumeClaimName": &*claim.key.name}}}),
                );
            }
        }
    }
    for snapshot in facts::controlled(view, SNAPSHOT, owner) {
        let claim = &snapshot.value()["spec"]["source"]["persistentVolumeClaimName"];
        if is_ready(snapshot)?
            && let Some(volume) =
                status["volumes"].as_array_mut().into_iter().flatten().find(|one| one["claim"] == *claim)
        {
            volume["snapshot"] = json!(&*snapshot.key.name);
        }
    }
    Ok(facts::list(&status["volumes"]).iter().all(|one| one["snapshot"].is_string()))
}

fn is_ready(snapshot: &Object) -> Result<bool, String> {
    let status = &snapshot.value()["status"];
    status["error"]["message"].as_str().map_or(Ok(status["readyToUse"] == true), |why| Err(why.into()))
}
