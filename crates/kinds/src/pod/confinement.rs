//! Takes from a pod all by which a copy could touch its original: the node's namespaces, ports and files, and every
//! volume that is neither a claim nor the pod's own.

use stead_json::{Value, json};

use crate::defaulting::put;

const OWN_VOLUMES: [&str; 8] =
    ["configMap", "secret", "projected", "downwardAPI", "emptyDir", "image", "persistentVolumeClaim", "ephemeral"];
/// The volumes that are the same for each copy of a pod, whatever its name and namespace.
pub const SHARED_VOLUMES: &[&str] = &["hostPath", "nfs", "iscsi", "fc", "rbd", "cephfs", "glusterfs"];
/// Those that are also the same in another cluster, which has its own machines.
pub const NETWORK_VOLUMES: &[&str] = SHARED_VOLUMES.split_at(1).1;
/// Those of the Pod Security level baseline, and the three with which databases lock memory and set limits.
const CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID \
                            SETPCAP SETUID SYS_CHROOT IPC_LOCK SYS_NICE SYS_RESOURCE";
pub const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// Changes the spec of a pod. Returns the names of the volumes that are empty now.
///
/// # Errors
/// Why the pod cannot be isolated.
pub fn confine(pod: &mut Value) -> Result<Vec<String>, String> {
    if items(pod, "resourceClaims").next().is_some() {
        return Err("pods with resourceClaims cannot be isolated".into());
    }
    for field in ["hostNetwork", "hostPID", "hostIPC"] {
        put(pod, field, None);
    }
    for field in CONTAINERS {
        items(pod, field).try_for_each(confine_container)?;
    }
    let mut emptied = Vec::new();
    for volume in items(pod, "volumes") {
        if OWN_VOLUMES.iter().all(|source| volume.get(*source).is_none_or(Value::is_null)) {
            emptied.push(empty(volume));
        }
    }
    Ok(emptied)
}

/// The name of a volume of these kinds to which the pod can write.
pub fn written_volume<'a>(pod: &'a Value, kinds: &[&str]) -> Option<&'a str> {
    pod["volumes"].as_array()?.iter().find(|volume| is_written(pod, volume, kinds))?["name"].as_str()
}

fn is_written(pod: &Value, volume: &Value, kinds: &[&str]) -> bool {
    let is_shared = kinds.iter().any(|kind| volume[*kind].is_object() && volume[*kind]["readOnly"] != true);
    let containers = CONTAINERS.iter().flat_map(|field| list(&pod[*field]));
    let mut mounts = containers.flat_map(|container| list(&container["volumeMounts"]));
    is_shared && mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
}

/// What the copy of a pod gets in place of a volume with the original's files.
#[derive(Debug, PartialEq, Eq)]
pub enum Substitute {
    OwnDirectory { volume: String, path: String },
    ReadOnly { volume: String },
}

/// Keeps a pod from writing to the original's files in volumes of these kinds. `directory` is a name that no other
/// copy has.
pub fn protect_shared_volumes(pod: &mut Value, kinds: &[&str], directory: &str) -> Vec<Substitute> {
    let original = pod.clone();
    let mut substitutes = Vec::new();
    for (index, source) in list(&original["volumes"]).iter().enumerate() {
        if !is_written(&original, source, kinds) {
            continue;
        }
        let volume = source["name"].as_str().unwrap_or_default().to_owned();
        // Only such a volume is meant to start empty, as it does on each new node.
        if source["hostPath"]["type"] == "DirectoryOrCreate" {
            let parent = source["hostPath"]["path"].as_str().unwrap_or_default().trim_end_matches('/');
            let path = format!("{parent}/{directory}");
            pod["volumes"][index]["hostPath"]["path"] = json!(path);
            substitutes.push(Substitute::OwnDirectory { volume, path });
            continue;
        }
        for field in CONTAINERS {
            let mounts = items(pod, field).flat_map(|container| items(container, "volumeMounts"));
            mounts.filter(|mount| mount["name"] == *volume).for_each(|mount| mount["readOnly"] = json!(true));
        }
        substitutes.push(Substitute::ReadOnly { volume });
    }
    substitutes
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], |items| items)
}

/// Returns the volume's name.
pub fn empty(volume: &mut Value) -> String {
    *volume = json!({"name": volume["name"], "emptyDir": {}});
    volume["name"].as_str().unwrap_or_default().to_owned()
}

fn confine_container(container: &mut Value) -> Result<(), String> {
    let name = container["name"].clone();
    let security = container["securityContext"].clone();
    if security["privileged"] == true || security["procMount"] == "Unmasked" {
        return Err(format!("container {name} is privileged, so it cannot be isolated"));
    }
    for added in security["capabilities"]["add"].as_array().into_iter().flatten().filter_map(Value::as_str) {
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

pub fn items<'a>(holder: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    holder.as_object_mut().and_then(|fields| fields.get_mut(field)?.as_array_mut()).into_iter().flatten()
}
