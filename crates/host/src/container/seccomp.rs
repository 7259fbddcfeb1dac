//! The seccomp profile `RuntimeDefault`.
//!
//! Guarantees: system calls that reach outside the container fail with EPERM, unless the container has the capability
//! that covers them. All others are allowed, including those of newer kernels until they are listed here.
//! Upstream: the system calls that the default profile of containerd 2 refuses.

use serde_json::{Value, json};

/// Denied whatever capabilities the container has.
const ALWAYS: &[&str] = &[
    "add_key",
    "afs_syscall",
    "create_module",
    "get_kernel_syms",
    "getpmsg",
    "io_uring_enter",
    "io_uring_register",
    "io_uring_setup",
    "keyctl",
    "kexec_file_load",
    "kexec_load",
    "migrate_pages",
    "move_pages",
    "nfsservctl",
    "pivot_root",
    "putpmsg",
    "query_module",
    "request_key",
    "security",
    "swapoff",
    "swapon",
    "sysfs",
    "_sysctl",
    "tuxcall",
    "uselib",
    "userfaultfd",
    "ustat",
    "vm86",
    "vm86old",
    "vserver",
];

/// Denied without the capability.
const GUARDED: &[(&str, &[&str])] = &[
    (
        "CAP_SYS_ADMIN",
        &[
            "bpf",
            "fanotify_init",
            "fsconfig",
            "fsmount",
            "fsopen",
            "fspick",
            "lookup_dcookie",
            "mount",
            "mount_setattr",
            "move_mount",
            "open_tree",
            "perf_event_open",
            "quotactl",
            "quotactl_fd",
            "setdomainname",
            "sethostname",
            "setns",
            "syslog",
            "umount",
            "umount2",
            "unshare",
        ],
    ),
    ("CAP_SYS_BOOT", &["reboot"]),
    ("CAP_SYS_CHROOT", &["chroot"]),
    ("CAP_SYS_MODULE", &["delete_module", "finit_module", "init_module"]),
    ("CAP_SYS_PACCT", &["acct"]),
    ("CAP_SYS_PTRACE", &["kcmp", "pidfd_getfd", "process_madvise"]),
    ("CAP_SYS_RAWIO", &["iopl", "ioperm"]),
    ("CAP_SYS_TIME", &["clock_settime", "clock_settime64", "settimeofday", "stime"]),
    ("CAP_SYS_TTY_CONFIG", &["vhangup"]),
    ("CAP_SYS_NICE", &["get_mempolicy", "mbind", "set_mempolicy", "set_mempolicy_home_node"]),
    ("CAP_DAC_READ_SEARCH", &["open_by_handle_at"]),
];

/// All CLONE_NEW* flags, which create namespaces.
const CLONE_NAMESPACES: u64 = 0x7E02_0000;

/// Each of these allows one call of CAP_SYS_ADMIN, too.
const NARROW: [(&str, &str); 3] = [("CAP_BPF", "bpf"), ("CAP_PERFMON", "perf_event_open"), ("CAP_SYSLOG", "syslog")];

/// PER_LINUX32 and UNAME26. Other flags weaken the protection of memory.
const HARMLESS_PERSONALITIES: u64 = 0x2_0008;

const ARCHITECTURES: &[&str] = if cfg!(target_arch = "aarch64") {
    &["SCMP_ARCH_AARCH64", "SCMP_ARCH_ARM"]
} else {
    &["SCMP_ARCH_X86_64", "SCMP_ARCH_X86", "SCMP_ARCH_X32"]
};

pub fn default_profile(capabilities: &[String]) -> Value {
    let has = |name: &str| capabilities.iter().any(|c| c == name);
    let mut refused: Vec<&str> = ALWAYS.to_vec();
    for (capability, calls) in GUARDED {
        if !has(capability) {
            refused.extend(*calls);
        }
    }
    refused.retain(|call| !NARROW.iter().any(|(capability, allowed)| allowed == call && has(capability)));
    let mut rules = vec![json!({"names": refused, "action": "SCMP_ACT_ERRNO", "errnoRet": libc::EPERM})];
    if !has("CAP_SYS_ADMIN") {
        // A filter cannot see the flags of clone3, which are behind a pointer. ENOSYS makes the libc fall back to
        // clone.
        rules.push(json!({"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::ENOSYS}));
        rules.extend(bits(CLONE_NAMESPACES).map(|bit| refuse_if("clone", bit, bit)));
    }
    for family in [libc::AF_ALG, libc::AF_VSOCK] {
        rules.push(refuse_if("socket", u32::MAX.into(), family.unsigned_abs().into()));
    }
    // All bits together only ask for the present personality. Any other value with a harmful bit has one whose
    // successor in this ring is clear.
    let harmful: Vec<u64> = bits(!HARMLESS_PERSONALITIES).collect();
    for (index, bit) in harmful.iter().enumerate() {
        rules.push(refuse_if("personality", bit | harmful[(index + 1) % harmful.len()], *bit));
    }
    rules.extend(bits(HARMLESS_PERSONALITIES).map(|bit| refuse_if("personality", bit | harmful[0], harmful[0])));
    json!({"defaultAction": "SCMP_ACT_ALLOW", "architectures": ARCHITECTURES, "syscalls": rules})
}

fn bits(flags: u64) -> impl Iterator<Item = u64> {
    (0..32).map(|place| 1 << place).filter(move |bit| flags & bit != 0)
}

/// Refuses a call whose first argument has this value under the mask.
fn refuse_if(call: &str, mask: u64, value: u64) -> Value {
    let condition = json!({"index": 0, "value": mask, "valueTwo": value, "op": "SCMP_CMP_MASKED_EQ"});
    json!({"names": [call], "action": "SCMP_ACT_ERRNO", "errnoRet": libc::EPERM, "args": [condition]})
}

/// Makes libcontainer read a profile as runc does.
pub fn for_libcontainer(mut profile: Value) -> Value {
    remove_unused_errnos(&mut profile);
    for rule in profile.get_mut("syscalls").and_then(Value::as_array_mut).into_iter().flatten() {
        for condition in rule.get_mut("args").and_then(Value::as_array_mut).into_iter().flatten() {
            // Profiles have the mask in `value`. libcontainer takes it from `valueTwo`.
            if condition["op"] == "SCMP_CMP_MASKED_EQ" {
                let mask = condition["value"].take();
                condition["value"] = json!(condition["valueTwo"].as_u64().unwrap_or(0));
                condition["valueTwo"] = mask;
            }
        }
    }
    profile
}

/// libcontainer refuses an error number beside an action that returns none. A profile has one there after its owner
/// has changed the action to `SCMP_ACT_LOG`, to see what it would refuse.
pub fn remove_unused_errnos(profile: &mut Value) {
    remove_unused_errno(profile, "defaultAction", "defaultErrnoRet");
    for rule in profile.get_mut("syscalls").and_then(Value::as_array_mut).into_iter().flatten() {
        remove_unused_errno(rule, "action", "errnoRet");
    }
}

fn remove_unused_errno(rule: &mut Value, action_key: &str, errno_key: &str) {
    let is_used = matches!(rule[action_key].as_str(), Some("SCMP_ACT_ERRNO" | "SCMP_ACT_TRACE"));
    if !is_used && let Some(fields) = rule.as_object_mut() {
        fields.remove(errno_key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_actions_that_return_an_error_number_keep_it() {
        let refusal = json!({"names": ["mount"], "action": "SCMP_ACT_ERRNO", "errnoRet": 1});
        let written = json!({"defaultAction": "SCMP_ACT_LOG", "defaultErrnoRet": 38,
            "syscalls": [refusal, {"names": ["read"], "action": "SCMP_ACT_ALLOW", "errnoRet": 0}]});
        let expected = json!({"defaultAction": "SCMP_ACT_LOG",
            "syscalls": [refusal, {"names": ["read"], "action": "SCMP_ACT_ALLOW"}]});
        assert_eq!(for_libcontainer(written), expected);
    }

    #[test]
    fn a_capability_allows_the_system_calls_that_it_covers() {
        let refused = |caps: &[&str]| {
            let caps: Vec<String> = caps.iter().map(|c| c.to_string()).collect();
            default_profile(&caps)["syscalls"][0]["names"].to_string()
        };
        assert!(refused(&[]).contains("\"mount\""));
        assert!(!refused(&["CAP_SYS_ADMIN"]).contains("\"mount\""));
        assert!(refused(&["CAP_SYS_ADMIN"]).contains("\"reboot\""));
    }
}
