//! What the agent knows about one pod: its newest object, what the machine has of it, and which actions are in flight.
//!
//! Guarantees: only `agent/sync.rs` (actions handed out) and `agent/observe.rs` (observations) change it; planning
//! never does. It need not survive a restart: [`PodState::adopt`] rebuilds it from the machine's
//! [`World`](crate::action::World) and the pod's status, so there is no state file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{self as core, Pod};
use litemap::LiteMap;
use stead_api::digest;
use stead_api::{Key, Object};
use stead_kinds::pod::placement::PodHostPort;
use stead_kinds::pod::resource_list::ResourceList;
use stead_kinds::pod_spec::ephemeral::as_container;

use crate::action::{
    Container, ContainerRef, ContainerState, CsiVolume, Failure, Image, PodRef, Sandbox, SandboxState, Volume,
    VolumeSource,
};
use crate::config::NodeConfig;
use crate::eviction::Eviction;
use crate::pod::backoff::restart_at;
use crate::pod::restart_rules;
use crate::pod::{resize, size};
use crate::probe::Probes;

/// `status.reason` of a pod that the node evicted.
pub const EVICTED: &str = "Evicted";
/// The first and the longest back-off before a container restarts (CrashLoopBackOff) or an image is pulled again.
pub const BACKOFF_FIRST: SignedDuration = SignedDuration::from_secs(10);
pub const BACKOFF_MAX: SignedDuration = SignedDuration::from_secs(300);
/// The first and the longest back-off after a failure of the machine itself (sandbox, mounts, clean-up).
const RETRY_FIRST: SignedDuration = SignedDuration::from_secs(1);
const RETRY_MAX: SignedDuration = SignedDuration::from_secs(60);

/// An action for this pod that the machine has not answered yet. There is at most one of each kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InFlight {
    Sandbox,
    Volumes,
    StopSandbox,
    RemovePod,
    EmptyPod,
    Resize(String),
    ResizePod,
    Start(String),
    Remove(ContainerRef),
}

/// A failure, and when to retry. Always boxed, because most pods have none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retry {
    pub failure: Failure,
    pub since: Timestamp,
    pub at: Timestamp,
    wait: SignedDuration,
}

impl Retry {
    /// The back-off doubles with each failure in a row.
    pub fn after(
        earlier: Option<&Retry>,
        failure: Failure,
        now: Timestamp,
        first: SignedDuration,
        max: SignedDuration,
    ) -> Box<Retry> {
        let wait = earlier.map_or(first, |e| (e.wait * 2).min(max));
        Box::new(Retry { failure, since: now, at: now + wait, wait })
    }

    pub fn of_machine(earlier: Option<&Retry>, failure: Failure, now: Timestamp) -> Box<Retry> {
        Retry::after(earlier, failure, now, RETRY_FIRST, RETRY_MAX)
    }

    pub fn wait_seconds(&self) -> i64 {
        self.wait.as_secs()
    }
}

/// The progress of getting the image for a container's next start.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ImageWait {
    #[default]
    Unasked,
    Finding,
    /// Looked up, and not on this machine.
    Missing,
    Pulling,
    Found(Arc<Image>),
}

/// A lifecycle hook of the newest attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HookState {
    #[default]
    NotRun,
    Running,
    Done,
}

/// A stop that the machine was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// When the machine sends SIGKILL.
    pub kill_at: Timestamp,
    pub retry_at: Option<Timestamp>,
}

/// The state of one container of the pod, across its attempts.
#[derive(Clone, Debug, Default)]
pub struct Run {
    pub image: ImageWait,
    pub image_retry: Option<Box<Retry>>,
    /// Why the newest start failed, until the next attempt.
    pub start_retry: Option<Box<Retry>>,
    /// The last failed start in a row, from which the next back-off is computed.
    pub failed_start: Option<Box<Retry>>,
    /// Restarts that count for the back-off.
    pub restarts: u32,
    /// The end of the restart back-off.
    pub restart_at: Option<Timestamp>,
    pub post_start: HookState,
    pub pre_stop: HookState,
    /// Since when the newest attempt is being stopped, including its preStop hook.
    pub stopping_since: Option<Timestamp>,
    pub stop: Option<Stop>,
    /// Why the running attempt must be restarted: the message of the Killing Event.
    pub must_restart: Option<String>,
    pub probes: Probes,
    /// The `image` in the spec when the newest attempt was started.
    pub started_image: Option<String>,
    /// Whether the image changed while it ran, and the new attempt has neither started nor failed.
    pub is_replaced: bool,
    /// The attempt whose start was requested last.
    pub requested_attempt: u32,
    /// The resources that the newest attempt really has.
    pub actuated: Option<resize::Actuated>,
    pub resize_retry: Option<Box<Retry>>,
}

impl Run {
    /// Resets what belongs to a single attempt.
    fn begin_attempt(&mut self) {
        self.image = ImageWait::Unasked;
        self.start_retry = None;
        self.resize_retry = None;
        self.restart_at = None;
        self.post_start = HookState::NotRun;
        self.pre_stop = HookState::NotRun;
        self.stopping_since = None;
        self.stop = None;
        self.must_restart = None;
        self.probes = Probes::default();
    }

    pub fn image_found(&self) -> Option<&Arc<Image>> {
        match &self.image {
            ImageWait::Found(image) => Some(image),
            ImageWait::Unasked | ImageWait::Finding | ImageWait::Missing | ImageWait::Pulling => None,
        }
    }
}

/// Why a container is waiting, as in `state.waiting`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    pub reason: String,
    pub message: Option<String>,
}

/// How a pod ended. It never runs again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub phase: &'static str,
    pub reason: Option<String>,
    pub message: Option<String>,
}

/// Why the node rejects a pod, as in its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub reason: String,
    pub message: String,
}

impl Rejection {
    pub fn of(reason: impl Into<String>, message: impl Into<String>) -> Rejection {
        Rejection { reason: reason.into(), message: message.into() }
    }

    pub fn predicate(name: &str, why: &str) -> Rejection {
        Rejection::of(name, format!("Predicate {name} failed: {why}"))
    }
}

/// What a pod takes of the node.
#[derive(Clone, Debug, PartialEq)]
pub struct Needs {
    pub requests: ResourceList,
    pub ports: BTreeSet<PodHostPort>,
}

/// What the agent remembers of the volumes that it has asked for. Their files would take more memory than the rest of
/// the pod.
#[derive(Clone, Debug, PartialEq)]
pub struct VolumesDigest {
    hash: u64,
    /// The directories of provisioned volumes.
    pub directories: Vec<PathBuf>,
    /// The first volume that has to grow. The machine grows one at a time.
    pub growing: Option<Box<CsiVolume>>,
    /// See [`Volume::awaiting_claim`]. Each has the name of its volume before it.
    pub awaiting_claims: Box<[(String, stead_api::Key)]>,
}

impl VolumesDigest {
    pub fn of(volumes: &[Volume]) -> VolumesDigest {
        let directory = |volume: &Volume| match &volume.source {
            VolumeSource::Directory { path, .. } | VolumeSource::Disk { path, .. } => Some(path.clone()),
            _ => None,
        };
        let growing = volumes.iter().find_map(|volume| match &volume.source {
            VolumeSource::Csi(csi) if csi.expansion.is_some() => Some(csi.clone()),
            _ => None,
        });
        let awaiting = |volume: &Volume| Some((volume.name.clone(), volume.awaiting_claim.clone()?));
        VolumesDigest {
            hash: digest(volumes),
            growing,
            directories: volumes.iter().filter_map(directory).collect(),
            awaiting_claims: volumes.iter().filter_map(awaiting).collect(),
        }
    }
}

/// A pod that is on this machine or bound to this node.
#[derive(Clone, Debug)]
pub struct PodState {
    pub pod: PodRef,
    /// The pod's object in the API server. `None` if it is gone or was never seen.
    pub object: Option<Arc<Object>>,
    /// See [`PodState::spec`].
    spec: OnceLock<Arc<Pod>>,
    /// What the node's usage includes for this pod.
    pub counted: Option<Needs>,
    /// The ephemeral containers of `spec`, as ordinary ones.
    pub ephemeral: Vec<core::Container>,
    pub sandbox: Option<Sandbox>,
    /// All attempts on the machine, by container name and attempt.
    /// Boxed, as `runs` are: a map reserves the room of several values, and most pods have one.
    pub containers: LiteMap<String, LiteMap<u32, Box<Container>>>,
    /// The volumes of the last `EnsureVolumes`.
    pub volumes_asked: Option<VolumesDigest>,
    /// The volumes that the machine has confirmed.
    pub volumes: Option<VolumesDigest>,
    pub in_flight: BTreeSet<InFlight>,
    pub runs: LiteMap<String, Box<Run>>,
    pub sandbox_retry: Option<Box<Retry>>,
    pub volumes_retry: Option<Box<Retry>>,
    pub cleanup_retry: Option<Box<Retry>>,
    /// Since when the pod is terminating, because it was deleted or its last main container ended.
    pub ending_since: Option<Timestamp>,
    /// Whether the sandbox and the mounts were removed, and nothing was created since.
    pub is_torn_down: bool,
    /// When the agent first saw the pod: its `status.startTime`, unless the API server has one.
    pub seen_at: Timestamp,
    pub node_ip: IpAddr,
    /// The longest wait before a restart.
    pub backoff_max: SignedDuration,
    pub waiting: BTreeMap<String, Waiting>,
    /// `status.imageID` by the image's id, for the containers of this pod.
    pub image_ids: LiteMap<String, String>,
    /// The ConfigMaps, Secrets and claims whose changes cause a sync.
    pub references: Box<[Key]>,
    /// The resources allocated to its containers.
    pub allocated: resize::AllocatedResources,
    pub size: size::PodSize,
    /// A resize that is not allocated yet.
    pub pending_resize: Option<Box<resize::PendingResize>>,
    /// Whether the node has admitted the pod.
    pub is_admitted: bool,
    pub rejected: Option<Box<Rejection>>,
    pub evicted: Option<Box<Eviction>>,
    /// Whether its writable layers and emptyDirs were removed.
    pub is_emptied: bool,
    pub requested_hook: Option<Box<super::requested_hook::RequestedHook>>,
    /// Whether the node is under disk pressure, so that ended containers and pods free their storage at once.
    pub reclaims_storage: bool,
    /// Whether the pod is stopped because the node's lease has expired and another node may run its replacement.
    pub is_fenced: bool,
    /// Set when the node shuts down: the pod is terminated, and killed at this time whatever its grace period.
    pub shutdown_at: Option<Timestamp>,
}

impl PodState {
    pub fn new(pod: PodRef, config: &NodeConfig, now: Timestamp) -> PodState {
        PodState {
            pod,
            node_ip: config.node_ip,
            backoff_max: config.policy.backoff_max.unwrap_or(BACKOFF_MAX),
            object: None,
            spec: OnceLock::new(),
            counted: None,
            ephemeral: Vec::new(),
            sandbox: None,
            containers: LiteMap::with_capacity(1),
            volumes_asked: None,
            volumes: None,
            in_flight: BTreeSet::new(),
            runs: LiteMap::with_capacity(1),
            sandbox_retry: None,
            volumes_retry: None,
            cleanup_retry: None,
            ending_since: None,
            is_torn_down: false,
            seen_at: now,
            waiting: BTreeMap::new(),
            image_ids: LiteMap::with_capacity(1),
            references: Box::default(),
            allocated: LiteMap::new(),
            pending_resize: None,
            size: size::PodSize::default(),
            is_admitted: false,
            rejected: None,
            evicted: None,
            is_emptied: false,
            requested_hook: None,
            reclaims_storage: false,
            is_fenced: false,
            shutdown_at: None,
        }
    }

    /// Takes a new version of the pod's object.
    pub fn set_object(&mut self, object: Arc<Object>, now: Timestamp) {
        let typed = object.view::<Pod>();
        // A terminating pod starts no container, so its last version need not be decoded for the comparison.
        if !object.meta.is_deleting() {
            self.reset_changed_images(&typed);
        }
        let ephemeral = typed.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
        self.ephemeral = ephemeral.map(as_container).collect();
        self.set_typed(typed);
        if self.object.is_none() && !object.meta.is_deleting() {
            self.ending_since = None;
        }
        if object.meta.is_deleting() && self.ending_since.is_none() {
            self.ending_since = Some(now);
        }
        self.object = Some(object);
    }

    /// Separates the allocated resources from those that the pod asks for.
    fn set_typed(&mut self, typed: Arc<Pod>) {
        if self.allocated.is_empty() {
            self.allocated = resize::initially_allocated(&typed);
            let told = typed.status.as_ref().and_then(|status| status.resources.clone());
            self.size.actuated = told.or_else(|| typed.spec.as_ref().map(size::allocated)).unwrap_or_default();
        }
        if resize::is_allocated(&typed, &self.allocated) {
            self.pending_resize = None;
            self.spec = OnceLock::from(typed);
            return;
        }
        self.spec = OnceLock::from(Arc::new(resize::with_allocated(&typed, &self.allocated)));
        let refusal = self.pending_resize.take().and_then(|asked| asked.refusal);
        self.pending_resize = Some(Box::new(resize::PendingResize { pod: typed, refusal }));
    }

    /// The newest typed object with the allocated resources. Kept when the object is gone, for an orderly termination.
    pub fn spec(&self) -> Option<&Arc<Pod>> {
        self.spec.get().or_else(|| self.object.as_ref().map(|object| self.spec.get_or_init(|| object.view())))
    }

    pub fn pod_spec(&self) -> Option<&core::PodSpec> {
        self.spec()?.spec.as_ref()
    }

    /// Frees what the next sync can get again. A typed pod takes several times the memory of the rest of the state.
    pub fn shrink(&mut self) {
        if self.object.is_some() && self.pending_resize.is_none() {
            self.spec.take();
        }
        // An emptied set keeps its memory.
        self.in_flight = self.in_flight.iter().cloned().collect();
    }

    /// Allocates the pending resize.
    pub fn allocate_pending(&mut self) {
        if let Some(asked) = self.pending_resize.take() {
            self.allocated = resize::requested_by(&asked.pod);
            self.spec = OnceLock::from(asked.pod);
        }
    }

    pub fn refuse(&mut self, why: resize::Refusal) {
        if let Some(asked) = &mut self.pending_resize {
            asked.refusal = Some(why);
        }
    }

    /// The pod's object is gone, so what the machine has of it is an orphan.
    pub fn set_gone(&mut self, now: Timestamp) {
        // Its termination needs the spec.
        self.spec();
        self.object = None;
        self.ending_since.get_or_insert(now);
    }

    /// Adopts containers that an earlier run of the agent started. Their attempts are their restart counts, and the
    /// probe results in the status of the same container hold until a probe says otherwise.
    pub fn adopt(&mut self) {
        let is_sandbox_ready = self.is_sandbox_ready();
        let names: Vec<String> = self.containers.keys().cloned().collect();
        for name in names {
            let Some(newest) = self.newest(&name).cloned() else { continue };
            let known = self.api_status(&name).filter(|s| s.container_id.as_deref() == Some(&container_id(&newest.id)));
            let resources =
                known.and_then(|s| s.resources.as_ref()).map(|own| resize::Actuated::of(Some(own), self.pod_spec()));
            // The status shows a container as waiting until its postStart hook has ended.
            let is_past_hook = known.is_some_and(|s| s.state.as_ref().is_some_and(|state| state.running.is_some()));
            let known = known.map(|s| (s.image.clone(), s.started == Some(true), s.ready));
            let run = self.runs.entry(name).or_default();
            run.restarts = if is_sandbox_ready { newest.container.attempt } else { 0 };
            match &newest.state {
                ContainerState::Running { .. } => {
                    run.post_start = if is_past_hook { HookState::Done } else { HookState::NotRun };
                    run.actuated = resources;
                    if let Some((image, started, ready)) = known {
                        run.started_image = Some(image);
                        run.probes = Probes::adopted(started, ready);
                    }
                }
                ContainerState::Exited(exit) => {
                    run.restart_at = is_sandbox_ready.then(|| restart_at(run, exit, self.backoff_max))
                }
            }
        }
    }

    /// The pod's IP; the node's with `hostNetwork` or before there is a sandbox.
    pub fn ip(&self) -> IpAddr {
        self.sandbox.as_ref().and_then(|s| s.ip).unwrap_or(self.node_ip)
    }

    /// `name_namespace(uid)`, as the kubelet prints a pod.
    pub fn full_name(&self) -> String {
        format!("{}_{}({})", self.pod.name, self.pod.namespace, self.pod.uid)
    }

    /// The container's status as the API server has it.
    pub fn api_status(&self, name: &str) -> Option<&core::ContainerStatus> {
        let status = self.spec()?.status.as_ref()?;
        let lists = [&status.container_statuses, &status.init_container_statuses, &status.ephemeral_container_statuses];
        lists.into_iter().flatten().flatten().find(|s| s.name == name)
    }

    /// A container of the spec, including init and ephemeral containers.
    pub fn container_spec(&self, name: &str) -> Option<&core::Container> {
        let spec = self.spec()?.spec.as_ref()?;
        let all = spec.containers.iter().chain(spec.init_containers.iter().flatten()).chain(&self.ephemeral);
        all.into_iter().find(|c| c.name == name)
    }

    /// The `targetContainerName` of an ephemeral container.
    pub fn target_of(&self, name: &str) -> Option<&str> {
        let spec = self.spec()?.spec.as_ref()?;
        let found = spec.ephemeral_containers.iter().flatten().find(|c| c.name == name)?;
        found.target_container_name.as_deref().filter(|target| !target.is_empty())
    }

    /// Whether a container was ever started. Ephemeral containers are started only once.
    pub fn was_started(&self, name: &str) -> bool {
        let has_id = |s: &core::ContainerStatus| s.container_id.as_deref().is_some_and(|id| !id.is_empty());
        self.newest(name).is_some() || self.api_status(name).is_some_and(has_id)
    }

    pub fn newest(&self, name: &str) -> Option<&Container> {
        self.containers.get(name)?.values().next_back().map(Box::as_ref)
    }

    /// The newest attempt, unless it ended before the current sandbox was created or dates from before a restart of all
    /// containers.
    pub fn current(&self, name: &str) -> Option<&Container> {
        let newest = self.newest(name).filter(|newest| !restart_rules::is_before_restart(self, newest))?;
        match (&newest.state, &self.sandbox) {
            (ContainerState::Running { .. }, _) => Some(newest),
            (ContainerState::Exited(exit), Some(sandbox)) if exit.finished_at >= sandbox.created_at => Some(newest),
            (ContainerState::Exited(_), _) => None,
        }
    }

    pub fn is_running(&self, name: &str) -> bool {
        matches!(self.newest(name), Some(Container { state: ContainerState::Running { .. }, .. }))
    }

    pub fn is_any_running(&self) -> bool {
        self.containers.keys().any(|name| self.is_running(name))
    }

    /// Whether nothing of the pod runs or is being started.
    pub fn is_at_rest(&self) -> bool {
        !self.is_any_running()
            && !self.in_flight.iter().any(|b| matches!(b, InFlight::Start(_) | InFlight::Sandbox | InFlight::Volumes))
    }

    /// Whether there are attempts beside the newest one.
    pub fn has_dead_containers(&self) -> bool {
        self.containers.values().any(|all| all.len() > 1)
    }

    pub fn is_sandbox_ready(&self) -> bool {
        matches!(&self.sandbox, Some(Sandbox { state: SandboxState::Ready, .. }))
    }

    /// The attempt number of the next start.
    pub fn next_attempt(&self, name: &str) -> u32 {
        match self.newest(name) {
            Some(newest) => newest.container.attempt + 1,
            None => match self.api_status(name) {
                Some(s) if s.container_id.as_deref().is_some_and(|id| !id.is_empty()) => s.restart_count as u32 + 1,
                Some(_) | None => 0,
            },
        }
    }

    pub fn run(&mut self, name: &str) -> &mut Run {
        self.runs.entry(name.to_owned()).or_default()
    }

    /// Resets the state of a container for an attempt that is being started.
    pub fn begin(&mut self, name: &str, image: &str) {
        let resources =
            resize::Actuated::of(self.container_spec(name).and_then(|c| c.resources.as_ref()), self.pod_spec());
        let run = self.run(name);
        run.begin_attempt();
        run.actuated = Some(resources);
        run.started_image = Some(image.to_owned());
        self.is_torn_down = false;
    }

    /// Records a container's state. Times in the future are set to now, because the clock may have been set back.
    pub fn put(&mut self, mut container: Container, now: Timestamp) {
        match &mut container.state {
            ContainerState::Running { started_at } => *started_at = now.min(*started_at),
            ContainerState::Exited(exit) => {
                exit.started_at = exit.started_at.map(|at| now.min(at));
                exit.finished_at = now.min(exit.finished_at);
            }
        }
        let name = container.container.name.clone();
        let was_running = self.is_running(&name);
        let is_newest = self.newest(&name).is_none_or(|n| n.container.attempt <= container.container.attempt);
        let exit = match &container.state {
            ContainerState::Exited(exit) => Some(exit.clone()),
            ContainerState::Running { .. } => None,
        };
        let known = self
            .containers
            .get(&name)
            .and_then(|all| all.get(&container.container.attempt))
            .is_some_and(|c| matches!(c.state, ContainerState::Exited(_)));
        if known && exit.is_none() {
            // A late answer: the container is known to have ended.
            return;
        }
        let attempt = container.container.attempt;
        let is_restart = self
            .containers
            .entry(name.clone())
            .or_insert_with(|| LiteMap::with_capacity(1))
            .insert(attempt, Box::new(container))
            .is_none()
            && attempt > 0;
        self.run(&name).restarts += u32::from(is_restart);
        if let (Some(exit), true) = (exit, is_newest) {
            let most = self.backoff_max;
            let run = self.run(&name);
            if was_running || run.restart_at.is_none() {
                run.restart_at = Some(restart_at(run, &exit, most));
            }
            run.stop = None;
        }
    }
}

/// `status.containerStatuses[].containerID`.
pub fn container_id(id: &str) -> String {
    format!("stead://{id}")
}
