//! The contract between the node agent and the machine: what to do ([`Action`]) and what was observed
//! ([`Observation`]).
//!
//! Guarantees: plain data, no handles. Actions are idempotent: the machine answers a repeated one again but acts only
//! once. So a restarted agent reads the state of the machine ([`World`]) and plans again. Every action gives exactly
//! one observation; [`Observation::Failed`] contains the failed action. Only [`Observation::Exited`],
//! [`Observation::PullProgress`], [`Observation::Warning`], [`Observation::Formatted`], [`Observation::Stalled`],
//! [`Observation::Csi`] and [`Observation::Devices`] answer no action.
//! Assumes: the agent has resolved names, commands, environment, mounts and users (`$(VAR)` to values, claims to
//! directories, named ports to numbers). Only what needs the files of the image (user names, entrypoint) is left to the
//! host.
//! Upstream: comparable to the container runtime interface (CRI), plus the kubelet's volume plugins.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use stead_api::Quantity;

pub use crate::huge_pages::HugePages;
pub use crate::image::keyring::Credentials;
pub use crate::image::{Image, ImageConfig};
use crate::policy::LogRotation;
use crate::policy::ulimits::Ulimits;

mod csi;
mod devices;
mod probes;
mod security;
mod usage;
mod volumes;

pub use csi::{CsiDriver, CsiState, CsiVolume, Expansion, KUBELET_DIRECTORIES, KUBELET_ROOT, in_kubelet_root};
pub use devices::{DeviceCount, DeviceRequest};
pub use probes::{Hook, HookAction, ProbeAction, ProbeKind, ProbeResult};
pub use security::{AppArmor, Seccomp, Security};
pub use usage::{MemoryStats, MountedClaim, PodUsage, SeenClaim, VolumeDisk, WatchedClaim};
pub use volumes::{
    Device, FileContent, FsGroup, HostPathKind, LocalVolume, Mount, NfsChange, NfsExport, Propagation, Volume,
    VolumeSource,
};

/// `metadata.uid` of a pod.
pub type PodUid = String;

/// A reference to a pod. The uid identifies it; the names are for people, logs and paths.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodRef {
    pub uid: PodUid,
    pub namespace: String,
    pub name: String,
}

/// One attempt to run a container of a pod. `attempt` starts at 0 and only increases.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerRef {
    pub pod: PodUid,
    pub name: String,
    pub attempt: u32,
}

/// Something that the machine has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Look up an image on the machine, without network access. Answers [`Observation::Image`], with `found: None` if
    /// it is missing.
    FindImage { image: String },
    /// Pull the image even if it is present. Answers [`Observation::Image`]; progress comes as
    /// [`Observation::PullProgress`].
    PullImage { image: String, credentials: Option<Credentials> },
    /// Remove the image, by name or id, and layers that no other image uses. Answers [`Observation::ImageRemoved`].
    RemoveImage { image: String },
    /// Measure the disk and list the images that could be removed. Answers [`Observation::Disk`].
    LookAtDisk,
    /// Measure the ephemeral storage of these pods. Answers [`Observation::PodsOnDisk`].
    MeasurePods { pods: Vec<PodUid> },
    /// Measure the available memory. Answers [`Observation::Memory`].
    LookAtMemory { with_pods: bool },
    /// Measure the disks of the volumes directory and of these claims, except for the node's own disk.
    /// Answers [`Observation::VolumeDisks`].
    LookAtVolumeDisks { claims: Vec<MountedClaim> },
    /// Find out which of these claims have files. Answers [`Observation::FilesSeen`].
    LookForFiles { claims: Vec<MountedClaim> },

    /// Create the namespaces, network, cgroup and directories of a pod. Answers [`Observation::Sandbox`].
    EnsureSandbox(Box<SandboxSpec>),
    /// Write and mount the pod's volumes. Repeated with new contents, it updates the files. Answers
    /// [`Observation::Volumes`].
    EnsureVolumes { pod: PodUid, volumes: Vec<Volume> },
    /// Kill what still runs, and release the pod's IP, namespaces and volume mounts. Logs, records and emptyDirs stay.
    /// Answers [`Observation::SandboxStopped`].
    StopSandbox { pod: PodUid },
    /// Free the storage of an ended pod: its containers' writable layers and its emptyDirs. Logs and records stay.
    /// Answers [`Observation::PodEmptied`].
    EmptyPod { pod: PodUid },
    /// `StopSandbox`, then remove the pod's logs, records and emptyDirs. Answers [`Observation::PodRemoved`].
    RemovePod { pod: PodUid },

    /// Create and start one attempt. Fails while another attempt of the same container is running. Answers
    /// [`Observation::Container`]. An attempt never runs twice: if it was started before, the answer has its current
    /// state.
    EnsureContainer(Box<ContainerSpec>),
    /// Send the stop signal (with `None` the image's, or SIGTERM), then SIGKILL after `grace`. Answers
    /// [`Observation::Container`] when the container has ended. A later call with a shorter `grace` shortens the wait.
    StopContainer { container: ContainerRef, signal: Option<String>, grace: Duration },
    /// Change the resources of a running attempt. Answers [`Observation::Resized`].
    ResizeContainer { container: ContainerRef, resources: Resources },
    /// Change the resources of a sandbox. Answers [`Observation::PodResized`].
    ResizePod { pod: PodUid, resources: Resources },
    /// Remove the root filesystem, record and log of an ended attempt. Answers [`Observation::ContainerRemoved`].
    RemoveContainer { container: ContainerRef },

    /// Run a probe once. Answers [`Observation::Probed`].
    Probe { container: ContainerRef, kind: ProbeKind, check: ProbeAction, timeout: Duration },
    /// Run a lifecycle hook to its end or the timeout. Answers [`Observation::HookDone`].
    RunHook { container: ContainerRef, hook: Hook, action: HookAction, timeout: Duration },

    /// Delete the directory of a provisioned volume (reclaim policy Delete); refused outside the volumes directory.
    /// It is kept if its identity has another uid than `owner`. Answers [`Observation::DirectoryDeleted`].
    DeleteDirectory { path: PathBuf, owner: String },
    /// Inspect or delete copies of volumes. Answers [`Observation::Copies`].
    Copies(Box<crate::volume_store::CopyTask>),
    /// Copy the directory of a provisioned volume to a new one. With `is_unused` the source may be missing, and counts
    /// as empty then. The containers that use the volume are paused for a moment, so that the copy shows it at one
    /// time. Answers [`Observation::DirectoryCopied`], also if the copy was made before.
    CopyDirectory { from: PathBuf, to: PathBuf, is_unused: bool },
    /// Look for the directory of a volume or a snapshot. Answers [`Observation::DirectoryFound`], or fails.
    FindDirectory { path: PathBuf },
    /// Create or remove the directory of a provisioned NFS volume. Answers [`Observation::NfsDirectoryChanged`], also
    /// if that was done before.
    ChangeNfsDirectory { volume: String, share: NfsExport, subdirectory: String, change: NfsChange },
}

/// The state of the file system with the images, containers and volumes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FsStats {
    /// The names in the directory for volumes. A simulated machine does not tell.
    pub directories: Option<std::collections::BTreeSet<String>>,
    pub total_bytes: u64,
    pub free_bytes: u64,
    /// 0 if the file system does not limit them.
    pub total_inodes: u64,
    pub free_inodes: u64,
    /// The images that may be removed: all but the built-in one, and loaded ones that no rebuild has replaced.
    pub images: Vec<Image>,
}

/// The ephemeral storage of a pod, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodDisk {
    /// The writable layer and the log of each running container.
    pub containers: BTreeMap<String, u64>,
    /// Those of attempts that have ended. An eviction frees them, but they count against no limit.
    pub ended: u64,
    /// emptyDirs on disk, by name.
    pub volumes: BTreeMap<String, u64>,
    /// The inodes of all of it.
    pub inodes: u64,
}

/// Something that happened on the machine.
#[derive(Debug, Clone, PartialEq)]
pub enum Observation {
    Image {
        image: String,
        found: Option<Image>,
    },
    /// `total_bytes` is 0 until the manifest is known.
    PullProgress {
        image: String,
        done_bytes: u64,
        total_bytes: u64,
    },
    ImageRemoved {
        image: String,
    },
    Disk(FsStats),
    Copies(crate::volume_store::CopyOutcome),
    VolumeDisks {
        disks: Vec<VolumeDisk>,
        /// The named disks that are mounted.
        named: stead_kinds::persistentvolume::disks::Sizes,
    },
    FilesSeen(Vec<SeenClaim>),
    /// The container was not created, because these of its `filled_claims` have lost their files.
    FilesGone {
        container: ContainerRef,
        claims: Vec<WatchedClaim>,
    },
    Memory(MemoryStats),
    /// Comes whenever it changes, once the node has had a driver.
    Csi(CsiState),
    /// By the name of the resource. Comes whenever it changes, once the node has had a device plugin.
    Devices(BTreeMap<String, DeviceCount>),
    PodsOnDisk(BTreeMap<PodUid, PodDisk>),
    PodEmptied {
        pod: PodUid,
    },
    Sandbox(Sandbox),
    Volumes {
        pod: PodUid,
        /// Of the volumes with an awaiting claim, the names of those without files.
        empty: Vec<String>,
    },
    SandboxStopped {
        pod: PodUid,
    },
    PodRemoved {
        pod: PodUid,
    },
    /// The answer to an action about a container.
    Container(Container),
    /// A container ended, by itself or because it was stopped. Comes once per attempt and run of the agent, without an
    /// action. It may overtake the answer that says `Running`, so the end of an attempt is final.
    Exited(Container),
    /// Something for an Event of the pod. Comes without an action.
    Warning {
        container: ContainerRef,
        reason: &'static str,
        message: String,
    },
    /// A device has got a file system. Comes beside the answer to [`Action::EnsureVolumes`].
    Formatted {
        pod: PodUid,
        message: String,
    },
    ContainerRemoved {
        container: ContainerRef,
    },
    PodResized {
        pod: PodUid,
    },
    Resized {
        container: ContainerRef,
        resources: Resources,
    },
    Probed {
        container: ContainerRef,
        kind: ProbeKind,
        result: ProbeResult,
        at: Timestamp,
    },
    /// `Err` has the failure, `Ok` the message of a `LifecycleHTTPFallback` Event, if there should be one.
    HookDone {
        container: ContainerRef,
        hook: Hook,
        result: Result<Option<String>, String>,
        at: Timestamp,
    },
    DirectoryDeleted {
        path: PathBuf,
    },
    DirectoryFound {
        path: PathBuf,
    },
    NfsDirectoryChanged {
        volume: String,
        change: NfsChange,
    },
    DirectoryCopied {
        path: PathBuf,
        copied: CopiedDirectory,
    },
    /// An action has waited long without progress. Nothing can interrupt it, so its answer is still to come.
    Stalled {
        action: Box<Action>,
        message: String,
    },
    Failed {
        action: Box<Action>,
        failure: Failure,
        at: Timestamp,
    },
}

/// What it took to copy a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopiedDirectory {
    /// Everything but directories.
    pub files: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    pub took: Duration,
    /// How long the containers that use the source were paused.
    pub paused: Duration,
}

/// The Warning for a pause that users feel.
pub fn long_pause(paused: Duration) -> Option<String> {
    let advice = "without reflinks that grows with the files that change; `stead up --volume-disk DEVICE|SIZE` moves the volumes to XFS";
    (paused > Duration::from_secs(1))
        .then(|| format!("Pods were paused for {paused:.1?} while their volumes were copied: {advice}"))
}

impl std::fmt::Display for CopiedDirectory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let size = Quantity::from_int(i64::try_from(self.bytes.div_ceil(1 << 20)).unwrap_or(i64::MAX));
        write!(f, "Copied {} files with {size}Mi in {:.1?}", self.files, self.took)?;
        if self.paused.is_zero() {
            Ok(())
        } else {
            write!(f, "; the pods that use the source were paused for {:.1?}", self.paused)
        }
    }
}

/// Why an action failed, in words for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub reason: Reason,
    /// The message of the Event and of `state.waiting`.
    pub message: String,
}

/// The reason of a failure in `state.waiting` and in Events ([`Reason::as_str`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    InvalidImageName,
    ErrImagePull,
    /// The image is missing and `imagePullPolicy` is Never. Set by the agent itself.
    ErrImageNeverPull,
    RegistryUnavailable,
    /// The image was removed between its look-up and the start.
    ImageInspectError,
    CreateContainerConfigError,
    CreateContainerError,
    RunContainerError,
    FailedCreatePodSandBox,
    FailedMount,
    /// All volumes are mounted, but the driver could not grow one.
    VolumeResizeFailed,
    /// The same, and it never will.
    VolumeResizeInfeasible,
    /// The volumes are mounted, but the driver cannot expand one while it is.
    VolumeResizeInUse,
    /// A container waits until its claim records that it has lost its files. Set by the agent itself.
    FilesLost,
    FailedKillPod,
    /// Removing an image, a container or a directory failed. It is retried.
    FailedCleanup,
    /// A volume could not be copied. It is retried.
    ProvisioningFailed,
    /// The machine does not have the pod or the attempt.
    NotFound,
}

impl Reason {
    pub fn as_str(self) -> &'static str {
        match self {
            Reason::InvalidImageName => "InvalidImageName",
            Reason::ErrImagePull => "ErrImagePull",
            Reason::ErrImageNeverPull => "ErrImageNeverPull",
            Reason::RegistryUnavailable => "RegistryUnavailable",
            Reason::ImageInspectError => "ImageInspectError",
            Reason::CreateContainerConfigError => "CreateContainerConfigError",
            Reason::CreateContainerError => "CreateContainerError",
            Reason::RunContainerError => "RunContainerError",
            Reason::FailedCreatePodSandBox => "FailedCreatePodSandBox",
            Reason::FailedMount => "FailedMount",
            Reason::VolumeResizeFailed | Reason::VolumeResizeInfeasible | Reason::VolumeResizeInUse => {
                "VolumeResizeFailed"
            }
            Reason::FilesLost => "ContainerCreating",
            Reason::FailedKillPod => "FailedKillPod",
            Reason::FailedCleanup => "FailedCleanup",
            Reason::ProvisioningFailed => "ProvisioningFailed",
            Reason::NotFound => "NotFound",
        }
    }
}

// ---------------------------------------------------------------------------------------------------------------
// sandbox

#[derive(Debug, Clone, PartialEq)]
pub struct SandboxSpec {
    pub pod: PodRef,
    /// Increases when the sandbox has to be created again, after a reboot or when it died.
    pub attempt: u32,
    /// The address that the pod must have. `None`: any of its node.
    pub address: Option<IpAddr>,
    /// Ignored with `host_network`.
    pub hostname: String,
    pub host_network: bool,
    pub host_pid: bool,
    pub host_ipc: bool,
    /// `shareProcessNamespace`.
    pub share_process_namespace: bool,
    /// `hostUsers: false`: all ids in the pod, including root, are mapped to ids of the machine that nothing else uses.
    pub user_namespace: bool,
    /// The `handler` of the pod's RuntimeClass, or empty.
    pub runtime_handler: String,
    pub resolv_conf: NodeFile,
    /// `net.*`, `kernel.shm*`, … as in `securityContext.sysctls`.
    pub sysctls: BTreeMap<String, String>,
    /// The resources of the pod's cgroup: the sum over its containers. Empty without limits.
    pub resources: Resources,
}

/// A file that is either given or based on the node's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeFile {
    /// In a `resolv.conf`, `*` stands for the node's values (`stead_net::resolver`).
    Text(String),
    /// The node's current file of the same name, followed by `append`.
    FromNode { append: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sandbox {
    pub pod: PodRef,
    pub attempt: u32,
    /// The pod's IP; `None` with `host_network`.
    pub ip: Option<IpAddr>,
    pub state: SandboxState,
    pub created_at: Timestamp,
    /// One message for each limit of `resolv.conf` that was exceeded, so that entries were omitted.
    pub resolver_cut: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SandboxState {
    Ready,
    /// Stopped, or its namespaces were lost in a reboot.
    NotReady,
}

// ------------------------------------------------------------------------------------------------------------
// containers

#[derive(Debug, Clone, PartialEq)]
pub struct ContainerSpec {
    pub container: ContainerRef,
    /// Whether the container is killed when the machine's Lease runs out.
    pub has_fence: bool,
    /// The image's id or name as [`Observation::Image`] gave it.
    pub image_id: String,
    /// `command` and `args` of the pod. Empty ones default to the image's, by the rules of Kubernetes.
    pub command: Vec<String>,
    pub args: Vec<String>,
    /// All variables; later ones override earlier ones. The host puts those of the image before them.
    pub env: Vec<(String, String)>,
    /// The values for the placeholders in `env`, `command`, `args` and `mounts`.
    pub file_values: Vec<FileValue>,
    pub working_dir: Option<String>,
    pub mounts: Vec<Mount>,
    /// If one of these has lost its files, the answer is [`Observation::FilesGone`].
    pub filled_claims: Vec<WatchedClaim>,
    pub devices: Vec<Device>,
    pub device_requests: Vec<DeviceRequest>,
    /// The pod's hosts file, which its containers share. Written before the start; `None` keeps the image's file.
    pub etc_hosts: Option<NodeFile>,
    pub security: Security,
    pub resources: Resources,
    pub ulimits: Ulimits,
    pub oom_score_adj: i32,
    /// Whether the OOM killer spares the other processes of the container.
    pub single_process_oom_kill: bool,
    pub log_rotation: LogRotation,
    /// The running container whose process namespace it joins. With `None` the sandbox decides.
    pub process_namespace_of: Option<ContainerRef>,
    pub tty: bool,
    pub stdin: bool,
    pub stdin_once: bool,
    pub termination_message: TerminationMessage,
}

/// `fileKeyRef`: a variable's value, which is read from a file in a volume when the container starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileValue {
    /// The variable's name.
    pub name: String,
    /// The placeholder for the value until then.
    pub mark: String,
    /// A volume of the pod's last `EnsureVolumes`; `path` is a path in it.
    pub volume: String,
    pub path: String,
    pub key: String,
    /// If the key is missing, an optional variable is not set; otherwise the container does not start.
    pub is_optional: bool,
}

/// Resources in the kernel's units. `None` means no limit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    /// 1024 per core requested, at least 2.
    pub cpu_shares: Option<u64>,
    /// Microseconds of CPU per `cpu_period_us`.
    pub cpu_quota_us: Option<i64>,
    /// 100000 when not given.
    pub cpu_period_us: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub pids: Option<u64>,
    /// A pod or a container gets no pages of a size that is missing here.
    pub huge_pages: HugePages,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TerminationMessage {
    /// `/dev/termination-log` by default.
    pub path: PathBuf,
    /// `FallbackToLogsOnError`: use the end of the log if the file is empty and the container failed.
    pub fallback_to_logs_on_error: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    pub container: ContainerRef,
    /// In hexadecimal; `status.containerID` is `stead://` followed by it.
    pub id: String,
    pub image_id: String,
    /// `None` for containers that an earlier release started.
    pub user: Option<ContainerUser>,
    pub state: ContainerState,
}

/// The user of the first process: `status.containerStatuses[].user.linux`.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ContainerUser {
    pub uid: u32,
    pub gid: u32,
    /// All groups, including `gid`.
    pub groups: Vec<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerState {
    Running { started_at: Timestamp },
    Exited(Exit),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// 128 + signal if a signal killed it.
    pub code: i32,
    pub signal: Option<i32>,
    pub oom_killed: bool,
    /// `None` if its command never ran.
    pub started_at: Option<Timestamp>,
    pub finished_at: Timestamp,
    /// The termination message, at most 4096 bytes.
    pub message: String,
    /// The end was not observed, because the machine rebooted or the shim was killed (`reason: ContainerStatusUnknown`,
    /// code 137).
    pub is_lost: bool,
}

// -----------------------------------------------------------------------------------------------------------------
// world

/// The state of the machine at the start of the agent, from which it plans again.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct World {
    /// Whether the machine stores volumes with their identities. Most simulated ones do not.
    pub has_volumes: bool,
    pub sandboxes: Vec<Sandbox>,
    /// All attempts: running ones, and ended ones that were not removed.
    pub containers: Vec<Container>,
    pub images: Vec<Image>,
}

/// The facts for the node's `status.nodeInfo`, `capacity` and `addresses`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub machine_id: String,
    pub boot_id: String,
    pub kernel_version: String,
    pub os_image: String,
    /// `amd64`
    pub architecture: String,
    pub runtime_version: String,
    pub cpus: u32,
    pub memory_bytes: u64,
    /// The pool of each size that the kernel has. `memory_bytes` includes them.
    pub huge_pages: HugePages,
    pub disk_bytes: u64,
    pub disk_free_bytes: u64,
    /// Whether AppArmor is enabled.
    pub has_app_armor: bool,
    /// Whether pods can have `hostUsers: false`.
    pub has_user_namespaces: bool,
}
