//! Judges the copies of a volume. [`compare`] is the only function that orders two of them. The controller, the nodes,
//! moves, restores and `stead volume list` all act on its answer.
//!
//! Guarantees (Intact, NoOldCopy): only identities count, never the time of a file. No two copies are each stale beside
//! the other, so the last one always stays. Where identities prove nothing, an administrator chooses.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_kinds::persistentvolume::identity::{Identity, State};

/// How often a running machine stamps its named disks.
pub const STAMP_INTERVAL: Duration = Duration::from_secs(10);
/// The time from a disk's last stamp until the cluster has noticed that the disk is gone.
const NOTICED_WITHIN: Duration = STAMP_INTERVAL.saturating_mul(3);

/// Where a copy stands in the history of its volume, seen from a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Age {
    /// The cluster has gone on from the copy to the reference.
    Older,
    Same,
    /// The copy has grown from the reference.
    Newer,
    /// A restore, a reset or an administrator has put the copy in the place of the reference.
    Replacement,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    pub age: Age,
    /// Whether the reference has every write of the copy. An older copy may have writes of its own.
    pub is_covered: bool,
}

impl Standing {
    /// Whether the copy may give up its name. See [`judge_stale`].
    pub fn is_stale(self) -> bool {
        self.age == Age::Older && self.is_covered
    }
}

/// Compares a copy with a reference, which is another copy or the record in an object or a backup.
///
/// The first rule that applies gives the age:
///
/// 1. A copy without a token has no known age. Beside a reference without one, a copy of the same PersistentVolume
///    that was in use or has been received is newer.
/// 2. Under one token, the higher generation is newer. Within a generation, a backup comes before the open copy, and
///    that before its final data.
/// 3. Data is newer than its ancestors.
/// 4. Data that was replaced on purpose is older than its replacement.
///
/// Generations order nothing else, because a restore counts on from the one in its backup.
pub fn compare(copy: &Identity, reference: &Identity) -> Standing {
    let uncovered = |age| Standing { age, is_covered: false };
    if copy.token.is_empty() {
        return uncovered(Age::Unknown);
    }
    if reference.token.is_empty() {
        let was_in_use = copy.uid == reference.uid && matches!(copy.state, State::Open | State::Received);
        return uncovered(if was_in_use { Age::Newer } else { Age::Unknown });
    }
    let is_covered = copy.is_closed() && reference.is_whole();
    if copy.token == reference.token {
        return match copy.generation.cmp(&reference.generation).then(progress(copy).cmp(&progress(reference))) {
            Ordering::Less => Standing { age: Age::Older, is_covered },
            Ordering::Equal => Standing { age: Age::Same, is_covered },
            // Both ends of a move have the final data.
            Ordering::Greater => Standing { age: Age::Newer, is_covered: is_covered && reference.is_closed() },
        };
    }
    if reference.ancestors.contains(&copy.token) {
        return Standing { age: Age::Older, is_covered };
    }
    if copy.ancestors.contains(&reference.token) {
        return uncovered(Age::Newer);
    }
    match (reference.replaced.contains(&copy.token), copy.replaced.contains(&reference.token)) {
        (true, false) => uncovered(Age::Older),
        (false, true) => uncovered(Age::Replacement),
        _ => uncovered(Age::Unknown),
    }
}

fn progress(identity: &Identity) -> u8 {
    match identity.state {
        State::Restored => 0,
        State::Open | State::Gone => 1,
        State::HandedOver { .. } | State::Received => 2,
    }
}

/// What a node does with a stale copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    Delete,
    /// The copy becomes an orphan.
    SetAside,
}

/// `witness` is the node that says it has newer data. It may lie, so it counts only if this copy was sent to it: then
/// it has got all the data anyway. A restored copy still has its backup.
pub fn judge_stale(copy: &Identity, witness: &str) -> Disposal {
    match &copy.state {
        State::HandedOver { to } if to == witness => Disposal::Delete,
        State::Restored => Disposal::Delete,
        _ => Disposal::SetAside,
    }
}

/// The mark of a copy that has come to a machine on a named disk. It is stored until the node has judged the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    /// Earlier releases wrote `Newer` because of the times of files, which prove nothing.
    #[serde(alias = "Newer")]
    Unchecked,
    /// The administrator wants this copy, however old it is.
    Chosen,
    /// A restore has data of the volume, too, and could not tell which is newer.
    Contested,
    /// The machine had no stamp of this disk, so it may be an old image. It was last stamped at `last_use`.
    Unfamiliar { last_use: Timestamp, added: Timestamp },
}

impl Arrival {
    /// Whether adding the disk again must leave this mark, because the stamps that the machine has written since prove
    /// nothing.
    pub fn is_in_doubt(self) -> bool {
        matches!(self, Arrival::Contested | Arrival::Unfamiliar { .. })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Use,
    /// The copy becomes an orphan.
    SetAside,
    /// The copy stays as it is, and its pods wait for an administrator.
    Wait,
}

/// What a node does with a copy that has arrived, given the record in its PersistentVolume.
pub fn judge_arrival(
    arrival: Arrival,
    copy: &Identity,
    recorded: Option<&Identity>,
    in_use_until: Option<Timestamp>,
) -> Verdict {
    let may_be_image = match arrival {
        Arrival::Chosen => return Verdict::Use,
        Arrival::Contested => return Verdict::Wait,
        Arrival::Unchecked => false,
        // If nobody has seen the use end, it may have lasted until the disk came here.
        Arrival::Unfamiliar { last_use, added } => is_behind(last_use, in_use_until.unwrap_or(added), NOTICED_WITHIN),
    };
    let Some(recorded) = recorded else { return Verdict::Use };
    match compare(copy, recorded).age {
        Age::Older => Verdict::SetAside,
        Age::Same | Age::Newer | Age::Replacement if !may_be_image => Verdict::Use,
        _ => Verdict::Wait,
    }
}

/// An old image has the identity of its original. Clocks can be wrong, so this only makes Stead ask.
fn is_behind(stamp: Timestamp, known_use: Timestamp, margin: Duration) -> bool {
    Duration::try_from(known_use.duration_since(stamp)).is_ok_and(|idle| idle > margin)
}

/// A volume on a named disk that has outlived its machine.
pub struct Survivor {
    pub identity: Identity,
    pub arrival: Option<Arrival>,
    /// The time of the disk's last stamp.
    pub last_use: Option<Timestamp>,
}

/// The same volume in a backup.
pub struct SavedCopy {
    pub identity: Identity,
    pub time: Option<Timestamp>,
}

/// The mark with which a restore leaves a copy on its disk. With `None` it sets the copy aside and uses its backup.
pub fn judge_survivor(survivor: &Survivor, saved: &SavedCopy) -> Option<Arrival> {
    let copy = &survivor.identity;
    let arrival = survivor.arrival;
    if arrival == Some(Arrival::Chosen) {
        return arrival;
    }
    // An earlier restore has left this copy, and no pod has written to it.
    if copy.state == State::Restored {
        return None;
    }
    let last_use = match arrival {
        Some(Arrival::Unfamiliar { last_use, .. }) => Some(last_use),
        _ => survivor.last_use,
    };
    let may_be_image = last_use.zip(saved.time).is_some_and(|(used, saved)| is_behind(used, saved, 2 * STAMP_INTERVAL));
    match judge_arrival(Arrival::Unchecked, copy, Some(&saved.identity), None) {
        Verdict::Use if may_be_image => Some(Arrival::Contested),
        Verdict::Use => Some(Arrival::Unchecked),
        Verdict::Wait => Some(Arrival::Contested),
        Verdict::SetAside => None,
    }
}
