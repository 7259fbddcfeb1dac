//! The layout of the data directory and the run directory, and the records from which a restarted server finds
//! everything.
//!
//! ```text
//! <data>/pods/<ns>_<name>_<uid>/<container>/<attempt>.log      logs in CRI format (rotated: .log.1 … .log.4)
//! <data>/sandboxes/<uid>/sandbox.json, hosts, hostname, resolv.conf, volumes/<name>/
//! <data>/sandboxes/<uid>/containers/<name>/lock                held by the shim of the running attempt
//! <data>/sandboxes/<uid>/containers/<name>/<attempt>/          container.json, config.json, running.json, exit.json,
//!                                                              upper/, work/, rootfs/, termination-log, image.json
//! <data>/volumes/, <data>/images/                              provisioned volumes; the image store
//! <data>/volumes/.identities/<name>                            the identity of a volume
//! <data>/volumes/.thin-<name>/, <data>/ledgers/<volume>/       a snapshot for an upload; what repositories have
//! <data>/kubelet/, <data>/csi.json, <run>/<node>/kubelet/      CSI drivers' files, their volumes, their mounts
//! <data>/device-plugins.json                                   the resources that device plugins have registered
//! <run>/<node>/pods/<uid>/                                     tmpfs of the pod: ns/, shm/, volumes/, sub/
//! <run>/lc/<id>/, <run>/s/<id>                                 libcontainer's state; the shims' sockets
//! ```
//! Guarantees: records are replaced atomically, by renaming a temporary file. Those that must survive a power failure
//! are also synced. A record that is damaged nevertheless is deleted at the next start, which costs its container a
//! restart.

use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_kinds::persistentvolume::disks;
use stead_node::action::{Container, ContainerRef, ContainerState, ContainerUser, PodRef};

use crate::host::warn;

/// The directory for everything of a cluster that does not survive a reboot. It exists as long as the cluster has
/// anything on the machine.
pub fn run_dir(cluster: &str) -> PathBuf {
    Path::new("/run/stead").join(cluster)
}

/// All paths of one node of a cluster.
#[derive(Debug, Clone)]
pub struct Paths {
    pub data: PathBuf,
    /// Shared by the nodes of the cluster. Contains sockets, whose paths must be short.
    pub run: PathBuf,
    node_run: PathBuf,
}

impl Paths {
    pub fn new(data: &Path, cluster: &str, node: &str) -> Paths {
        let run = run_dir(cluster);
        Paths { data: data.to_path_buf(), node_run: run.join(node), run }
    }
    pub fn sandboxes(&self) -> PathBuf {
        self.data.join("sandboxes")
    }
    pub fn sandbox(&self, uid: &str) -> PathBuf {
        self.sandboxes().join(uid)
    }
    pub fn containers(&self, uid: &str, name: &str) -> PathBuf {
        self.sandbox(uid).join("containers").join(name)
    }
    pub fn container(&self, c: &ContainerRef) -> PathBuf {
        self.containers(&c.pod, &c.name).join(c.attempt.to_string())
    }
    pub fn rootfs(&self, c: &ContainerRef) -> PathBuf {
        self.container(c).join("rootfs")
    }
    pub fn pods_run(&self) -> PathBuf {
        self.node_run.join("pods")
    }
    pub fn pod_run(&self, uid: &str) -> PathBuf {
        self.pods_run().join(uid)
    }
    pub fn logs(&self, pod: &PodRef) -> PathBuf {
        self.data.join("pods").join(format!("{}_{}_{}", pod.namespace, pod.name, pod.uid))
    }
    /// What CSI drivers have in the kubelet's directory.
    pub fn kubelet_files(&self) -> PathBuf {
        self.data.join("kubelet")
    }

    /// The same directory with their mounts.
    pub fn kubelet(&self) -> PathBuf {
        self.node_run.join("kubelet")
    }

    pub fn libcontainer(&self) -> PathBuf {
        self.run.join("lc")
    }
    pub fn socket(&self, id: &str) -> PathBuf {
        self.run.join("s").join(&id[..16])
    }
    pub fn volumes(&self) -> PathBuf {
        self.data.join("volumes")
    }
    pub fn volume(&self, name: &str) -> PathBuf {
        disks::path_of(&self.volumes(), name)
    }
    /// The directory that has this volume, on its disk.
    pub fn beside(&self, name: &str) -> PathBuf {
        disks::directory_on(&self.volumes(), disks::disk_of(name))
    }
    /// The directory where the cluster's network pins the network namespaces of pods.
    pub fn network_pins(&self) -> PathBuf {
        self.run.join("net/netns")
    }
    /// The same in earlier releases, which used the cluster's data directory; this node's lies below it.
    pub fn earlier_network_pins(&self) -> Option<PathBuf> {
        let nodes = self.data.parent().filter(|parent| parent.ends_with("nodes"))?;
        Some(nodes.parent()?.join("run/netns"))
    }
}

/// `sandbox.json`
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SandboxRecord {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    pub attempt: u32,
    pub ip: Option<IpAddr>,
    pub netns: Option<PathBuf>,
    pub hostname: String,
    pub host_network: bool,
    pub host_pid: bool,
    pub host_ipc: bool,
    pub share_pid: bool,
    pub created_at: Timestamp,
    pub boot_id: String,
    pub ready: bool,
}

impl SandboxRecord {
    pub fn pod(&self) -> PodRef {
        PodRef { uid: self.uid.clone(), namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

/// `container.json`, written before the shim starts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ContainerRecord {
    pub id: String,
    pub pod: String,
    pub name: String,
    pub attempt: u32,
    pub image_id: String,
    pub boot_id: String,
    pub stop_signal: i32,
    pub created_at: Timestamp,
    pub fallback_to_logs_on_error: bool,
    /// The user of the first process. Missing in records of earlier releases.
    #[serde(default)]
    pub user: Option<ContainerUser>,
    pub shim: ShimSpec,
}

impl ContainerRecord {
    pub fn key(&self) -> ContainerRef {
        ContainerRef { pod: self.pod.clone(), name: self.name.clone(), attempt: self.attempt }
    }
}

/// What the shim needs to know besides the bundle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShimSpec {
    pub libcontainer_root: PathBuf,
    pub socket: PathBuf,
    pub cgroup: String,
    pub log: PathBuf,
    #[serde(default)]
    pub log_rotation: stead_node::policy::LogRotation,
    pub tty: bool,
    pub stdin: bool,
    pub stdin_once: bool,
    /// The file with the deadline of a container that has a fence.
    #[serde(default)]
    pub fence: Option<PathBuf>,
    /// The shim keeps these open. Otherwise the container could detach one, and reach the next file that gets it.
    #[serde(default)]
    pub loop_devices: Vec<PathBuf>,
}

/// `running.json`, written by the shim once the command has started.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunningRecord {
    pub pid: i32,
    pub started_at: Timestamp,
}

/// `exit.json`, written by the shim, or by the server if the shim was killed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExitRecord {
    pub code: i32,
    pub signal: Option<i32>,
    pub oom_killed: bool,
    pub started_at: Option<Timestamp>,
    pub finished_at: Timestamp,
    #[serde(default)]
    pub is_lost: bool,
    /// Why the command could not be started.
    #[serde(default)]
    pub error: Option<String>,
}

/// Reads a record. `None` if the file does not exist, or if a power failure left it empty or full of zeros, as some
/// file systems do with recent files. Any other damage is an error of kind `InvalidData`: invalid JSON, a directory in
/// the place of the file, or a disk error.
pub fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let failed =
        |kind: io::ErrorKind, e: &dyn std::fmt::Display| io::Error::new(kind, format!("{}: {e}", path.display()));
    match fs::read(path) {
        Ok(bytes) if bytes.iter().all(|byte| *byte == 0) => Ok(None),
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|e| failed(io::ErrorKind::InvalidData, &e)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) if e.raw_os_error().is_some_and(|code| DAMAGE.contains(&code)) => {
            Err(failed(io::ErrorKind::InvalidData, &e))
        }
        Err(e) => Err(failed(e.kind(), &e)),
    }
}

/// Errors for files that cannot be read at the next start, either.
const DAMAGE: [i32; 4] = [libc::EISDIR, libc::EIO, libc::EBADMSG, libc::EUCLEAN];

/// Deletes a record that is damaged.
pub fn remove_if_damaged<T: DeserializeOwned>(path: &Path) -> io::Result<()> {
    match read::<T>(path) {
        Err(e) if e.kind() == io::ErrorKind::InvalidData => {
            warn(format_args!("deleting damaged record: {e}"));
            remove_if_directory(path)?;
            remove_file(path)
        }
        found => found.map(drop),
    }
}

/// Deletes a directory in the place of a file. Bind mounts of a missing file create such directories.
pub fn remove_if_directory(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) { remove_all(path) } else { Ok(()) }
}

/// Replaces a record atomically, without syncing it: for records that do not survive a reboot.
pub fn write<T: Serialize>(path: &Path, record: &T) -> io::Result<()> {
    write_bytes(path, &serde_json::to_vec(record)?, false)
}

/// Replaces a record atomically and waits until it is on disk.
pub fn write_durably<T: Serialize>(path: &Path, record: &T) -> io::Result<()> {
    write_bytes(path, &serde_json::to_vec(record)?, true)
}

pub fn write_bytes(path: &Path, bytes: &[u8], durable: bool) -> io::Result<()> {
    let aside = path.with_extension(format!("tmp{}", std::process::id()));
    // Records may contain Secrets, and a copy of the data directory may be accessible to others.
    let mut file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&aside)?;
    let written = file.write_all(bytes).and_then(|()| if durable { file.sync_data() } else { Ok(()) });
    if let Err(error) = written.and_then(|()| fs::rename(&aside, path)) {
        // Frees the space, in case the disk is full.
        let _ = fs::remove_file(&aside);
        return Err(error);
    }
    if durable && let Some(dir) = path.parent() {
        fs::File::open(dir)?.sync_all()?;
    }
    Ok(())
}

/// The names of the directories in `dir`. Empty if it does not exist or is not a directory.
pub fn names_in(dir: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(dir) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(vec![]),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    Ok(names)
}

/// What the server knows about one attempt of a container.
#[derive(Debug, Clone)]
pub(crate) struct TrackedContainer {
    pub record: ContainerRecord,
    pub state: ContainerState,
}

impl TrackedContainer {
    pub fn describe(&self) -> Container {
        Container {
            container: self.record.key(),
            id: self.record.id.clone(),
            image_id: self.record.image_id.clone(),
            user: self.record.user.clone(),
            state: self.state.clone(),
        }
    }
    pub fn is_running(&self) -> bool {
        matches!(self.state, ContainerState::Running { .. })
    }
}

/// Deletes a directory, if it exists. Repeats that for a while, because an exiting shim may still be writing its last
/// file.
pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    let mut pauses = 0..REMOVE_PAUSES_MAX;
    loop {
        match stead_io::tree::remove(path) {
            Err(e) if e.kind() == io::ErrorKind::DirectoryNotEmpty && pauses.next().is_some() => {
                std::thread::sleep(REMOVE_PAUSE);
            }
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => return Ok(()),
        }
    }
}

const REMOVE_PAUSE: Duration = Duration::from_millis(10);
const REMOVE_PAUSES_MAX: u32 = 200;

/// Deletes a file, if it exists.
pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Checks a name that becomes part of paths and cgroups: no separators, no leading dot.
pub(crate) fn check_name(name: &str) -> io::Result<()> {
    let fits = !name.is_empty() && name.len() <= 253 && !name.starts_with('.') && !name.contains(['/', '\0']);
    if fits { Ok(()) } else { Err(io::Error::other(format!("invalid name {name:?}"))) }
}
