//! Pod sandboxes, which need no process: pinned namespaces, shared memory, files and a cgroup.
//!
//! Guarantees: all pins and tmpfs mounts of a pod are below one tmpfs, so a single unmount removes them all. There is
//! no pause process. A sandbox from before a reboot is recognised by its boot id and created again.
//! Upstream: pod sandboxes of the CRI; sysctls are set in the pod's namespaces, as by container runtimes.

mod kubelet_directory;
pub mod pause;
mod port_forward;
pub mod user_namespace;

use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use rustix::mount::MountFlags;
use rustix::process::Uid;
use rustix::thread::set_thread_res_uid;
use stead_node::action::{
    NodeFile, Observation, Reason, Sandbox, SandboxSpec, SandboxState, Volume, VolumeSource, in_kubelet_root,
};

use crate::host::Fault;
use crate::log::directory::LogDirectory;
use crate::record::{self, SandboxRecord, check_name, remove_all};
use crate::{Host, mount, sys};

const SHM: &str = "mode=1777,size=65536k";
/// HOST_NAME_MAX of the kernel.
const HOSTNAME_MAX: usize = 64;
/// Handlers of RuntimeClasses that are accepted. All of them mean ordinary Linux containers, which are the only kind
/// here.
const OWN_HANDLERS: [&str; 4] = ["", "runc", "crun", "youki"];

impl Host {
    pub(crate) fn ensure_sandbox(&self, spec: &SandboxSpec) -> Result<Observation, Fault> {
        let fault = |e: io::Error| {
            let message = format!("Failed to create pod sandbox: {e}");
            Fault { reason: Reason::FailedCreatePodSandBox, message }
        };
        let _pod = self.locks.lock(&spec.pod.uid);
        let known = self.sandbox_record(&spec.pod.uid).map_err(fault)?;
        if let Some(record) = known.filter(|r| r.attempt == spec.attempt && self.is_ready(r)) {
            return Ok(Observation::Sandbox(self.describe_sandbox(&record)));
        }
        let made = self.clear_sandbox(&spec.pod.uid).and_then(|()| self.make_sandbox(spec));
        if made.is_err() {
            let _ = self.clear_sandbox(&spec.pod.uid);
        }
        let present = |(record, resolver_cut)| Sandbox { resolver_cut, ..self.describe_sandbox(&record) };
        made.map(present).map(Observation::Sandbox).map_err(fault)
    }

    /// Removes an earlier or incomplete sandbox of the pod. Volumes are kept, because they may have been prepared
    /// before the sandbox.
    fn clear_sandbox(&self, uid: &str) -> io::Result<()> {
        self.kill_containers_of(uid)?;
        self.cgroups.kill_all(&self.hold_group(uid))?;
        let run = self.paths.pod_run(uid);
        for pin in mount::mounts_below(&run.join("ns"))? {
            mount::unmount(&pin)?;
        }
        mount::unmount(&run.join("shm"))?;
        self.detach_network(uid)
    }

    /// Also returns what had to be omitted from its resolv.conf.
    fn make_sandbox(&self, spec: &SandboxSpec) -> io::Result<(SandboxRecord, Vec<String>)> {
        let uid = &spec.pod.uid;
        if !OWN_HANDLERS.contains(&spec.runtime_handler.as_str()) {
            let why = format!("failed to get sandbox runtime: no runtime for {:?} is configured", spec.runtime_handler);
            return Err(io::Error::other(why));
        }
        if spec.user_namespace && (spec.host_network || spec.host_pid || spec.host_ipc) {
            return Err(io::Error::other("can't set `spec.hostUsers: false` with namespaces of the host"));
        }
        if spec.user_namespace {
            crate::rootless::require_root("hostUsers: false")?;
        }
        let dir = self.paths.sandbox(uid);
        fs::create_dir_all(&dir)?;
        // Its containers start from scratch, and so its volumes are prepared as for a new pod.
        record::remove_file(&dir.join("volumes.json"))?;
        self.ensure_pod_run(uid)?;
        let pins = self.paths.pod_run(uid).join("ns");
        fs::create_dir_all(&pins)?;
        mount::tmpfs(
            &self.paths.pod_run(uid).join("shm"),
            SHM,
            MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC,
        )?;
        let hostname = if spec.host_network {
            rustix::system::uname().nodename().to_string_lossy().into_owned()
        } else {
            spec.hostname.clone()
        };
        let (mut ip, mut netns) = (None, None);
        if !spec.host_network {
            // After a reboot a pod keeps its address, if that is still free.
            let earlier = self.sandbox_record(uid)?.and_then(|record| record.ip);
            let pod = self.attach_network(uid, &pins, spec.address.or(earlier))?;
            if let Some(address) = spec.address.filter(|address| pod.0 != Some(*address)) {
                // The next attempt would find the pod with this other address.
                self.detach_network(uid)?;
                return Err(io::Error::other(format!("its stable address {address} is still in use")));
            }
            ip = pod.0;
            netns = Some(pod.1);
        }
        if let Some(netns) = netns.as_deref().filter(|_| spec.user_namespace) {
            // The pod's root has no privileges in a network namespace that belongs to the machine's user namespace.
            // Replace it by one of the pod's.
            self.detach_network(uid)?;
            mount::unmount(netns)?;
            let hold = spec.share_process_namespace.then(|| self.hold_group(uid));
            self.make_user_namespace(uid, &pins, netns, hold.as_deref())?;
            if self.config.network.is_some() {
                self.attach_network(uid, &pins, ip)?;
            }
        }
        let owner = spec.user_namespace.then(|| self.first_id(uid)).transpose()?;
        pin_namespaces(spec, &pins, &hostname, netns.as_deref(), owner)?;
        self.cgroups.ensure(&self.pod_group(uid), &spec.resources)?;
        self.cgroups.limit_huge_pages(&self.pod_group(uid), &self.machine.huge_pages, &spec.resources.huge_pages)?;
        if spec.share_process_namespace && !spec.host_pid && !spec.user_namespace {
            self.hold_process_namespace(uid, &pins.join("pid"))?;
        }
        let (resolv_conf, resolver_cut) = crate::network::resolver::resolv_conf(&spec.resolv_conf)?;
        fs::write(dir.join("resolv.conf"), resolv_conf)?;
        fs::write(dir.join("hostname"), format!("{hostname}\n"))?;
        let record = SandboxRecord {
            uid: uid.clone(),
            namespace: spec.pod.namespace.clone(),
            name: spec.pod.name.clone(),
            attempt: spec.attempt,
            ip,
            netns,
            hostname,
            host_network: spec.host_network,
            host_pid: spec.host_pid,
            host_ipc: spec.host_ipc,
            share_pid: spec.share_process_namespace,
            created_at: jiff::Timestamp::now(),
            boot_id: self.machine.boot_id.clone(),
            ready: true,
        };
        record::write_durably(&dir.join("sandbox.json"), &record)?;
        Ok((record, resolver_cut))
    }

    /// Starts the first process of the pod's shared PID namespace, in the pod's cgroup. The namespace exists as long as
    /// that process, which only reaps zombies.
    fn hold_process_namespace(&self, uid: &str, pin: &Path) -> io::Result<()> {
        fs::write(pin, "")?;
        let mut command = Command::new("/proc/self/exe");
        command.args(["shim", "hold"]).arg(pin).arg(self.hold_group(uid)).current_dir("/").env_clear();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let output = command.output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_string())),
        }
    }

    fn hold_group(&self, uid: &str) -> String {
        // Container names contain no dots, so this name is free.
        format!("{}/hold.pid", self.pod_group(uid))
    }

    pub(crate) fn sandbox_record(&self, uid: &str) -> io::Result<Option<SandboxRecord>> {
        check_name(uid)?;
        record::read(&self.paths.sandbox(uid).join("sandbox.json"))
    }

    /// Whether the sandbox can be used. Its namespaces do not survive a reboot.
    pub(crate) fn is_ready(&self, record: &SandboxRecord) -> bool {
        let pins = self.paths.pod_run(&record.uid).join("ns");
        record.ready
            && record.boot_id == self.machine.boot_id
            && mount::is_mount_point(&pins.join("uts")).unwrap_or(false)
    }

    pub(crate) fn describe_sandbox(&self, record: &SandboxRecord) -> Sandbox {
        Sandbox {
            pod: record.pod(),
            attempt: record.attempt,
            ip: record.ip,
            state: if self.is_ready(record) { SandboxState::Ready } else { SandboxState::NotReady },
            created_at: record.created_at,
            resolver_cut: Vec::new(),
        }
    }

    /// Mounts the pod's tmpfs, which contains its pins, Secrets and subPaths, and is removed with it.
    fn ensure_pod_run(&self, uid: &str) -> io::Result<()> {
        check_name(uid)?;
        mount::tmpfs(&self.paths.pod_run(uid), "mode=755", MountFlags::NOSUID | MountFlags::NODEV)
    }

    pub(crate) fn ensure_volumes(&self, uid: &str, volumes: &[Volume]) -> Result<Observation, Fault> {
        let _pod = self.locks.lock(uid);
        let fault = |name: &str, e: io::Error| Fault {
            reason: Reason::FailedMount,
            message: format!("MountVolume.SetUp failed for volume {name:?} : {e}"),
        };
        let sandbox = self.paths.sandbox(uid);
        self.ensure_pod_run(uid).and_then(|()| fs::create_dir_all(&sandbox)).map_err(|e| fault("", e))?;
        let now = jiff::Timestamp::now();
        let mut places = self.volumes_of(uid).map_err(|e| fault("", e))?;
        let mut empty = Vec::new();
        for volume in volumes {
            let fault = |e| fault(&volume.name, e);
            check_name(&volume.name).map_err(fault)?;
            if let Some(group) = volume.fs_group {
                stead_io::user::require_mapped(0, &[group.gid]).map_err(fault)?;
            }
            mount::check_privileges(&volume.source).map_err(fault)?;
            if let VolumeSource::Directory { path, .. } | VolumeSource::Disk { path, .. } = &volume.source {
                self.require_open(path).map_err(fault)?;
            }
            let at = match &volume.source {
                VolumeSource::Csi(csi) => self.csi.publish(uid, csi, volume.fs_group).map_err(fault)?,
                VolumeSource::HostPath { path, .. } if in_kubelet_root(path).is_some() => {
                    self.open_kubelet_directory().map_err(fault)?;
                    self.csi.translate(path)
                }
                _ => mount::volume_path(volume, &sandbox, &self.paths.pod_run(uid)),
            };
            // Otherwise two pods that start with the same volume could both find it unused.
            let shared = if let VolumeSource::Local(source) = &volume.source { &source.path } else { &at };
            let _volume = self.locks.lock(&format!("volume {}", shared.display()));
            let is_in_use = places.contains_key(&volume.name) || volume.fs_group.is_some() && self.is_used(&at, uid);
            let set_up = || mount::ensure_volume(volume, &at, &self.paths.pod_run(uid), is_in_use, now);
            self.with_device(uid, volume, set_up).map_err(fault)?;
            if volume.awaiting_claim.is_some() && !stead_file_tree::contents::has_files(&at) {
                empty.push(volume.name.clone());
            }
            if places.insert(volume.name.clone(), at.clone()) != Some(at) {
                record::write(&sandbox.join("volumes.json"), &places).map_err(fault)?;
            }
        }
        let source = |volume: &Volume| places.get(&volume.name).cloned();
        let shown = volumes.iter().filter_map(|volume| volume.kubelet_path.as_ref().zip(source(volume))).collect();
        self.note_kubelet_paths(uid, &shown).map_err(|e| fault("", e))?;
        let growing = volumes.iter().find_map(|volume| match &volume.source {
            VolumeSource::Csi(csi) => Some((csi, csi.expansion.as_ref()?)),
            _ => None,
        });
        if let Some((volume, expansion)) = growing {
            self.csi.expand(uid, volume, expansion)?;
        }
        Ok(Observation::Volumes { pod: uid.to_string(), empty })
    }

    /// Whether another running pod uses the volume at this path.
    fn is_used(&self, at: &Path, uid: &str) -> bool {
        let others =
            record::names_in(&self.paths.sandboxes()).unwrap_or_default().into_iter().filter(|name| name != uid);
        let has_it = |pod: &String| self.volumes_of(pod).unwrap_or_default().values().any(|place| place == at);
        let is_up = |pod: &String| matches!(self.sandbox_record(pod), Ok(Some(record)) if self.is_ready(&record));
        others.into_iter().any(|pod| has_it(&pod) && is_up(&pod))
    }

    pub(crate) fn stop_sandbox(&self, uid: &str) -> Result<Observation, Fault> {
        self.kill_sandbox(uid)?;
        let _pod = self.locks.lock(uid);
        self.csi.unpublish(uid).map_err(|error| Fault { reason: Reason::FailedKillPod, message: error.to_string() })?;
        Ok(Observation::SandboxStopped { pod: uid.to_string() })
    }

    /// Stops all of a pod that needs no CSI driver.
    pub(crate) fn kill_sandbox(&self, uid: &str) -> Result<(), Fault> {
        let fault = |e: io::Error| Fault { reason: Reason::FailedKillPod, message: format!("error killing pod: {e}") };
        self.kill_containers_of(uid).map_err(fault)?;
        let _pod = self.locks.lock(uid);
        if let Some(mut record) = self.sandbox_record(uid).map_err(fault)? {
            record.ready = false;
            // A full disk must not prevent a pod from stopping. Without its namespaces the sandbox does not count as
            // ready, either.
            let _ = record::write(&self.paths.sandbox(uid).join("sandbox.json"), &record);
        }
        self.remove_runtime_state(uid).map_err(fault)
    }

    /// Removes network, mounts and cgroup. Records and emptyDir volumes are kept.
    fn remove_runtime_state(&self, uid: &str) -> io::Result<()> {
        check_name(uid)?;
        self.hide_volumes(uid)?;
        for rootfs in mount::mounts_below(&self.paths.sandbox(uid))? {
            mount::unmount(&rootfs)?;
        }
        self.detach_network(uid)?;
        mount::unmount(&self.paths.pod_run(uid))?;
        match fs::remove_dir(self.paths.pod_run(uid)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        let group = self.pod_group(uid);
        self.cgroups.kill_all(&group)?;
        self.cgroups.remove(&group)
    }

    pub(crate) fn remove_pod(&self, uid: &str) -> Result<Observation, Fault> {
        self.stop_sandbox(uid)?;
        let _pod = self.locks.lock(uid);
        let fault = |e: io::Error| Fault { reason: Reason::FailedKillPod, message: format!("error removing pod: {e}") };
        let record = self.sandbox_record(uid).map_err(fault)?;
        self.forget_containers_of(uid);
        if let Some(record) = record {
            LogDirectory::of_machine().remove_pod(&self.paths.logs(&record.pod())).map_err(fault)?;
        }
        remove_all(&self.paths.sandbox(uid)).map_err(fault)?;
        Ok(Observation::PodRemoved { pod: uid.to_string() })
    }
}

pub(crate) fn node_file(file: &NodeFile, path: &str) -> io::Result<String> {
    match file {
        NodeFile::Text(text) => Ok(text.clone()),
        NodeFile::FromNode { append } => match fs::read_to_string(path) {
            Ok(text) => Ok(text + append),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(append.clone()),
            Err(e) => Err(e),
        },
    }
}

/// Creates the pod's IPC and UTS namespaces on a separate thread, sets hostname and sysctls there, and pins the
/// namespaces with bind mounts. `owner` is the uid of the pod's root if the pod has a user namespace; then the
/// namespaces exist already.
fn pin_namespaces(
    spec: &SandboxSpec,
    pins: &Path,
    hostname: &str,
    netns: Option<&Path>,
    owner: Option<u32>,
) -> io::Result<()> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("sandbox".into()).spawn_scoped(scope, || {
            if owner.is_some() {
                for (kind, flag) in [("ipc", libc::CLONE_NEWIPC), ("uts", libc::CLONE_NEWUTS)] {
                    sys::setns(fs::File::open(pins.join(kind))?.as_fd(), flag)?;
                }
            } else {
                sys::unshare(libc::CLONE_NEWIPC | libc::CLONE_NEWUTS)?;
            }
            if let Some(path) = netns {
                sys::setns(fs::File::open(path)?.as_fd(), libc::CLONE_NEWNET)?;
                // As with Docker: non-root users may listen on ports below 1024 in the pod's network.
                let _ = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0");
                let groups = if stead_io::user::is_mapped() { "1 65535" } else { "0 2147483647" };
                let _ = fs::write("/proc/sys/net/ipv4/ping_group_range", groups);
            }
            if hostname.len() > HOSTNAME_MAX {
                let length = hostname.len();
                return Err(io::Error::other(format!(
                    "failed to construct FQDN from pod hostname and cluster domain, FQDN {hostname} is too long \
                     ({HOSTNAME_MAX} characters is the max, {length} characters requested)"
                )));
            }
            rustix::system::sethostname(hostname.as_bytes())?;
            for (name, value) in &spec.sysctls {
                set_sysctl(name, value, spec, owner)?;
            }
            for kind in ["ipc", "uts"].into_iter().filter(|_| owner.is_none()) {
                let pin = pins.join(kind);
                fs::write(&pin, "")?;
                rustix::mount::mount_bind(format!("/proc/thread-self/ns/{kind}"), &pin)?;
            }
            Ok(())
        })?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the sandbox thread panicked")))
    })
}

/// Sets a sysctl, if it belongs to a namespace of the pod. All others would affect the node.
fn set_sysctl(name: &str, value: &str, spec: &SandboxSpec, owner: Option<u32>) -> io::Result<()> {
    let ipc = ["kernel.sem", "kernel.shm", "kernel.msg", "fs.mqueue."];
    let is_ipc = ipc.iter().any(|prefix| name.starts_with(prefix)) && !spec.host_ipc;
    let is_net = name.starts_with("net.") && !spec.host_network;
    if !is_ipc && !is_net || name.contains('/') || name.contains("..") {
        return Err(io::Error::other(format!("sysctl {name:?} is not namespaced for this pod")));
    }
    if name == "net.ipv4.ping_group_range" {
        let groups: Vec<u32> = value.split_whitespace().flat_map(str::parse).collect();
        stead_io::user::require_mapped(0, &groups).map_err(|why| io::Error::other(format!("sysctl {name}: {why}")))?;
    }
    let become_user = |uid| set_thread_res_uid(Uid::ROOT, uid, Uid::ROOT);
    if let Some(owner) = owner.filter(|_| is_ipc) {
        // The kernel only lets the owner of the namespace write these, not even root of the machine.
        become_user(Uid::from_raw(owner))?;
    }
    let written = fs::write(Path::new("/proc/sys").join(name.replace('.', "/")), value);
    become_user(Uid::ROOT)?;
    written.map_err(|e| io::Error::new(e.kind(), format!("set sysctl {name}={value}: {e}")))
}
