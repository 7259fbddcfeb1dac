//! The record of a replicated volume: which machine may write, and whether the other has every acknowledged write.
//!
//! DRBD 8.4 has no quorum, so this record decides. It changes only on the condition that it is still what its writer
//! has read: by a node's [`Report`], or by [`Replicas::steer`] in the controller. `stead_node::replica` has the node's
//! decisions.

mod by_hand;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_api::Object;

pub(super) use self::by_hand::validate;
pub use self::by_hand::{Promotion, ahead_of_record};

/// On a volume that is to have replicas: after how many seconds a lost one is rebuilt elsewhere.
pub const REPLICATED: &str = "stead.local/replicated";
pub const RECORD: &str = "stead.local/replicas";
/// On its claim: [`Replicas::state`].
pub const STATE: &str = "stead.local/replication";
/// The same with the nodes and their troubles, for people.
pub const DETAILS: &str = "stead.local/replication-details";
/// On a Node of a cluster with several machines: [`READY`], or what it lacks.
pub const DRBD: &str = "stead.local/drbd";
pub const READY: &str = "ready";
pub const VOLUMES_MAX: u16 = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replicas {
    /// Names the files of the replicas. A volume that is restored from a backup gets another.
    pub id: String,
    /// Gives the device and the port.
    pub number: u16,
    /// Grows with every report, so that one which changes nothing else still ends those that are under way.
    pub version: u64,
    /// Grows when the primary or the peer changes. Machines of different terms have different secrets, and cannot
    /// connect.
    pub term: u64,
    pub primary: String,
    pub peer: Option<String>,
    pub peer_state: PeerState,
    pub is_formatted: bool,
    pub is_mounted: bool,
    pub handover: Option<Handover>,
    /// Nodes that may still have the files of a replica.
    pub retired: BTreeSet<String>,
    /// By node.
    pub troubles: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerState {
    #[default]
    Outdated,
    Syncing,
    UpToDate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Handover {
    /// The primary has no pods, and is to give the volume up.
    Asked,
    /// It has, or it is fenced. The peer may take over.
    Open,
    /// The same, because it has lost its data. This is never taken back.
    Forced,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    Peer(PeerState),
    Formatted,
    Mounted,
    Released,
    DataLost,
    TakeOver,
    Removed,
    Trouble(Option<String>),
}

/// What the controller knows besides the record.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// Whether a pod of the volume is on a node and may be running.
    pub has_pods: bool,
    pub is_primary_fenced: bool,
    pub is_peer_ready: bool,
    /// Whether a pod waits that can run only on the peer.
    pub is_peer_wanted: bool,
    /// A node for the second replica, if the peer is missing or has been lost for long.
    pub new_peer: Option<String>,
}

pub fn is_replicated(volume: &Object) -> bool {
    volume.meta.annotation(REPLICATED).is_some()
}

pub fn has_drbd(node: &Object) -> bool {
    node.meta.annotation(DRBD) == Some(READY)
}

/// Why a volume's record cannot be read. Earlier releases have stored any text.
pub fn damage(volume: &Object) -> Option<String> {
    Replicas::read(volume.meta.annotation(RECORD)?).err()
}

/// When `drbdsetup` fails, `drbdadm` prints its whole command line, and tenants can read the troubles of their claims.
pub fn without_secret(message: &str) -> String {
    let hide = |word| if str::contains(word, "shared-secret=") { "--shared-secret=(hidden)" } else { word };
    message.split(' ').map(hide).collect::<Vec<_>>().join(" ")
}

impl Replicas {
    pub fn of(volume: &Object) -> Option<Replicas> {
        Replicas::parse(volume.meta.annotation(RECORD)?)
    }

    pub fn parse(text: &str) -> Option<Replicas> {
        Replicas::read(text).ok()
    }

    fn read(text: &str) -> Result<Replicas, String> {
        let record: Replicas = serde_json::from_str(text).map_err(|error| error.to_string())?;
        // The id becomes part of paths and of DRBD's configuration.
        let is_name = record.id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        if !is_name || !(1..=48).contains(&record.id.len()) {
            return Err("id must have 1 to 48 letters, digits and hyphens".into());
        }
        if record.number >= VOLUMES_MAX {
            return Err(format!("number must be below {VOLUMES_MAX}"));
        }
        Ok(record)
    }

    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    pub fn is_member(&self, node: &str) -> bool {
        self.primary == node || self.peer.as_deref() == Some(node)
    }

    pub fn involves(&self, node: &str) -> bool {
        self.is_member(node) || self.retired.contains(node)
    }

    pub fn is_in_sync(&self) -> bool {
        self.peer_state == PeerState::UpToDate
    }

    pub fn takes_pods(&self) -> bool {
        self.is_mounted && self.handover.is_none()
    }

    pub fn is_offered(&self) -> bool {
        matches!(self.handover, Some(Handover::Open | Handover::Forced))
    }

    pub fn state(&self, are_both_ready: bool) -> &'static str {
        match self.peer_state {
            PeerState::UpToDate if are_both_ready && self.handover != Some(Handover::Forced) => "InSync",
            PeerState::Syncing if are_both_ready => "Syncing",
            _ => "Degraded",
        }
    }

    /// The record after a report. `None` if the node may not make it.
    pub fn after(&self, node: &str, report: Report) -> Option<Replicas> {
        let (is_primary, is_peer) = (self.primary == node && !self.is_offered(), self.peer.as_deref() == Some(node));
        let mut next = Replicas { version: self.version + 1, ..self.clone() };
        match report {
            Report::Peer(state) if is_primary || is_peer && state == PeerState::Outdated => {
                next.peer_state = state;
                next.handover = self.handover.filter(|handover| next.is_in_sync() || *handover == Handover::Forced);
            }
            Report::Formatted if is_primary => next.is_formatted = true,
            Report::Mounted if is_primary => next.is_mounted = true,
            Report::Released if is_primary && self.handover.is_some() => next.offer(Handover::Open),
            Report::DataLost if is_primary && self.is_in_sync() => next.offer(Handover::Forced),
            Report::TakeOver if is_peer && self.is_offered() && self.is_in_sync() => {
                next.primary = node.into();
                next.begin_term(self.primary.clone());
            }
            Report::Removed if next.retired.remove(node) => drop(next.troubles.remove(node)),
            Report::Trouble(Some(why)) if self.involves(node) => {
                drop(next.troubles.insert(node.into(), format!("{why:.500}")))
            }
            Report::Trouble(None) if self.involves(node) => drop(next.troubles.remove(node)),
            _ => return None,
        }
        Some(next)
    }

    /// Whether one report of this node leads to the other record.
    pub fn allows(&self, node: &str, next: &Replicas) -> bool {
        let plain =
            [Report::Formatted, Report::Mounted, Report::Released, Report::DataLost, Report::TakeOver, Report::Removed];
        let mut all =
            plain.into_iter().chain([Report::Peer(next.peer_state), Report::Trouble(next.troubles.get(node).cloned())]);
        all.any(|report| self.after(node, report).as_ref() == Some(next))
    }

    /// The controller's decision.
    pub fn steer(&self, around: &Surroundings) -> Replicas {
        let (mut next, is_free) = (self.clone(), self.is_in_sync() && around.is_peer_ready && !around.has_pods);
        match (self.handover, &around.new_peer) {
            (Some(Handover::Forced), _) => {}
            _ if is_free && around.is_primary_fenced => next.offer(Handover::Open),
            (None, _) if is_free && around.is_peer_wanted => next.handover = Some(Handover::Asked),
            (Some(Handover::Asked), _) if !is_free => next.handover = None,
            (Some(Handover::Open), _) if !around.is_peer_ready => next.handover = None,
            // A peer that is up to date may have the only copy that comes back.
            (None, Some(node)) if !self.is_in_sync() && !around.is_primary_fenced => {
                next.retired.extend(self.peer.clone());
                next.retired.remove(node);
                next.begin_term(node.clone());
            }
            _ => {}
        }
        next
    }

    fn offer(&mut self, handover: Handover) {
        (self.handover, self.is_mounted) = (Some(handover), false);
    }

    fn begin_term(&mut self, peer: String) {
        (self.term, self.peer, self.peer_state, self.handover) = (self.term + 1, Some(peer), PeerState::Outdated, None);
        self.troubles.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_taken_out_of_a_failed_command() {
        let said = "Command 'drbdsetup-84 connect r --shared-secret=4f2a --protocol=C' terminated with exit code 10";
        assert_eq!(without_secret(said), said.replace("4f2a", "(hidden)"));
    }

    #[test]
    fn a_node_changes_only_what_its_role_allows() {
        let record = Replicas { primary: "a".into(), peer: Some("b".into()), ..Replicas::default() };
        let in_sync = record.after("a", Report::Peer(PeerState::UpToDate)).unwrap();
        assert!(record.allows("a", &in_sync) && !record.allows("b", &in_sync) && !record.allows("c", &in_sync));
        assert!(!record.allows("a", &Replicas { peer: Some("c".into()), ..in_sync.clone() }));
        assert_eq!(in_sync.after("b", Report::TakeOver), None, "the primary is not fenced");

        let fenced = Surroundings { is_primary_fenced: true, is_peer_ready: true, ..Surroundings::default() };
        assert_eq!(record.steer(&fenced), record, "the peer is outdated");
        let offered = in_sync.steer(&fenced);
        assert_eq!(offered.after("a", Report::Peer(PeerState::Outdated)), None, "the old primary stays frozen");
        assert_eq!(offered.after("b", Report::TakeOver).unwrap().primary, "b");
    }
}
