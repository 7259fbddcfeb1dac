//! A backup as the listing of its repository shows it.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_kinds::stead::drill::DrillResult;
use stead_kinds::stead::set_backup::BackupStatus;

use crate::clusters::Identity;
use crate::retention::Policy;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub id: String,
    pub name: String,
    /// Both are empty for a whole cluster. An application that is no StatefulSet is named as `deploy/wiki`.
    pub namespace: String,
    pub set: String,
    /// The uid of the schedule or the cluster whose retention applies. A new cluster must not age out the backups of a
    /// lost one.
    pub series: String,
    pub time: Timestamp,
    pub volumes: u64,
    pub bytes: u64,
    /// Whether a machine could not be reached.
    pub is_incomplete: bool,
    /// Whether it has files of a volume, for each volume that existed. Too long for a tag, so `restic copy` drops it.
    pub has_files: BTreeMap<String, bool>,
    #[serde(default)]
    pub cluster: Identity,
    /// The retention of its series when it was written.
    #[serde(default)]
    pub policy: Option<Policy>,
    /// Why it cannot be restored. A listing sees only missing parts; a check sees all.
    #[serde(default)]
    pub damage: Option<String>,
    /// When each of its claims was created, by `NAMESPACE/NAME`. Earlier releases and `restic copy` leave it empty.
    #[serde(default)]
    pub claims: BTreeMap<String, Timestamp>,
    /// The result of its last drill.
    #[serde(default)]
    pub drill: Option<DrillResult>,
    /// Whether that drill ran a check. If not, it has only seen the pods start.
    #[serde(default)]
    pub was_checked: bool,
    /// Whether its cluster could not remove backups when it wrote this one.
    #[serde(default)]
    pub is_append_only: bool,
    /// When the storage has received its record, by the storage's clock. Only repositories with such backups are asked.
    #[serde(default)]
    pub received: Option<Timestamp>,
}

impl Backup {
    pub fn new(random: u64, name: &str, series: &str, time: Timestamp) -> Backup {
        Backup { id: format!("{random:016x}"), name: name.into(), series: series.into(), time, ..Backup::default() }
    }

    /// Its time and its claims.
    pub fn of_set(namespace: &str, status: &BackupStatus) -> Backup {
        let claims = status.volumes.iter().filter_map(|one| Some((format!("{namespace}/{}", one.claim), one.created?)));
        let time = status.time().unwrap_or_default();
        Backup { namespace: namespace.into(), time, claims: claims.collect(), ..Backup::default() }
    }

    /// Whether it has all that it was meant to have, and no drill has shown otherwise.
    pub fn is_whole(&self) -> bool {
        !self.is_incomplete && self.damage.is_none() && self.drill != Some(DrillResult::Failed)
    }

    /// `restic forget` applies its rules to each host by itself, so no backup displaces that of another set or cluster.
    pub fn restic_host(&self) -> String {
        let state = if self.is_incomplete { "incomplete" } else { "" };
        let words = [&self.cluster.label(), &self.namespace, &self.set, state];
        words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<&str>>().join("/")
    }
}
