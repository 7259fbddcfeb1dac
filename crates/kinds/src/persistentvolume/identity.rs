//! The identity that is stored beside each copy of a volume, and what nodes and the controller tell each other of it.
//!
//! A random token names the data. A copy is open, so that pods can write to it, or closed. A move closes the source
//! and gives the same token to the target. A copy gets a new token when it is opened, and keeps the old one among its
//! ancestors. So a closed copy has nothing that its descendants lack. `stead_planner::copies` compares identities.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_json::Value;
use stead_store::Snapshot;

use crate::machine::{NODE_LEASES, epoch};
use crate::names::LEASE;

/// On a volume, by its node: the [`Record`].
pub const RECORD: &str = "stead.local/identity";
/// On a volume, by the controller: `EPOCH/TOKEN` of the newest data. Only a copy with that token is opened.
pub const NEWEST: &str = "stead.local/newest-copy";
/// On a volume, by the controller: why its pods wait, or where a diverged copy is.
pub const NOTICE: &str = "stead.local/copy-notice";
/// On a volume, by an administrator: the node whose copy is to be used, whatever other nodes have.
pub const ADOPT: &str = "stead.local/adopt-copy";
/// On a volume, by an administrator: for each node, the token of a copy that is not wanted. See [`dismissed`].
pub const DISMISSED: &str = "stead.local/dismissed-copies";
/// On a released volume, by the controller: the uid of its claim, once another claim of that name has a volume.
pub const LEFT_BY: &str = "stead.local/left-by-claim";
/// On the Lease of a node, by that node: the [`Report`] of copies that may have a rival elsewhere.
pub const HELD: &str = "stead.local/volume-copies";
/// On the Lease of a node, by the controller: the part of that report which the node is to delete, set aside or mark.
pub const SUPERSEDED: &str = "stead.local/superseded-copies";

/// The directory beside the volumes of a node that has a file for each identity.
pub const DIRECTORY: &str = ".identities";
/// A copy that has missed more openings than this counts as diverged, and is kept.
const ANCESTORS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The uid of the PersistentVolume. It is empty until the node has seen that object.
    pub uid: String,
    /// `NAMESPACE/NAME`.
    pub claim: String,
    pub generation: u64,
    /// It is empty if the origin of the data is unknown.
    pub token: String,
    /// The tokens of the data that this copy has grown from, the oldest first.
    pub ancestors: Vec<String>,
    /// The tokens of data that was given up for this copy, which may lack their writes. The oldest is first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,
    pub state: State,
    /// The cluster has gone on with another copy. Restored objects may not know that, so the copy itself remembers it
    /// until an administrator adopts it.
    #[serde(default, rename = "givenUp", skip_serializing_if = "std::ops::Not::not")]
    pub is_given_up: bool,
    /// See [`LEFT_BY`]. Objects in which that claim still has this copy are outdated, and the copy is then given up.
    #[serde(default, rename = "leftBy", skip_serializing_if = "Option::is_none")]
    pub left_by: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// Pods may write to the copy.
    #[default]
    Open,
    /// The copy is the source of a move, and has the final data of its token.
    HandedOver { to: String },
    /// The copy is the target of a move, and has the final data of its token.
    Received,
    /// The copy comes from a backup, so it may lack later writes under its token.
    Restored,
    /// The directory is missing.
    Gone,
}

impl Identity {
    /// The identity of data whose origin nobody has recorded.
    pub fn unknown(state: State) -> Identity {
        Identity { state, ..Identity::default() }
    }

    pub fn is_open(&self) -> bool {
        self.state == State::Open
    }

    pub fn is_closed(&self) -> bool {
        !matches!(self.state, State::Open | State::Gone)
    }

    /// Whether the copy has every write that was made under its token.
    pub fn is_whole(&self) -> bool {
        !matches!(self.state, State::Restored | State::Gone)
    }

    /// The identity of this data once it has taken the place of other data.
    pub fn replacing(mut self, other: &Identity) -> Identity {
        for token in other.replaced.iter().chain(&other.ancestors).chain([&other.token]) {
            let is_known = *token == self.token || self.ancestors.contains(token) || self.replaced.contains(token);
            if !is_known && !token.is_empty() {
                self.replaced.push(token.clone());
            }
        }
        self.replaced.drain(..self.replaced.len().saturating_sub(ANCESTORS_MAX));
        self
    }

    /// The identity that the target of a move gets from this source.
    pub fn successor(&self) -> Identity {
        Identity { generation: self.generation.saturating_add(1), state: State::Received, ..self.clone() }
    }

    /// The identity under which pods go on writing.
    pub fn opened(&self, token: String) -> Identity {
        let step = match self.state {
            State::Received => 0,
            // The target of the failed move may have the next generation.
            State::HandedOver { .. } => 2,
            State::Open | State::Restored | State::Gone => 1,
        };
        let mut next =
            Identity { token, generation: self.generation.saturating_add(step), state: State::Open, ..self.clone() };
        next.is_given_up = false;
        next.left_by = None;
        if self.is_whole() {
            next.ancestors.push(self.token.clone());
        } else {
            next = next.replacing(self);
        }
        let excess = next.ancestors.len().saturating_sub(ANCESTORS_MAX);
        next.ancestors.drain(..excess);
        next
    }
}

/// What the node of a volume has last found on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub node: String,
    pub identity: Identity,
    /// By the controller, for a volume on a named disk: when its machine went silent or lost the disk.
    #[serde(default, rename = "inUseUntil", skip_serializing_if = "Option::is_none")]
    pub in_use_until: Option<Timestamp>,
    /// By a restore: the tokens of copies that the claim has left, which the restored objects may not know. No pod
    /// starts until the node has an open copy with another token.
    #[serde(default, rename = "givenUp", skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<String>,
}

impl Record {
    pub fn new(node: &str, identity: Identity) -> Record {
        Record { node: node.to_owned(), identity, in_use_until: None, given_up: Vec::new() }
    }

    /// A record does not count on an object that was made from the manifest of another.
    pub fn of(volume: &Object) -> Option<Record> {
        parse::<Record>(volume, RECORD).filter(|record| record.identity.uid == volume.meta.uid)
    }

    /// The record in a volume as JSON, whichever object it was written for.
    pub fn of_value(volume: &Value) -> Option<Record> {
        serde_json::from_str(volume["metadata"]["annotations"][RECORD].as_str()?).ok()
    }

    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Copies on one node. The open copies of its own volumes are left out, because those have a [`Record`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The [`epoch`] in which the node has compared its disk with all its records.
    pub epoch: Option<String>,
    /// The keys are the names of the volumes.
    pub copies: BTreeMap<String, Identity>,
    /// The node's own volumes that wait for an administrator's choice: their copies have come on a named disk, or were
    /// given up.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub undecided: BTreeSet<String>,
    /// In the controller's answer: those of the copies that the node has to keep as orphans.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub kept: BTreeSet<String>,
    /// In the controller's answer: the tokens of further copies, which the node has to mark as given up.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub given_up: BTreeMap<String, String>,
    /// Whether the node has more copies than an annotation can hold.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_truncated: bool,
}

impl Report {
    pub fn of(lease: &Object, annotation: &str) -> Option<Report> {
        parse(lease, annotation)
    }

    /// The names of all volumes that it mentions.
    pub fn into_volumes(self) -> impl Iterator<Item = String> {
        self.copies.into_keys().chain(self.undecided)
    }

    /// A report of another epoch may have been restored from a backup, and proves nothing.
    pub fn in_epoch(lease: &Object, annotation: &str, epoch: &str) -> Option<Report> {
        Report::of(lease, annotation).filter(|report| report.epoch.as_deref() == Some(epoch))
    }

    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Why the pods of a volume wait for a choice or for a node, so that it may get other data. `home` is its node.
pub fn open_question<'a>(objects: &Snapshot, volume: &'a Object, home: Option<&str>) -> Option<&'a str> {
    let notice = volume.meta.annotation(NOTICE)?;
    let is_closed = Record::of(volume).is_some_and(|record| record.identity.is_closed());
    let lease = home.and_then(|node| objects.find(LEASE, NODE_LEASES, node));
    let report = lease.and_then(|lease| Report::in_epoch(lease, HELD, epoch(objects)));
    let is_undecided = report.is_some_and(|report| report.undecided.contains(&*volume.key.name));
    (is_closed || is_undecided).then_some(notice)
}

/// The token that the controller has found to be the newest in this epoch.
pub fn newest<'a>(volume: &'a Object, epoch: &str) -> Option<&'a str> {
    volume.meta.annotation(NEWEST)?.strip_prefix(epoch)?.strip_prefix('/')
}

/// The tokens in the annotation [`DISMISSED`], by node.
pub fn dismissed(annotation: Option<&str>) -> BTreeMap<String, String> {
    annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

fn parse<T: DeserializeOwned>(object: &Object, annotation: &str) -> Option<T> {
    serde_json::from_str(object.meta.annotation(annotation)?).ok()
}
