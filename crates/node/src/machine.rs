//! A fake machine in memory: it performs actions at once and runs no processes.
//!
//! Guarantees: fulfils the contract of `action.rs` as the real host does. Actions are idempotent and give one
//! observation each, a container never has two live attempts, and no attempt runs twice. Used by tests, the simulator
//! and fake nodes (`--fake-nodes`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use jiff::Timestamp;

use crate::action::{
    Action, Container, ContainerRef, ContainerState, CopiedDirectory, Exit, Failure, FsStats, Image, MemoryStats,
    Observation, PodDisk, PodUid, ProbeResult, Reason, Sandbox, SandboxState, VolumeDisk, World,
};
use crate::volume_store::{FakeVolumes, VolumeStore};

const DISK_BYTES: u64 = 1 << 40;

/// A machine that only keeps records.
#[derive(Clone, Debug)]
pub struct FakeMachine {
    network: Ipv4Addr,
    next_address: u32,
    pub sandboxes: BTreeMap<PodUid, Sandbox>,
    pub containers: BTreeMap<ContainerRef, Container>,
    /// The images on the machine; `None` stands for all images.
    pub images: Option<BTreeSet<String>>,
    /// Images that no registry has.
    pub unknown_images: BTreeSet<String>,
    pub directories: BTreeSet<std::path::PathBuf>,
    /// Without them every directory counts as present, and none has an identity.
    pub volumes: Option<FakeVolumes>,
    /// The state of the disk.
    pub disk: FsStats,
    pub volume_disks: Vec<VolumeDisk>,
    pub memory: MemoryStats,
    /// The disk usage of pods.
    pub pods_on_disk: BTreeMap<PodUid, PodDisk>,
}

impl FakeMachine {
    /// Pods get the addresses after `network`.
    pub fn new(network: Ipv4Addr) -> FakeMachine {
        FakeMachine {
            network,
            next_address: 1,
            sandboxes: BTreeMap::new(),
            containers: BTreeMap::new(),
            images: None,
            unknown_images: BTreeSet::new(),
            directories: BTreeSet::new(),
            volumes: None,
            pods_on_disk: BTreeMap::new(),
            volume_disks: Vec::new(),
            memory: MemoryStats { available: u64::MAX, ..MemoryStats::default() },
            disk: FsStats { total_bytes: DISK_BYTES, free_bytes: DISK_BYTES, ..FsStats::default() },
        }
    }

    /// What the machine has.
    pub fn observe(&self) -> World {
        World {
            has_volumes: self.volumes.is_some(),
            sandboxes: self.sandboxes.values().cloned().collect(),
            containers: self.containers.values().cloned().collect(),
            images: Vec::new(),
        }
    }

    /// Performs one action.
    pub fn perform(&mut self, action: Action, now: Timestamp) -> Observation {
        if let Some(volumes) = &mut self.volumes
            && let Err(error) = volumes.apply(&action)
        {
            return failed(action, Reason::FailedMount, error.to_string(), now);
        }
        match action {
            Action::Copies(ref task) => match self.volumes.get_or_insert_default().perform(task) {
                Ok(outcome) => Observation::Copies(outcome),
                Err(error) => failed(action, Reason::FailedCleanup, error.to_string(), now),
            },
            Action::FindImage { image } => {
                let is_here = self.images.as_ref().is_none_or(|all| all.contains(&image));
                Observation::Image { found: is_here.then(|| fake_image(&image)), image }
            }
            Action::PullImage { ref image, .. } if self.unknown_images.contains(image) => {
                let message = format!("{image}: not found");
                failed(action, Reason::ErrImagePull, message, now)
            }
            Action::PullImage { image, .. } => {
                self.images.as_mut().map(|all| all.insert(image.clone()));
                Observation::Image { found: Some(fake_image(&image)), image }
            }
            Action::LookAtDisk => {
                let images = self.images.iter().flatten().map(|name| fake_image(name)).collect();
                Observation::Disk(FsStats { images, ..self.disk.clone() })
            }
            Action::LookAtMemory { with_pods } => {
                let pods = with_pods.then(|| self.memory.pods.clone().unwrap_or_default());
                Observation::Memory(MemoryStats { pods, ..self.memory })
            }
            Action::LookForFiles { .. } => Observation::FilesSeen(Vec::new()),
            Action::LookAtVolumeDisks { .. } => {
                Observation::VolumeDisks { disks: self.volume_disks.clone(), named: Default::default() }
            }
            Action::RemoveImage { image } => {
                let is_it = |name: &String| *name == image || fake_image(name).id == image;
                if let Some(all) = &mut self.images {
                    all.retain(|name| !is_it(name));
                }
                Observation::ImageRemoved { image }
            }
            Action::MeasurePods { pods } => {
                let of = |uid: PodUid| (uid.clone(), self.pods_on_disk.get(&uid).cloned().unwrap_or_default());
                Observation::PodsOnDisk(pods.into_iter().map(of).collect())
            }
            Action::EmptyPod { pod } => {
                self.pods_on_disk.remove(&pod);
                Observation::PodEmptied { pod }
            }
            Action::EnsureSandbox(spec) => {
                let known = self.sandboxes.get(&spec.pod.uid);
                if let Some(known) = known.filter(|k| k.attempt == spec.attempt && k.state == SandboxState::Ready) {
                    return Observation::Sandbox(known.clone());
                }
                let address = Ipv4Addr::from(u32::from(self.network) + self.next_address);
                self.next_address += 1;
                let ip = (!spec.host_network).then_some(spec.address.unwrap_or(IpAddr::V4(address)));
                let sandbox = Sandbox {
                    pod: spec.pod,
                    attempt: spec.attempt,
                    ip,
                    state: SandboxState::Ready,
                    created_at: now,
                    resolver_cut: Vec::new(),
                };
                self.sandboxes.insert(sandbox.pod.uid.clone(), sandbox.clone());
                Observation::Sandbox(sandbox)
            }
            Action::EnsureVolumes { ref pod, .. } if !self.sandboxes.contains_key(pod) => {
                failed(action, Reason::NotFound, "no such pod".into(), now)
            }
            Action::EnsureVolumes { pod, .. } => Observation::Volumes { pod, empty: Vec::new() },
            Action::StopSandbox { pod } => {
                self.kill_all(&pod, now);
                if let Some(sandbox) = self.sandboxes.get_mut(&pod) {
                    sandbox.state = SandboxState::NotReady;
                }
                Observation::SandboxStopped { pod }
            }
            Action::ResizePod { pod, .. } => Observation::PodResized { pod },
            Action::RemovePod { pod } => {
                self.sandboxes.remove(&pod);
                self.containers_of(&pod).iter().for_each(|container| drop(self.containers.remove(container)));
                Observation::PodRemoved { pod }
            }
            Action::EnsureContainer(_) => self.start(action, now),
            Action::StopContainer { ref container, .. } if !self.containers.contains_key(container) => {
                failed(action, Reason::NotFound, "no such container".into(), now)
            }
            Action::StopContainer { container, .. } => {
                self.end(&container, 143, now);
                Observation::Container(self.containers[&container].clone())
            }
            Action::ResizeContainer { ref container, .. } if !self.containers.contains_key(container) => {
                failed(action, Reason::NotFound, "no such container".into(), now)
            }
            Action::ResizeContainer { container, resources, .. } => Observation::Resized { container, resources },
            Action::RemoveContainer { container } => {
                self.containers.remove(&container);
                Observation::ContainerRemoved { container }
            }
            Action::Probe { container, kind, .. } => {
                Observation::Probed { container, kind, result: ProbeResult::Success, at: now }
            }
            Action::RunHook { container, hook, .. } => {
                Observation::HookDone { container, hook, result: Ok(None), at: now }
            }
            Action::ChangeNfsDirectory { volume, change, .. } => Observation::NfsDirectoryChanged { volume, change },
            Action::DeleteDirectory { path, .. } => {
                self.directories.remove(&path);
                Observation::DirectoryDeleted { path }
            }
            Action::FindDirectory { path } => Observation::DirectoryFound { path },
            Action::CopyDirectory { to, .. } => {
                self.directories.insert(to.clone());
                Observation::DirectoryCopied { path: to, copied: CopiedDirectory::default() }
            }
        }
    }

    fn start(&mut self, action: Action, now: Timestamp) -> Observation {
        let Action::EnsureContainer(spec) = &action else { unreachable!("only called to start") };
        let reference = spec.container.clone();
        if let Some(known) = self.containers.get(&reference) {
            return Observation::Container(known.clone());
        }
        if !self.sandboxes.get(&reference.pod).is_some_and(|s| s.state == SandboxState::Ready) {
            return failed(action, Reason::NotFound, "no such pod".into(), now);
        }
        let is_live = |c: &Container| matches!(c.state, ContainerState::Running { .. });
        if self.containers_of(&reference.pod).iter().any(|c| c.name == reference.name && is_live(&self.containers[c])) {
            return failed(action, Reason::CreateContainerError, "another attempt is running".into(), now);
        }
        let container = Container {
            id: format!("{}-{}-{}", reference.pod, reference.name, reference.attempt),
            image_id: spec.image_id.clone(),
            user: None,
            state: ContainerState::Running { started_at: now },
            container: reference.clone(),
        };
        self.containers.insert(reference, container.clone());
        Observation::Container(container)
    }

    /// Ends a running container. `None` if it was not running.
    pub fn end(&mut self, container: &ContainerRef, code: i32, now: Timestamp) -> Option<Observation> {
        let known = self.containers.get_mut(container)?;
        let ContainerState::Running { started_at } = known.state else { return None };
        known.state = ContainerState::Exited(Exit {
            code,
            signal: None,
            oom_killed: false,
            started_at: Some(started_at),
            finished_at: now,
            message: String::new(),
            is_lost: false,
        });
        Some(Observation::Exited(known.clone()))
    }

    /// Reboots the machine: nothing runs any more, but records stay.
    pub fn reboot(&mut self, now: Timestamp) {
        let pods: Vec<PodUid> = self.sandboxes.keys().cloned().collect();
        for pod in pods {
            self.kill_all(&pod, now);
        }
        self.sandboxes.values_mut().for_each(|s| s.state = SandboxState::NotReady);
    }

    fn containers_of(&self, pod: &str) -> Vec<ContainerRef> {
        let first = ContainerRef { pod: pod.to_owned(), name: String::new(), attempt: 0 };
        self.containers.range(first..).map(|(c, _)| c).take_while(|c| c.pod == pod).cloned().collect()
    }

    fn kill_all(&mut self, pod: &str, now: Timestamp) {
        for container in self.containers_of(pod) {
            self.end(&container, 137, now);
        }
    }

    /// The running containers, for checks of invariants.
    pub fn running(&self) -> impl Iterator<Item = &Container> {
        self.containers.values().filter(|c| matches!(c.state, ContainerState::Running { .. }))
    }
}

fn failed(action: Action, reason: Reason, message: String, at: Timestamp) -> Observation {
    Observation::Failed { action: Box::new(action), failure: Failure { reason, message }, at }
}

fn fake_image(name: &str) -> Image {
    Image { id: format!("sha256:{name}"), names: vec![name.to_owned()], ..Image::default() }
}
