//! How the data of a claim has started. Each backup, snapshot and volume passes that on to the next claim.
//!
//! It is a fact about the saved claim alone, so its writer need not see any other backup. Whoever asks whether the data
//! may be missing compares it with the backups that exist then.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_json::{Value, json};

/// The [`Start`] of a volume, of the content of a snapshot, and of a claim that its owner has created from one of them.
pub const DATA_START: &str = "stead.local/data-start";
const SETTLED: &str = "settled";
const EMPTIED: &str = "emptied";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub enum Start {
    /// Its owner has chosen or accepted it, or an earlier release has not recorded more.
    #[default]
    Settled,
    /// It was empty at this time, so it lacks what an older backup of a claim with its name has.
    EmptyAt(Timestamp),
    /// It was made empty in the place of a deleted claim, by a set or beside an orphan.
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
    /// Reads [`DATA_START`].
    pub fn noted_on(object: &Value) -> Option<Start> {
        match object["metadata"]["annotations"][DATA_START].as_str()? {
            SETTLED => Some(Start::Settled),
            EMPTIED => Some(Start::Emptied),
            time => time.parse().ok().map(Start::EmptyAt),
        }
    }

    /// The value of [`DATA_START`].
    pub fn annotation(self) -> Value {
        match self {
            Start::Settled => json!(SETTLED),
            Start::Emptied => json!(EMPTIED),
            Start::EmptyAt(time) => json!(time),
        }
    }

    /// Whether such data can have what a claim that started empty at this time lacks.
    pub fn may_precede(self, time: Timestamp) -> bool {
        match self {
            Start::Settled => true,
            Start::EmptyAt(own) => own < time,
            Start::Emptied => false,
        }
    }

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
