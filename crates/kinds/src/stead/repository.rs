//! BackupRepositories.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::condition::Conditions;
use super::job::JobStatus;
use super::reading::or_default;
#[cfg(test)]
use super::schema::{immutable, rule};
use super::{KeepRules, Phase};

/// A restic repository for backups.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupRepository {
    pub spec: RepositorySpec,
    #[cfg_attr(test, schemars(default))]
    pub status: RepositoryStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schemars(transform = rule(
    "!has(self.clusterBackups) || !has(self.access) || self.access != 'ReadOnly'",
    "a read-only repository cannot have clusterBackups",
)))]
pub struct RepositorySpec {
    /// `s3://BUCKET/PATH`, `s3:https://HOST/BUCKET/PATH` or `local:/DIRECTORY`.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub url: String,
    /// With AppendOnly this cluster removes no backups. The default is ReadWrite.
    #[serde(default)]
    pub access: Mode,
    pub secret_ref: SecretReference,
    /// Those whose SetBackups and SetRestores may use it. The default is all.
    pub namespaces: Option<Vec<String>>,
    pub cluster_backups: Option<ClusterBackups>,
    pub check: Option<Check>,
    pub minimum_retention: Option<MinimumRetention>,
}

impl RepositorySpec {
    pub fn is_for(&self, namespace: &str) -> bool {
        self.namespaces.as_ref().is_none_or(|all| all.iter().any(|one| one == namespace))
    }
}

impl BackupRepository {
    /// Whether it stands for this storage. One that has never opened has no id.
    pub fn is_at(&self, url: &str, id: Option<&str>) -> bool {
        self.spec.url.trim_end_matches('/') == url.trim_end_matches('/')
            || id.is_some() && self.status.id.as_deref() == id
    }
}

/// What a cluster may do in a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Mode {
    #[default]
    ReadWrite,
    /// It removes nothing but locks.
    AppendOnly,
    /// It writes nothing, not even locks.
    ReadOnly,
}

/// A Secret with RESTIC_PASSWORD and the AWS_ variables.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct SecretReference {
    /// The namespace of the Secret.
    pub namespace: String,
    /// The name of the Secret.
    pub name: String,
}

/// Backups of all objects and the volumes of all machines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct ClusterBackups {
    /// Creates a backup at these times, written as for a CronJob and in UTC.
    pub schedule: String,
    #[serde(flatten)]
    pub rules: KeepRules,
}

/// When the data is read back and pruned.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Check {
    /// The times, written as for a CronJob. The default is Sunday at 05:00 UTC.
    pub schedule: Option<String>,
    /// Each check reads the next of so many parts of the data. The default is 1.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub parts: Option<u32>,
}

/// What stays of each SetBackup schedule, whatever its own rules say.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct MinimumRetention {
    /// For so many days after a change of a schedule's times or rules, its earlier backups stay. The default is 7.
    #[cfg_attr(test, schemars(range(max = 3650)))]
    pub days_after_change: Option<u16>,
    /// How many of the newest backups stay.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep: Option<usize>,
    /// For how many days the last backup of each stays.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_daily: Option<usize>,
    /// For how many weeks the last backup of each stays.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_weekly: Option<usize>,
    /// For how many months the last backup of each stays.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_monthly: Option<usize>,
}

impl MinimumRetention {
    pub fn rules(&self) -> KeepRules {
        let MinimumRetention { keep, keep_daily, keep_weekly, keep_monthly, .. } = *self;
        KeepRules { keep, keep_daily, keep_weekly, keep_monthly }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct RepositoryStatus {
    /// Pending, Ready or Unavailable.
    pub phase: Phase,
    /// What it waits for, or why it failed.
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Conditions::is_empty")]
    pub conditions: Conditions,
    #[serde(skip_serializing_if = "JobStatus::is_empty")]
    pub job: JobStatus,
    /// The id of the restic repository. No other is accepted in its place.
    pub id: Option<String>,
    /// The generation of the spec that this status describes.
    pub observed_generation: Option<i64>,
    /// How far the current task has got.
    pub progress: Option<String>,
    /// How many checks have run. That says which part of the data the next one reads.
    pub checks: Option<i64>,
    /// When the repository was last opened.
    #[serde(deserialize_with = "or_default")]
    pub last_open_time: Option<Timestamp>,
    /// A digest of the restores that the claims had recorded then. When it changes, the repository is opened again.
    pub restores_digest: Option<String>,
    /// When the schedule was last due.
    #[serde(deserialize_with = "or_default")]
    pub last_schedule_time: Option<Timestamp>,
    /// The time of the last complete backup of the cluster.
    #[serde(deserialize_with = "or_default")]
    pub last_successful_time: Option<Timestamp>,
    /// When it was last checked.
    #[serde(deserialize_with = "or_default")]
    pub last_check_time: Option<Timestamp>,
    /// Why the repository cannot be opened.
    pub open_error: Option<String>,
    /// The ids of the backups that need files which are gone or known to be corrupt. `stead status` renews this.
    pub backups_with_lost_data: Option<Vec<String>>,
    /// Why the last backup of the cluster has failed.
    pub backup_error: Option<String>,
    /// The snapshot hooks that have failed in that backup. It has their sets as after a power cut.
    pub hook_error: Option<String>,
    /// How often the backup of the cluster was tried again since its last success.
    pub retries: Option<u64>,
    /// When a pruning has last succeeded.
    #[serde(deserialize_with = "or_default")]
    pub last_prune_time: Option<Timestamp>,
    /// Why the last pruning has failed.
    pub prune_error: Option<String>,
    /// The damage that the last complete check has found.
    pub check_error: Option<String>,
    /// The ids of the damaged backups.
    pub damaged_backups: Option<Vec<String>>,
    /// Why the last check did not run to its end.
    pub check_failure: Option<String>,
}
