//! SetRestores.

use serde::{Deserialize, Serialize};
use stead_json::Value;

use super::Phase;
use super::condition::Conditions;
use super::job::JobStatus;
#[cfg(test)]
use super::schema::{immutable, rule};

/// Creates a StatefulSet of this name from a SetBackup.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SetRestore {
    pub spec: RestoreSpec,
    #[cfg_attr(test, schemars(default))]
    pub status: RestoreStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schemars(
    transform = rule("has(self.repository) || !has(self.fromNamespace)", "fromNamespace needs a repository"),
    transform = rule(
        "has(self.repository) == has(oldSelf.repository) && has(self.fromNamespace) == has(oldSelf.fromNamespace)",
        "repository and fromNamespace are immutable",
    ),
))]
pub struct RestoreSpec {
    /// A SetBackup in the same namespace, or the name or id of a backup in the repository.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub backup: String,
    /// The BackupRepository to read the backup from. No SetBackup has to exist.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub repository: Option<String>,
    /// The namespace that the backup in the repository was made in.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub from_namespace: Option<String>,
    /// Claims that the pods mount by name, and that the new set uses as they are. It can change their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_claims: Vec<String>,
    /// Lets a copy connect to the original and to anything else, use the original's ServiceAccount, and
    /// write to its `hostPath` and `nfs` volumes.
    pub reach_original: Option<bool>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreStatus {
    /// Pending, Restoring, Ready or Failed.
    pub phase: Phase,
    /// What it waits for, or why it failed.
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Conditions::is_empty")]
    pub conditions: Conditions,
    #[serde(skip_serializing_if = "JobStatus::is_empty")]
    pub job: JobStatus,
    // Any release may have written the record, so it is decoded apart, with `SetBackup::of_value`.
    /// The SetBackup as the repository has it.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub backup: Option<Value>,
    /// Why the backup cannot be read from the repository.
    pub repository_error: Option<String>,
    /// The claims that get the data of the backup.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub claims: Vec<String>,
}
