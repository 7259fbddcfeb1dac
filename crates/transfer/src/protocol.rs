//! The orders that a job or a command gives to a machine, and their answers.
//!
//! A session begins with a [`Hello`] in each direction. Then each [`Order`] gets one `Result<Answer, Failure>`. When
//! the session ends, the machine thaws its pods and removes what it has staged, except for the partial copy of a move.
//!
//! The JSON of these types is a promise to other releases. A change that they cannot read needs a new [`VERSION`].

pub mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
pub use stead_control::MemberCopy;
use stead_json::Value;
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::stead::drill::{self, DrillSpec};
use stead_kinds::stead::set_backup::BackupSpec;

use self::moves::{Identities, Load, MoveOrder};
use crate::manifest::{Manifest, Volume};
use crate::repository::{Access, Backup, Report, Retention};
use crate::{Failure, FailureKind, Result};

/// Version 1 had no [`Hello`], and routes of its own. [`Order::is_left_out_in`] has the other differences.
pub const VERSION: u32 = 5;
pub const FIRST_VERSION_WITH_HELLO: u32 = 2;

/// Each side names the newest version that it knows, and both speak the older one.
#[derive(Serialize, Deserialize)]
pub struct Hello {
    pub version: u32,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Order {
    /// Uploads the changed files of volumes while their pods run, so that the copies for this repository stay small.
    Preload {
        access: Access,
        volumes: LiveVolumes,
    },
    /// Copies what has changed since the last such order, while the pods run.
    Copy(Selection),
    /// Answers with what is at the paths of the volumes that it copies.
    LookAtFiles,
    /// Keeps the containers of the copied volumes from starting and stopping.
    CloseGates,
    /// Fails as transient if the machine has other volumes by now than it has copied.
    Freeze,
    /// Copies the last changes and thaws the pods. It fails unless they have been frozen ever since `Freeze`.
    Settle,
    /// Thaws the pods and opens the gates.
    Release,

    /// Keeps other sessions from writing these snapshots.
    ReserveSnapshots(Vec<MemberCopy>),
    /// Gives the settled copies their names, when they are on disk.
    KeepSnapshots,
    DiscardSnapshots(Vec<MemberCopy>),

    /// Uploads the settled copies, and answers with the volumes.
    Save {
        access: Access,
        backup: Backup,
    },
    /// Leaves the settled copies in the workspace of the archive.
    Stage,
    /// Uploads snapshots, and answers with their bytes.
    SaveSnapshots(SaveSnapshots),

    Move(MoveOrder),
    /// Tries a backup in a sandbox. A server gives this order only to itself.
    Drill(Box<Drill>),

    /// Answers with the access to each BackupRepository.
    Repositories,
    /// Has a server run the job of a cluster backup.
    BackUpCluster {
        access: Access,
        retention: Option<Retention>,
    },
    /// Keeps other restores from these volumes until the session ends, whichever server they run on.
    ReserveVolumes(Vec<String>),
    /// Reads members of a backup into directories that have no place yet, and puts static volumes back.
    Fetch(Fetch),
    /// The same for a snapshot that a node of this machine holds. An earlier release refuses this order.
    FetchSnapshot {
        holder: String,
        snapshot: String,
        node: String,
        directory: String,
    },
    /// The same for an empty directory.
    FetchNothing {
        node: String,
        directory: String,
    },
    /// Answers with a snapshot as the data of an archive.
    SendSnapshot {
        node: String,
        snapshot: String,
    },
    /// Has a server fetch an image that was loaded on another machine.
    FetchImage(String),
    /// Gives a fetched directory its place.
    Install {
        node: String,
        name: String,
    },
    CheckRefill(Refill),
    /// Gives a volume the directory of its name that was fetched, or that a command has unpacked in this workspace.
    Refill {
        refill: Refill,
        workspace: Option<String>,
    },
    /// Answers with the bytes that each volume takes.
    Measure {
        node: String,
        /// The snapshots, in place of the volumes.
        #[serde(default)]
        of_snapshots: bool,
    },
}

impl Order {
    /// Whether a machine with this version does its work without this order, which it does not know.
    pub fn is_left_out_in(&self, version: u32) -> bool {
        match self {
            Order::Preload { .. } => version < 3,
            Order::ReserveVolumes(_) => version < 4,
            Order::LookAtFiles => version < 5,
            _ => false,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub enum LiveVolumes {
    /// By their names.
    OfNode { node: String, excluded: BTreeMap<String, Exclusions> },
    /// As in [`Selection::All`].
    All { objects: Vec<(String, Value)> },
}

/// The volumes that a machine copies.
#[derive(Clone, Serialize, Deserialize)]
pub enum Selection {
    Snapshots(Vec<MemberCopy>),
    /// All that it holds. It gets the server's volumes, claims and nodes, each with its kind.
    All {
        objects: Vec<(String, Value)>,
        destination: Destination,
    },
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Destination {
    Repository {
        /// What the machine has last saved there needs no copy.
        id: Option<String>,
        /// Whether a volume that cannot be read is left out. The first servers would call that backup complete.
        may_leave_out: bool,
    },
    Archive {
        workspace: String,
        is_in_one_directory: bool,
    },
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SaveSnapshots {
    pub access: Access,
    pub backup: Backup,
    pub node: String,
    /// The directory of each member.
    pub snapshots: BTreeMap<String, String>,
    #[serde(default)]
    pub excluded: BTreeMap<String, Exclusions>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Fetch {
    pub access: Access,
    pub backup: String,
    pub node: String,
    /// The directory of each member.
    pub directories: BTreeMap<String, String>,
    pub statics: Vec<Volume>,
    /// Asks for [`Answer::Kept`], which earlier releases neither send nor understand.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_kept: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Drill {
    pub namespace: String,
    pub spec: BackupSpec,
    /// Its id in the repository, or else its name.
    pub backup: String,
    pub access: Option<Access>,
    pub check: DrillSpec,
    /// The namespace, its LimitRanges and what is left of its quotas, each with its kind.
    pub rules: Vec<(String, Value)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Drilled {
    pub report: drill::Report,
    pub restore_seconds: Option<i64>,
    /// What differed from the original.
    pub message: Option<String>,
}

impl Drilled {
    pub fn untried(why: String) -> Drilled {
        Drilled { report: drill::Report { result: None, error: Some(why) }, restore_seconds: None, message: None }
    }
}

/// The existing volume that gets the data of a backup.
#[derive(Clone, Serialize, Deserialize)]
pub struct Refill {
    pub node: String,
    pub volume: String,
    pub claim_uid: String,
    pub may_overwrite: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Answer {
    Done,
    /// A number of bytes, or of objects.
    Count(u64),
    Paused(Duration),
    Volumes(Vec<Volume>),
    /// The volumes of an archive, and the place of each member.
    Staged {
        volumes: Vec<Volume>,
        places: BTreeMap<String, PathBuf>,
    },
    /// By the names of the volumes.
    Sights(BTreeMap<String, stead_planner::seen_files::Sight>),
    Load(Load),
    Identities(Identities),
    Sizes(BTreeMap<String, u64>),
    Repositories(Vec<Access>),
    BackedUp(Box<ClusterBackup>),
    /// The access for further tasks, and the backups from the oldest to the newest.
    Opened {
        access: Box<Access>,
        backups: Vec<Backup>,
    },
    Restores(stead_planner::history::Notes),
    Checked(Report),
    Drilled(Drilled),
    SetRecord(SetRecord),
    /// The time of the oldest file of each static volume that keeps its files.
    Kept(BTreeMap<String, jiff::Timestamp>),
}

impl Answer {
    pub fn count(self) -> Result<u64> {
        let Answer::Count(count) = self else { return Err(unexpected()) };
        Ok(count)
    }
}

pub fn unexpected() -> Failure {
    FailureKind::Refused.because("an answer is not understood; do all machines have the same release?")
}

/// What a repository keeps of a SetBackup besides its volumes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct SetRecord {
    /// Its spec and status.
    pub backup: Value,
    /// The data for each entry of `status.configuration`. It is apart, because a SetRestore shows all of the rest.
    pub configuration: Value,
    /// All objects of the application, each with its kind. Earlier releases have saved none.
    #[serde(default)]
    pub objects: Vec<(String, Value)>,
    /// As in a [`Manifest`]. The server adds them when it writes the record.
    #[serde(default)]
    pub loaded_images: BTreeSet<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ClusterBackup {
    pub backup: Backup,
    pub manifest: Manifest,
    pub objects: usize,
    pub paused_milliseconds: u64,
    /// The claims that could not be read or whose machines have not taken part, and the nodes that were out of reach.
    pub missed: Vec<String>,
    pub absent: BTreeSet<String>,
    /// The errors of the machines that could not write to the repository.
    #[serde(default)]
    pub failed_uploads: Vec<String>,
    /// Why older backups or their data have not been removed.
    #[serde(default)]
    pub prune_error: Option<String>,
}

impl ClusterBackup {
    pub fn require_complete(&self) -> Result<()> {
        if self.missed.is_empty() {
            return Ok(());
        }
        let mut why = format!("backup {} is incomplete: it lacks {:.300}", self.backup.name, self.missed.join(", "));
        for node in &self.absent {
            why += &format!("; node {node} is out of reach or has an earlier release");
        }
        for error in &self.failed_uploads {
            why += &format!("; {error}");
        }
        let has_all_machines = self.absent.is_empty() && self.failed_uploads.is_empty();
        let kind = if has_all_machines { FailureKind::Damaged } else { FailureKind::Unreachable };
        Err(kind.because(why))
    }
}
