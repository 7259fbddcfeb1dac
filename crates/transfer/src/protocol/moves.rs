//! The orders of a VolumeMove, and the phases in which a machine obeys them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_control::names::{VOLUME, VOLUME_MOVE};
use stead_kinds::persistentvolume::identity::{Identity, State};
use stead_kinds::persistentvolume::moves::{Move, Phase};
use stead_store::Snapshot;

/// The identity of each volume, by its name. A machine of version 1 knows none.
pub type Identities = BTreeMap<String, Identity>;

#[derive(Clone, Serialize, Deserialize)]
pub struct MoveOrder {
    pub name: String,
    pub uid: String,
    pub step: Step,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// The target keeps other sessions away from its copy.
    Reserve,
    /// The source answers with the [`Load`].
    Measure,
    /// The target prepares for the data, and answers with the bytes that it has from an earlier attempt.
    Expect(Load),
    /// The target streams a description of those, and the source reads it.
    SendSurvey,
    ReceiveSurvey,
    /// The source streams what has changed, and the target writes it to its disk.
    Send {
        is_last: bool,
    },
    Receive {
        is_last: bool,
    },
    /// The source waits for its containers to end, closes the volumes, and answers with the identities for the copies.
    HandOver,
    /// The target notes that its copies are complete.
    Seal(Identities),
    /// The target gives sealed copies their names.
    Install,
    /// The target answers with the identities of the volumes that it holds now.
    Identify,
    /// The source deletes the volumes that these supersede.
    DeleteSource(Identities),
    /// The target deletes the copies of a move that has failed.
    DeleteCopy,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    pub bytes: u64,
    pub inodes: u64,
    pub needs_quotas: bool,
    /// Both nodes share a file system, so nothing has to be copied.
    pub is_rename: bool,
    /// Whether the source can go on from a partial copy.
    pub can_resume: bool,
    pub identities: Identities,
    /// The parts of `bytes` and `inodes` that are on named disks. `needs_quotas` is only about the other volumes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disks: BTreeMap<String, DiskLoad>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DiskLoad {
    pub bytes: u64,
    pub inodes: u64,
    pub needs_quotas: bool,
}

impl Load {
    pub fn add(&mut self, disk: Option<&str>, volume: DiskLoad) {
        self.bytes += volume.bytes;
        self.inodes += volume.inodes;
        let Some(disk) = disk else {
            self.needs_quotas |= volume.needs_quotas;
            return;
        };
        let part = self.disks.entry(disk.to_owned()).or_default();
        part.bytes += volume.bytes;
        part.inodes += volume.inodes;
        part.needs_quotas |= volume.needs_quotas;
    }

    pub fn on(&self, disk: Option<&str>) -> DiskLoad {
        if let Some(disk) = disk {
            return self.disks.get(disk).copied().unwrap_or_default();
        }
        let mut rest = DiskLoad { bytes: self.bytes, inodes: self.inodes, needs_quotas: self.needs_quotas };
        for part in self.disks.values() {
            rest.bytes = rest.bytes.saturating_sub(part.bytes);
            rest.inodes = rest.inodes.saturating_sub(part.inodes);
        }
        rest
    }
}

impl MoveOrder {
    /// The move, if the machine's own objects show it in a phase for this step. So a late order does nothing.
    pub fn admit(&self, objects: &Snapshot) -> Option<Move> {
        let object = objects.find(VOLUME_MOVE, "", &self.name).filter(|object| object.meta.uid == self.uid)?;
        let state = Move::of(object);
        let is_due = match self.step {
            Step::HandOver | Step::Send { is_last: true } | Step::Receive { is_last: true } | Step::Seal(_) => {
                state.phase == Phase::Finishing
            }
            Step::Install => state.phase == Phase::Switching,
            Step::Identify | Step::DeleteSource(_) => state.phase == Phase::Moved,
            Step::DeleteCopy => state.phase > Phase::Moved,
            _ => (Phase::Copying..=Phase::Finishing).contains(&state.phase),
        };
        is_due.then_some(state)
    }
}

/// The identity that the source compares its own copy with, before it deletes that.
///
/// A target of version 1 reports none. Then the source's own record has to say that the copy went there.
pub fn superseding(
    objects: &Snapshot,
    state: &Move,
    name: &str,
    own: Option<Identity>,
    newer: &Identities,
) -> Option<Identity> {
    if let Some(reported) = newer.get(name) {
        return Some(reported.clone());
    }
    let own = own.filter(|own| own.state == State::HandedOver { to: state.to.clone() })?;
    let node = stead_node::node_of_directory(objects.find(VOLUME, "", name)?)?;
    (node == state.to).then(|| own.successor())
}
