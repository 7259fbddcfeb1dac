//! Prepares a container: mounts its root file system, collects its mounts and devices, and writes `config.json` and its
//! record.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::json;
use stead_node::action::{ContainerRef, ContainerSpec, ContainerUser, Mount, NodeFile, Reason, Seccomp};

use crate::cgroup::devices;
use crate::container::signal::parse_signal;
use crate::container::spec::{self, BindMount, Context, DeviceNode};
use crate::container::{apparmor, env_file, fault, user};
use crate::host::Fault;
use crate::log::directory::LogDirectory;
use crate::log::files::log_file;
use crate::mount::{idmap, image_volume};
use crate::record::{self, ContainerRecord, RunningRecord, SandboxRecord, ShimSpec};
use crate::sandbox::node_file;
use crate::{Host, mount};

impl Host {
    pub(super) fn prepare(
        &self,
        spec: &ContainerSpec,
        sandbox: &SandboxRecord,
        dir: &Path,
    ) -> Result<ContainerRecord, Fault> {
        let key = &spec.container;
        let create = |e: io::Error| fault(Reason::CreateContainerError, e);
        let volumes = self.volumes_of(&key.pod).map_err(create)?;
        let filled_in = env_file::fill_in(spec, |name| volumes.get(name).map(PathBuf::as_path));
        let filled_in = filled_in.map_err(|why| fault(Reason::CreateContainerConfigError, why))?;
        let granted = self.device_plugins.allocate(spec).map_err(create)?;
        let mut spec = filled_in.unwrap_or_else(|| spec.clone());
        spec.env.splice(..0, granted.variables);
        let spec = &spec;
        let layers_lock = self.images.lock_layers().map_err(|e| fault(Reason::CreateContainerError, e))?;
        let image = self.images.find(&spec.image_id).map_err(|e| fault(Reason::ImageInspectError, e))?;
        let missing = || fault(Reason::ImageInspectError, format!("no such image: {}", spec.image_id));
        let image = image.ok_or_else(missing)?;
        crate::image::users::claim(dir, &image.id).map_err(create)?;
        let layers = self.images.layers_to_mount(&image.id).map_err(create)?.ok_or_else(missing)?;
        let root = self.paths.rootfs(key);
        let (users, no_devices) = (self.user_namespace(&key.pod), !self.limits.device_rules);
        let stacked = match &users {
            Some(users) => {
                let first = self.first_id(&key.pod).map_err(create)?;
                idmap::overlay(&layers, dir, &root, (users, first), no_devices)
            }
            None => mount::overlay(&layers, &dir.join("upper"), &dir.join("work"), &root, no_devices),
        };
        stacked.map_err(create)?;
        drop(layers_lock);
        let security = &spec.security;
        if !security.privileged && !self.limits.device_rules && spec::adds(security, "MKNOD") {
            let why =
                "capability MKNOD cannot be added: this kernel cannot restrict access to devices (CONFIG_CGROUP_BPF)";
            return Err(fault(Reason::CreateContainerError, why));
        }
        if let Some(why) = spec::unknown_capability(security) {
            return Err(fault(Reason::CreateContainerError, why));
        }
        let user = user::resolve(&root, &image.config.user, security.run_as_user, security.run_as_group)
            .map_err(|e| fault(Reason::CreateContainerError, e))?;
        stead_io::user::require_mapped(user.uid, &spec::groups(spec, &user)).map_err(create)?;
        if spec::command_line(spec, &image.config).is_empty() {
            return Err(fault(Reason::CreateContainerError, "no command specified"));
        }
        let working_dir = Path::new(spec::working_dir(spec, &image.config));
        if !working_dir.is_absolute() {
            return Err(fault(
                Reason::CreateContainerError,
                format!("working directory {working_dir:?} is not absolute"),
            ));
        }
        let (mut mounts, mut devices) = self.mounts_of(spec, &volumes, sandbox, dir)?;
        for mount in &granted.mounts {
            mounts.push(BindMount::own(self.csi.translate(&mount.host_path), &mount.container_path, mount.read_only));
        }
        for node in &granted.nodes {
            if devices.iter().all(|given| given.path != node.container_path) {
                let read_only = !node.permissions.contains('w');
                let found = device_node(node.host_path.as_ref(), node.container_path.as_ref(), read_only);
                devices
                    .push(found.map_err(|e| fault(Reason::CreateContainerError, format!("{}: {e}", node.host_path)))?);
            }
        }
        self.free_shared_memory(key, &mounts).map_err(create)?;
        // As with containerd's `device_ownership_from_security_context`: a block volume is of no use to others.
        for device in &mut devices {
            device.uid = user.uid;
            device.gid = user.gid;
        }
        for (number, device) in devices.iter().enumerate().filter(|(_, device)| !device.is_in_dev()) {
            let pin = self.paths.pod_run(&key.pod).join("sub").join(format!(
                "{}-{}-{}",
                key.name,
                key.attempt,
                spec.mounts.len() + number
            ));
            pin_device(device, &pin).map_err(create)?;
            mounts.push(BindMount::own(pin, &device.path, false));
        }
        image_volume::add_image_volumes(
            &image.config,
            &root,
            security.read_only_root,
            |made| self.chown_created(key, &root, made),
            &mut mounts,
        )
        .map_err(create)?;
        self.make_working_dir(key, &root, working_dir, &mut mounts).map_err(create)?;
        let blocks = devices.iter().filter(|device| device.is_block);
        let loop_devices = blocks.filter_map(|one| mount::loop_device::with_numbers(one.major, one.minor)).collect();
        if security.privileged {
            let is_free = |node: &DeviceNode| devices.iter().all(|given| given.path != node.path);
            let more: Vec<DeviceNode> = devices::of_machine().into_iter().filter(is_free).collect();
            devices.extend(more);
        }
        let group = self.container_group(key);
        self.cgroups.limit_huge_pages(&group, &self.machine.huge_pages, &spec.resources.huge_pages).map_err(create)?;
        let pid_namespace = self.pid_namespace(sandbox, spec)?;
        let mut unified = self.cgroups.unified(&self.pod_group(&key.pod));
        if spec.single_process_oom_kill {
            unified.remove("memory.oom.group");
        }
        let context = Context {
            sandbox,
            image: &image.config,
            user: &user,
            root: &root,
            cgroup: &group,
            is_cgroup_v2: self.cgroups.is_v2,
            pod_run: &self.paths.pod_run(&key.pod),
            mounts: &mounts,
            devices: &devices,
            pid_namespace: pid_namespace.as_deref(),
            user_namespace: users.as_deref(),
            unified: &unified,
            resources: &self.cgroups.enforceable(&spec.resources),
            limits: &self.limits,
        };
        let mut config = spec::oci(spec, &context, self.seccomp_profile(&spec.security.seccomp)?);
        if let Some(profile) = apparmor::profile(security).map_err(|why| fault(Reason::CreateContainerError, why))? {
            config["process"]["apparmorProfile"] = json!(profile);
        }
        if self.cgroups.swap_limit_file(&self.pod_group(&key.pod)).is_some() {
            config["linux"]["resources"]["memory"]["swap"] = json!(spec.resources.memory_bytes);
        }
        config["process"]["rlimits"] =
            super::rlimits::oci(&spec.ulimits).map_err(|why| fault(Reason::CreateContainerError, why))?;
        record::write(&dir.join("config.json"), &config).map_err(create)?;
        let stop_signal = image.config.stop_signal.as_deref().and_then(parse_signal).unwrap_or(libc::SIGTERM);
        let record = ContainerRecord {
            id: self.container_id(key),
            pod: key.pod.clone(),
            name: key.name.clone(),
            attempt: key.attempt,
            image_id: image.id,
            boot_id: self.machine.boot_id.clone(),
            stop_signal,
            created_at: jiff::Timestamp::now(),
            fallback_to_logs_on_error: spec.termination_message.fallback_to_logs_on_error,
            user: Some(ContainerUser { uid: user.uid, gid: user.gid, groups: spec::groups(spec, &user) }),
            shim: ShimSpec {
                fence: spec.has_fence.then(|| self.paths.run.join(crate::fence::FILE)),
                libcontainer_root: self.paths.libcontainer(),
                socket: self.paths.socket(&self.container_id(key)),
                cgroup: group,
                log: log_file(&self.paths.logs(&sandbox.pod()).join(&key.name), key.attempt),
                log_rotation: spec.log_rotation,
                tty: spec.tty,
                stdin: spec.stdin,
                stdin_once: spec.stdin_once,
                loop_devices,
            },
        };
        let published = LogDirectory::of_machine().publish(&record.shim.log, &sandbox.pod(), &key.name, &record.id);
        published.map_err(create)?;
        record::write_durably(&dir.join("container.json"), &record).map_err(create)?;
        Ok(record)
    }

    fn container_id(&self, key: &ContainerRef) -> String {
        let text = format!("{}/{}/{}/{}", self.config.cluster_id, key.pod, key.name, key.attempt);
        crate::image::sha256(text.as_bytes()).trim_start_matches("sha256:").to_string()
    }

    fn seccomp_profile(&self, seccomp: &Seccomp) -> Result<Option<serde_json::Value>, Fault> {
        let Seccomp::Localhost(name) = seccomp else { return Ok(None) };
        let refuse = |e: String| fault(Reason::CreateContainerError, format!("seccomp profile {name:?}: {e}"));
        if Path::new(name).components().any(|c| !matches!(c, std::path::Component::Normal(_))) {
            return Err(refuse("must be a relative path below the seccomp directory".into()));
        }
        let path = self.paths.data.join("seccomp").join(name);
        match record::read(&path).map_err(|e| refuse(e.to_string()))? {
            Some(profile) => Ok(Some(profile)),
            None => Err(refuse("no such file".into())),
        }
    }

    /// The path on the node of each of the pod's volumes, by volume name.
    pub fn volumes_of(&self, pod: &str) -> io::Result<BTreeMap<String, PathBuf>> {
        Ok(record::read(&self.paths.sandbox(pod).join("volumes.json"))?.unwrap_or_default())
    }

    /// The mounts and devices of a container: its volumes first, then the files that every container gets.
    fn mounts_of(
        &self,
        spec: &ContainerSpec,
        places: &BTreeMap<String, PathBuf>,
        sandbox: &SandboxRecord,
        dir: &Path,
    ) -> Result<(Vec<BindMount>, Vec<DeviceNode>), Fault> {
        let error = |e: io::Error| fault(Reason::CreateContainerError, e);
        let key = &spec.container;
        let pod_dir = self.paths.sandbox(&key.pod);
        let place = |name: &str| {
            let missing = || fault(Reason::CreateContainerConfigError, format!("volume {name:?} is not set up"));
            places.get(name).ok_or_else(missing)
        };
        let mut mounts = Vec::new();
        for (number, wanted) in spec.mounts.iter().enumerate() {
            let mut source = match image_volume::is_image(&wanted.volume) {
                true => self.image_as_volume(&key.pod, &wanted.volume, wanted.sub_path.as_deref())?,
                false => place(&wanted.volume)?.clone(),
            };
            // A directory of the node has such a mount if it has `mountOptions`.
            let with_options = mount::pod_mount(&self.paths.pod_run(&key.pod), &wanted.volume);
            if mount::is_mount_point(&with_options).map_err(error)? {
                source = with_options;
            }
            if let Some(sub_path) = wanted.sub_path.as_deref().filter(|s| !s.is_empty()) {
                let pin =
                    self.paths.pod_run(&key.pod).join("sub").join(format!("{}-{}-{number}", key.name, key.attempt));
                mount::pin_sub_path(&source, sub_path, &pin).map_err(|e| {
                    let text = format!("failed to prepare subPath for volumeMount {:?}: {e}", wanted.volume);
                    fault(Reason::CreateContainerConfigError, text)
                })?;
                source = pin;
            }
            let target = wanted.container_path.clone();
            let Mount { read_only, recursive_read_only, propagation, .. } = *wanted;
            mounts.push(BindMount { source, target, read_only, recursive_read_only, propagation });
        }
        if let Some(hosts) = &spec.etc_hosts {
            self.write_hosts(hosts, &pod_dir).map_err(error)?;
        }
        fs::write(dir.join("termination-log"), "").map_err(error)?;
        use std::os::unix::fs::PermissionsExt;
        let open = fs::Permissions::from_mode(0o666);
        fs::set_permissions(dir.join("termination-log"), open).map_err(error)?;
        let read_only = spec.security.read_only_root;
        let shm = if sandbox.host_ipc { "/dev/shm".into() } else { self.paths.pod_run(&key.pod).join("shm") };
        let mut own = vec![
            (shm, "/dev/shm", false),
            (pod_dir.join("hostname"), "/etc/hostname", read_only),
            (pod_dir.join("resolv.conf"), "/etc/resolv.conf", read_only),
        ];
        if spec.etc_hosts.is_some() {
            own.push((pod_dir.join("hosts"), "/etc/hosts", false));
        }
        let message = spec.termination_message.path.display().to_string();
        if message.starts_with('/') {
            own.push((dir.join("termination-log"), &message, false));
        }
        for (source, target, read_only) in own {
            // A volume mounted at the same path takes precedence.
            if mounts.iter().all(|m| m.target != Path::new(target)) {
                mounts.push(BindMount::own(source, target, read_only));
            }
        }
        let devices = spec
            .devices
            .iter()
            .map(|d| device_node(place(&d.volume)?, &d.container_path, d.read_only).map_err(error))
            .collect::<Result<_, _>>()?;
        if sandbox.host_network && spec.etc_hosts.is_none() {
            // The image's own /etc/hosts lacks the node's names.
            mounts.push(BindMount::own("/etc/hosts".into(), "/etc/hosts", true));
        }
        Ok((mounts, devices))
    }

    /// Overwrites the file in place, because running containers have it mounted.
    fn write_hosts(&self, hosts: &NodeFile, pod_dir: &Path) -> io::Result<()> {
        let mut text = node_file(hosts, "/etc/hosts")?;
        if matches!(hosts, NodeFile::FromNode { .. }) {
            text.insert_str(0, "# Kubernetes-managed hosts file (host network).\n");
        }
        let path = pod_dir.join("hosts");
        match fs::read_to_string(&path) {
            Ok(same) if same == text => Ok(()),
            _ => fs::write(path, text),
        }
    }

    /// The PID namespace to join: the pod's with `shareProcessNamespace`, or that of an ephemeral container's target.
    fn pid_namespace(&self, sandbox: &SandboxRecord, spec: &ContainerSpec) -> Result<Option<PathBuf>, Fault> {
        if sandbox.share_pid {
            let pin = self.paths.pod_run(&spec.container.pod).join("ns/pid");
            return Ok(pin.exists().then_some(pin));
        }
        let Some(target) = &spec.process_namespace_of else { return Ok(None) };
        let is_running = self.tracked(target).is_some_and(|known| known.is_running());
        let running: Option<RunningRecord> =
            record::read(&self.paths.container(target).join("running.json")).unwrap_or_default();
        match running.filter(|_| is_running) {
            Some(running) => Ok(Some(format!("/proc/{}/ns/pid", running.pid).into())),
            None => {
                Err(fault(Reason::CreateContainerError, format!("target container {} is not running", target.name)))
            }
        }
    }
}

fn device_node(source: &Path, target: &Path, read_only: bool) -> io::Result<DeviceNode> {
    let mut meta = fs::metadata(source)?;
    if meta.is_file() {
        let device = mount::loop_device::attached(source)?.pop();
        meta =
            fs::metadata(device.ok_or_else(|| io::Error::other(format!("{} has no loop device", source.display())))?)?;
    }
    let node = DeviceNode::of(&meta, target.display().to_string());
    Ok(DeviceNode { read_only, mode: 0o660, ..node })
}

/// Makes a node for the device in a mount of its own, because the pod's file systems forbid devices.
fn pin_device(device: &DeviceNode, pin: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, FileType, Mode, makedev};
    fs::create_dir_all(pin.with_file_name(""))?;
    mount::unmount(pin)?;
    let _ = fs::remove_file(pin);
    let kind = if device.is_block { FileType::BlockDevice } else { FileType::CharacterDevice };
    rustix::fs::mknodat(CWD, pin, kind, Mode::empty(), makedev(device.major, device.minor))?;
    rustix::fs::chmod(pin, Mode::from_raw_mode(device.mode))?;
    std::os::unix::fs::chown(pin, Some(device.uid), Some(device.gid))?;
    rustix::mount::mount_bind(pin, pin)?;
    Ok(rustix::mount::mount_remount(pin, rustix::mount::MountFlags::BIND, "")?)
}
