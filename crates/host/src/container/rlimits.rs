//! Fits the resource limits of a container's processes to what this process can hand on.
//!
//! This process raises its own hard limits first. That shows whether the kernel permits them, and a container in a user
//! namespace could not raise them itself.

use std::sync::{Mutex, PoisonError};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use stead_node::policy::ulimits::{ANNOTATION, UNLIMITED, Ulimits, show};

/// `process.rlimits` of a new container.
///
/// # Errors
/// If the pod has asked for more than the machine can give.
pub fn oci(limits: &Ulimits) -> Result<Value, String> {
    let mut list = Vec::new();
    for (name, limit) in limits {
        let kind = format!("RLIMIT_{}", name.to_uppercase());
        let most = if *name == "nofile" { files_max() } else { UNLIMITED };
        // The kernel has no unlimited number of files, so that stands for as many as it allows.
        let wanted = if limit.hard == UNLIMITED { most } else { limit.hard };
        let hard = obtain(&kind, wanted.min(most));
        if limit.is_required && hard < wanted {
            let why = if hard == most { "the sysctl fs.nr_open" } else { "Stead's own, and it lacks CAP_SYS_RESOURCE" };
            let asked = show(limit.hard);
            return Err(format!("annotation {ANNOTATION}: {name}={asked} exceeds the limit of {hard}, which is {why}"));
        }
        list.push(json!({"type": kind, "soft": limit.soft.min(hard), "hard": hard}));
    }
    Ok(list.into())
}

/// Fits the limits of a running container for a command that joins it. The server may have been restarted with lower
/// limits since, and that must not fail the container's probes.
pub fn refit(process: &mut Value) {
    for limit in process.get_mut("rlimits").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some((soft, hard)) = limit["soft"].as_u64().zip(limit["hard"].as_u64()) else { continue };
        let hard = obtain(limit["type"].as_str().unwrap_or_default(), hard);
        limit["soft"] = json!(soft.min(hard));
        limit["hard"] = json!(hard);
    }
}

fn files_max() -> u64 {
    let text = std::fs::read_to_string("/proc/sys/fs/nr_open").unwrap_or_default();
    text.trim().parse().unwrap_or(1 << 20)
}

/// As much of a hard limit as the children of this process can have.
fn obtain(kind: &str, wanted: u64) -> u64 {
    // Without it, a thread could lower what another has just raised.
    static TURN: Mutex<()> = Mutex::new(());
    let resource = match kind {
        "RLIMIT_AS" => Resource::As,
        "RLIMIT_CORE" => Resource::Core,
        "RLIMIT_CPU" => Resource::Cpu,
        "RLIMIT_DATA" => Resource::Data,
        "RLIMIT_FSIZE" => Resource::Fsize,
        "RLIMIT_MEMLOCK" => Resource::Memlock,
        "RLIMIT_MSGQUEUE" => Resource::Msgqueue,
        "RLIMIT_NOFILE" => Resource::Nofile,
        "RLIMIT_NPROC" => Resource::Nproc,
        "RLIMIT_STACK" => Resource::Stack,
        // The priorities are 0, which every process can have.
        _ => return wanted,
    };
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let own = getrlimit(resource);
    let has = own.maximum.unwrap_or(UNLIMITED);
    let raised = Rlimit { maximum: (wanted != UNLIMITED).then_some(wanted), ..own };
    if has >= wanted || setrlimit(resource, raised).is_ok() { wanted } else { has }
}

#[cfg(test)]
mod tests {
    use stead_node::policy::ulimits::Ulimit;

    use super::*;

    /// No kernel allows so many files.
    const TOO_MANY: u64 = 1 << 40;

    #[test]
    fn a_default_is_lowered_and_a_request_is_refused() {
        let files = |is_required| oci(&[("nofile", Ulimit { soft: 64, hard: TOO_MANY, is_required })].into());
        let lowered = files(false).unwrap();
        assert_eq!(
            lowered,
            json!([{"type": "RLIMIT_NOFILE", "soft": 64, "hard": getrlimit(Resource::Nofile).maximum}])
        );
        assert!(files(true).unwrap_err().contains("nofile=1099511627776 exceeds the limit of"));
    }

    #[test]
    fn a_command_joins_a_container_that_has_more_than_the_server() {
        let mut process = json!({"rlimits": [{"type": "RLIMIT_NOFILE", "soft": TOO_MANY, "hard": TOO_MANY}]});
        refit(&mut process);
        assert!(process["rlimits"][0]["hard"].as_u64() <= getrlimit(Resource::Nofile).maximum);
        assert_eq!(process["rlimits"][0]["soft"], process["rlimits"][0]["hard"]);
    }
}
