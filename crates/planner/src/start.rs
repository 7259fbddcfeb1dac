//! How the data of a claim has started. Each restore and adoption passes that on to the claim that gets the data.
//!
//! It is a fact about the saved claim alone, so its writer need not see any other backup. Whoever asks whether the data
//! may be missing compares it with the backups that exist then.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub enum Start {
    /// Its owner has chosen or accepted it, or an earlier release has not recorded more.
    #[default]
    Settled,
    /// It was empty at this time, so it lacks what an older backup of a claim with its name has.
    EmptyAt(Timestamp),
    /// A set has made it empty, in the place of a deleted claim.
    Emptied,
}

/// The fields in the note of a restore.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_empty: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    empty_at: Option<Timestamp>,
}

impl Start {
    pub fn empty_at(self) -> Option<Timestamp> {
        if let Start::EmptyAt(time) = self { Some(time) } else { None }
    }
}

impl From<Stored> for Start {
    fn from(stored: Stored) -> Start {
        if stored.may_be_empty { Start::Emptied } else { stored.empty_at.map_or(Start::Settled, Start::EmptyAt) }
    }
}

impl From<Start> for Stored {
    fn from(start: Start) -> Stored {
        Stored { may_be_empty: start == Start::Emptied, empty_at: start.empty_at() }
    }
}
