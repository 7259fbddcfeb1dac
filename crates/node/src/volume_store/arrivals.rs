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
    /// A restore has found that this copy was written to after the objects were saved.
    Newer,
}

/// What the identity of a copy proves about it, compared with that in an object or a backup.
#[derive(Debug, PartialEq, Eq)]
pub enum Standing {
    /// The recorded data has grown from this copy elsewhere.
    Behind,
    /// The record is of this copy, or of data that it has grown from.
    Current,
    /// The copy may have been made after the record, or given up before it.
    Unknown,
}

/// Generations order only related copies, because a reset or a restore counts on from an earlier one.
pub fn compare(found: &Identity, recorded: &Identity) -> Standing {
    let is_same = found.shares_token(recorded) && found.generation == recorded.generation;
    if recorded.descends_from(found) || found.shares_token(recorded) && found.generation < recorded.generation {
        Standing::Behind
    } else if found.is_whole() && (is_same || found.descends_from(recorded)) {
        Standing::Current
    } else {
        Standing::Unknown
    }
}

/// An unrelated copy of a later generation passes, because the objects may be from a snapshot.
fn is_doubtful(found: &Identity, recorded: &Identity) -> bool {
    let is_unrelated = !recorded.token.is_empty() && !found.shares_token(recorded);
    match compare(found, recorded) {
        Standing::Behind => true,
        Standing::Current => false,
        Standing::Unknown => is_unrelated && found.generation <= recorded.generation,
    }
}

pub(super) fn check(store: &mut (impl VolumeStore + ?Sized), name: &str, recorded: Option<&Identity>) -> Result<()> {
    let Some(arrival) = store.arrival(name)? else { return Ok(()) };
    if let Some(recorded) = recorded
        && let Some(found) = store.find(name)?
        && is_doubtful(&found, recorded)
    {
        if arrival == Arrival::Unchecked {
            // An interrupted check may have renamed the directory already.
            if found.state != State::Gone {
                store.make_orphan(name)?;
            }
            // With this identity no pod creates the directory anew, and a restore counts on from the record.
            store.write(name, &Identity { state: State::Gone, ..recorded.clone() })?;
        } else if found.is_open() {
            // Like a backup, it may lack writes under its token, so it must not supersede the copies that have them.
            let old = Identity { generation: recorded.generation, state: State::Restored, ..found };
            let next = old.opened(store.new_token()?);
            store.write(name, &next)?;
        }
    }
    store.forget_arrival(name)
}
