//! Volumes as the machine creates them, and their mounts in containers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use stead_api::Key;

#[derive(Debug, Clone, PartialEq, Hash)]
pub struct Volume {
    /// The name in `spec.volumes`.
    pub name: String,
    pub source: VolumeSource,
    /// `None` where upstream does not apply it: hostPath, NFS, and claims that are mounted read-only.
    pub fs_group: Option<FsGroup>,
    /// Where the kubelet has it below `pods/UID/volumes`. `None` if it is not there, or a driver puts it there.
    pub kubelet_path: Option<String>,
    /// Its claim, if that waits to learn whether the volume has files.
    pub awaiting_claim: Option<Key>,
}

impl Volume {
    pub fn plain(name: &str, source: VolumeSource) -> Volume {
        Volume { name: name.to_owned(), source, fs_group: None, kubelet_path: None, awaiting_claim: None }
    }
}

#[derive(Debug, Clone, PartialEq, Hash)]
pub enum VolumeSource {
    /// An empty directory that lives as long as the pod.
    EmptyDir,
    /// A tmpfs that lives as long as the pod. `None` means no limit of its own.
    Memory { size_bytes: Option<u64> },
    /// A hugetlbfs that lives as long as the pod.
    HugePages { page_bytes: u64 },
    /// A path on the node, checked or created according to `hostPath.type`.
    HostPath { path: PathBuf, kind: HostPathKind },
    /// The directory of a provisioned volume. Created with mode 0777 if it is missing, and not removed with the pod.
    /// With a limit, the file system has to refuse more bytes.
    Directory { path: PathBuf, limit: Option<u64> },
    /// A provisioned block volume: the same directory, with a file of at least this size that containers get as a
    /// device.
    Disk { path: PathBuf, bytes: u64 },
    /// A `local` volume with a file system.
    Local(LocalVolume),
    /// An export of an NFS server.
    Nfs(NfsExport),
    /// A volume of a CSI driver.
    Csi(Box<super::CsiVolume>),
    /// A block device of the node, for `volumeDevices`.
    Block { device: PathBuf },
    /// The files of a configMap, secret, downwardAPI or projected volume, on a tmpfs. They are replaced atomically
    /// through a `..data` symlink.
    Files { files: BTreeMap<String, FileContent> },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LocalVolume {
    /// A directory or a block device, which has to exist.
    pub path: PathBuf,
    pub fs_type: Option<String>,
    pub read_only: bool,
    /// `mountOptions` of the persistent volume.
    pub options: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct NfsExport {
    pub server: String,
    pub path: String,
    pub read_only: bool,
    /// `mountOptions` of the persistent volume.
    pub options: Vec<String>,
}

/// What to do with a directory in an NFS share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NfsChange {
    Create {
        mode: u32,
    },
    /// Rename it to `archived-NAME`.
    Archive,
    Delete,
}

/// `hostPath.type`; the default "" is `Any`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HostPathKind {
    Any,
    DirectoryOrCreate,
    Directory,
    FileOrCreate,
    File,
    Socket,
    CharDevice,
    BlockDevice,
}

/// A file of [`VolumeSource::Files`]. Its key there is a relative path without `..`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FileContent {
    pub data: Vec<u8>,
    /// Permission bits, e.g. 0o644.
    pub mode: u32,
    /// The owner if it is not root: service account tokens belong to the `runAsUser`.
    pub uid: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FsGroup {
    pub gid: u32,
    /// `fsGroupChangePolicy: OnRootMismatch`: change nothing if the volume's root directory already has the right group
    /// and mode.
    pub only_on_root_mismatch: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// A volume of the pod's last `EnsureVolumes`, or the id of an image that is on the machine.
    pub volume: String,
    pub container_path: PathBuf,
    /// A path in the volume, with variables expanded. Created as a directory if it is missing. It cannot leave the
    /// volume, not even through symlinks.
    pub sub_path: Option<String>,
    pub read_only: bool,
    /// `recursiveReadOnly`: submounts of the volume are read-only too.
    pub recursive_read_only: bool,
    pub propagation: Propagation,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Propagation {
    #[default]
    None,
    HostToContainer,
    Bidirectional,
}

/// `volumeDevices`: a block volume as a device in the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    pub volume: String,
    pub container_path: PathBuf,
    pub read_only: bool,
}
