//! What a command or a server asks of a machine, over a [`Channel`]. The crate `volumes` answers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use stead_host::copy::Exclusions;
use stead_io::channel::Channel;
use stead_json::Value;
use stead_repository::{Access, Backup, Retention};

use crate::manifest::{Manifest, Volume};
use crate::restore::refill::Refill;

/// The first message.
#[derive(Serialize, Deserialize)]
pub enum Session {
    Backup,
    Move { name: String, uid: String },
}

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Gives the [`Access`] of each BackupRepository.
    Repositories,
    /// Has a server give the next four orders to all machines. Gives a [`Made`].
    BackUpCluster {
        access: Access,
        retention: Option<Retention>,
    },
    Copy {
        objects: Vec<(String, Value)>,
        /// Whether a volume that cannot be read is left out. A server of an earlier release would call that complete.
        #[serde(default)]
        may_leave_out: bool,
        /// The id of the repository. What the machine has last saved there needs no copy.
        repository: Option<String>,
    },
    Pause,
    Resume {
        is_settled: bool,
    },
    Save {
        access: Access,
        backup: Backup,
    },
    /// The names of their directories are given by member.
    SaveSnapshots {
        access: Access,
        backup: Backup,
        node: String,
        snapshots: BTreeMap<String, String>,
        #[serde(default)]
        excluded: BTreeMap<String, Exclusions>,
    },
    /// Reads members into directories that have no place yet, and puts static volumes back.
    Fetch {
        access: Access,
        backup: String,
        node: String,
        directories: BTreeMap<String, String>,
        statics: Vec<Volume>,
    },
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
    /// Gives the bytes that each volume takes.
    Measure {
        node: String,
    },
}

#[derive(Serialize, Deserialize)]
pub struct Made {
    pub backup: Backup,
    pub manifest: Manifest,
    pub objects: usize,
    pub paused_milliseconds: u64,
    /// The claims that could not be read or whose machines have not taken part, and the nodes that were out of reach.
    pub missed: Vec<String>,
    pub absent: BTreeSet<String>,
    /// Why older backups or their data have not been removed.
    #[serde(default)]
    pub prune_error: Option<String>,
}

impl Made {
    pub fn require_complete(&self) -> Result<()> {
        let nodes: String =
            self.absent.iter().map(|node| format!("; node {node} is out of reach or has an earlier release")).collect();
        ensure!(
            self.missed.is_empty(),
            "backup {} is incomplete: it lacks {:.300}{nodes}",
            self.backup.name,
            self.missed.join(", ")
        );
        Ok(())
    }
}

/// A command's session with the machine of a node, through the server. Without a name it is with the server itself.
pub fn open(data_dir: &Path, node: &str) -> Result<Channel> {
    let channel = Channel::new(
        stead_cli::client::upgrade(data_dir, &format!("/-/volumes/{node}"))?
            .ok_or(anyhow::anyhow!("the server is of an earlier release"))?,
    )?;
    channel.send(&Session::Backup).map(|()| channel)
}
