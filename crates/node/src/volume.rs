//! Resolves a pod's volumes to what the machine has to mount, including the contents of ConfigMap, Secret and projected
//! volumes.
//!
//! Guarantees: a function of the snapshot, so a changed ConfigMap, Secret or label reaches the files of a running pod
//! in the step that sees the change. A pod waits, with a FailedMount Event, while its claim is not bound or its
//! ConfigMap is missing. Tokens are refreshed when a fifth of their lifetime is left, and after a day at the latest
//! (ID-02). A volume of [`DIRECTORY_PROVISIONER`] is the directory of its name in this node's volumes directory,
//! whatever path its object has, because the node's data may have been moved or copied (V-24, V-25, V-27).
//! Upstream: pkg/volume/{configmap,secret,projected,downwardapi,emptydir,hostpath,local,nfs}.

mod copies;
pub mod csi;
pub mod csi_status;
pub mod directory_owner;
pub mod disks;
pub mod first_mount;
pub mod identities;
mod kubelet_path;
mod nfs;
mod presence;
pub mod reclaim;
pub(crate) mod seen_files;
pub mod taken_over;

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::core::v1::{
    ConfigMap, KeyToPath, PersistentVolume, PersistentVolumeClaim, Pod, Secret, VolumeProjection,
};
use stead_kinds::persistentvolume::directory::{hindrance_to_pods, is_being_restored, is_name};
use stead_kinds::persistentvolume::disks::path_of;
use stead_kinds::persistentvolume::replicas::is_replicated;
use stead_kinds::persistentvolume::{ENFORCE_SIZE, SHARED_FROM};
use stead_kinds::pod::placement::node_selector_matches;

use crate::action::{FileContent, FsGroup, HostPathKind, LocalVolume, NfsExport, Volume, VolumeSource};
use crate::cgroup;
use crate::config::NodeConfig;
use crate::container::env;
use crate::pod::plan::PlanContext;
use crate::pod::spec::quantity;
use crate::token::{Token, TokenKey, tokens_of};

/// The provisioner whose volumes are directories of the node.
pub const DIRECTORY_PROVISIONER: &str = "stead.local/directory";
/// The finalizer that keeps such a volume's object until its directory is deleted.
pub const DIRECTORY_FINALIZER: &str = "stead.local/directory";
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

const MOUNT_OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";

const MODE_DEFAULT: i32 = 0o644;
const TOKEN_SECONDS_DEFAULT: i64 = 3600;

/// Why the volumes cannot be mounted yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeError {
    /// A service account token was requested, or the volume is being attached.
    Pending,
    /// The message of the FailedMount Event.
    Mount(String),
    /// The node affinity of this PersistentVolume does not match the node.
    NodeAffinity(String),
    /// Why a PersistentVolume with volumeMode Block cannot be a device.
    NoDevice(String),
}

/// All volumes of a pod with their contents. Adds missing and stale tokens to `wanted`.
///
/// # Errors
/// Why the volumes cannot be mounted yet.
pub fn resolve(
    typed: &Pod,
    context: &PlanContext,
    now: Timestamp,
    wanted: &mut Vec<TokenKey>,
) -> Result<Vec<Volume>, VolumeError> {
    let spec = typed.spec.as_ref();
    let security = spec.and_then(|s| s.security_context.as_ref());
    let mut volumes = Vec::new();
    let mut is_pending = false;
    // Image volumes are mounted per container (`image/volume.rs`).
    for volume in spec.into_iter().flat_map(|s| s.volumes.iter().flatten()).filter(|v| v.image.is_none()) {
        let resolving = Resolving { typed, context, now };
        match resolving.source(volume, wanted) {
            Ok(source) => {
                let fs_group = security
                    .filter(|_| takes_fs_group(volume, &source))
                    .and_then(|security| fs_group(security, &source));
                let kubelet_path = kubelet_path::of(typed, volume, &source, context.snapshot);
                let awaiting_claim = taken_over::awaiting_claim(resolving.namespace(), volume, context.snapshot);
                volumes.push(Volume { name: volume.name.clone(), source, fs_group, kubelet_path, awaiting_claim });
            }
            Err(VolumeError::Pending) => is_pending = true,
            Err(VolumeError::NodeAffinity(name)) => {
                let check = format!("MountVolume.NodeAffinity check failed for volume \"{name}\"");
                return Err(VolumeError::Mount(format!("{check} : no matching NodeSelectorTerms")));
            }
            Err(VolumeError::NoDevice(why)) => {
                let unmounted = format!("Unable to attach or mount volumes: unmounted volumes=[{}]", volume.name);
                return Err(VolumeError::Mount(format!("{unmounted}: {why}")));
            }
            Err(VolumeError::Mount(why)) => {
                let text = format!("MountVolume.SetUp failed for volume \"{}\" : {why}", volume.name);
                return Err(VolumeError::Mount(text));
            }
        }
    }
    if is_pending { Err(VolumeError::Pending) } else { Ok(volumes) }
}

pub(crate) fn fs_group(security: &core::PodSecurityContext, source: &VolumeSource) -> Option<FsGroup> {
    let only_on_root_mismatch = match security.fs_group_change_policy.as_deref() {
        Some(policy) => policy == "OnRootMismatch",
        // PostgreSQL refuses a data directory that the group can write. The default classes of kind and minikube leave
        // modes alone, so many manifests name no policy.
        None => matches!(source, VolumeSource::Directory { .. }),
    };
    Some(FsGroup { gid: u32::try_from(security.fs_group?).ok()?, only_on_root_mismatch })
}

/// Whether `fsGroup` applies to this volume: not to paths shared with the node or with other machines, nor to read-only
/// claims.
fn takes_fs_group(volume: &core::Volume, source: &VolumeSource) -> bool {
    let is_read_only = volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true));
    !is_read_only
        && !matches!(
            source,
            VolumeSource::HostPath { .. }
                | VolumeSource::Nfs(_)
                | VolumeSource::Block { .. }
                | VolumeSource::Disk { .. }
        )
}

/// When the next token of the pod has to be refreshed. Those that are due are in flight already.
pub fn refresh_at(typed: &Pod, context: &PlanContext, now: Timestamp) -> Option<Timestamp> {
    let uid = typed.metadata.uid.as_deref().unwrap_or_default();
    tokens_of(context.tokens, uid).map(|(_, token)| token.refresh_at()).filter(|at| now < *at).min()
}

/// Whether this volume is always mounted read-only.
pub fn is_read_only(typed: &Pod, name: &str) -> bool {
    let mut all = typed.spec.iter().flat_map(|s| s.volumes.iter().flatten());
    let Some(volume) = all.find(|v| v.name == name) else { return false };
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true))
        || volume.csi.as_ref().is_some_and(|source| source.read_only == Some(true))
        || volume.nfs.as_ref().is_some_and(|export| export.read_only == Some(true))
}

struct Resolving<'a> {
    typed: &'a Pod,
    context: &'a PlanContext<'a>,
    now: Timestamp,
}

fn problem<T>(text: impl Into<String>) -> Result<T, VolumeError> {
    Err(VolumeError::Mount(text.into()))
}

type Files = BTreeMap<String, FileContent>;

impl Resolving<'_> {
    fn namespace(&self) -> &str {
        self.typed.metadata.namespace.as_deref().unwrap_or_default()
    }

    fn source(&self, volume: &core::Volume, wanted: &mut Vec<TokenKey>) -> Result<VolumeSource, VolumeError> {
        if let Some(empty) = &volume.empty_dir {
            return match empty.medium.as_deref().unwrap_or_default() {
                "" => Ok(VolumeSource::EmptyDir),
                "Memory" => Ok(VolumeSource::Memory { size_bytes: self.size_in_memory(empty) }),
                medium => match crate::huge_pages::of_medium(medium, self.typed.spec.as_ref()) {
                    Ok(page_bytes) => Ok(VolumeSource::HugePages { page_bytes }),
                    Err(why) => problem(why),
                },
            };
        }
        if let Some(host) = &volume.host_path {
            return host_path(host);
        }
        if let Some(export) = &volume.nfs {
            return Ok(self.nfs(export, export.read_only == Some(true), vec![]));
        }
        if let Some(source) = &volume.csi {
            return self.inline_csi(&volume.name, source, wanted);
        }
        if let Some(claim) = &volume.persistent_volume_claim {
            return self.claim(&volume.name, &claim.claim_name, claim.read_only == Some(true), wanted);
        }
        if volume.ephemeral.is_some() {
            let pod = self.typed.metadata.name.as_deref().unwrap_or_default();
            let claim = format!("{pod}-{}", volume.name);
            self.check_owner(&claim)?;
            return self.claim(&volume.name, &claim, false, wanted);
        }
        let mut files = Files::new();
        if let Some(map) = &volume.config_map {
            let mode = map.default_mode.unwrap_or(MODE_DEFAULT);
            self.config_map(&map.name, map.items.as_deref(), map.optional == Some(true), mode, &mut files)?;
        } else if let Some(secret) = &volume.secret {
            let mode = secret.default_mode.unwrap_or(MODE_DEFAULT);
            let name = secret.secret_name.as_deref().unwrap_or_default();
            self.secret(name, secret.items.as_deref(), secret.optional == Some(true), mode, &mut files)?;
        } else if let Some(downward) = &volume.downward_api {
            let mode = downward.default_mode.unwrap_or(MODE_DEFAULT);
            self.downward(downward.items.as_deref().unwrap_or_default(), mode, &mut files)?;
        } else if let Some(projected) = &volume.projected {
            let mode = projected.default_mode.unwrap_or(MODE_DEFAULT);
            let mut is_pending = false;
            for source in projected.sources.iter().flatten() {
                match self.projection(source, mode, &mut files, wanted) {
                    Err(VolumeError::Pending) => is_pending = true,
                    other => other?,
                }
            }
            if is_pending {
                return Err(VolumeError::Pending);
            }
        } else if volume.git_repo.is_some() {
            return problem(
                "git-repo volume plugin has been disabled; if necessary, it may be re-enabled by enabling the feature-gate \
                 `GitRepoVolumeDriver`",
            );
        } else {
            return problem("no volume plugin matched");
        }
        Ok(VolumeSource::Files { files })
    }

    fn projection(
        &self,
        source: &VolumeProjection,
        mode: i32,
        files: &mut Files,
        wanted: &mut Vec<TokenKey>,
    ) -> Result<(), VolumeError> {
        if let Some(map) = &source.config_map {
            self.config_map(&map.name, map.items.as_deref(), map.optional == Some(true), mode, files)?;
        }
        if let Some(secret) = &source.secret {
            self.secret(&secret.name, secret.items.as_deref(), secret.optional == Some(true), mode, files)?;
        }
        if let Some(downward) = &source.downward_api {
            self.downward(downward.items.as_deref().unwrap_or_default(), mode, files)?;
        }
        // Both need feature gates that are off by default.
        if source.cluster_trust_bundle.is_some() {
            return problem("ClusterTrustBundle projection is not supported in static kubelet mode");
        }
        if source.pod_certificate.is_some() {
            return problem("unimplemented");
        }
        match &source.service_account_token {
            Some(token) => self.token(token, mode, files, wanted),
            None => Ok(()),
        }
    }

    fn token(
        &self,
        token: &core::ServiceAccountTokenProjection,
        mode: i32,
        files: &mut Files,
        wanted: &mut Vec<TokenKey>,
    ) -> Result<(), VolumeError> {
        let known = self.known_token(self.token_key(token.audience.as_deref(), token.expiration_seconds), wanted)?;
        let (uid, is_private) = self.token_owner();
        let mode = if is_private { 0o600 } else { mode };
        add(files, &token.path, known.text.clone().into_bytes(), mode);
        if let Some(file) = files.get_mut(&token.path) {
            file.uid = uid;
        }
        Ok(())
    }

    fn token_key(&self, audience: Option<&str>, seconds: Option<i64>) -> TokenKey {
        let account = self.typed.spec.as_ref().and_then(|s| s.service_account_name.clone()).filter(|a| !a.is_empty());
        TokenKey {
            pod_uid: self.typed.metadata.uid.clone().unwrap_or_default(),
            pod_name: self.typed.metadata.name.clone().unwrap_or_default(),
            namespace: self.namespace().to_owned(),
            service_account: account.unwrap_or_else(|| "default".into()),
            audience: audience.unwrap_or_default().into(),
            expiration_seconds: seconds.unwrap_or(TOKEN_SECONDS_DEFAULT),
        }
    }

    /// The token that the agent has. A missing or stale one is added to `wanted`.
    fn known_token(&self, key: TokenKey, wanted: &mut Vec<TokenKey>) -> Result<&Token, VolumeError> {
        let known = self.context.tokens.get(&key);
        if known.is_none_or(|t| t.refresh_at() <= self.now) {
            wanted.push(key);
        }
        known.ok_or(VolumeError::Pending)
    }

    /// The owner of the token file: the user that all containers run as, if they share one. The file is private
    /// (mode 0600) if there is such a user or an `fsGroup`.
    fn token_owner(&self) -> (Option<u32>, bool) {
        let Some(spec) = &self.typed.spec else { return (None, false) };
        let security = spec.security_context.as_ref();
        let of_pod = security.and_then(|s| s.run_as_user);
        let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let mut users = all.map(|c| c.security_context.as_ref().and_then(|s| s.run_as_user).or(of_pod));
        let first = users.next().flatten();
        let user = first.filter(|user| users.all(|other| other == Some(*user))).and_then(|u| u32::try_from(u).ok());
        (user, user.is_some() || security.is_some_and(|s| s.fs_group.is_some()))
    }

    fn config_map(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        is_optional: bool,
        mode: i32,
        files: &mut Files,
    ) -> Result<(), VolumeError> {
        let mut data: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        match self.context.snapshot.find("configmaps", self.namespace(), name) {
            Some(object) => {
                let map = object.view::<ConfigMap>();
                data.extend(map.data.iter().flatten().map(|(k, v)| (k.clone(), v.clone().into_bytes())));
                data.extend(map.binary_data.iter().flatten().map(|(k, v)| (k.clone(), v.0.clone())));
            }
            None if is_optional => return Ok(()),
            None => return problem(format!("configmap \"{name}\" not found")),
        }
        add_keys(data, items, is_optional, mode, "config", files)
    }

    fn secret(
        &self,
        name: &str,
        items: Option<&[KeyToPath]>,
        is_optional: bool,
        mode: i32,
        files: &mut Files,
    ) -> Result<(), VolumeError> {
        let data: BTreeMap<String, Vec<u8>> = match self.context.snapshot.find("secrets", self.namespace(), name) {
            Some(object) => {
                let secret = object.view::<Secret>();
                secret.data.iter().flatten().map(|(k, v)| (k.clone(), v.0.clone())).collect()
            }
            None if is_optional => return Ok(()),
            None => return problem(format!("secret \"{name}\" not found")),
        };
        add_keys(data, items, is_optional, mode, "secret", files)
    }

    fn downward(&self, items: &[core::DownwardAPIVolumeFile], mode: i32, files: &mut Files) -> Result<(), VolumeError> {
        for item in items {
            let text = if let Some(field) = &item.field_ref {
                match env::field(self.typed, &field.field_path, self.context.config) {
                    Some(text) => text,
                    None => return problem(format!("unsupported fieldPath: {}", field.field_path)),
                }
            } else if let Some(selector) = &item.resource_field_ref {
                env::resource_field(self.typed, selector, None, self.context.config).map_err(VolumeError::Mount)?
            } else {
                continue;
            };
            add(files, &item.path, text.into_bytes(), item.mode.unwrap_or(mode));
        }
        Ok(())
    }

    /// The size of an emptyDir in memory: the least of its `sizeLimit`, the pod's memory limit and the node's
    /// allocatable memory.
    fn size_in_memory(&self, empty: &core::EmptyDirVolumeSource) -> Option<u64> {
        let node = self.context.config.allocatable("memory").and_then(|size| u64::try_from(size.value()).ok());
        let pod = self.typed.spec.as_ref().and_then(|spec| cgroup::pod_resources(spec).memory_bytes);
        let own = empty.size_limit.as_ref().and_then(quantity).and_then(|size| u64::try_from(size.value()).ok());
        [node, pod, own].into_iter().flatten().filter(|size| *size > 0).min()
    }

    /// Refuses a claim for a generic ephemeral volume if it was not created for this pod.
    fn check_owner(&self, claim: &str) -> Result<(), VolumeError> {
        let Some(object) = self.context.snapshot.find("persistentvolumeclaims", self.namespace(), claim) else {
            return Ok(());
        };
        let mut owners = object.view::<PersistentVolumeClaim>().metadata.owner_references.clone().unwrap_or_default();
        owners.retain(|owner| owner.controller == Some(true));
        if owners.iter().any(|owner| Some(&owner.uid) == self.typed.metadata.uid.as_ref()) {
            return Ok(());
        }
        let (namespace, pod) = (self.namespace(), self.typed.metadata.name.as_deref().unwrap_or_default());
        problem(format!("PVC {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)"))
    }

    fn nfs(&self, export: &core::NFSVolumeSource, read_only: bool, options: Vec<String>) -> VolumeSource {
        let server = nfs::address_of(self.context.snapshot, &self.context.config.domain, &export.server);
        VolumeSource::Nfs(NfsExport { server, path: export.path.clone(), read_only, options })
    }

    /// V-26: a block volume cannot be mounted, and a file system is no device.
    fn check_mode(&self, name: &str, is_block: bool) -> Result<(), VolumeError> {
        let misuses = |container: &core::Container| match is_block {
            true => container.volume_mounts.iter().flatten().any(|mount| mount.name == name),
            false => container.volume_devices.iter().flatten().any(|device| device.name == name),
        };
        if self
            .typed
            .spec
            .iter()
            .flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
            .any(misuses)
        {
            let (mode, field) = if is_block { ("Block", "volumeMounts") } else { ("Filesystem", "volumeDevices") };
            return problem(format!("volume {name} has volumeMode {mode}, but is specified in {field}"));
        }
        Ok(())
    }

    fn claim(
        &self,
        in_pod: &str,
        name: &str,
        read_only: bool,
        wanted: &mut Vec<TokenKey>,
    ) -> Result<VolumeSource, VolumeError> {
        let namespace = self.namespace();
        let snapshot = self.context.snapshot;
        let Some(stored_claim) = snapshot.find("persistentvolumeclaims", namespace, name) else {
            return problem(format!("persistentvolumeclaim \"{name}\" not found"));
        };
        if self.context.taken_claim == Some(name) {
            return problem("volume uses the ReadWriteOncePod access mode and is already in use by another pod");
        }
        let claim = stored_claim.view::<PersistentVolumeClaim>();
        let volume = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref()).filter(|v| !v.is_empty());
        let is_bound = claim.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Bound");
        let Some(volume) = volume.filter(|_| is_bound) else {
            return problem(format!("error processing PVC {namespace}/{name}: PVC is not bound"));
        };
        let Some(object) = snapshot.find("persistentvolumes", "", volume) else {
            return problem(format!("persistentvolume \"{volume}\" not found"));
        };
        let volume = object.view::<PersistentVolume>();
        let Some(spec) = &volume.spec else { return problem("volume without spec") };
        if !stead_kinds::persistentvolume::is_reserved_for(object, stored_claim) {
            return problem(format!("error processing PVC {namespace}/{name}: PVC is not bound to its volume"));
        }
        let affinity = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        let node = snapshot.find("nodes", "", &self.context.config.name);
        if affinity.zip(node).is_some_and(|(affinity, node)| !node_selector_matches(affinity, node)) {
            return Err(VolumeError::NodeAffinity(object.key.name.to_string()));
        }
        if let Some(why) = hindrance_to_pods(object).filter(|_| is_replicated(object) || is_being_restored(object)) {
            return problem(format!("persistentvolumeclaim \"{name}\" {why}"));
        }
        identities::require_usable(object, &self.context.config.name)?;
        let is_block = spec.volume_mode.as_deref() == Some("Block");
        self.check_mode(in_pod, is_block)?;
        if is_provisioned(&volume) {
            let path = directory_on(self.context.config, object.meta.annotation(SHARED_FROM), &object.key.name);
            let size = spec.capacity.as_ref().and_then(|all| all.get("storage")?.0.parse::<stead_api::Quantity>().ok());
            let bytes = size.map_or(0, |size| size.value().unsigned_abs());
            let limit = object.meta.annotation(ENFORCE_SIZE).map(|_| bytes);
            return Ok(if is_block {
                VolumeSource::Disk { path, bytes }
            } else {
                VolumeSource::Directory { path, limit }
            });
        }
        if let Some(source) = &spec.csi {
            return self.persistent_csi(stored_claim, object, source, read_only, wanted);
        }
        if let Some(export) = &spec.nfs {
            if is_block {
                return Err(VolumeError::NoDevice("NFS does not support volumeMode Block".into()));
            }
            return Ok(self.nfs(export, read_only, mount_options(&volume)));
        }
        match (&spec.local, &spec.host_path) {
            (Some(local), _) if is_block => Ok(VolumeSource::Block { device: local.path.clone().into() }),
            (None, Some(host)) if is_block => Ok(VolumeSource::Block { device: host.path.clone().into() }),
            (_, Some(host)) => host_path(host),
            (Some(local), None) => Ok(VolumeSource::Local(LocalVolume {
                path: local.path.clone().into(),
                fs_type: local.fs_type.clone().filter(|kind| !kind.is_empty()),
                read_only,
                options: mount_options(&volume),
            })),
            (None, None) => problem("no volume plugin matched"),
        }
    }
}

/// The directory of a provisioned volume on this node. Volume names are valid directory names: they have no slash and
/// begin with a letter or a digit.
pub fn directory(config: &NodeConfig, volume: &str) -> PathBuf {
    path_of(&config.volumes_dir, volume)
}

/// The same on this or another node of the machine. The directories of its nodes lie side by side.
fn directory_on(config: &NodeConfig, node: Option<&str>, volume: &str) -> PathBuf {
    let other = node.filter(|node| *node != config.name && is_name(node));
    match other.zip(config.volumes_dir.ancestors().nth(2)) {
        Some((node, nodes)) => path_of(&nodes.join(node).join("volumes"), volume),
        None => directory(config, volume),
    }
}

/// Whether the volume was provisioned here, so that the node creates and deletes its directory.
pub fn is_provisioned(volume: &PersistentVolume) -> bool {
    let by = volume.metadata.annotations.as_ref().and_then(|a| a.get(PROVISIONED_BY));
    by.map(String::as_str) == Some(DIRECTORY_PROVISIONER)
}

/// The deprecated annotation takes precedence over the field.
fn mount_options(volume: &PersistentVolume) -> Vec<String> {
    let annotation = volume.metadata.annotations.as_ref().and_then(|all| all.get(MOUNT_OPTIONS));
    let options = volume.spec.as_ref().and_then(|spec| spec.mount_options.clone());
    annotation.map(|text| text.split(',').map(str::to_owned).collect()).or(options).unwrap_or_default()
}

fn host_path(host: &core::HostPathVolumeSource) -> Result<VolumeSource, VolumeError> {
    let kind = match host.type_.as_deref().unwrap_or_default() {
        "" => HostPathKind::Any,
        "DirectoryOrCreate" => HostPathKind::DirectoryOrCreate,
        "Directory" => HostPathKind::Directory,
        "FileOrCreate" => HostPathKind::FileOrCreate,
        "File" => HostPathKind::File,
        "Socket" => HostPathKind::Socket,
        "CharDevice" => HostPathKind::CharDevice,
        "BlockDevice" => HostPathKind::BlockDevice,
        other => return problem(format!("unknown hostPath type \"{other}\"")),
    };
    Ok(VolumeSource::HostPath { path: host.path.clone().into(), kind })
}

fn add(files: &mut Files, path: &str, data: Vec<u8>, mode: i32) {
    let mode = u32::try_from(mode).unwrap_or(0o644) & 0o7777;
    files.insert(path.to_owned(), FileContent { data, mode, uid: None });
}

fn add_keys(
    data: BTreeMap<String, Vec<u8>>,
    items: Option<&[KeyToPath]>,
    is_optional: bool,
    mode: i32,
    what: &str,
    files: &mut Files,
) -> Result<(), VolumeError> {
    let Some(items) = items.filter(|items| !items.is_empty()) else {
        for (key, bytes) in data {
            add(files, &key, bytes, mode);
        }
        return Ok(());
    };
    for item in items {
        match data.get(&item.key).cloned() {
            Some(bytes) => add(files, &item.path, bytes, item.mode.unwrap_or(mode)),
            None if is_optional => {}
            None => return problem(format!("references non-existent {what} key: {}", item.key)),
        }
    }
    Ok(())
}
