//! Generates a container's OCI `config.json` from the pod's container spec, the image's configuration and the limits of
//! this machine.
//!
//! Guarantees: values that the kernel would refuse here are clamped (oomScoreAdj, capabilities outside the
//! bounding set), so a pod that runs on another machine also runs on this one.
//! Upstream: the OCI runtime specification; the defaults of Kubernetes' container runtimes.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use serde_json::{Value, json};
use stead_node::action::{ContainerSpec, ImageConfig, Propagation, Resources, Seccomp, Security};

use crate::cgroup::Cgroups;
use crate::cgroup::devices;
use crate::container::seccomp;
use crate::container::user::User;
use crate::record::SandboxRecord;

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Indexed by number, see capabilities(7).
const CAPABILITIES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "FSETID",
    "FOWNER",
    "MKNOD",
    "NET_RAW",
    "SETGID",
    "SETUID",
    "SETFCAP",
    "SETPCAP",
    "NET_BIND_SERVICE",
    "SYS_CHROOT",
    "KILL",
    "AUDIT_WRITE",
];

const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];

const READONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// What the machine and the pod contribute to the configuration.
pub struct Context<'a> {
    pub sandbox: &'a SandboxRecord,
    pub image: &'a ImageConfig,
    pub user: &'a User,
    pub root: &'a Path,
    pub cgroup: &'a str,
    pub is_cgroup_v2: bool,
    /// `/run/…/pods/<uid>`, which holds the pod's namespaces and shared memory.
    pub pod_run: &'a Path,
    pub mounts: &'a [BindMount],
    pub devices: &'a [DeviceNode],
    /// The PID namespace to join: the pod's with `shareProcessNamespace`, or that of an ephemeral container's target.
    pub pid_namespace: Option<&'a Path>,
    /// The pod's user namespace, with `hostUsers: false`.
    pub user_namespace: Option<&'a Path>,
    /// cgroup v2 files to set for the container, by name.
    pub unified: &'a std::collections::BTreeMap<&'static str, &'static str>,
    /// The limits of the container.
    pub resources: &'a Resources,
    pub limits: &'a Limits,
}

/// A bind mount: a path on the node that the container sees.
#[derive(Debug, Clone)]
pub struct BindMount {
    pub source: std::path::PathBuf,
    pub target: std::path::PathBuf,
    pub read_only: bool,
    /// Also make the mounts below it read-only.
    pub recursive_read_only: bool,
    pub propagation: Propagation,
}

impl BindMount {
    fn is_node_dev(&self) -> bool {
        self.source == Path::new("/dev") && self.target == self.source
    }

    fn destination(&self) -> &Path {
        if self.is_node_dev() { Path::new(crate::shim::node_dev::STAGED) } else { &self.target }
    }

    /// A bind mount of the runtime's own, without mount propagation.
    pub fn own(source: std::path::PathBuf, target: &str, read_only: bool) -> BindMount {
        let target = target.into();
        BindMount { source, target, read_only, recursive_read_only: false, propagation: Propagation::None }
    }
}

#[derive(Debug, Clone)]
pub struct DeviceNode {
    pub path: String,
    pub is_block: bool,
    pub major: u32,
    pub minor: u32,
    pub read_only: bool,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl DeviceNode {
    /// libcontainer creates only these. Others are mounted.
    pub fn is_in_dev(&self) -> bool {
        Path::new(&self.path).starts_with("/dev")
    }

    /// A device of the machine, with its path in the container.
    pub fn of(meta: &std::fs::Metadata, path: String) -> DeviceNode {
        DeviceNode {
            path,
            is_block: meta.file_type().is_block_device(),
            major: rustix::fs::major(meta.rdev()),
            minor: rustix::fs::minor(meta.rdev()),
            read_only: false,
            mode: meta.mode() & 0o7777,
            uid: meta.uid(),
            gid: meta.gid(),
        }
    }
}

/// The limits of this process, which also limit the containers that it starts.
#[derive(Debug, Clone)]
pub struct Limits {
    pub bounding: u64,
    pub oom_score_adj_min: i32,
    /// Whether the kernel can restrict the container's access to devices.
    pub device_rules: bool,
    pub are_cgroups_imitated: bool,
}

impl Limits {
    pub fn of_this_process() -> std::io::Result<Limits> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let bounding = status.lines().find_map(|l| l.strip_prefix("CapBnd:"));
        let bounding = bounding.and_then(|h| u64::from_str_radix(h.trim(), 16).ok()).unwrap_or(0);
        let own = std::fs::read_to_string("/proc/self/oom_score_adj")?.trim().parse().unwrap_or(0);
        // Lowering the score below that of this process needs CAP_SYS_RESOURCE (24).
        let may_lower = bounding & (1 << 24) != 0 && stead_io::user::is_root() && !crate::rootless::sealed::is_inside();
        let oom_score_adj_min = if may_lower { -1000 } else { own };
        let cgroups = Cgroups::detect()?;
        let device_rules = stead_io::user::is_mapped() || devices::are_supported(&cgroups);
        Ok(Limits { bounding, oom_score_adj_min, device_rules, are_cgroups_imitated: cgroups.are_imitated })
    }
}

/// Combines command and args as Kubernetes does: setting `command` also overrides the image's CMD.
pub fn command_line(spec: &ContainerSpec, image: &ImageConfig) -> Vec<String> {
    let (entrypoint, args) = match (spec.command.is_empty(), spec.args.is_empty()) {
        (false, _) => (&spec.command, &spec.args),
        (true, false) => (&image.entrypoint, &spec.args),
        (true, true) => (&image.entrypoint, &image.cmd),
    };
    entrypoint.iter().chain(args).cloned().collect()
}

pub fn working_dir<'a>(spec: &'a ContainerSpec, image: &'a ImageConfig) -> &'a str {
    let all = [spec.working_dir.as_deref().unwrap_or(""), &image.working_dir];
    all.into_iter().find(|dir| !dir.is_empty()).unwrap_or("/")
}

fn environment(spec: &ContainerSpec, context: &Context) -> Vec<String> {
    let mut all: Vec<(String, String)> = Vec::new();
    let mut put = |name: &str, value: &str| match all.iter_mut().find(|(n, _)| n == name) {
        Some(entry) => entry.1 = value.to_string(),
        None => all.push((name.to_string(), value.to_string())),
    };
    let (name, value) = DEFAULT_PATH.split_once('=').unwrap_or_default();
    put(name, value);
    put("HOSTNAME", &context.sandbox.hostname);
    if spec.tty {
        put("TERM", "xterm");
    }
    put("HOME", &context.user.home);
    for entry in &context.image.env {
        let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
        put(name, value);
    }
    for (name, value) in &spec.env {
        put(name, value);
    }
    if let Some((_, home)) = all.iter_mut().find(|(name, value)| name == "HOME" && value.is_empty()) {
        home.clone_from(&context.user.home);
    }
    all.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// Normalises the name of a capability: Kubernetes accepts it with or without `CAP_`, and in any case.
fn normalised(name: &str) -> String {
    name.to_uppercase().trim_start_matches("CAP_").to_string()
}

/// Whether the capability is added by name or by `ALL`.
pub fn adds(security: &Security, name: &str) -> bool {
    security.capabilities_add.iter().map(|name| normalised(name)).any(|added| added == name || added == "ALL")
}

/// The error message for the first unknown capability, if there is one.
pub fn unknown_capability(security: &Security) -> Option<String> {
    let lists = [(&security.capabilities_add, "add"), (&security.capabilities_drop, "drop")];
    let mut all = lists.into_iter().flat_map(|(names, what)| names.iter().map(move |name| (name, what)));
    let is_known = |name: &str| name == "ALL" || CAPABILITIES.contains(&name);
    let (name, what) = all.find(|(name, _)| !is_known(&normalised(name)))?;
    Some(format!("unknown capability {name:?} to {what}"))
}

/// The container's capabilities, limited to the bounding set of this process.
fn capabilities(spec: &ContainerSpec, context: &Context) -> Vec<String> {
    let add: Vec<String> = spec.security.capabilities_add.iter().map(|name| normalised(name)).collect();
    let drop: Vec<String> = spec.security.capabilities_drop.iter().map(|name| normalised(name)).collect();
    let is_all = |list: &[String]| list.iter().any(|c| c == "ALL");
    let wanted = |name: &str| {
        let added = is_all(&add) || add.iter().any(|c| c == name);
        let dropped = drop.iter().any(|c| c == name);
        if spec.security.privileged {
            return true;
        }
        // Without device rules no container may create device nodes.
        let default = DEFAULT_CAPABILITIES.contains(&name) && (name != "MKNOD" || context.limits.device_rules);
        !dropped && if is_all(&drop) { add.iter().any(|c| c == name) } else { default || added }
    };
    let bounding = context.limits.bounding;
    let numbered = CAPABILITIES.iter().enumerate().filter(|(number, _)| bounding & (1 << number) != 0);
    numbered.filter(|(_, name)| wanted(name)).map(|(_, name)| format!("CAP_{name}")).collect()
}

fn mounts(spec: &ContainerSpec, context: &Context) -> Vec<Value> {
    let privileged = spec.security.privileged;
    let system = |target: &str, kind: &str, options: &[&str]| json!({"destination": target, "type": kind, "source": kind, "options": options});
    let access = if privileged { "rw" } else { "ro" };
    let mut all = vec![
        system("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        system("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        system("/dev/pts", "devpts", &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"]),
        system("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        system("/sys", "sysfs", &["nosuid", "noexec", "nodev", access]),
        system("/sys/fs/cgroup", "cgroup", &["nosuid", "noexec", "nodev", "relatime", access]),
    ];
    // A mount point has to be mounted before the mounts below it.
    let mut binds: Vec<&BindMount> = context.mounts.iter().collect();
    binds.sort_by_key(|m| m.target.components().count());
    let overridden =
        |value: &Value| binds.iter().any(|b| value["destination"] == b.destination().display().to_string());
    all.retain(|system| !overridden(system));
    let bind_values = binds.iter().map(|b| {
        let propagation = match b.propagation {
            Propagation::None => "rprivate",
            Propagation::HostToContainer => "rslave",
            Propagation::Bidirectional => "rshared",
        };
        let access = if b.read_only { "ro" } else { "rw" };
        let mut options = vec!["rbind", propagation, access];
        if b.recursive_read_only {
            options.push("rro");
        }
        json!({"destination": b.destination(), "type": "bind", "source": b.source, "options": options})
    });
    all.extend(bind_values);
    all
}

fn namespaces(spec: &ContainerSpec, context: &Context) -> Vec<Value> {
    let own = |kind: &str| json!({"type": kind});
    let at = |kind: &str, path: &Path| json!({"type": kind, "path": path});
    let pins = context.pod_run.join("ns");
    let sandbox = context.sandbox;
    let mut all = vec![own("mount")];
    // As with containerd. Privileged agents watch the cgroups of the whole node.
    if context.is_cgroup_v2 && !spec.security.privileged || context.limits.are_cgroups_imitated {
        all.push(own("cgroup"));
    }
    match (sandbox.host_pid, context.pid_namespace) {
        (true, _) => {}
        (false, Some(path)) => all.push(at("pid", path)),
        (false, None) => all.push(own("pid")),
    }
    if let Some(users) = context.user_namespace {
        all.push(at("user", users));
    }
    if !sandbox.host_ipc {
        all.push(at("ipc", &pins.join("ipc")));
    }
    if !sandbox.host_network {
        all.push(at("uts", &pins.join("uts")));
        all.push(at("network", sandbox.netns.as_deref().unwrap_or(&pins.join("net"))));
    }
    all
}

fn resources(spec: &ContainerSpec, context: &Context) -> Value {
    let limits = context.resources;
    let mut memory = serde_json::Map::new();
    if let Some(bytes) = limits.memory_bytes {
        memory.insert("limit".into(), json!(bytes));
    }
    let mut cpu = serde_json::Map::new();
    if let Some(shares) = limits.cpu_shares {
        cpu.insert("shares".into(), json!(shares.clamp(2, 262_144)));
    }
    if let Some(quota) = limits.cpu_quota_us.filter(|q| *q > 0) {
        cpu.insert("quota".into(), json!(quota));
        cpu.insert("period".into(), json!(limits.cpu_period_us.unwrap_or(100_000)));
    }
    let devices = devices::oci(spec.security.privileged, context.devices);
    let mut all = json!({"memory": memory, "cpu": cpu, "devices": devices});
    if !context.unified.is_empty() {
        all["unified"] = json!(context.unified);
    }
    if let Some(pids) = limits.pids {
        all["pids"] = json!({"limit": pids});
    }
    all
}

/// All group ids of the first process, including its primary group. With an empty list it would keep the server's
/// groups.
pub fn groups(spec: &ContainerSpec, user: &User) -> Vec<u32> {
    let of_image = if spec.security.strict_groups { &[][..] } else { &user.groups };
    let mut groups: Vec<u32> = of_image.iter().chain(&spec.security.supplementary_groups).copied().collect();
    groups.push(user.gid);
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// The whole `config.json`.
pub fn oci(spec: &ContainerSpec, context: &Context, seccomp_profile: Option<Value>) -> Value {
    let caps = capabilities(spec, context);
    let mut config = json!({
        "ociVersion": "1.0.2",
        "process": {
            "terminal": spec.tty,
            "user": {"uid": context.user.uid, "gid": context.user.gid, "additionalGids": groups(spec, context.user)},
            "args": command_line(spec, context.image),
            "env": environment(spec, context),
            "cwd": working_dir(spec, context.image),
            "capabilities": {"bounding": caps, "effective": caps, "permitted": caps, "inheritable": [], "ambient": []},
            "oomScoreAdj": spec.oom_score_adj.clamp(context.limits.oom_score_adj_min, 1000),
        },
        "root": {"path": context.root, "readonly": spec.security.read_only_root},
        "mounts": mounts(spec, context),
        "linux": {
            "namespaces": namespaces(spec, context),
            // Only without these two does libcontainer leave a process in a cgroup that it cannot write to.
            "cgroupsPath": (!context.limits.are_cgroups_imitated).then_some(context.cgroup),
            "resources": (!context.limits.are_cgroups_imitated).then(|| resources(spec, context)),
            "rootfsPropagation": "private",
        },
    });
    if spec.security.no_new_privileges {
        config["process"]["noNewPrivileges"] = json!(true);
    }
    if context.mounts.iter().any(BindMount::is_node_dev) {
        config["hooks"] = json!({"createContainer": [{"path": "/proc/self/exe", "args": ["stead", "shim", "dev"]}]});
    }
    let shares = context.mounts.iter().map(|m| m.propagation);
    if let Some(most) = shares.filter(|p| *p != Propagation::None).max_by_key(|p| *p == Propagation::Bidirectional) {
        config["linux"]["rootfsPropagation"] =
            json!(if most == Propagation::Bidirectional { "shared" } else { "slave" });
    }
    if !spec.security.privileged {
        let (masked, read_only) = match spec.security.unmasked_proc {
            true => (&[][..], &[][..]),
            false => (&MASKED_PATHS[..], &READONLY_PATHS[..]),
        };
        config["linux"]["maskedPaths"] = json!(masked);
        config["linux"]["readonlyPaths"] = json!(read_only);
    }
    let devices: Vec<Value> = context
        .devices
        .iter().filter(|d| d.is_in_dev())
        .map(|d| {
            let kind = if d.is_block { "b" } else { "c" };
            json!({"path": d.path, "type": kind, "major": d.major, "minor": d.minor, "fileMode": d.mode, "uid": d.uid, "gid": d.gid})
        })
        .collect();
    config["linux"]["devices"] = json!(devices);
    if !spec.security.privileged {
        match (&spec.security.seccomp, seccomp_profile) {
            (Seccomp::RuntimeDefault, _) => {
                config["linux"]["seccomp"] = seccomp::for_libcontainer(seccomp::default_profile(&caps))
            }
            (Seccomp::Localhost(_), Some(profile)) => config["linux"]["seccomp"] = seccomp::for_libcontainer(profile),
            _ => {}
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(command: &[&str], args: &[&str]) -> ContainerSpec {
        let own = |list: &[&str]| list.iter().map(|s| s.to_string()).collect();
        ContainerSpec { command: own(command), args: own(args), ..crate::fixture::container("uid", "main", 0) }
    }

    fn image() -> ImageConfig {
        ImageConfig { entrypoint: vec!["/entry".into()], cmd: vec!["cmd".into()], ..ImageConfig::default() }
    }

    #[test]
    fn command_and_args_override_the_image_as_in_kubernetes() {
        let line = |c: &[&str], a: &[&str]| command_line(&spec(c, a), &image()).join(" ");
        assert_eq!(line(&[], &[]), "/entry cmd");
        assert_eq!(line(&["/x"], &[]), "/x");
        assert_eq!(line(&[], &["y"]), "/entry y");
        assert_eq!(line(&["/x"], &["y"]), "/x y");
    }

    fn check_caps(add: &[&str], drop: &[&str], bounding: u64) -> String {
        let mut spec = spec(&[], &[]);
        spec.security.capabilities_add = add.iter().map(|s| s.to_string()).collect();
        spec.security.capabilities_drop = drop.iter().map(|s| s.to_string()).collect();
        let (sandbox, image) = (crate::fixture::sandbox_record("uid"), image());
        let user = User { uid: 0, gid: 0, groups: vec![], home: "/".into() };
        let limits = Limits { bounding, oom_score_adj_min: 0, device_rules: true, are_cgroups_imitated: false };
        let context = Context {
            sandbox: &sandbox,
            image: &image,
            user: &user,
            root: Path::new("/r"),
            cgroup: "/g",
            is_cgroup_v2: true,
            pod_run: Path::new("/p"),
            mounts: &[],
            devices: &[],
            pid_namespace: None,
            user_namespace: None,
            unified: &Default::default(),
            resources: &Resources::default(),
            limits: &limits,
        };
        capabilities(&spec, &context).join(" ").replace("CAP_", "")
    }

    #[test]
    fn capabilities_are_the_defaults_plus_added_minus_dropped_within_the_bounding_set() {
        let all = (1 << 41) - 1;
        assert_eq!(
            check_caps(&["NET_ADMIN"], &["MKNOD", "CAP_CHOWN"], all),
            "DAC_OVERRIDE FOWNER FSETID KILL SETGID SETUID SETPCAP NET_BIND_SERVICE NET_ADMIN NET_RAW SYS_CHROOT \
             AUDIT_WRITE SETFCAP"
        );
        assert_eq!(check_caps(&["NET_BIND_SERVICE"], &["ALL"], all), "NET_BIND_SERVICE");
        assert_eq!(check_caps(&["SYS_RESOURCE"], &["ALL"], all & !(1 << 24)), "");
    }
}
