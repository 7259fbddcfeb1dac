//! What a machine does next with its replica of a volume, from the volume's record and the state of its DRBD device.
//!
//! With the fencing policy `resource-and-stonith`, DRBD freezes a primary that loses its peer. Guarantees:
//! - A primary writes alone only after the record says that its peer is outdated.
//! - A peer takes over only if the record and its own disk both say that it is up to date.
//! - A peer acknowledges only writes that have passed its disk's cache. DRBD 8.4 completes a flush without waiting for
//!   the peer's (`QUEUE_AS_DRBD_BARRIER` in `drbd_req.c`), so `fdatasync` alone would not ensure that.
//!
//! The caller has to read the record before it looks at the device, and to do one step at a time. `stead_sim::replicas`
//! checks all this.

use stead_kinds::persistentvolume::replicas::{self, Handover, PeerState, Replicas, Report};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Device {
    /// The term that the machine has noted beside the replica. `None` if it has no replica.
    pub term: Option<u64>,
    /// Whether this machine has made the file system.
    pub has_formatted: bool,
    /// `None` while the device is not set up.
    pub disk: Option<Disk>,
    /// Whether each write to the replica is durable when it completes.
    pub is_write_through: bool,
    pub link: Link,
    pub is_primary: bool,
    pub is_frozen: bool,
    pub is_mounted: bool,
    pub has_containers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// DRBD has given it up after an error.
    Failed,
    /// Inconsistent or Outdated.
    Behind,
    /// Consistent or UpToDate.
    Whole,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    /// StandAlone: DRBD does not connect by itself.
    #[default]
    Off,
    /// Also with a peer that has no disk.
    Waiting,
    Syncing,
    /// Connected, and both disks are UpToDate.
    InSync,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Rest,
    /// A person has to decide.
    Refuse(String),
    Report(Report),
    Act(Act),
    /// Reports the peer as outdated, and acts only if the server has recorded that.
    ActAlone(Act),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    Create,
    NoteTerm,
    /// Sets the device up, without a connection.
    Start,
    /// Kills the volume's containers, fails the writes that are frozen, and takes the device down.
    Stop,
    Delete,
    /// Makes all later writes durable at once, and flushes the earlier ones.
    WriteThrough,
    /// Uses the disk's cache again. DRBD does wait for the flushes of a primary.
    WriteBack,
    Connect,
    Disconnect,
    Promote,
    Demote,
    Resume,
    Format,
    Mount,
    Unmount,
}

const NO_DATA: &str = "this replica is missing or damaged, and the other one is outdated; see `stead volume promote`";

pub fn next(record: &Replicas, node: &str, device: &Device) -> Step {
    let is_primary = record.primary == node;
    let is_up = device.disk.is_some();
    match device.term {
        Some(term) if term > record.term => Step::Refuse(replicas::ahead_of_record(term)),
        _ if !record.is_member(node) => retired(record, device),
        _ if device.is_primary && (!is_primary || record.is_offered()) => Step::Act(Act::Stop),
        // It was retired meanwhile, and DRBD may no longer know its data as related.
        Some(term) if term + 1 < record.term && !is_primary && !record.is_in_sync() => {
            Step::Act(if is_up { Act::Stop } else { Act::Delete })
        }
        Some(term) if term < record.term => off_then(device, Step::Act(Act::NoteTerm)),
        _ if is_primary && record.is_offered() => Step::Rest,
        Some(_) if !is_up => Step::Act(Act::Start),
        _ if is_primary => primary(record, device),
        _ => peer(record, device),
    }
}

/// Without a connection, the state of the disk stays as it was seen.
fn off_then(device: &Device, step: Step) -> Step {
    if device.link == Link::Off { step } else { Step::Act(Act::Disconnect) }
}

fn retired(record: &Replicas, device: &Device) -> Step {
    // Old data is better than none, until there are two replicas again or the volume is deleted.
    let is_needless = record.is_in_sync() || record.primary.is_empty();
    match device {
        Device { disk: Some(_), .. } => Step::Act(Act::Stop),
        Device { term: None, .. } => Step::Report(Report::Removed),
        _ if is_needless => Step::Act(Act::Delete),
        _ => Step::Rest,
    }
}

fn primary(record: &Replicas, device: &Device) -> Step {
    let is_asked = record.handover == Some(Handover::Asked);
    let peer = match device.link {
        Link::InSync => PeerState::UpToDate,
        Link::Syncing => PeerState::Syncing,
        Link::Off | Link::Waiting => PeerState::Outdated,
    };
    match device {
        _ if record.is_formatted && device.disk != Some(Disk::Whole) => {
            if record.is_in_sync() {
                Step::Report(Report::DataLost)
            } else {
                Step::Refuse(NO_DATA.into())
            }
        }
        Device { term: None, .. } => Step::Act(Act::Create),
        Device { is_primary: false, .. } if is_asked => Step::Report(Report::Released),
        Device { is_primary: false, .. } => off_then(device, Step::ActAlone(Act::Promote)),
        Device { is_frozen: true, .. } => Step::ActAlone(Act::Resume),
        _ if peer != record.peer_state => Step::Report(Report::Peer(peer)),
        Device { has_containers: true, .. } if is_asked => Step::Rest,
        _ if is_asked => Step::Act(if device.is_mounted { Act::Unmount } else { Act::Demote }),
        Device { has_formatted: false, .. } if !record.is_formatted => Step::ActAlone(Act::Format),
        _ if !record.is_formatted => Step::Report(Report::Formatted),
        // A mount waits for the device, and nobody else would resume it.
        Device { is_mounted: false, .. } => off_then(device, Step::Act(Act::Mount)),
        _ if !record.is_mounted => Step::Report(Report::Mounted),
        Device { link: Link::Off, .. } if record.peer.is_some() => Step::Act(Act::Connect),
        Device { is_write_through: true, .. } => Step::Act(Act::WriteBack),
        _ => Step::Rest,
    }
}

fn peer(record: &Replicas, device: &Device) -> Step {
    match device.disk {
        disk if record.is_in_sync() && disk != Some(Disk::Whole) => Step::Report(Report::Peer(PeerState::Outdated)),
        None => Step::Act(Act::Create),
        Some(Disk::Failed) => Step::Act(Act::Stop),
        _ if record.is_offered() && record.is_in_sync() => off_then(device, Step::Report(Report::TakeOver)),
        _ if !device.is_write_through => Step::Act(Act::WriteThrough),
        _ if device.link == Link::Off => Step::Act(Act::Connect),
        _ => Step::Rest,
    }
}
