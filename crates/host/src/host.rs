//! The machine as one node of a cluster sees it: carries out the node agent's actions and reports what exists.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use jiff::Timestamp;
use stead_node::action::{
    Action, ContainerRef, ContainerState, Credentials, Failure, FsStats, Image, Machine, Observation, Reason,
    Resources, World,
};

use crate::cgroup::Cgroups;
use crate::container::spec;
use crate::csi::Csi;
use crate::device_plugins::DevicePlugins;
use crate::host::gate::Gate;
use crate::host::locks::Locks;
use crate::host::watcher::Watcher;
use crate::image::{self, ImageError, ImageStore};
use crate::network::Network;
use crate::record::{self, Paths, TrackedContainer, check_name, remove_all};
use crate::{machine, mount, sys};

pub mod copy_pause;
mod deadlines;
mod directories;
pub mod disk_usage;
mod gate;
pub mod identities;
pub mod locks;
mod memory;
mod orphans;
mod pause;
mod recover;
pub(crate) mod seen_files;
mod volume_disks;
pub mod watcher;

/// How to open a [`Host`].
#[derive(Clone)]
pub struct HostConfig {
    pub data_dir: PathBuf,
    /// Lower-case letters, digits and `-`; short, because it becomes part of cgroup, mount and interface names.
    pub cluster_id: String,
    /// The node's name. Nodes of the same cluster on one machine have separate data directories.
    pub node: String,
    /// Shared by the nodes of this process. `None`: pods get a network namespace without interfaces.
    pub network: Option<Arc<Network>>,
    pub registries: crate::Registries,
    /// Shared by the nodes of this process. `None`: an image store in `data_dir`.
    pub images: Option<Arc<ImageStore>>,
}

/// Why a [`Host`] cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("running containers needs root: start stead with sudo")]
    NotRoot,
    #[error("{0}: {1}")]
    Machine(String, #[source] io::Error),
    #[error(transparent)]
    Image(#[from] ImageError),
}

/// The machine as one node of a cluster sees it.
///
/// Its methods are spread over the files of what they act on: `container.rs` with its folder, `sandbox.rs` with its
/// folder, `probe.rs`, `mount/image_volume.rs`, `cgroup/usage.rs`, and for startup and disk usage the folder `host`.
pub struct Host {
    pub(crate) config: HostConfig,
    pub(crate) paths: Paths,
    pub(crate) cgroups: Cgroups,
    pub(crate) limits: spec::Limits,
    pub(crate) machine: Machine,
    pub(crate) images: Arc<ImageStore>,
    pub(crate) locks: Locks,
    pub(crate) gate: Gate,
    /// The nodes of this process in the order of their names, this one included.
    neighbours: OnceLock<Vec<Weak<Host>>>,
    eviction_hard: OnceLock<stead_node::EvictionHard>,
    pub(crate) csi: Arc<Csi>,
    pub(crate) device_plugins: Arc<DevicePlugins>,
    pub(crate) inner: Arc<Inner>,
    pub(crate) watcher: Watcher,
}

/// The part that the watcher's thread shares.
pub(crate) struct Inner {
    pub(crate) paths: Paths,
    pub(crate) cgroups: Cgroups,
    pub(crate) containers: Mutex<BTreeMap<ContainerRef, TrackedContainer>>,
    /// Notified whenever a container has exited.
    pub(crate) changed: Condvar,
    pub(crate) sender: Mutex<Box<dyn FnMut(Observation) + Send>>,
}

impl Inner {
    pub(crate) fn state(&self) -> MutexGuard<'_, BTreeMap<ContainerRef, TrackedContainer>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn report(&self, observation: Observation) {
        (self.sender.lock().unwrap_or_else(PoisonError::into_inner))(observation);
    }
}

impl Host {
    /// Adopts what exists and starts to watch it. `sender` receives unsolicited observations, such as exits; it must
    /// not block for long.
    pub fn open(config: HostConfig, sender: impl FnMut(Observation) + Send + 'static) -> Result<Host, HostError> {
        if !rustix::process::geteuid().is_root() {
            return Err(HostError::NotRoot);
        }
        let at = |what: &str| {
            let what = what.to_string();
            move |e| HostError::Machine(what, e)
        };
        let paths = Paths::new(&config.data_dir, &config.cluster_id, &config.node);
        check_name(&config.cluster_id).map_err(at("the cluster's id"))?;
        check_name(&config.node).map_err(at("the node's name"))?;
        for dir in [paths.sandboxes(), paths.volumes(), paths.run.clone()] {
            std::fs::create_dir_all(&dir).map_err(at(&format!("create {}", dir.display())))?;
        }
        // They contain Secrets, tokens and the data of all volumes.
        for dir in [&paths.data, &paths.run] {
            mount::restrict_to_owner(dir).map_err(at(&format!("restrict access to {}", dir.display())))?;
        }
        let cgroups = Cgroups::detect().map_err(at("find the cgroup hierarchies"))?;
        let inner = Arc::new(Inner {
            paths: paths.clone(),
            cgroups: cgroups.clone(),
            containers: Mutex::new(BTreeMap::new()),
            changed: Condvar::new(),
            sender: Mutex::new(Box::new(sender)),
        });
        let shared = inner.clone();
        let watcher = Watcher::start(move |key| shared.ended(&key, true)).map_err(at("watch containers"))?;
        let host = Host {
            eviction_hard: OnceLock::new(),
            images: match &config.images {
                Some(store) => store.clone(),
                None => Arc::new(ImageStore::open(&config.data_dir.join("images"))?),
            },
            limits: spec::Limits::of_this_process().map_err(at("read the process's limits"))?,
            machine: machine::read(&config.data_dir).map_err(at("read the machine's facts"))?,
            locks: Locks::default(),
            gate: Gate::default(),
            neighbours: OnceLock::new(),
            csi: Csi::open(Arc::clone(&inner)).map_err(at("prepare the directory of CSI drivers"))?,
            device_plugins: DevicePlugins::open(Arc::clone(&inner)).map_err(at("read the record of device plugins"))?,
            config,
            paths,
            cgroups,
            inner,
            watcher,
        };
        host.recover_records().map_err(at("read the records of containers"))?;
        host.adopt_all().map_err(at("find running containers"))?;
        host.end_pauses().map_err(at("end pauses"))?;
        host.remove_leftovers().map_err(at("remove leftovers"))?;
        // On a full disk the node still has to start. Each pod that uses the directory tries again.
        if host.csi.is_started()
            && let Err(error) = host.open_kubelet_directory()
        {
            tracing::warn!("prepare the kubelet's directory: {error}");
        }
        Ok(host)
    }

    /// Carries out the action and reports the outcome. Blocks; may be called from several threads at once.
    pub fn perform(&self, action: Action) -> Observation {
        let result = self.with_deadline(&action, || self.carry_out(&action));
        result.unwrap_or_else(|fault| Observation::Failed {
            action: Box::new(action),
            failure: Failure { reason: fault.reason, message: fault.message },
            at: Timestamp::now(),
        })
    }

    fn carry_out(&self, action: &Action) -> Result<Observation, Fault> {
        match action {
            Action::FindImage { image } => self.find_image(image),
            Action::PullImage { image, credentials } => self.pull_image(image, credentials.as_ref()),
            Action::RemoveImage { image } => self.remove_image(image),
            Action::EnsureSandbox(spec) => self.ensure_sandbox(spec),
            Action::EnsureVolumes { pod, volumes } => self.ensure_volumes(pod, volumes),
            Action::StopSandbox { pod } => self.stop_sandbox(pod),
            Action::RemovePod { pod } => self.remove_pod(pod),
            Action::EnsureContainer(spec) => self.ensure_container(spec),
            Action::StopContainer { container, signal, grace } => {
                self.stop_container(container, signal.as_deref(), *grace)
            }
            Action::ResizeContainer { container, resources } => self.resize_container(container, resources),
            Action::ResizePod { pod, resources } => self.resize_pod(pod, resources),
            Action::RemoveContainer { container } => self.remove_container(container),
            Action::Probe { container, kind, check, timeout } => Ok(Observation::Probed {
                container: container.clone(),
                kind: *kind,
                result: self.probe(container, check, *timeout),
                at: Timestamp::now(),
            }),
            Action::RunHook { container, hook, action, timeout } => Ok(Observation::HookDone {
                container: container.clone(),
                hook: *hook,
                result: self.run_hook(container, *hook, action, *timeout),
                at: Timestamp::now(),
            }),
            Action::LookAtDisk => self.look_at_disk(),
            Action::LookAtVolumeDisks { claims } => {
                Ok(Observation::VolumeDisks { disks: self.volume_disks(claims), named: self.named_disk_sizes() })
            }
            Action::LookForFiles { claims } => Ok(Observation::FilesSeen(self.claims_with_files(claims))),
            Action::LookAtMemory { with_pods } => self.look_at_memory(*with_pods),
            Action::MeasurePods { pods } => Ok(Observation::PodsOnDisk(self.measure_pods(pods))),
            Action::EmptyPod { pod } => self.empty_pod(pod),
            Action::ChangeNfsDirectory { volume, share, subdirectory, change } => {
                mount::nfs_directory::change(share, subdirectory, *change, &self.paths.sandboxes())
                    .map(|()| Observation::NfsDirectoryChanged { volume: volume.clone(), change: *change })
                    .map_err(|message| Fault { reason: Reason::ProvisioningFailed, message })
            }
            Action::DeleteDirectory { path, owner } => self.delete_directory(path, Some(owner)),
            Action::Copies(task) => self.perform_copy_task(task),
            Action::CopyDirectory { from, to, is_unused } => self.copy_directory(from, to, *is_unused),
            Action::FindDirectory { path } => self.find_directory(path),
        }
    }

    /// All sandboxes, containers and images, for an agent that starts.
    pub fn observe(&self) -> io::Result<World> {
        let mut world = World { has_volumes: true, images: self.images.list(), ..World::default() };
        for entry in std::fs::read_dir(self.paths.sandboxes())? {
            if let Some(uid) = entry?.file_name().to_str()
                && let Some(record) = self.sandbox_record(uid)?
            {
                world.sandboxes.push(self.describe_sandbox(&record));
            }
        }
        world.containers = self.inner.state().values().map(TrackedContainer::describe).collect();
        Ok(world)
    }

    /// The facts for the status of the node.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// `stead image load`: loads all images of a docker-archive or an OCI layout. `progress` receives the bytes read so
    /// far and in total.
    pub fn load_images(&self, path: &Path, progress: &dyn Fn(u64, u64)) -> Result<Vec<Image>, ImageError> {
        image::load::load(&self.images, path, progress)
    }

    /// `stead image pull`: pulls the image, whether or not it is present.
    pub fn pull(
        &self,
        image: &str,
        credentials: Option<&Credentials>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Image, ImageError> {
        // Two pods that need the same image pull it only once.
        let _image = self.locks.lock(&format!("image {image}"));
        image::pull::pull(&self.images, image, credentials, &self.config.registries, progress)
    }

    pub fn images(&self) -> Vec<Image> {
        self.images.list()
    }

    /// The path of an attempt's log.
    pub fn log_path(&self, key: &ContainerRef) -> Option<PathBuf> {
        self.tracked(key).map(|known| known.record.shim.log)
    }

    /// When the oldest running container has started.
    pub fn earliest_start(&self) -> Option<Timestamp> {
        let start = |known: &TrackedContainer| match known.state {
            ContainerState::Running { started_at } => Some(started_at),
            ContainerState::Exited(_) => None,
        };
        self.inner.state().values().filter_map(start).min()
    }

    /// Whether the attempt has exited or is gone. Tells a reader that follows the log when to stop.
    pub fn has_ended(&self, key: &ContainerRef) -> bool {
        self.tracked(key).is_none_or(|known| !known.is_running())
    }

    /// Limits the memory of all pods together, so that they cannot take what is reserved for the machine.
    pub fn limit_pods(&self, memory_bytes: i64) -> io::Result<()> {
        self.cgroups.ensure(
            &self.node_group(),
            &Resources { memory_bytes: memory_bytes.try_into().ok(), ..Resources::default() },
        )
    }

    /// Gives [`Host::require_room`] the node's thresholds. Only the first call counts.
    pub fn set_eviction_hard(&self, thresholds: &stead_node::EvictionHard) {
        self.eviction_hard.get_or_init(|| thresholds.clone());
    }

    /// Fails unless this much fits beside the volumes without bringing the node under DiskPressure.
    pub fn require_room(&self, disk: Option<&str>, bytes: u64, inodes: u64) -> io::Result<()> {
        let thresholds = self.eviction_hard.get().cloned().unwrap_or_default();
        crate::disk_pressure::require_without_pressure(
            &self.volumes_on(disk)?,
            &self.config.data_dir,
            &thresholds,
            bytes,
            inodes,
        )
    }

    pub fn data_directory(&self) -> &Path {
        &self.config.data_dir
    }

    pub fn volumes_directory(&self) -> PathBuf {
        self.paths.volumes()
    }

    pub fn node(&self) -> &str {
        &self.config.node
    }

    pub fn image_store(&self) -> &ImageStore {
        &self.images
    }

    pub(crate) fn node_group(&self) -> String {
        format!("/stead-{}/{}", self.config.cluster_id, self.config.node)
    }

    pub(crate) fn pod_group(&self, uid: &str) -> String {
        format!("{}/{uid}", self.node_group())
    }

    pub(crate) fn container_group(&self, key: &ContainerRef) -> String {
        format!("{}/{}", self.pod_group(&key.pod), key.name)
    }

    fn find_image(&self, image: &str) -> Result<Observation, Fault> {
        let found = self.images.find(image).map_err(image_fault)?;
        Ok(Observation::Image { image: image.to_string(), found })
    }

    fn pull_image(&self, image: &str, credentials: Option<&Credentials>) -> Result<Observation, Fault> {
        // Reports progress at most a hundred times, however small the chunks.
        let reported = std::sync::atomic::AtomicU64::new(0);
        let progress = |done_bytes: u64, total_bytes: u64| {
            let percent = done_bytes * 100 / total_bytes.max(1);
            if percent > reported.fetch_max(percent, std::sync::atomic::Ordering::Relaxed) {
                self.inner.report(Observation::PullProgress { image: image.to_string(), done_bytes, total_bytes });
            }
        };
        let found = self.pull(image, credentials, &progress).map_err(image_fault)?;
        Ok(Observation::Image { image: image.to_string(), found: Some(found) })
    }

    fn remove_image(&self, image: &str) -> Result<Observation, Fault> {
        // The agent names an image by its id. A user may have loaded it again since the agent chose it.
        let has_id = |images: Vec<Image>| images.iter().any(|one| one.id == image);
        if has_id(self.images.list()) && !has_id(self.images.collectable()) {
            return Err(Fault { reason: Reason::FailedCleanup, message: format!("image {image} was loaded again") });
        }
        let in_use: BTreeSet<String> = self.inner.state().values().map(|k| k.record.image_id.clone()).collect();
        self.images
            .remove(image, &in_use)
            .map_err(|e| Fault { reason: Reason::FailedCleanup, message: e.to_string() })?;
        Ok(Observation::ImageRemoved { image: image.to_string() })
    }

    fn look_at_disk(&self) -> Result<Observation, Fault> {
        let (total_bytes, free_bytes) = machine::disk(&self.config.data_dir)
            .map_err(|e| Fault { reason: Reason::FailedCleanup, message: format!("measure the disk: {e}") })?;
        let images = self.images.collectable();
        let (total_inodes, free_inodes) = machine::inodes(&self.config.data_dir).unwrap_or_default();
        let directories = Some(self.list_directories());
        Ok(Observation::Disk(FsStats { directories, total_bytes, free_bytes, total_inodes, free_inodes, images }))
    }

    /// Removes cgroups and mounts of pods without a record. They are left if the server crashed before it wrote the
    /// record, or if a backup was restored that does not know the pod.
    fn remove_leftovers(&self) -> io::Result<()> {
        for uid in self.cgroups.children(&self.node_group()) {
            if !self.paths.sandbox(&uid).join("sandbox.json").exists() {
                self.cgroups.kill_all(&self.pod_group(&uid))?;
                self.cgroups.remove(&self.pod_group(&uid))?;
                orphans::unmount_roots(&uid)?;
            }
        }
        for uid in record::names_in(&self.paths.pods_run())? {
            if !self.paths.sandbox(&uid).join("sandbox.json").exists() {
                self.hide_volumes(&uid)?;
                self.detach_network(&uid)?;
                mount::unmount(&self.paths.pod_run(&uid))?;
                std::fs::remove_dir(self.paths.pod_run(&uid))?;
            }
        }
        Ok(())
    }

    /// Kills all containers of the node and removes everything outside the data directory that carries the cluster's
    /// name. Records, logs and volumes stay.
    pub fn leave(&self) -> io::Result<()> {
        for uid in record::names_in(&self.paths.sandboxes())? {
            self.kill_sandbox(&uid).map_err(|fault| io::Error::other(fault.message))?;
        }
        mount::unmount(&self.paths.kubelet())?;
        // The next mount sets a limit again. Until then it would keep a full volume from being deleted.
        for name in crate::workspace::directory_names(&self.paths.volumes())? {
            mount::quota::lift(&self.paths.volume(&name));
        }
        crate::drbd::Replica::all(self).iter().try_for_each(crate::drbd::Replica::stop)?;
        self.volumes_directories().iter().try_for_each(|volumes| mount::loop_device::detach_below(volumes))?;
        self.cgroups.remove(&self.node_group())?;
        let cluster = format!("/stead-{}", self.config.cluster_id);
        // If other nodes of the cluster are still here, the last one removes the rest.
        if self.cgroups.children(&cluster).iter().all(|group| group == "shims") {
            self.cgroups.kill_all(&cluster)?;
            self.cgroups.remove(&cluster)?;
            // A node without pods has no cgroup, but may have mounts.
            mount::mounts_below(&self.paths.run)?.iter().try_for_each(|point| mount::unmount(point))?;
            remove_all(&self.paths.run)?;
        }
        Ok(())
    }

    /// Creates the pod's network namespace and, with a network, allocates its address: `wanted` if that is free.
    pub(crate) fn attach_network(
        &self,
        uid: &str,
        pins: &Path,
        wanted: Option<IpAddr>,
    ) -> io::Result<(Option<IpAddr>, PathBuf)> {
        if let Some(network) = &self.config.network {
            let wanted = wanted.and_then(|ip| match ip {
                IpAddr::V4(ip) => Some(ip),
                IpAddr::V6(_) => None,
            });
            let pod = network.ensure_pod(&self.config.node, uid, wanted).map_err(io::Error::other)?;
            return Ok((Some(IpAddr::V4(pod.ip)), pod.netns));
        }
        let pin = pins.join("net");
        std::fs::write(&pin, "")?;
        let target = pin.clone();
        let thread = std::thread::Builder::new().name("network".into()).spawn(move || {
            sys::unshare(libc::CLONE_NEWNET)?;
            rustix::mount::mount_bind("/proc/thread-self/ns/net", &target).map_err(io::Error::from)
        })?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the network thread panicked")))?;
        Ok((None, pin))
    }

    pub(crate) fn detach_network(&self, uid: &str) -> io::Result<()> {
        match &self.config.network {
            Some(network) => network.remove_pod(uid).map_err(io::Error::other),
            None => Ok(()),
        }
    }

    /// The running attempt of a container, else the latest: what exec, attach and logs refer to when no attempt is
    /// given.
    pub fn current(&self, pod: &str, name: &str) -> Option<ContainerRef> {
        let state = self.inner.state();
        let mut attempts = state.values().filter(|k| k.record.pod == pod && k.record.name == name);
        let running = attempts.clone().find(|k| matches!(k.state, ContainerState::Running { .. }));
        running.or(attempts.next_back()).map(|k| k.record.key())
    }
}

/// Why an action failed; becomes an [`Observation::Failed`].
pub(crate) struct Fault {
    pub reason: Reason,
    pub message: String,
}

/// Writes a line to the server's log, which is its standard error. A log that cannot be written is no reason to stop.
pub(crate) fn warn(what: std::fmt::Arguments) {
    use std::io::Write;
    let _ = stead_io::logging::Log.write_all(format!("{} {what}\n", Timestamp::now()).as_bytes());
}

fn image_fault(error: ImageError) -> Fault {
    let message = error.to_string();
    match error {
        ImageError::InvalidName(..) => Fault { reason: Reason::InvalidImageName, message },
        _ => Fault { reason: Reason::ErrImagePull, message },
    }
}
