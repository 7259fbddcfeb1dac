//! Decides which sysctls a pod may set: the safe ones, and those that the administrator allows.
//!
//! Guarantee: only sysctls of a pod's own namespaces pass, so no pod changes the machine's.
//! Upstream: pkg/kubelet/sysctl.

use k8s_openapi::api::core::v1::PodSpec;
use stead_kinds::pod::placement::SAFE_SYSCTLS;

const NAME_BYTES_MAX: usize = 253;
/// `kernel.shm` and `kernel.msg` are here for the patterns that begin with them.
const OF_IPC: [&str; 10] = [
    "kernel.sem",
    "kernel.shm",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
    "kernel.msg",
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
];

/// Names, and prefixes that end with `*`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllowedSysctls(Vec<String>);

impl AllowedSysctls {
    pub fn parse(patterns: &[String]) -> Result<AllowedSysctls, String> {
        let patterns: Vec<String> = patterns.iter().map(|pattern| pattern.replace('/', ".")).collect();
        for pattern in &patterns {
            let name = pattern.strip_suffix('*').unwrap_or(pattern);
            let is_plain = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_'));
            if !is_plain || name.len() > NAME_BYTES_MAX {
                return Err(format!("{pattern:?} is neither the name of a sysctl nor a pattern such as net.core.*"));
            }
            if !name.starts_with("net.") && !name.starts_with("fs.mqueue.") && !OF_IPC.contains(&name) {
                return Err(format!("the sysctls {name:?} are not known to be namespaced"));
            }
        }
        Ok(AllowedSysctls(patterns))
    }

    fn allows(&self, name: &str) -> bool {
        let fits = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        SAFE_SYSCTLS.contains(&name) || self.0.iter().any(fits)
    }

    /// Why the node rejects the pod.
    pub(crate) fn refusal(&self, spec: &PodSpec) -> Option<String> {
        for sysctl in spec.security_context.as_ref()?.sysctls.as_ref()? {
            let name = sysctl.name.replace('/', ".");
            let is_of_network = name.starts_with("net.");
            let why = if !self.allows(&name) {
                "not allowlisted"
            } else if is_of_network && spec.host_network == Some(true) {
                "not allowed with host Net enabled"
            } else if !is_of_network && spec.host_ipc == Some(true) {
                "not allowed with host IPC enabled"
            } else {
                continue;
            };
            return Some(format!("forbidden sysctl: {name:?} {why}"));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn sysctls_of_the_machine_cannot_be_allowed() {
        for pattern in ["*", "kernel.*", "vm.max_map_count", "net*", "net.*.x", "net.core.somaxconn=1", ""] {
            assert!(AllowedSysctls::parse(&[pattern.into()]).is_err(), "{pattern}");
        }
    }

    #[test]
    fn a_pod_sets_allowed_sysctls_in_its_own_namespaces() {
        let allowed = AllowedSysctls::parse(&["net/core/somaxconn".into(), "kernel.shm*".into()]).unwrap();
        let refusal = |name: &str, shared: &str| {
            let mut spec = json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
            spec[shared] = json!(true);
            allowed.refusal(&stead_json::from_value(spec).unwrap()).unwrap_or_default()
        };
        assert_eq!(refusal("net.core.somaxconn", "hostIPC"), "");
        assert_eq!(refusal("kernel.shmmax", "hostNetwork"), "");
        assert!(refusal("net.core.somaxconn", "hostNetwork").ends_with("not allowed with host Net enabled"));
        assert!(refusal("kernel.shmmax", "hostIPC").ends_with("not allowed with host IPC enabled"));
        assert_eq!(refusal("kernel.sem", "hostPID"), "forbidden sysctl: \"kernel.sem\" not allowlisted");
    }
}
