//! The differences from the kubelet that are meant. `docs/compatibility.md` gives their reasons.

use super::facts::Facts;

/// The kubelet at times counts a restart and lacks the state before it, as kubernetes/kubernetes#101044 reports.
pub fn is_forgotten(fact: &str, kubernetes: &Facts) -> bool {
    let Some((container, _)) = fact.split_once(".lastState") else { return false };
    let value = |field: &str| kubernetes.get(&format!("{container}.{field}")).map(String::as_str);
    value("lastState") == Some("{}") && value("restartCount") != Some("0")
}

/// A side that lacks a fact has the value `absent`.
pub fn is_meant(fact: &str, stead: &str, kubernetes: &str) -> bool {
    let (role, fact) = fact.split_once(' ').unwrap();
    match role {
        "pod" => is_meant_in_pod_status(fact, stead, kubernetes),
        "node" | "summary" => is_meant_on_node(fact, stead, kubernetes),
        "exec" | "probe" | "hook" if fact == "parent" => stead == "inside",
        _ => is_meant_in_container(fact, stead, kubernetes) || is_of_this_peer(fact, stead),
    }
}

fn is_meant_in_container(fact: &str, stead: &str, kubernetes: &str) -> bool {
    let (kind, path) = fact.split_once(' ').unwrap_or((fact, ""));
    let name = path.rsplit('/').next().unwrap();
    match (kind, path) {
        // Stack, core dumps, processes, files and locked memory: the peer inherits them from the test.
        ("limit", "3" | "4" | "6" | "7" | "8") => stead != "absent",
        ("env", "HOSTNAME") => stead == "node-0",
        ("mount", "/image-volume") => stead == "absent" || stead.starts_with("overlay rw"),
        ("mount", "/sys/fs/cgroup") if stead.replace(" ro,", " rw,") == kubernetes => true,
        ("mount", _) if path == "/" || path.starts_with("/sys/fs/cgroup") => {
            kubernetes.strip_suffix(" slave") == Some(stead)
        }
        ("mount", _) if name.contains("files-") || name == "serviceaccount" => {
            stead == "tmpfs ro,nosuid,nodev,relatime" && kubernetes.contains(" ro,")
        }
        // The mount point for another container of the pod.
        ("file", _) if name.contains("-nests-") && (stead == "absent" || kubernetes == "absent") => true,
        // The sticky bit of a tmpfs.
        ("file", _) if name.ends_with("files-map") => {
            stead.replace("41777", "40777").replace("43777", "42777") == kubernetes
        }
        ("file" | "open", "/dev/block-volume") => stead.ends_with("ok"),
        // The directories of a privileged container's devices.
        ("file", _) if path.starts_with("/dev/") => stead.starts_with("40777") && kubernetes.starts_with("40755"),
        _ => false,
    }
}

/// What comes from the peer's older containerd, or from the way that the test starts it.
fn is_of_this_peer(fact: &str, stead: &str) -> bool {
    let (name_to_handle_at, process_vm) =
        if cfg!(target_arch = "aarch64") { (264, 270..=271) } else { (303, 310..=311) };
    let io_uring = 425..=427;
    if let Some(call) = fact.strip_prefix("syscall number ").map(|number| number.parse().unwrap()) {
        return if stead == "EPERM" {
            io_uring.contains(&call)
        } else {
            call == name_to_handle_at || process_vm.contains(&call)
        };
    }
    match fact {
        // AF_ALG and AF_VSOCK.
        "syscall socket 38" | "syscall socket 40" => stead == "EPERM",
        "status SigIgn:" => stead == "0000000000000000",
        // Tests create these while the pods start.
        _ => fact.starts_with("file /dev/loop"),
    }
}

fn is_meant_in_pod_status(field: &str, stead: &str, kubernetes: &str) -> bool {
    let newer_than_the_peer = ["status.allocatedResources.", "status.resources.", ".user.linux."];
    if field.ends_with(".image") {
        return kubernetes.strip_prefix("docker.io/library/") == Some(stead);
    }
    kubernetes == "absent" && newer_than_the_peer.iter().any(|part| field.contains(part))
}

fn is_meant_on_node(field: &str, stead: &str, kubernetes: &str) -> bool {
    match field {
        "status.capacity.pods" | "status.allocatable.pods" => stead == "250",
        "status.addresses.ExternalIP.address" | "status.addresses.ExternalIP.type" => kubernetes == "absent",
        "status.images" => stead == "absent",
        _ if field.contains(".psi.") || field.ends_with(".io.time") => stead == "absent",
        // Stead keeps a whole pod from swapping, and the kubelet only its containers.
        "pods.swap.swapAvailableBytes" => kubernetes == "absent",
        // containerd 1.6 reports none.
        _ if field.starts_with("status.features.") || field.starts_with("status.runtimeHandlers.") => {
            kubernetes == "absent"
        }
        _ => false,
    }
}
