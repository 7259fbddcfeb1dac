//! The rule for a copy that has come to a machine on a named disk, and may be one that the cluster has left behind.
//!
//! Guarantees: nothing uses such a copy before it was compared with the record in its PersistentVolume. A copy that is
//! behind that record becomes an orphan, unless the administrator has chosen it. An interrupted check can be repeated.

use std::io::Result;

use serde::{Deserialize, Serialize};
use stead_kinds::persistentvolume::identity::{Identity, State};

use super::VolumeStore;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    Unchecked,
    /// The administrator wants this copy, however old it is.
    Chosen,
}

/// What the identity of a copy proves about it, compared with that in an object or a backup.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing {
    /// The volume has gone on elsewhere: after a move, or after a restore onto another disk.
    Behind,
    /// The record is of this copy, or of data that it has grown from.
    Current,
    /// The copy may have been made after the record, or given up before it.
    Unknown,
}

pub fn compare(found: &Identity, recorded: &Identity) -> Standing {
    let is_same_generation = found.generation == recorded.generation;
    let is_related = found.descends_from(recorded) || is_same_generation && found.shares_token(recorded);
    // Two restores of one backup have the same generation.
    let is_sibling = is_same_generation && !is_related && !recorded.token.is_empty();
    if found.generation < recorded.generation || is_sibling {
        Standing::Behind
    } else if is_related && found.is_whole() {
        Standing::Current
    } else {
        Standing::Unknown
    }
}

pub(super) fn check(store: &mut (impl VolumeStore + ?Sized), name: &str, recorded: Option<&Identity>) -> Result<()> {
    let Some(arrival) = store.arrival(name)? else { return Ok(()) };
    if let Some(recorded) = recorded
        && let Some(found) = store.identity(name)?
        && compare(&found, recorded) == Standing::Behind
    {
        if arrival == Arrival::Unchecked {
            store.make_orphan(name)?;
            // With this identity no pod creates the directory anew, and a restore counts on from the record.
            store.write(name, &Identity { state: State::Gone, ..recorded.clone() })?;
        } else if found.is_open() {
            let next = Identity { generation: recorded.generation, ..found }.opened(store.new_token()?);
            store.write(name, &next)?;
        }
    }
    store.forget_arrival(name)
}
