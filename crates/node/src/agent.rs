//! [`NodeAgent`] and its step: an input marks the pods that it concerns, and `agent/sync.rs` plans those.

mod admit;
pub mod messages;
mod observe;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use stead_api::request::{Resource, Verb};
use stead_api::{Key, Object, Request, Revision, Timers};
use stead_json::{Text, Value};
use stead_store::Snapshot;

use crate::action::{ContainerRef, Credentials, FsStats, Image, PodRef, PodUid, Sandbox, World};
use crate::agent::messages::{Input, Output, Pending, RequestId};
use crate::config::{NodeConfig, provisioner_user};
use crate::event::{Event, InvolvedObject, Recorder};
use crate::eviction::disk::Disk;
use crate::eviction::gauge::Shortage;
use crate::eviction::memory::Memory;
use crate::eviction::storage_limits;
use crate::eviction::thresholds::Signal;
use crate::heartbeat::Heartbeat;
use crate::pod::state::PodState;
use crate::token::{TokenKey, Tokens, tokens_of};
use crate::volume::csi_status::CsiStatus;
use crate::volume::disks::VolumeDisks;
use crate::volume::identities::Identities;
use crate::volume::reclaim::ProvisionedVolumes;

/// A look-up or pull of an image, and the containers that wait for it. There is one operation per image at a time.
#[derive(Clone, Debug)]
pub(crate) struct ImageOp {
    pub is_pull: bool,
    /// The pull secrets of the pod that caused the pull: credentials of another pod would not prove its access.
    pub credentials: Option<Credentials>,
    pub since: Timestamp,
    pub waiters: Vec<(PodUid, String)>,
    /// Pods that need another operation on the image, or other credentials. They are synced again when this one ends.
    pub others: BTreeSet<PodUid>,
}

/// The agent's requests about one pod: status patches and the final deletion.
#[derive(Clone, Debug, Default)]
pub(crate) struct StatusSync {
    pub is_status_in_flight: bool,
    /// The revision at which the server stored the newest status. Older versions of the pod say nothing about it.
    pub acked: Revision,
    /// The digest of the last status that was sent.
    pub sent: Option<u64>,
    pub is_deletion_in_flight: bool,
    pub is_deletion_done: bool,
    pub failures: u32,
    pub retry_at: Option<Timestamp>,
}

/// The agent of one node.
///
/// Its methods are spread over the files of their subjects:
///
/// | file | what it does |
/// |---|---|
/// | `agent.rs` | takes inputs, adopts running pods, sends requests, records Events |
/// | `agent/sync.rs` | plans one pod, hands out the actions, patches its status and confirms its deletion |
/// | `agent/observe.rs` | applies the machine's observations to the pods' states |
/// | `agent/admit.rs` | admits or rejects new pods |
/// | `pod/resize.rs` | allocates in-place resizes |
/// | `node.rs` | Node object, Lease, fencing |
/// | `eviction.rs` | disk and memory pressure, image garbage collection, eviction |
/// | `volume/reclaim.rs`, `volume/first_mount.rs` | the directories of provisioned volumes |
/// | `volume/identities.rs` | which copies of volumes the machine has |
/// | `volume/taken_over.rs` | whether the volume that a claim has taken over has files |
/// | `volume/seen_files.rs` | whether a claim has lost all its files |
/// | `volume/disks.rs` | the free space on the disks of volumes |
/// | `volume/csi_status.rs` | CSINode, volumes in use, expansions |
/// | `shutdown.rs`, `retired.rs` | a node that shuts down, and one that the cluster was started without |
pub struct NodeAgent {
    pub(crate) config: NodeConfig,
    pub(crate) snapshot: Option<Snapshot>,
    /// Whether the machine's state was received. Before that, heads are kept and nothing is planned.
    pub(crate) is_world_known: bool,
    is_adopted: bool,
    pub(crate) pods: BTreeMap<PodUid, Box<PodState>>,
    pub(crate) usage: admit::NodeUsage,
    /// The pods whose resize waits for resources.
    pub(crate) resizing: BTreeSet<PodUid>,
    /// Why the volumes of a pod cannot be mounted.
    pub(crate) mount_problems: BTreeMap<PodUid, String>,
    /// The pods with a limit on their storage.
    pub(crate) with_storage_limit: BTreeSet<PodUid>,
    pub(crate) status_syncs: BTreeMap<PodUid, StatusSync>,
    /// Pods that the API server has, by key.
    pub(crate) by_key: BTreeMap<Key, PodUid>,
    /// Pods that the API server or the machine has, by namespace and name.
    pub(crate) by_name: BTreeMap<(Text, Text), Vec<PodUid>>,
    /// The pods to sync when a ConfigMap, Secret or PersistentVolumeClaim changes.
    pub(crate) users: BTreeMap<Key, BTreeSet<PodUid>>,
    pub(crate) tokens: Tokens,
    pub(crate) tokens_in_flight: BTreeSet<TokenKey>,
    pub(crate) token_retry: BTreeMap<TokenKey, Timestamp>,
    pub(crate) images: BTreeMap<String, ImageOp>,
    /// `status.imageID` by the image's id.
    pub(crate) image_ids: BTreeMap<String, String>,
    pub(crate) dirty: BTreeSet<PodUid>,
    /// While statuses are deferred, the pods that were synced meanwhile.
    pub(crate) unreported: Option<BTreeSet<PodUid>>,
    timers: Timers<PodUid>,
    /// The requests without a reply, except the one for the Lease.
    pub(crate) pending: BTreeMap<RequestId, Pending>,
    next_request: RequestId,
    pub(crate) recorder: Recorder,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) disk: Disk,
    pub(crate) volume_disks: VolumeDisks,
    pub(crate) memory: Memory,
    /// The resource for whose sake pods are being measured, because one has to be evicted.
    pub(crate) eviction_signal: Option<Shortage>,
    pub(crate) reclaim: ProvisionedVolumes,
    pub(crate) identities: Identities,
    pub(crate) csi: CsiStatus,
    /// Set when the node shuts down: when the last pod is killed.
    pub(crate) kill_all_at: Option<Timestamp>,
    /// Since when every pod is down; the last statuses may still be on their way.
    pub(crate) down_since: Option<Timestamp>,
    /// On a retired node, the uids of the objects that have their Event.
    pub(crate) retired_recorded: BTreeSet<String>,
    /// On a retired node, the changed objects to look at next; an inner `None` stands for all pods.
    pub(crate) retired_changes: Option<Option<Vec<Key>>>,
    pub(crate) outputs: Vec<Output>,
}

impl NodeAgent {
    /// `seed` makes request ids differ between runs of the agent, so that late replies to an earlier run match no
    /// request.
    pub fn new(config: NodeConfig, seed: u64) -> NodeAgent {
        let machine = &config.machine;
        let stats =
            FsStats { total_bytes: machine.disk_bytes, free_bytes: machine.disk_free_bytes, ..FsStats::default() };
        let short = config.eviction_hard.signals(&stats).into_iter().find(Signal::is_under_pressure);
        NodeAgent {
            disk: Disk::at_start(short, &config.policy),
            eviction_signal: None,
            volume_disks: VolumeDisks::default(),
            memory: Memory::default(),
            recorder: Recorder::new(&config.name),
            config,
            snapshot: None,
            is_world_known: false,
            is_adopted: false,
            image_ids: BTreeMap::new(),
            pods: BTreeMap::new(),
            usage: admit::NodeUsage::default(),
            resizing: BTreeSet::new(),
            mount_problems: BTreeMap::new(),
            with_storage_limit: BTreeSet::new(),
            status_syncs: BTreeMap::new(),
            by_key: BTreeMap::new(),
            by_name: BTreeMap::new(),
            users: BTreeMap::new(),
            tokens: Tokens::new(),
            tokens_in_flight: BTreeSet::new(),
            token_retry: BTreeMap::new(),
            images: BTreeMap::new(),
            dirty: BTreeSet::new(),
            unreported: None,
            timers: Timers::default(),
            pending: BTreeMap::new(),
            next_request: seed << 20,
            heartbeat: Heartbeat::default(),
            reclaim: ProvisionedVolumes::default(),
            identities: Identities::default(),
            csi: CsiStatus::default(),
            kill_all_at: None,
            down_since: None,
            retired_recorded: BTreeSet::new(),
            retired_changes: None,
            outputs: Vec::new(),
        }
    }

    /// Takes one input and returns the requests and actions that follow from it.
    pub fn step(&mut self, now: Timestamp, input: Input) -> Vec<Output> {
        self.take(now, input);
        self.plan(now)
    }

    /// Takes an input without planning, because a [`NodeAgent::step`] follows at once or nothing follows from it: the
    /// reply to a renewal of the Lease or to an Event changes only [`NodeAgent::wake_at`].
    pub fn take(&mut self, now: Timestamp, input: Input) {
        match input {
            Input::Head { snapshot, changed } => self.head(now, snapshot, changed),
            Input::World(world) => self.world(now, world),
            Input::Observed(observation) => self.observed(now, observation),
            Input::Reply(id, result) => self.replied(now, id, result),
            Input::ShutDown { within } => self.shut_down(now, within),
            Input::Wake => {}
        }
    }

    fn plan(&mut self, now: Timestamp) -> Vec<Output> {
        if let (Some(snapshot), true) = (self.snapshot.clone(), self.is_world_known) {
            if !self.is_adopted {
                self.adopt(now);
            }
            self.sync_identities(now, &snapshot);
            self.sync_node(now, &snapshot);
            self.dirty.extend(std::iter::from_fn(|| self.timers.take_due(now)));
            if self.dirty.len() > 1 {
                // The admission of one pod depends on what became of the others.
                self.dirty.clone().iter().for_each(|uid| self.count_usage(uid, now));
            }
            self.release_drivers(now);
            while let Some(uid) = self.dirty.pop_first() {
                self.sync(&uid, &snapshot, now);
            }
            self.reclaim_volumes(now);
            self.sync_csi(now, &snapshot);
            self.record_retirement(now, &snapshot);
            self.look_at_disk(now);
            self.look_at_volume_disks(now, &snapshot);
            self.look_at_memory(now);
        }
        self.note_down(now);
        // An emptied map keeps its memory, and these have large entries.
        if self.images.is_empty() && self.tokens_in_flight.is_empty() {
            (self.images, self.tokens_in_flight) = Default::default();
        }
        std::mem::take(&mut self.outputs)
    }

    /// Reports no pod's status until [`NodeAgent::resume_statuses`]. For a machine that performs actions at once: the
    /// states in between would be outdated before they are sent.
    pub fn defer_statuses(&mut self) {
        self.unreported.get_or_insert_default();
    }

    /// Returns whether statuses were deferred. The next step reports them.
    pub fn resume_statuses(&mut self) -> bool {
        self.dirty.extend(self.unreported.take().into_iter().flatten());
        !self.dirty.is_empty()
    }

    /// When to step again with [`Input::Wake`] if no other input comes before.
    pub fn wake_at(&self) -> Option<Timestamp> {
        if !self.is_world_known || self.snapshot.is_none() {
            return None;
        }
        let pods = self.timers.earliest();
        [
            pods,
            self.heartbeat.wake_at(&self.config),
            self.reclaim.wake_at(),
            self.identities.wake_at(),
            self.disk.wake_at(),
            self.volume_disks.poll.wake_at(),
            self.memory.poll.wake_at(),
            self.csi.retry_at,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether a container runs to completion. Fake machines need it to end such containers.
    pub fn runs_to_completion(&self, container: &ContainerRef) -> bool {
        let pod = self.pods.get(&container.pod).and_then(|state| state.spec());
        pod.is_some_and(|pod| crate::pod::spec::runs_to_completion(pod, &container.name))
    }

    /// The ConfigMaps, Secrets and claims that a pod of this node refers to: a change of them concerns this agent.
    pub fn references(&self, pod: &Key) -> impl Iterator<Item = &Key> {
        let state = self.by_key.get(pod).and_then(|uid| self.pods.get(uid));
        state.into_iter().flat_map(|state| &state.references)
    }

    /// Whether both the machine's state and a head were received.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_adopted
    }

    /// Replaces the snapshot for the next steps by a newer one without changes for this node. Otherwise each of many
    /// agents in one process would keep an old snapshot in memory. Before the first head, it makes the caller
    /// responsible for naming every key of this node as changed.
    pub fn read_from(&mut self, snapshot: Snapshot) {
        self.snapshot = Some(snapshot);
    }

    fn head(&mut self, now: Timestamp, snapshot: Snapshot, changed: Option<Vec<Key>>) {
        let is_first = self.snapshot.is_none();
        let changed = changed.filter(|_| !is_first);
        self.note_retired_changes(changed.as_ref());
        match changed {
            Some(keys) => {
                for key in &keys {
                    match key.kind {
                        "pods" => self.pod_changed(now, &snapshot, key),
                        "configmaps" | "secrets" | "persistentvolumeclaims" => {
                            self.dirty.extend(self.users.get(key).into_iter().flatten().cloned());
                            // The Secrets of a driver are named by the volume, not by the pod.
                            if key.kind == "secrets" && self.csi.state.is_some() {
                                self.retry_unmounted();
                            }
                        }
                        "persistentvolumes" => self.volume_changed(&snapshot, key),
                        "volumeattachments.storage.k8s.io"
                        | "ipaddresses.networking.k8s.io"
                        | "csidrivers.storage.k8s.io" => self.retry_unmounted(),
                        "nodes" | "csinodes.storage.k8s.io" if *key.name == *self.config.name => {
                            self.heartbeat.is_node_unchanged = false;
                            self.csi.is_due = true;
                            // The node's labels may match the affinity of a volume now.
                            self.dirty.extend(self.mount_problems.keys().cloned());
                        }
                        "volumesnapshotcontents.snapshot.storage.k8s.io" => self.reclaim.look_at(key.clone()),
                        _ => {}
                    }
                }
            }
            None => {
                let mine: Vec<Arc<Object>> = snapshot
                    .list("pods", "")
                    .filter(|o| o.field("spec.nodeName") == Some(self.config.name.as_str()))
                    .cloned()
                    .collect();
                let mut keys: BTreeSet<Key> = self.by_key.keys().cloned().collect();
                keys.extend(mine.iter().map(|o| o.key.clone()));
                for key in &keys {
                    self.pod_changed(now, &snapshot, key);
                }
                self.dirty.extend(self.pods.keys().cloned());
                self.reclaim.look_at_all();
                self.identities.look_at_all();
                self.heartbeat.is_node_unchanged = false;
                self.csi.is_due = true;
            }
        }
        self.snapshot = Some(snapshot);
    }

    fn pod_changed(&mut self, now: Timestamp, snapshot: &Snapshot, key: &Key) {
        let object = snapshot.get(key).filter(|o| o.field("spec.nodeName") == Some(self.config.name.as_str()));
        let known = self.by_key.get(key).cloned();
        if let Some(uid) = known.filter(|uid| object.is_none_or(|o| o.meta.uid != *uid)) {
            self.by_key.remove(key);
            if let Some(state) = self.pods.get_mut(&uid) {
                state.set_gone(now);
            }
            self.dirty.insert(uid);
        }
        let Some(object) = object else { return };
        let uid = object.meta.uid.clone();
        self.by_key.insert(key.clone(), uid.clone());
        let pod = PodRef { uid: uid.clone(), namespace: key.namespace.to_string(), name: key.name.to_string() };
        let typed = object.view::<Pod>();
        let references = stead_kinds::pod::references(&typed);
        let mut references: Vec<Key> = references.iter().map(|(k, name)| Key::new(k, &key.namespace, name)).collect();
        for key in &mut references {
            let users = self.users.entry(key.clone());
            // All pods that refer to an object share one key.
            *key = users.key().clone();
            users.or_default().insert(uid.clone());
        }
        let state = self.state_of(pod, now);
        state.references =
            BTreeSet::from_iter(state.references.iter().cloned().chain(references)).into_iter().collect();
        state.set_object(Arc::clone(object), now);
        if typed.spec.as_ref().is_some_and(storage_limits::has_limit) {
            self.with_storage_limit.insert(uid.clone());
        }
        self.dirty.insert(uid);
    }

    /// Syncs the pods of the volume's claim, and reclaims the volume if it is being deleted.
    fn volume_changed(&mut self, snapshot: &Snapshot, key: &Key) {
        self.reclaim.look_at(key.clone());
        self.identities.look_at(&key.name);
        let Some(object) = snapshot.get(key) else { return };
        let volume = object.view::<k8s_openapi::api::core::v1::PersistentVolume>();
        let Some(claim) = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()) else { return };
        let (namespace, name) = (claim.namespace.as_deref().unwrap_or(""), claim.name.as_deref().unwrap_or(""));
        let claim = Key::new("persistentvolumeclaims", namespace, name);
        self.dirty.extend(self.users.get(&claim).into_iter().flatten().cloned());
    }

    fn state_of(&mut self, pod: PodRef, now: Timestamp) -> &mut PodState {
        let names = self.by_name.entry(name_of(&pod)).or_insert_with(|| vec![pod.uid.clone()]);
        if !names.contains(&pod.uid) {
            names.push(pod.uid.clone());
        }
        let state =
            self.pods.entry(pod.uid.clone()).or_insert_with(|| Box::new(PodState::new(pod.clone(), &self.config, now)));
        if !pod.name.is_empty() {
            state.pod = pod;
        }
        state
    }

    /// Forgets a pod that neither the machine nor the API server has any more. A later pod of the same name may start
    /// now.
    pub(crate) fn forget(&mut self, uid: &str) {
        let Some(state) = self.pods.remove(uid) else { return };
        state.counted.iter().for_each(|needs| self.usage.subtract(needs));
        self.status_syncs.remove(uid);
        self.mount_problems.remove(uid);
        self.with_storage_limit.remove(uid);
        self.recorder.forget_object(uid);
        self.timers.set(uid, None);
        for key in &state.references {
            if let Some(pods) = self.users.get_mut(key) {
                pods.remove(uid);
                if pods.is_empty() {
                    self.users.remove(key);
                }
            }
        }
        let tokens: Vec<TokenKey> = tokens_of(&self.tokens, uid).map(|(key, _)| key.clone()).collect();
        for key in tokens {
            self.tokens.remove(&key);
        }
        self.token_retry.retain(|key, _| key.pod_uid != uid);
        let name = name_of(&state.pod);
        if let Some(all) = self.by_name.get_mut(&name) {
            all.retain(|other| other != uid);
            self.dirty.extend(all.iter().cloned());
            if all.is_empty() {
                self.by_name.remove(&name);
            }
        }
    }

    /// Whether the machine still has an earlier pod of the same name that is gone from the API server.
    pub(crate) fn is_name_taken(&self, state: &PodState) -> bool {
        let name = name_of(&state.pod);
        let others = self.by_name.get(&name).into_iter().flatten().filter(|uid| **uid != state.pod.uid);
        others.filter_map(|uid| self.pods.get(uid)).any(|other| other.object.is_none())
    }

    /// Takes what the machine had when the agent started.
    fn world(&mut self, now: Timestamp, world: World) {
        for sandbox in world.sandboxes {
            let sandbox = Sandbox { created_at: now.min(sandbox.created_at), ..sandbox };
            let state = self.state_of(sandbox.pod.clone(), now);
            if state.sandbox.as_ref().is_none_or(|known| known.attempt <= sandbox.attempt) {
                state.sandbox = Some(sandbox);
            }
        }
        for container in world.containers {
            let uid = container.container.pod.clone();
            // Without a sandbox only the pod's uid is known, which is enough to remove the container.
            let unnamed = PodRef { uid, namespace: String::new(), name: String::new() };
            self.state_of(unnamed, now).put(container, now);
        }
        for image in world.images {
            self.image_ids.insert(image.id.clone(), image_id(&image));
        }
        self.identities.is_enabled = world.has_volumes;
        self.is_world_known = true;
    }

    /// Adopts the running containers with their restart counts, once both the machine's state and the head are known.
    fn adopt(&mut self, now: Timestamp) {
        for (uid, state) in &mut self.pods {
            state.adopt();
            if state.object.is_none() {
                state.set_gone(now);
            }
            self.dirty.insert(uid.clone());
        }
        self.is_adopted = true;
    }

    pub(crate) fn request(&mut self, pending: Pending, verb: Verb, resource: Resource, body: Value) {
        let (id, mut request) = self.new_request(verb, resource, body);
        if matches!(pending, Pending::Reclaim(_) | Pending::Identity | Pending::FirstMount(_) | Pending::SeenFiles) {
            request.user = provisioner_user();
        }
        self.pending.insert(id, pending);
        self.outputs.push(Output::Request(id, request));
    }

    pub(crate) fn new_request(&mut self, verb: Verb, resource: Resource, body: Value) -> (RequestId, Box<Request>) {
        let id = self.next_request;
        self.next_request += 1;
        let mut request = Box::new(Request::of(Arc::clone(&self.config.user), verb, resource, body));
        request.user_agent = "kubelet/stead".into();
        (id, request)
    }

    /// Records an Event about a pod.
    pub(crate) fn record_pod_event(&mut self, uid: &str, event: &Event, now: Timestamp) {
        let Some(state) = self.pods.get(uid) else { return };
        // Nobody could find the Event of a pod that is gone.
        if state.object.is_none() {
            return;
        }
        let container = event.container.as_ref().filter(|name| !crate::image::volume::is_waiter(name));
        let field_path = container.map(|name| field_path(state, name));
        let object_ref = InvolvedObject {
            kind: "Pod",
            namespace: state.pod.namespace.clone(),
            name: state.pod.name.clone(),
            uid: uid.to_owned(),
            field_path,
        };
        self.record_event(object_ref, event, now);
    }

    pub(crate) fn record_event(&mut self, object_ref: InvolvedObject, event: &Event, now: Timestamp) {
        if let Some((verb, resource, body)) = self.recorder.record(object_ref, event, now) {
            let name = resource.name.clone();
            self.request(Pending::Event(name.into()), verb, resource, body);
        }
    }

    /// The state of a container's pod, which is synced after this step.
    pub(crate) fn state_by_container(&mut self, container: &ContainerRef) -> Option<&mut PodState> {
        self.dirty.insert(container.pod.clone());
        self.pods.get_mut(&container.pod).map(Box::as_mut)
    }
}

/// `status.imageID`: the digest by which the image was pulled, or its own id.
pub(crate) fn image_id(image: &Image) -> String {
    image.digests.first().cloned().unwrap_or_else(|| image.id.clone())
}

fn name_of(pod: &PodRef) -> (Text, Text) {
    (Text::new(&pod.namespace), Text::new(&pod.name))
}

fn field_path(state: &PodState, name: &str) -> String {
    let spec = state.spec().and_then(|p| p.spec.as_ref());
    let is_init = spec.is_some_and(|s| s.init_containers.iter().flatten().any(|c| c.name == name));
    let is_ephemeral = state.ephemeral.iter().any(|c| c.name == name);
    let list = match (is_init, is_ephemeral) {
        (true, _) => "initContainers",
        (false, true) => "ephemeralContainers",
        (false, false) => "containers",
    };
    format!("spec.{list}{{{name}}}")
}
