//! The steps of a recovery, and what each one loses.

use std::fmt;
use std::net::SocketAddrV4;

use crate::findings::Saved;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Start,
    RepairStore {
        losses: Vec<String>,
    },
    /// Sets this server's objects aside, and copies those of another.
    Rejoin(SocketAddrV4),
    GoOnAlone,
    RestoreSnapshot(Saved),
    RestoreObjects(Saved),
    RestoreSite {
        backup: Saved,
        are_machines_lost: bool,
        applications: Vec<String>,
    },
    /// Starts a new cluster, and restores the applications that have backups of their own.
    RebuildSite {
        applications: Vec<String>,
    },
    GiveUp {
        node: String,
        is_server: bool,
    },
    RestoreVolume(VolumeRestore),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeRestore {
    pub volume: String,
    pub claim: String,
    pub from: String,
    pub onto: String,
    pub backup: Saved,
    pub along: Vec<String>,
}

impl Step {
    /// Whether it brings the objects back. The steps after it are planned again from those.
    pub fn is_for_server(&self) -> bool {
        !matches!(self, Step::GiveUp { .. } | Step::RestoreVolume(_))
    }

    pub fn losses(&self) -> Vec<String> {
        let loss = match self {
            Step::Start => "nothing".into(),
            Step::RepairStore { losses } if losses.is_empty() => "nothing".into(),
            Step::RepairStore { losses } => return losses.clone(),
            Step::Rejoin(_) => "API writes that only this server has; they are saved to a file if readable".into(),
            Step::GoOnAlone => "API writes that only the other servers have; they save those if they return".into(),
            Step::RestoreSnapshot(saved) | Step::RestoreObjects(saved) => {
                format!("changes of objects since {:.0}; the volumes stay as they are", saved.time)
            }
            Step::RestoreSite { backup, applications, .. } => {
                let but = if applications.is_empty() { "" } else { "; but" };
                let all = format!(
                    "changes of objects and of the restored volumes since {:.0}, and loaded images{but}",
                    backup.time
                );
                return [&[all], &applications[..]].concat();
            }
            Step::RebuildSite { applications } => {
                return [
                    &["the cluster's keys and settings, and all applications but these".into()],
                    &applications[..],
                ]
                .concat();
            }
            Step::RestoreVolume(VolumeRestore { along, backup, .. }) if !along.is_empty() => format!(
                "what was written since {:.0}, also to {} of the same pod, whose files are kept as a snapshot",
                backup.time,
                along.join(" and ")
            ),
            Step::GiveUp { .. } => "its pods without a controller; its disk is not touched".into(),
            Step::RestoreVolume(restore) => format!("what was written to it since {:.0}", restore.backup.time),
        };
        vec![loss]
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Start => f.write_str("start Stead on this machine"),
            Step::RepairStore { .. } => f.write_str("repair the store, and keep its old files"),
            Step::Rejoin(server) => write!(f, "take the objects from the server at {server}, and join it"),
            Step::GoOnAlone => f.write_str("run the cluster on this server alone"),
            Step::RestoreSnapshot(saved) | Step::RestoreObjects(saved) => {
                write!(f, "run the cluster on this server alone, with the objects of {saved}")
            }
            Step::RestoreSite { backup, are_machines_lost: true, .. } => {
                write!(f, "restore the cluster with the volumes of all machines here, from {backup}")
            }
            Step::RestoreSite { backup, .. } => write!(f, "restore the server with its volumes here, from {backup}"),
            Step::RebuildSite { .. } => f.write_str("start a new cluster here, and restore the applications into it"),
            Step::GiveUp { node, .. } => write!(f, "delete node {node}, so that its pods start elsewhere"),
            Step::RestoreVolume(VolumeRestore { claim, onto, backup, .. }) => {
                write!(f, "restore claim {claim} on node {onto}, from {backup}")
            }
        }
    }
}
