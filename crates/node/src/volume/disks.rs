//! Watches the disks that hold volumes, and reports those that fill up in a condition of the node and in Events.
//!
//! Guarantees: no pod is evicted or kept away for them. A volume outlives its pod, so an eviction frees nothing, and it
//! takes a pod to delete data. They have a measurement of their own, so one that hangs does not stop evictions.

use std::collections::BTreeMap;
use std::path::PathBuf;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::disks::{self, DISKS, Sizes};
use stead_store::Snapshot;

use crate::action::{Action, MountedClaim, VolumeDisk};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::event::Event;
use crate::eviction::poll::Poll;
use crate::eviction::thresholds::{EvictionHard, Resource};

/// The type of the node's condition, and the reason of the Events.
pub const CONDITION: &str = "VolumeDiskPressure";
/// A message names at most so many disks, and so many claims of each.
const NAMED_MAX: usize = 5;

/// The lowest threshold that a disk has passed.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Level {
    resource: Resource,
    threshold: u64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Space {
    /// The condition stays as the last run of the agent has left it.
    #[default]
    Unmeasured,
    Enough,
    /// With the message of the condition.
    Short(String),
}

#[derive(Debug, Default)]
pub(crate) struct VolumeDisks {
    /// A simulated machine has none.
    pub are_real: bool,
    pub poll: Poll,
    pub space: Space,
    /// The value of the annotation [`disks::DISKS`], once the machine has answered.
    pub named: Option<String>,
    levels: BTreeMap<PathBuf, Level>,
}

impl NodeAgent {
    pub(crate) fn look_at_volume_disks(&mut self, now: Timestamp, snapshot: &Snapshot) {
        if !self.volume_disks.are_real || !self.volume_disks.poll.ask(now) {
            return;
        }
        let mut claims = Vec::new();
        // A database on a full disk may be crashing, so its containers need not run.
        for state in self.pods.values().filter(|state| state.counted.is_some() && state.sandbox.is_some()) {
            let pod = &state.pod;
            let volumes = state.spec().and_then(|typed| typed.spec.as_ref()?.volumes.as_ref());
            for volume in volumes.into_iter().flatten() {
                let name = match &volume.persistent_volume_claim {
                    Some(source) => source.claim_name.clone(),
                    None if volume.ephemeral.is_some() => format!("{}-{}", pod.name, volume.name),
                    None => continue,
                };
                if is_on_machine(snapshot, &pod.namespace, &name) == Some(true) {
                    let claim = format!("{}/{name}", pod.namespace);
                    claims.push(MountedClaim { pod: pod.uid.clone(), volume: volume.name.clone(), claim });
                }
            }
        }
        claims.sort_by(|a, b| a.claim.cmp(&b.claim));
        self.outputs.push(Output::Act(Action::LookAtVolumeDisks { claims }));
        self.look_for_first_files(None);
    }

    pub(crate) fn named_disks_seen(&mut self, now: Timestamp, sizes: &Sizes) {
        let before = self.volume_disks.named.replace(disks::text(sizes));
        if before == self.volume_disks.named {
            return;
        }
        self.heartbeat.look_again();
        // Volumes may have come or gone with a disk.
        if before.is_some() {
            self.identities.look_at_all();
            self.disk.look_soon(now);
        }
    }

    /// The patch that makes the Node show the named disks.
    pub(crate) fn named_disks_patch(&self, node: &Object) -> Option<Value> {
        let wanted = Some(self.volume_disks.named.as_deref()?).filter(|text| !text.is_empty());
        (node.meta.annotation(DISKS) != wanted).then(|| json!({"metadata": {"annotations": {DISKS: wanted}}}))
    }

    pub(crate) fn volume_disks_seen(&mut self, now: Timestamp, disks: &[VolumeDisk]) {
        self.volume_disks.poll.answered(now);
        let earlier = std::mem::take(&mut self.volume_disks.levels);
        let mut messages = Vec::new();
        for disk in disks {
            let before = earlier.get(&disk.path).copied();
            let Some(level) = level(disk, before) else { continue };
            self.volume_disks.levels.insert(disk.path.clone(), level);
            let message = describe(disk, level);
            if before != Some(level) {
                self.record_node_event(&Event::warning(CONDITION, message.clone()), now);
                for mounted in &disk.claims {
                    // The claims of other tenants are not this pod's business.
                    let text = format!("The disk of volume {:?} has {level}", mounted.volume);
                    self.record_pod_event(&mounted.pod, &Event::warning(CONDITION, text), now);
                }
            }
            messages.push(message);
        }
        let space = if messages.is_empty() { Space::Enough } else { Space::Short(first_of(messages, "; ")) };
        if space == Space::Enough && !earlier.is_empty() {
            self.record_turn(now, "NodeHasNoVolumeDiskPressure");
        }
        if space != self.volume_disks.space {
            self.volume_disks.space = space;
            self.heartbeat.look_again();
        }
    }
}

/// The server behind NFS or a CSI driver may not answer, and would hold up the measurement of all other disks.
fn is_on_machine(snapshot: &Snapshot, namespace: &str, claim: &str) -> Option<bool> {
    let claim = snapshot.find("persistentvolumeclaims", namespace, claim)?.view::<PersistentVolumeClaim>();
    let name = claim.spec.as_ref()?.volume_name.as_ref()?;
    let volume = snapshot.find("persistentvolumes", "", name)?.view::<PersistentVolume>();
    let spec = volume.spec.as_ref()?;
    Some(super::is_provisioned(&volume) || spec.local.is_some() || spec.host_path.is_some())
}

fn level(disk: &VolumeDisk, before: Option<Level>) -> Option<Level> {
    for signal in EvictionHard::default().signals(&disk.room) {
        for threshold in [signal.eviction_threshold, signal.pressure_threshold] {
            let level = Level { resource: signal.resource, threshold };
            // The margin keeps the condition from flapping while a database recycles its log.
            let margin = if before == Some(level) { threshold / 10 } else { 0 };
            if signal.free < threshold + margin {
                return Some(level);
            }
        }
    }
    None
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.resource == Resource::Inodes {
            write!(f, "less than {} inodes free", self.threshold)
        } else {
            write!(f, "less than {} MiB free", self.threshold.div_ceil(1 << 20))
        }
    }
}

fn describe(disk: &VolumeDisk, level: Level) -> String {
    let mut claims: Vec<String> = disk.claims.iter().map(|mounted| mounted.claim.clone()).collect();
    claims.dedup();
    let text = format!("the disk of {} has {level}", disk.path.display());
    if claims.is_empty() { text } else { format!("{text} for {}", first_of(claims, ", ")) }
}

fn first_of(mut items: Vec<String>, separator: &str) -> String {
    if items.len() > NAMED_MAX {
        let others = items.split_off(NAMED_MAX);
        items.push(format!("and {} more", others.len()));
    }
    items.join(separator)
}
