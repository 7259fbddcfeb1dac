//! Takes from a saved set all by which its copy could touch the original: the node's namespaces, ports and files, and
//! every volume that is not the drill's own.

use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::FENCE;
use stead_kinds::statefulset::options::RESERVE_ORDINALS;
use stead_kinds::stead::set_backup::BackupStatus;

use crate::facts::list;

const OWN_VOLUMES: [&str; 6] = ["configMap", "secret", "projected", "downwardAPI", "emptyDir", "image"];
/// Those of the Pod Security level baseline, and the three with which databases lock memory and set limits.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID \
                            SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE SYS_RESOURCE";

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
    if !list(&pod["resourceClaims"]).is_empty() {
        return Err("pods with resourceClaims cannot be isolated".into());
    }
    // Without its priority a drill displaces no other pod.
    for field in ["hostNetwork", "hostPID", "hostIPC", "priorityClassName", "priority", "preemptionPolicy"] {
        put(&mut pod, field, None);
    }
    pod["terminationGracePeriodSeconds"] = json!(1);
    for field in ["initContainers", "containers"] {
        items(&mut pod, field).try_for_each(confine_container)?;
    }
    let mut emptied = Vec::new();
    for volume in items(&mut pod, "volumes") {
        let claim = &volume["persistentVolumeClaim"]["claimName"];
        let is_restored = claim.as_str().is_some_and(|name| saved.volume_of(name).is_some())
            || list(&set["spec"]["volumeClaimTemplates"]).iter().any(|one| one["metadata"]["name"] == volume["name"]);
        if !is_restored && OWN_VOLUMES.iter().all(|source| volume.get(*source).is_none()) {
            emptied.push(volume["name"].as_str().unwrap_or_default().to_owned());
            *volume = json!({"name": volume["name"], "emptyDir": {}});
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

fn confine_container(container: &mut Value) -> Result<(), String> {
    let name = container["name"].clone();
    let security = container.get("securityContext").cloned().unwrap_or(Value::Null);
    if security["privileged"] == true {
        return Err(format!("container {name} is privileged, so it cannot be isolated"));
    }
    for added in list(&security["capabilities"]["add"]).iter().filter_map(Value::as_str) {
        if !CAPABILITIES.split(' ').any(|known| known.eq_ignore_ascii_case(added.trim_start_matches("CAP_"))) {
            return Err(format!("container {name} has the capability {added}, so it cannot be isolated"));
        }
    }
    for port in items(container, "ports") {
        put(port, "hostPort", None);
        put(port, "hostIP", None);
    }
    Ok(())
}

fn items<'a>(holder: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    holder.as_object_mut().and_then(|fields| fields.get_mut(field)?.as_array_mut()).into_iter().flatten()
}
